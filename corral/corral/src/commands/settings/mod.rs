//! The command for settings, and the progress of the switch to encryption that a setting starts.

pub(crate) mod encryption_status;
pub(crate) mod set;
