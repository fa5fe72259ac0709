//! Builds, filters and encodes responses.

pub(crate) mod answer;
pub(crate) mod fields;
pub(crate) mod host_names;
pub(crate) mod redaction;
pub(crate) mod response;
