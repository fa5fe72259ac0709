//! Makes a snapshot usable whose job has failed although its data is complete.
//!
//! After the cluster state is restored from a backup, a job runs again that may have succeeded before. A snapshot gets
//! its name in the storage only when it is complete, so an existing one is as good as any crash-consistent snapshot.

use alloc::collections::BTreeSet;
use alloc::format;

use corral_model::{
    Resource as _, Salvage, Snapshot, SnapshotAllocation, SnapshotState, StoredSnapshot, Transaction,
    VmSnapshot,
};

use crate::controller::round::Round;

pub(super) enum Verdict {
    /// The transaction makes the snapshot ready.
    Keep(Transaction),
    /// The transaction checks that the failed snapshot has been deleted in the meantime.
    Delete(Transaction),
    Wait,
}

/// Decides about a snapshot whose data exists.
pub(super) fn decide(round: &Round<'_>, stored: StoredSnapshot, salvage: &Salvage) -> Verdict {
    let (world, zone, id, none) = (round.world, round.zone, stored.id, Transaction::default());
    let (path, status_path) = (Snapshot::path(zone, id), Snapshot::status_path(zone, id));
    let ready = SnapshotAllocation {
        disk: stored.disk,
        size_mib: salvage.size_mib,
        state: SnapshotState::Ready,
        sequence: None,
        taker: None,
        readers: BTreeSet::new(),
    };
    let verdict = match (salvage.spec.vm_snapshot, world.snapshots.spec(id), world.snapshots.status(id)) {
        // The parts of a failed VM snapshot may be from different moments, so each becomes a snapshot of its volume.
        (Some(whole), ..) if world.vm_snapshots.spec(whole).is_some() => {
            let name = format!("{}-{}", salvage.spec.name, salvage.spec.volume_name);
            let spec = Snapshot { name, vm_snapshot: None, ..salvage.spec.clone() };
            let exists = none.check_exists(VmSnapshot::path(zone, whole));
            Verdict::Keep(exists.create(path, &spec).create(status_path, &ready))
        }
        (Some(whole), ..) => Verdict::Delete(none.check_absent(VmSnapshot::path(zone, whole))),
        (None, Some(_), Some(failed)) => Verdict::Keep(none.set(status_path, failed, &ready)),
        (None, None, _) => Verdict::Delete(none.check_absent(path)),
        (None, Some(_), None) => Verdict::Wait,
    };
    match &verdict {
        Verdict::Keep(writes) | Verdict::Delete(writes) if round.has_outdated(writes) => Verdict::Wait,
        _ => verdict,
    }
}
