//! The commands for alerts, events, metrics and resource usage.

pub(crate) mod alerts;
pub(crate) mod events;
pub(crate) mod findings;
pub(crate) mod metrics;
pub(crate) mod top;
