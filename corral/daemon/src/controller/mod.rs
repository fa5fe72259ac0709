//! The controller's drivers for systems outside the cloud: webhooks and BMCs.

pub(crate) mod alerts;
pub(crate) mod ipmitool;
