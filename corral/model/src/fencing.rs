//! Epochs (the start numbers of a VM) and write grants (fencing tokens). Together they ensure that two VM
//! instances never write to the same volume.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::id::HostId;

/// A counter that identifies one start of a VM. Each start has a higher epoch than all earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Epoch(pub u64);

impl Epoch {
    /// Returns the epoch for the VM's next start, which is this epoch plus one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A fencing token that allows one VM instance, identified by its epoch (start number) and host, to write to
/// a volume.
///
/// A storage host syncs each volume's latest grant to disk before it acts on the grant, and never returns to an earlier one.
/// The controller can therefore start a VM elsewhere without knowing whether the old guest has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WriteGrant {
    /// The epoch (start number) of the VM instance that may write to the volume.
    pub epoch: Epoch,
    /// The host that may write to the volume. `None` means that the VM instance with this epoch has ended and
    /// can never write again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<HostId>,
}

impl WriteGrant {
    /// Returns whether this write grant may replace `earlier`. It may if it has a higher epoch, or if it has
    /// the same epoch and revokes write access.
    pub fn supersedes(&self, earlier: &Self) -> bool {
        self.epoch > earlier.epoch
            || self.epoch == earlier.epoch && self.host.is_none() && earlier.host.is_some()
    }
}

impl fmt::Display for WriteGrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host {
            Some(host) => write!(f, "{}.{host}", self.epoch),
            None => write!(f, "{}", self.epoch),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newer_permission_to_write_to_a_disk_overrides_an_older_one_but_not_the_reverse() {
        let host = |number| Some(HostId::from_bytes([number; 16]));
        let grant = |epoch, host| WriteGrant { epoch: Epoch(epoch), host };
        let order = [grant(1, host(2)), grant(1, None), grant(2, host(1)), grant(2, None)];
        for (at, earlier) in order.iter().enumerate() {
            for (later_at, later) in order.iter().enumerate() {
                assert_eq!(later.supersedes(earlier), later_at > at, "{later} after {earlier}");
            }
        }
        assert!(!grant(1, host(3)).supersedes(&grant(1, host(2))), "an epoch belongs to one host");
        assert!(!grant(1, host(2)).supersedes(&grant(1, host(3))));
    }
}
