//! Creates, destroys and recovers data volumes.

use corral_model::{Transaction, VmId, VolumeCommand, VolumeOrigin};

use super::attach;
use crate::controller::garbage;
use crate::controller::operation::VolumeOperation;
use crate::controller::work::{Halt, JobStep};

/// Returns whether the job asks for a state that an earlier job has already brought about. Expunging a VM, for
/// example, detaches its volumes.
pub(super) fn is_satisfied(op: &VolumeOperation<'_, '_>) -> bool {
    op.job.command == VolumeCommand::Detach && op.volume.attached.is_none()
}

/// Runs a create job. `fill` gives the volume its first disk.
pub(super) fn create(
    op: &mut VolumeOperation<'_, '_>,
    attach_to: Option<VmId>,
    fill: fn(&mut VolumeOperation<'_, '_>, &VolumeOrigin) -> JobStep,
) -> JobStep {
    let Some(spec) = op.spec.clone() else { return Err(Halt::refused("only data volumes can be created")) };
    let is_blank = spec.origin == VolumeOrigin::Blank;
    // A blank volume gets its disk once its VM is known, so that the disk suits the VM's host.
    let needs_disk = !is_blank || spec.storage.pool.is_some();
    let prepare = |op: &mut VolumeOperation<'_, '_>| match op.volume.disk {
        None if needs_disk => fill(op, &spec.origin),
        _ => Ok(()),
    };
    let outcome = match attach_to {
        Some(vm) => attach::attach(op, vm, None, prepare),
        None => prepare(op),
    };
    if let Err(Halt::Fail(failure)) = &outcome
        && op.volume.disk.is_none()
    {
        if is_blank {
            // CloudStack also removes a failed deployment's volume that has no disk yet.
            op.is_expunged = attach_to.is_some() && op.volume.attached.is_none() && !spec.is_protected;
        } else {
            op.fail_volume(failure.text.clone());
        }
    }
    outcome
}

/// Runs a destroy job.
pub(super) fn destroy(op: &mut VolumeOperation<'_, '_>, expunge: bool) -> JobStep {
    let now_ms = op.round.now_ms;
    op.edit(|record| record.destroyed_ms = record.destroyed_ms.or(Some(now_ms)));
    op.is_expunged = expunge;
    if let Some(disk) = op.volume.disk.filter(|_| expunge) {
        let epoch = op.record(op.volume.id).map_or_default(|record| record.epoch);
        let transaction = garbage::discard(op.round, Transaction::default(), disk, op.volume.size_mib, epoch);
        op.work.push(transaction);
    }
    Ok(())
}

/// Runs a recover job.
pub(super) fn recover(op: &mut VolumeOperation<'_, '_>) -> JobStep {
    op.edit(|record| record.destroyed_ms = None);
    Ok(())
}
