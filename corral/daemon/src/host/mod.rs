//! This host's part in the cloud: its hypervisor, and the encryption of its traffic.

pub(crate) mod encryption;
pub(crate) mod hypervisor;
