//! The constants that stand for things of which Corral has only one.

/// The id of the default OS type.
pub(crate) const OS_TYPE: &str = "00000000-0000-4000-8000-000000000002";

pub(crate) const OS_NAME: &str = "Other Linux (64-bit)";

/// The id of the only physical network, which connects the hosts.
pub(crate) const PHYSICAL_NETWORK: &str = "00000000-0000-4000-8000-000000000004";

/// The CloudStack release that this API is compatible with.
pub(crate) const RELEASE: &str = "4.22.0.0";
