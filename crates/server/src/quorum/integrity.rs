//! Logs the results of comparing the members' data, and records them on disk.

use std::sync::atomic::Ordering::Relaxed;

use tracing::{error, info, warn};
use zabra_config::Config;
use zabra_storage::Marker;
use zabra_system::chain;
use zabra_types::ServerId;
use zabra_zab::IntegrityEvent;

use crate::state::Core;
use crate::state::storage::Storage;

/// Passes the integrity markers of the previous run to the Zab state machine.
pub(super) fn restore_markers(core: &Core) {
    let is_set = |marker: Marker| marker.is_set(&*core.storage.disk, &core.config.storage.data_dir);
    let (is_copy, is_quarantined) = (is_set(Marker::UnconfirmedCopy), is_set(Marker::Quarantined));
    if is_set(Marker::Disputed) {
        core.storage.integrity.wants_evidence.store(true, Relaxed);
    }
    let Some(member) = &mut core.serving_state.lock().member else { return };
    if is_copy {
        member.peer.mark_as_copy();
    }
    if is_quarantined {
        warn!(
            "this server's data differed from the quorum's before it was restarted, and is not repaired yet"
        );
        core.storage.integrity.wants_evidence.store(true, Relaxed);
        member.peer.resume_quarantine();
    }
}

/// Records that this member may have the only right copy, which an ordinary snapshot sync would delete.
fn record_dispute(config: &Config, storage: &Storage) {
    storage.integrity.wants_evidence.store(true, Relaxed);
    if let Err(error) = Marker::Disputed.set(&*storage.disk, &config.storage.data_dir) {
        error!(
            error = chain(&error),
            "cannot record that this server's data is disputed; back it up before you restart it"
        );
    }
}

/// Handles an event of the Zab state machine about this or another member's data.
#[cold]
pub(super) fn handle_event(config: &Config, storage: &Storage, event: IntegrityEvent) {
    match event {
        IntegrityEvent::Agrees(zxid) => {
            info!(%zxid, "this server has the same data as a quorum");
            storage.integrity.wants_evidence.store(false, Relaxed);
            storage.integrity.trust_tree();
            for marker in [Marker::UnconfirmedCopy, Marker::Quarantined, Marker::Disputed] {
                if let Err(error) = marker.remove(&*storage.disk, &config.storage.data_dir) {
                    warn!(error = chain(&error), "cannot record that this server's data is confirmed");
                }
            }
        }
        IntegrityEvent::Differs { zxid, agreed_at, is_quarantined } => {
            storage.integrity.wants_evidence.store(true, Relaxed);
            storage.integrity.distrust_tree();
            let last_agreed = agreed_at.map_or("never since the start".to_owned(), |zxid| zxid.to_string());
            let consequence = if is_quarantined {
                "it serves no clients and does not lead until it is repaired"
            } else {
                record_dispute(config, storage);
                "it keeps serving that data, because repair.enabled is false"
            };
            error!(%zxid, last_agreed, "this server's data differs from the quorum's; {consequence}");
        }
        IntegrityEvent::Undecided(zxid) => {
            record_dispute(config, storage);
            error!(
                %zxid,
                "the members have different data, and no quorum shows which is right, so nothing is repaired; start any voters that are down, or compare the members' data yourself"
            );
        }
        IntegrityEvent::Suspended => error!(
            "this server found a digest mismatch at its start, and the members have different data, so it serves no clients until a quorum decides; start any voters that are down"
        ),
        IntegrityEvent::LearnerDiffers { server, found, expected } => warn!(
            server = server.map(ServerId::get),
            znodes_differ = found.tree.znodes != expected.tree.znodes,
            acls_differ = found.tree.acls != expected.tree.acls,
            sessions_differ = found.tree.sessions != expected.tree.sessions,
            namespaces_differ =
                found.namespaces.zip(expected.namespaces).map(|(found, expected)| found != expected),
            "another member's data differs from the quorum's"
        ),
        IntegrityEvent::LedUntil(zxid) => error!(
            "stepping down as leader; the transactions since the data went wrong, up to {zxid}, may have been prepared from it"
        ),
        IntegrityEvent::ElectedWithMismatch { steps_down: true } => warn!(
            "this server found a digest mismatch at its start, so it leads only until a quorum has its log"
        ),
        IntegrityEvent::ElectedWithMismatch { steps_down: false } => error!(
            "this server leads although it found a digest mismatch at its start, because no other voter can; its data may be wrong, so start any voters that are down, and check the ensemble with zabra status"
        ),
        IntegrityEvent::Reloaded => {
            storage.integrity.wants_evidence.store(false, Relaxed);
            storage.integrity.trust_tree();
            warn!("replaced the wrong data in memory with the data on this server's disk");
        }
        IntegrityEvent::DiffersOnDisk => {
            error!(
                "this server's disk does not have the quorum's data either; waiting for a snapshot from the leader"
            );
            if let Err(error) = Marker::Quarantined.set(&*storage.disk, &config.storage.data_dir) {
                warn!(error = chain(&error), "cannot record the quarantine, so a restart would end it");
            }
        }
        IntegrityEvent::RepairStarted => {
            warn!("repairing this server's data with a snapshot from the leader")
        }
        IntegrityEvent::Repaired => warn!("replaced this server's data with the leader's"),
        IntegrityEvent::RepairLimitReached => error!(
            "this server was already repaired twice in the last 24 hours, so it stays out of service; check its memory and disk, then restart it"
        ),
    }
}
