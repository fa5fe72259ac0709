//! The jobs that take and delete snapshots.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use corral_model::{
    Agent, CapturedDisk, Failure, FailureKind, Freeze, HostId, Instance, Resource as _, Snapshot,
    SnapshotAllocation, SnapshotCommand, SnapshotId, SnapshotState, StoredSnapshot, Task, Transaction,
};

use super::checks::{SnapshotsInUse, check_snapshot};
use super::records;
use crate::controller::capture;
use crate::controller::job::CurrentJob;
use crate::controller::operation::VolumeOperation;
use crate::controller::round::Round;
use crate::controller::work::{Halt, JobStep, check_reachable};
use crate::usage::snapshot_mib;

/// A snapshot that a job is about to request.
#[derive(Clone, Copy)]
pub(super) struct Order {
    pub(super) snapshot: StoredSnapshot,
    pub(super) size_mib: u64,
    pub(super) agent: Agent,
    pub(super) guest: Option<Instance>,
}

impl Order {
    /// Returns the order for a snapshot of the job's own volume, whose VM may be running.
    pub(super) fn of_volume(op: &mut VolumeOperation<'_, '_>, id: SnapshotId) -> JobStep<Self> {
        let access = op.access()?;
        let snapshot = StoredSnapshot { id, disk: access.disk };
        Ok(Self { snapshot, size_mib: op.volume.size_mib, agent: access.agent, guest: access.guest })
    }

    /// Reserves the snapshot's space. Fails if its location is unreachable or full.
    pub(super) fn reserve(self, round: &mut Round<'_>) -> JobStep {
        let location = self.snapshot.disk.location;
        check_reachable(round, location)?;
        let size_mib = snapshot_mib(round.world, location, self.size_mib);
        round.ledger.check_room(location, size_mib).map_err(Halt::no_room)?;
        round.ledger.reserve(location, size_mib);
        Ok(())
    }

    /// Creates the snapshot's allocation record, and assigns the task as the job's `step`.
    pub(super) fn place(self, op: &mut VolumeOperation<'_, '_>, step: u8) -> JobStep {
        self.record(op);
        let task = Task::Snapshot { snapshot: self.snapshot, guest: self.guest };
        op.work.run(op.round, step, self.agent, task).map(drop)
    }

    /// Creates the snapshot's allocation record.
    fn record(self, op: &mut VolumeOperation<'_, '_>) {
        let allocation = SnapshotAllocation {
            disk: self.snapshot.disk,
            size_mib: self.size_mib,
            state: SnapshotState::Creating,
            sequence: records::next_sequence(op.round.world, self.snapshot.id),
            taker: match self.agent {
                Agent::Host(host) => Some(host),
                Agent::Pool(_) => None,
            },
            readers: BTreeSet::new(),
        };
        let path = Snapshot::status_path(op.round.zone, self.snapshot.id);
        op.work.push(Transaction::default().create(path, &allocation));
    }
}

/// Creates the allocation records of snapshots of a running VM's volumes, which are all taken at the same moment.
pub(super) fn place_together(
    op: &mut VolumeOperation<'_, '_>,
    guest: (HostId, Instance),
    orders: &[(u8, Order)],
) {
    let mut disks = Vec::new();
    for &(device, order) in orders {
        order.record(op);
        let StoredSnapshot { id, disk } = order.snapshot;
        disks.push((order.agent, CapturedDisk { device, disk, parent: None, snapshot: Some(id) }));
    }
    capture::begin(op, Some(guest), None, &disks, None);
}

/// Waits for the snapshots of [`place_together`]. A failed point-in-time copy is not repeated, because an agent may have kept one of
/// its snapshots, which would then come from another moment than the others.
pub(super) fn await_capture(op: &mut VolumeOperation<'_, '_>, freeze: bool) -> JobStep {
    capture::stage(op)?;
    capture::fix_point_in_time(op, if freeze { Freeze::Required } else { Freeze::Never })?;
    capture::copy(op).map(drop)
}

