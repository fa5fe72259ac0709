//! The storage that an offering, a VM or a volume asks for.

use alloc::collections::BTreeSet;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::id::PoolId;

/// The requirements from which the scheduler chooses a volume's location.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageNeeds {
    /// Whether the volume must be on its VM's host. Otherwise it goes to a pool if the zone has one.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_local: bool,
    /// The tags that the pool must have.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub tags: BTreeSet<String>,
    /// The required pool, if the user chose one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<PoolId>,
}

impl StorageNeeds {
    /// Returns whether any storage will do.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
