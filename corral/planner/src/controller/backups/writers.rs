//! Tells a cloud's own backups from those of its copies, which have the same zone id and the same VM ids.
//!
//! A cloud cannot know whether it is the original. It therefore removes nothing that another copy may rely on, until an
//! operator adopts the repository.

use alloc::collections::BTreeMap;

use corral_model::{BackupId, BackupRepositoryId, DirectoryId, HostEntry, HostId, World};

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
    } else if Some(manifest.cut_ms) <= adopted_ms {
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
/// its first backup, so it does not rely on later ones.
pub(super) fn shared_until_ms(world: &World, repository: BackupRepositoryId) -> Option<i64> {
    if is_copy(world, repository) { Some(i64::MAX) } else { unknown_times(world, repository).min() }
}

/// Returns the position of a backup that a schedule keeps beyond its limit of one. `times` has the times of the
/// schedule's backups, the newest first.
///
/// An exact clone of a cloud looks like a restart. The newest backup from before a restart therefore stays until the
/// second one after it. By then, a running original has a newer backup of its own.
pub(super) fn inherited(
    world: &World,
    repository: BackupRepositoryId,
    mut times: impl Iterator<Item = i64>,
) -> Option<usize> {
    let elected_ms = world.backup_repositories.status(repository)?.elected_ms?;
    times.position(|time_ms| time_ms < elected_ms).filter(|&newer| newer == 1)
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
