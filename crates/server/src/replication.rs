//! Reports how far a follower or observer has got in copying the leader's data.

use std::sync::atomic::Ordering::Relaxed;

use zabra_types::{Epoch, ServerId, Zxid};
use zabra_zab::Role;

use crate::server::Server;

/// The progress of a follower or observer. The totals count from the start of the server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replication {
    /// The leader that this server follows or is synchronizing with.
    pub leader: Option<ServerId>,
    /// The leader's epoch, once this server has synchronized.
    pub epoch: Option<Epoch>,
    /// The last transaction that is both applied and written to disk.
    pub stored: Zxid,
    /// The number of applied transactions.
    pub transactions: u64,
    /// Their total length in bytes.
    pub transaction_bytes: u64,
    /// The number of them that changed the ensemble's members.
    pub reconfigs: u64,
    /// The number of transactions after which the tree had the digest that the leader expected.
    pub digest_matches: u64,
    /// The number of transactions after which the tree had another digest.
    pub digest_mismatches: u64,
    /// The first such transaction.
    pub first_mismatch: Option<Zxid>,
    /// The number of snapshots that a leader has begun to send.
    pub snapshots: u64,
    /// The zxid of the last of them.
    pub snapshot_zxid: Zxid,
    /// The bytes of snapshots that have arrived.
    pub snapshot_bytes: u64,
}

impl Server {
    /// Returns this server's progress as a follower or observer.
    pub fn replication(&self) -> Replication {
        let core = self.core();
        // The lock also keeps the counts of transactions consistent with each other.
        let serving_state = core.serving_state.lock();
        let peer = serving_state.member.as_ref().map(|member| &member.peer);
        let (leader, epoch) = match peer.map(zabra_zab::Peer::role) {
            Some(Role::Following { leader, epoch, .. } | Role::Observing { leader, epoch, .. }) => {
                (Some(leader), Some(epoch))
            }
            Some(Role::Synchronizing(leader)) => (Some(leader), None),
            Some(Role::Looking | Role::PreparingToLead | Role::Leading(_)) | None => (None, None),
        };
        let stats = &core.stats;
        let first_mismatch = Zxid::from_raw(stats.first_digest_mismatch.load(Relaxed));
        Replication {
            leader,
            epoch,
            stored: peer.map_or(Zxid::ZERO, |peer| peer.applied().min(peer.flushed())),
            transactions: stats.commit_count.get(),
            transaction_bytes: stats.committed_bytes.get(),
            reconfigs: stats.committed_reconfigs.get(),
            digest_matches: stats.digest_matches.get(),
            digest_mismatches: stats.digest_mismatches_count.get(),
            first_mismatch: Some(first_mismatch).filter(|zxid| *zxid != Zxid::ZERO),
            snapshots: stats.snapshots_received.get(),
            snapshot_zxid: Zxid::from_raw(stats.received_snapshot_zxid.load(Relaxed)),
            snapshot_bytes: stats.snapshot_bytes_received.get(),
        }
    }
}
