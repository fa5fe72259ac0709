//! Checks and queues the jobs of volumes.

use corral_model::{Transaction, VolumeCommand, World};
use corral_planner::controller::{check_volume_command, copies};

use crate::change::Change;
use crate::change::operation::UserOperation;
use crate::context::request::Request;
use crate::context::volumes::{VolumeView, has_unfinished_job};
use crate::describe;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::resources::restart;

/// Refuses a command that the controller would refuse. A command that has to wait for earlier jobs is left to
/// the controller, because those jobs may change the answer.
pub(crate) fn check(world: &World, view: &VolumeView<'_>, command: &VolumeCommand) -> Result<(), ApiError> {
    let id = view.volume.id;
    let target = if let VolumeCommand::Attach { vm, .. } = command { Some(*vm) } else { None };
    if has_unfinished_job(world, id, &[view.vm(), target]) {
        return Ok(());
    }
    check_volume_command(world, id, command).map_err(|failure| ApiError::from(&failure))?;
    let checked = match command {
        VolumeCommand::Snapshot(_) => copies::check_snapshot(world, id),
        VolumeCommand::Revert(snapshot) => copies::check_revert(world, id, *snapshot),
        VolumeCommand::MakeTemplate(_) | VolumeCommand::Extract { .. } => {
            copies::check_offline_copy(world, id)
        }
        VolumeCommand::SnapshotVm(_) => copies::check_vm_snapshot(world, id.vm_if_root()),
        VolumeCommand::RevertVm(snapshot) => copies::check_vm_revert(world, *snapshot),
        VolumeCommand::Undo(disks) => copies::check_undo(world, id, disks).map(drop),
        _ => Ok(()),
    };
    checked.map_err(ApiError::parameter)
}

/// Describes a change to a volume for the event log. `doing` is a phrase such as "attaching".
pub(crate) fn operation(view: &VolumeView<'_>, doing: &str) -> UserOperation {
    UserOperation {
        resource: ("Volume", view.volume.api_id),
        owner: view.volume.account,
        description: format!("{doing} the volume {}", view.name()),
    }
}

/// Checks `command` and queues it as a job whose result is the volume.
pub(crate) fn queue(
    request: &Request<'_>,
    view: &VolumeView<'_>,
    operation: UserOperation,
    command: &VolumeCommand,
) -> Result<Change, ApiError> {
    check(request.world, view, command)?;
    let mut result = describe::volume(request.world, request.caller, view, None);
    if matches!(command, VolumeCommand::Destroy { expunge: true }) {
        // Clients get this stored result, because the volume is gone when the job ends.
        (result.state, result.destroyed) = ("Expunged".into(), true);
    }
    let unchanged = view.check_unchanged(request.zone()?.0, Transaction::default());
    operation.queue(request, view.volume.id, command, unchanged, Answer::named("volume", &result))
}

/// Like [`queue`], for a command that declares [`restart::RESTART`].
pub(crate) fn queue_with_restart(
    request: &Request<'_>,
    view: &VolumeView<'_>,
    operation: UserOperation,
    command: &VolumeCommand,
) -> Result<Change, ApiError> {
    let Some(restart) = restart::requested(request, view.volume.id) else {
        return queue(request, view, operation, command);
    };
    let result = Answer::named("volume", &describe::volume(request.world, request.caller, view, None));
    let unchanged = view.check_unchanged(request.zone()?.0, Transaction::default());
    restart.queue(request, operation, (view.volume.id, command), unchanged, result)
}
