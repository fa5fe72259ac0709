//! Backups that `restic copy` has put into a second repository of the cloud.
//!
//! A backup has one record, which names the repository that had it first. Only restores use the other repositories.

use corral_model::{BackupId, BackupRepositoryId, World};

use super::chains;

/// Returns the repository from which to restore a backup: its own, unless that is unusable or in doubt and a copy is not.
pub fn source_repository(world: &World, id: BackupId) -> Option<BackupRepositoryId> {
    let own = chains::entry(world, id)?;
    let status = |repository| world.backup_repositories.status(repository).filter(|it| it.problem.is_none());
    let chain = chains::with_ancestors(world, [id]);
    let has_chain = |&copy: &BackupRepositoryId| {
        let has = |link: &BackupId| {
            let is_there = |it: chains::CatalogEntry<'_>| {
                it.spec.repository == copy || it.status.is_some_and(|status| status.copies.contains(&copy))
            };
            chains::entry(world, *link).is_some_and(is_there)
                && status(copy).is_some_and(|it| !it.lost.contains(link))
        };
        chain.iter().all(has)
    };
    let is_usable = status(own.spec.repository).is_some() && chains::is_restorable(world, id);
    let copies = own.status.into_iter().flat_map(|status| &status.copies).copied().filter(|_| !is_usable);
    let best =
        copies.filter(has_chain).min_by_key(|&copy| status(copy).is_some_and(|it| it.damage.is_some()));
    Some(best.unwrap_or(own.spec.repository))
}
