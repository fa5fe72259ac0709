//! The part of a record that a restore of the cluster state has set aside.

use serde::{Deserialize, Serialize};

/// Access that waits for an administrator's confirmation. The fields that it came from are left empty, so a release that
/// ignores this value grants no access either.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspended<T> {
    /// The access that the backup granted.
    pub saved: T,
    /// Whether the replaced state was readable, and did not grant this access.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_revoked: bool,
}

impl<T> Suspended<T> {
    /// Returns the saved access, unless it is known to be revoked.
    pub fn undecided(&self) -> Option<&T> {
        (!self.is_revoked).then_some(&self.saved)
    }
}
