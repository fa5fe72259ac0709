//! Tells a cloud's own backups from those of its copies, which have the same zone id and the same VM ids.
//!
//! A cloud cannot know whether it is the original. It therefore removes nothing that another copy may rely on, until an
//! operator adopts the repository.

use alloc::collections::BTreeMap;

use corral_model::settings::BACKUP_STATE_INTERVAL;
use corral_model::{
    BackupId, BackupRepositoryId, DirectoryId, HostEntry, HostId, RepositoryCommand, RepositoryResult,
    RepositoryStatus, Scope, World,
};

/// The cloud that took a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    /// A job in this cluster state took the backup, or an operator has adopted it.
    ThisCloud,
    /// A cloud with another zone id took the backup.
    OtherCloud,
    /// The backup has this cloud's zone id, but was only found in the repository. Either a copy of the cloud took it,
    /// or the cluster state has lost its record.
    Unknown,
}

/// Returns the cloud that took a backup.
pub fn writer(world: &World, id: BackupId) -> Writer {
    let Some((spec, status)) = world.backups.spec(id).zip(world.backups.status(id)) else {
        return Writer::ThisCloud;
    };
    let is_found = spec.offering.is_none() && status.paused_ms.is_none();
    let Some(manifest) = status.manifest.as_ref().filter(|_| is_found) else { return Writer::ThisCloud };
    let adopted_ms = world.backup_repositories.status(spec.repository).and_then(|it| it.adopted_ms);
    if world.cloud.as_ref().is_none_or(|cloud| cloud.zone != manifest.zone) {
        Writer::OtherCloud
    } else if Some(manifest.captured_ms.min(spec.created_ms)) <= adopted_ms {
        Writer::ThisCloud
    } else {
        Writer::Unknown
    }
}

/// Iterates over the times of a repository's backups whose writer is [unknown](Writer::Unknown).
pub(in crate::controller) fn unknown_times(
    world: &World,
    repository: BackupRepositoryId,
) -> impl Iterator<Item = i64> {
    let here = world.backups.specs().filter(move |(_, spec)| spec.repository == repository);
    here.filter(|&(id, _)| writer(world, id) == Writer::Unknown).map(|(_, spec)| spec.created_ms)
}

/// Returns the time up to which a copy of the cloud may have inherited this cloud's backups. The copy was made before
/// it first wrote to the repository, so it does not rely on later ones.
pub(super) fn shared_until_ms(world: &World, repository: BackupRepositoryId) -> Option<i64> {
    if is_copy(world, repository) {
        return Some(i64::MAX);
    }
    let state_ms = world.backup_repositories.status(repository).and_then(|it| foreign_state_ms(it));
    unknown_times(world, repository).chain(state_ms).min()
}

/// Returns the time at which a copy of the cloud was first seen to save its state, unless an adoption has followed.
pub(in crate::controller) fn foreign_state_ms(status: &RepositoryStatus) -> Option<i64> {
    status.foreign_state_ms.filter(|&at_ms| Some(at_ms) > status.adopted_ms)
}

/// Records a save of the cluster state. Any snapshot between two saves of this cloud is that of a copy.
pub(super) fn note_saved_state(status: &mut RepositoryStatus, result: &RepositoryResult, now_ms: i64) {
    // A failed attempt, or a controller of an earlier release, may have left a snapshot that was not recorded.
    let is_latest = |&(saved_ms, _): &(i64, i64)| {
        Some(saved_ms) == status.state_saved_ms && status.failures_of(RepositoryCommand::SaveState).is_none()
    };
    if let Some((_, own_ms)) = status.state_snapshot_ms.filter(is_latest)
        && result.state_ms.is_some()
    {
        match result.previous_state_ms.filter(|&previous_ms| previous_ms > own_ms) {
            Some(previous_ms) => status.foreign_state_ms = foreign_state_ms(status).or(Some(previous_ms)),
            None => status.sole_writer_ms = Some(now_ms),
        }
    }
    status.state_snapshot_ms = result.state_ms.map(|state_ms| (now_ms, state_ms));
    status.state_saved_ms = Some(now_ms);
}

/// Returns the time of the latest election, until a running original would have been seen to save its state since then.
/// An exact clone of a cloud looks like a restart, so retention must wait before it removes older backups.
pub(super) fn unconfirmed_election_ms(world: &World, repository: BackupRepositoryId) -> Option<i64> {
    let status = world.backup_repositories.status(repository)?;
    let interval_ms = world.setting(&BACKUP_STATE_INTERVAL, Scope::Cloud).as_millis() as i64;
    status.elected_ms.filter(|&elected_ms| {
        interval_ms > 0
            && status.adopted_ms < Some(elected_ms)
            && status.sole_writer_ms < Some(elected_ms + interval_ms * 3 / 2)
    })
}

/// Returns whether the cluster state has come to other data directories than those with which it used a repository.
/// This reveals a copy before the original has written anything.
pub(in crate::controller) fn is_copy(world: &World, repository: BackupRepositoryId) -> bool {
    let Some(status) = world.backup_repositories.status(repository) else { return false };
    let known = &status.directories;
    let mut connected = world.hosts.iter().filter(|(_, host)| host.alive && host.facts.is_some());
    let has_changed = |(id, host): (&HostId, &HostEntry)| {
        known.get(id).zip(directory_id(host)).is_some_and(|(before, now)| now.is_copy_of(before))
    };
    // One host on another machine has only been repaired.
    let is_new = |(id, host): (&HostId, &HostEntry)| {
        known.get(id).is_none_or(|before| directory_id(host).is_some_and(|now| now.has_moved_from(before)))
    };
    let has_only_new_hosts =
        !known.is_empty() && connected.clone().next().is_some() && connected.clone().all(is_new);
    has_only_new_hosts || connected.any(has_changed)
}

/// Returns the data directories of the connected hosts. The facts of another host may come from the original cloud.
pub fn directories(world: &World) -> BTreeMap<HostId, DirectoryId> {
    world
        .hosts
        .iter()
        .filter(|(_, host)| host.alive)
        .filter_map(|(&id, host)| Some((id, directory_id(host)?.clone())))
        .collect()
}

fn directory_id(host: &HostEntry) -> Option<&DirectoryId> {
    host.facts.as_ref()?.storage.as_ref()?.directory_id.as_ref()
}

/// Returns whether a host has joined that [`follow_hosts`] would add.
pub(super) fn has_new_host(world: &World, repository: BackupRepositoryId) -> bool {
    let Some(status) = world.backup_repositories.status(repository) else { return false };
    let mut described = world.hosts.iter().filter(|(_, host)| host.alive && directory_id(host).is_some());
    described.any(|(id, _)| !status.directories.contains_key(id)) && !is_copy(world, repository)
}

/// Adds the hosts that have joined to `known`, and drops those that were removed. A copy keeps the original's hosts.
pub(super) fn follow_hosts(
    world: &World,
    repository: BackupRepositoryId,
    known: &mut BTreeMap<HostId, DirectoryId>,
) {
    if !is_copy(world, repository) {
        known.retain(|id, _| world.hosts.contains_key(id));
        for (id, directory) in directories(world) {
            known.entry(id).or_insert(directory);
        }
    }
}
