//! Snapshots, and the jobs that copy data to which no VM writes.
//!
//! The public functions tell whether a command is allowed.
//!
//! | Module | Decides |
//! |---|---|
//! | `checks` | whether a command is allowed |
//! | `parts` | which parts of a VM snapshot a revert leaves out |
//! | `records` | the changes to a snapshot's records, and which jobs are reading it |
//! | `copy` | which agents copy data from one location to another |
//! | `snapshot` | the jobs that take and delete snapshots |
//! | `volume` | reverts, volumes from snapshots, uploads, and moves |
//! | `undo` | the return to the disks that a revert or a restore has replaced |
//! | `template` | templates from snapshots and volumes |
//! | `extract` | copies for download, and their expiry |
//! | `vm_snapshot` | snapshots of all volumes of a VM |
//! | `clone` | the disks of a new VM from another VM's snapshot |
//! | `policy` | scheduled snapshots and their retention |

mod checks;
mod clone;
mod copy;
mod extract;
mod parts;
mod policy;
mod records;
mod snapshot;
mod template;
mod undo;
mod vm_snapshot;
mod volume;

use corral_model::{SnapshotCommand, SnapshotState, TemplateState, VolumeCommand};

pub use self::checks::{
    ClonedPart, check_clone, check_offline_copy, check_revert, check_snapshot, check_snapshot_deletion,
    check_snapshot_ready, check_vm_revert, check_vm_snapshot,
};
use self::checks::{SnapshotsInUse, snapshots_in_use};
pub(super) use self::checks::{check_revert_when_stopped, check_vm_revert_when_stopped};
pub(super) use self::clone::clone_vm;
pub(super) use self::extract::extract;
pub use self::parts::{Gap, Part};
pub use self::records::snapshot_position;
pub(super) use self::snapshot::take_snapshot;
pub(super) use self::template::template_from_volume;
pub use self::undo::check_undo;
pub(super) use self::undo::{check_undo_when_stopped, undo};
pub(super) use self::vm_snapshot::{revert_vm, take_vm_snapshot};
pub(super) use self::volume::{create_from_snapshot, move_offline, move_together, revert, upload};
use super::job::current_jobs;
use super::round::Round;
use super::work::JobRun;

/// Plans everything except the jobs on volumes, which the volume job loop passes to this module.
pub(super) fn plan(round: &mut Round<'_>) {
    records::release_readers(round);
    fail_abandoned(round);
    let in_use = snapshots_in_use(round.world);
    run_snapshot_jobs(round, &in_use);
    vm_snapshot::plan(round, &in_use);
    records::mark_lost(round);
    records::mark_returned(round);
    policy::plan(round, &in_use);
    extract::expire(round);
}

fn run_snapshot_jobs(round: &mut Round<'_>, in_use: &SnapshotsInUse) {
    for (id, job) in current_jobs::<SnapshotCommand>(round.world) {
        if round.is_excluded(id) {
            continue;
        }
        match job.command {
            SnapshotCommand::MakeTemplate(template) => {
                let mut work = JobRun::of(&job);
                let step = template::template_from_snapshot(round, &mut work, job.id, id, template);
                work.commit(round, &job, step);
            }
            SnapshotCommand::Delete => snapshot::delete(round, &job, in_use),
        }
        round.end_decision_about(id);
    }
}

/// Marks the snapshots and templates of failed jobs as failed. A job usually does this itself, but not if it
/// is refused before it begins or is overruled by a forced stop.
fn fail_abandoned(round: &mut Round<'_>) {
    let world = round.world;
    let is_pending =
        |state: Option<&SnapshotState>| state.is_none_or(|state| *state == SnapshotState::Creating);
    let has_pending = world.templates.values().any(|template| template.state == TemplateState::Copying)
        || world.snapshots.values().any(|entry| is_pending(entry.status.as_ref().map(|it| &it.state)))
        || world.vm_snapshots.values().any(|entry| is_pending(entry.status.as_ref().map(|it| &it.state)));
    if !has_pending {
        return;
    }
    for (id, job) in world.jobs.specs() {
        let Some(failure) = job.outcome.as_ref().and_then(|outcome| outcome.failure.as_ref()) else {
            continue;
        };
        if round.is_excluded(id) {
            continue;
        }
        let transaction = match (job.decode::<VolumeCommand>(), job.decode::<SnapshotCommand>()) {
            (Some((_, VolumeCommand::Snapshot(snapshot))), _) => {
                records::fail(round, snapshot, &failure.text)
            }
            (Some((_, VolumeCommand::SnapshotVm(whole))), _) => {
                vm_snapshot::fail(round, whole, &failure.text)
            }
            (Some((_, VolumeCommand::MakeTemplate(template))), _)
            | (_, Some((_, SnapshotCommand::MakeTemplate(template)))) => {
                template::fail(world, template, &failure.text)
            }
            _ => continue,
        };
        round.push(transaction);
        round.end_decision_about(id);
    }
}