pub(in crate::controller) fn take_snapshot(op: &mut VolumeOperation<'_, '_>, id: SnapshotId) -> JobStep {
    let step = take(op, id);
    if let Err(Halt::Fail(failure)) = &step {
        let failed = records::fail(op.round, id, &failure.text);
        op.work.push(failed);
    }
    step
}

fn take(op: &mut VolumeOperation<'_, '_>, id: SnapshotId) -> JobStep {
    let world = op.round.world;
    if op.work.state.capture.is_some() {
        await_capture(op, true)?;
        return complete(op, &[id]);
    }
    if op.work.agent(0).is_some() {
        await_task(op, 0)?;
        return complete(op, &[id]);
    }
    if world.snapshots.spec(id).is_none_or(|spec| spec.volume != op.volume.id) {
        return records::refuse_as_cached(op.round, &mut op.work, id, "the snapshot no longer exists".into());
    }
    check_snapshot(world, op.volume.id).map_err(Halt::refused)?;
    let order = Order::of_volume(op, id)?;
    order.reserve(op.round)?;
    if !records::claim(op.round, [id]) {
        return Err(Halt::Wait);
    }
    let freeze = world.snapshots.spec(id).is_some_and(|spec| spec.freeze);
    match op.instance()?.zip(op.volume.attached).filter(|_| freeze) {
        Some((guest, (_, device))) => {
            place_together(op, guest, &[(device, order)]);
            Err(Halt::Wait)
        }
        None => order.place(op, 0),
    }
}

/// Waits for the task of a snapshot. The task never moves to another agent, not even if the VM does, so that
/// only one host can still be taking the snapshot after the job has failed.
pub(super) fn await_task(op: &mut VolumeOperation<'_, '_>, step: u8) -> JobStep {
    let assigned = op.job.record.work.tasks.get(&step).ok_or(Halt::Wait)?;
    op.work.run(op.round, step, assigned.agent, assigned.task.clone()).map(drop)
}

/// Marks snapshots as ready.
pub(super) fn complete(op: &mut VolumeOperation<'_, '_>, snapshots: &[SnapshotId]) -> JobStep {
    let mut transaction = Transaction::default();
    for &id in snapshots {
        let allocation = op.round.world.snapshots.status(id).ok_or(Halt::Wait)?;
        let ready =
            SnapshotAllocation { state: SnapshotState::Ready, taker: None, ..allocation.record.clone() };
        transaction = transaction.set(Snapshot::status_path(op.round.zone, id), allocation, &ready);
    }
    if !records::claim(op.round, snapshots.iter().copied()) {
        return Err(Halt::Wait);
    }
    op.work.push(transaction);
    Ok(())
}

/// Deletes a snapshot once the jobs that need it have ended. Its data is removed in the background.
pub(super) fn delete(round: &mut Round<'_>, job: &CurrentJob<'_, SnapshotCommand>, in_use: &SnapshotsInUse) {
    let id = job.target;
    let Some(spec) = round.world.snapshots.spec(id) else {
        if records::claim(round, [id]) {
            job.finish(round, Transaction::default().check_absent(Snapshot::path(round.zone, id)), None);
        }
        return;
    };
    if spec.vm_snapshot.is_some() {
        let text = "the snapshot is a part of a VM snapshot; delete the VM snapshot".into();
        return job.finish(round, Transaction::default(), Some(Failure::new(FailureKind::Refused, text)));
    }
    if is_unused(round, in_use, id, job.record.created_ms) && records::claim(round, [id]) {
        let removal = records::delete(round, Transaction::default(), id);
        job.finish(round, removal, None);
    }
}

/// Returns whether a snapshot has ended, has no readers, and is not needed by a job from before `since_ms`.
pub(super) fn is_unused(round: &Round<'_>, in_use: &SnapshotsInUse, id: SnapshotId, since_ms: i64) -> bool {
    round
        .world
        .snapshots
        .status(id)
        .is_some_and(|it| it.state != SnapshotState::Creating && it.readers.is_empty())
        && in_use.get(&id).is_none_or(|&oldest_ms| oldest_ms >= since_ms)
}
