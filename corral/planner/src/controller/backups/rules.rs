//! The conditions under which commands on repositories and existing backups are allowed. The API checks them to refuse
//! a command at once, and the controller checks them again when it runs the job.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;

use corral_model::{
    Backup, BackupCommand, BackupId, BackupOfferingId, BackupRepository, BackupRepositoryId,
    RepositoryCommand, RepositoryStatus, World,
};

use super::chains;
use super::checks::{backups_in_use, ready_manifest};
use crate::controller::job::unfinished_jobs;

/// Checks that a backup can be deleted, once the increments whose deletion has been requested are gone.
///
/// # Errors
/// The reason why not, for the user.
pub fn check_deletion(world: &World, id: BackupId) -> Result<(), String> {
    let spec = world.backups.spec(id).ok_or("the backup no longer exists")?;
    let status = world.backups.status(id);
    if backups_in_use(world).contains_key(&id) {
        return Err("the backup is being taken or restored; try again when that job has finished".into());
    }
    if status.is_some_and(|status| status.manifest.is_some()) {
        check_writable(repository(world, spec.repository)?)?;
    }
    let deletions =
        unfinished_jobs::<BackupCommand>(world).filter(|job| job.command == BackupCommand::Delete);
    let leaving: BTreeSet<_> = deletions.map(|job| job.target).collect();
    match chains::dependents(world, id).find(|entry| !leaving.contains(&entry.id)) {
        Some(increment) => Err(format!(
            "the incremental backup {} ({}) depends on this backup; delete that backup first",
            increment.spec.name, increment.id
        )),
        None => Ok(()),
    }
}

/// Checks that a backup can be tested.
///
/// # Errors
/// The reason why not, for the user.
pub fn check_verification(world: &World, id: BackupId) -> Result<(), String> {
    ready_manifest(world, id).map(drop)
}

/// Checks that a repository allows a command.
///
/// # Errors
/// The reason why not, for the user.
pub fn check_repository_command(
    world: &World,
    id: BackupRepositoryId,
    command: RepositoryCommand,
) -> Result<(), String> {
    let spec = repository(world, id)?;
    match command {
        RepositoryCommand::Add
        | RepositoryCommand::Sync
        | RepositoryCommand::Check
        | RepositoryCommand::ReadBack => Ok(()),
        RepositoryCommand::SaveState | RepositoryCommand::Repair => check_writable(spec),
        RepositoryCommand::Prune | RepositoryCommand::Expire => {
            check_writable(spec)?;
            let Some(status) = world.backup_repositories.status(id) else { return Ok(()) };
            check_undamaged(spec, status)?;
            match first_lost(world, status).filter(|_| command == RepositoryCommand::Prune) {
                Some(backup) => Err(format!(
                    "restic cannot prune the backup repository {} while it has incomplete backups, such as {} of the VM \
                     {}; delete them with `corral backup rm`",
                    spec.name, backup.name, backup.vm_name
                )),
                None => Ok(()),
            }
        }
        RepositoryCommand::Remove => {
            check_repository_idle(world, id)?;
            match world.backup_offerings.values().find(|offering| offering.repository == id) {
                Some(offering) => Err(format!(
                    "the backup offering {} uses the repository {}; delete the offering first",
                    offering.name, spec.name
                )),
                None => Ok(()),
            }
        }
    }
}

/// Returns one of the backups of which a repository has lost data.
pub(in crate::controller) fn first_lost<'w>(
    world: &'w World,
    status: &RepositoryStatus,
) -> Option<&'w Backup> {
    status.lost.iter().find_map(|&id| Some(&world.backups.spec(id)?.record))
}

pub(super) fn check_undamaged(spec: &BackupRepository, status: &RepositoryStatus) -> Result<(), String> {
    let Some(damage) = &status.damage else { return Ok(()) };
    Err(format!("the backup repository {} is damaged: {}; {}", spec.name, damage.reason, repair_advice(spec)))
}

/// Tells users how to get a damaged repository repaired. The text starts in lower case.
pub(in crate::controller) fn repair_advice(spec: &BackupRepository) -> String {
    if spec.is_read_only {
        format!(
            "repair it in the cloud that writes to it, then run `corral backup repo check {}` here",
            spec.name
        )
    } else {
        format!("run `corral backup repo repair {}`", spec.name)
    }
}

/// Checks that no backup in a repository is being taken, restored, tested or deleted.
///
/// # Errors
/// The backup that is in use, for the user.
pub fn check_repository_idle(world: &World, id: BackupRepositoryId) -> Result<(), String> {
    match busy_backups(world)
        .into_iter()
        .filter_map(|it| world.backups.spec(it))
        .find(|it| it.repository == id)
    {
        Some(backup) => Err(format!(
            "a job is using the backup {} of the VM {}; try again when that job has finished",
            backup.name, backup.vm_name
        )),
        None => Ok(()),
    }
}

/// Checks that an offering can be deleted.
///
/// # Errors
/// The reason why not, for the user.
pub fn check_offering_removal(world: &World, id: BackupOfferingId) -> Result<(), String> {
    let assigned = world.backup_assignments.specs().filter(|(_, assignment)| assignment.offering == id);
    match assigned.filter_map(|(vm, _)| world.vms.spec(vm)).next() {
        Some(vm) => Err(format!(
            "the VM {} is assigned to the backup offering; remove all VMs from it first",
            vm.name
        )),
        None => Ok(()),
    }
}

/// Returns the backups that unfinished jobs take, restore, test or delete.
pub(super) fn busy_backups(world: &World) -> BTreeSet<BackupId> {
    let targets = unfinished_jobs::<BackupCommand>(world).map(|job| job.target);
    backups_in_use(world).into_keys().chain(targets).collect()
}

fn repository(world: &World, id: BackupRepositoryId) -> Result<&BackupRepository, String> {
    Ok(&world.backup_repositories.spec(id).ok_or("the backup repository was removed")?.record)
}

fn check_writable(repository: &BackupRepository) -> Result<(), String> {
    if repository.is_read_only {
        return Err(format!(
            "the backup repository {} is read-only in this cloud; a root administrator can update it with corralreadonly=false",
            repository.name
        ));
    }
    Ok(())
}
