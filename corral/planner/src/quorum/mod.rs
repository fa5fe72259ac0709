//! Decides which hosts vote in the embedded ensemble.
//!
//! A change has three steps. The [`Keeper`] names the joining hosts in the cluster state. Each of them sees its
//! [`duty`], and copies the cluster state without voting. When all are in sync, one reconfiguration adds them and
//! removes the voters that they replace. The number of voters that are up therefore never falls during a change.

mod hosts;
mod keeper;
mod status;

use core::net::SocketAddr;

use corral_model::{Quorum, Roster};

pub(crate) use self::hosts::Hosts;
pub use self::keeper::{JOINING_IDS, Keeper, VoterStep};
pub use self::status::{Status, VoterState, VoterStatus};

/// Returns the ID of the server that the host at `address` must run, or `None` if it must run none.
///
/// Read `record` before `roster`. The keeper ends a host's time as a joining server only after the reconfiguration, so a
/// host that reads them in the other order could miss itself in both.
pub fn duty(address: SocketAddr, record: Option<&Quorum>, roster: &Roster) -> Option<u8> {
    let joining = record.into_iter().flat_map(|record| &record.joining);
    // A record from a backup can name an ID that has since been given to another host.
    let mut joining = joining.filter(|voter| !roster.servers.contains_key(&voter.id));
    roster.id_of(address).or_else(|| Some(joining.find(|voter| voter.address == address)?.id))
}

/// Returns how many more of `total` voters may fail when `up` of them run, or `None` if they have no quorum.
pub const fn tolerated(up: usize, total: usize) -> Option<usize> {
    up.checked_sub(total / 2 + 1)
}
