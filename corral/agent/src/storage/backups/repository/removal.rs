//! Removes backups and leftovers from a repository.

use std::collections::BTreeSet;

use corral_model::{Backup, BackupId, BackupState, Resource as _, ZoneId};
use corral_store::Store;

use super::catalog::Catalog;
use super::problem::Problem;
use super::restic::LockWait;
use super::session::RepositorySession;

/// The number of snapshots that one restic command removes, which keeps its arguments short.
const BATCH_MAX: usize = 500;

/// Removes snapshots in batches. Each batch is chosen from a new listing, because restic cannot hold its lock
/// between two commands.
struct Remover<'a> {
    session: &'a RepositorySession,
    wait: LockWait,
    removed: BTreeSet<String>,
}

impl<'a> Remover<'a> {
    fn new(session: &'a RepositorySession) -> Self {
        Self { session, wait: LockWait::exclusive(), removed: BTreeSet::new() }
    }

    /// Tries to remove some of `snapshots`. Returns false if there are none.
    async fn step(&mut self, mut snapshots: Vec<String>) -> Result<bool, Problem> {
        // restic succeeds even if it has skipped a snapshot.
        if let Some(id) = snapshots.iter().find(|id| self.removed.contains(*id)) {
            return Err(Problem::other(format!(
                "the snapshot {id} is still there after its removal. If this host may only append, name another host as \
                 the repository's pruner"
            )));
        }
        snapshots.truncate(BATCH_MAX);
        if snapshots.is_empty() {
            return Ok(false);
        }
        if self.session.try_forget(&snapshots, &mut self.wait).await? {
            self.removed.extend(snapshots);
        }
        Ok(true)
    }
}

/// Removes `backups`, provided that the repository has all backups in `kept`.
pub(super) async fn forget(
    session: &RepositorySession,
    backups: &BTreeSet<BackupId>,
    kept: &BTreeSet<BackupId>,
) -> Result<(), Problem> {
    let mut remover = Remover::new(session);
    loop {
        let catalog = session.catalog().await?;
        let next = catalog.next_to_forget(backups)?;
        if let Some(missing) = kept.difference(&catalog.backups()).next() {
            return Err(Problem::other(format!(
                "the repository does not have the backup {missing}, which retention would keep; synchronize the repository"
            )));
        }
        if !remover.step(next).await? {
            return Ok(());
        }
    }
}

/// Removes this cloud's leftovers and old cluster states, and frees the space of all removed snapshots.
pub(super) async fn prune(
    session: &RepositorySession,
    (store, zone): (&Store, ZoneId),
    unfinished: &BTreeSet<BackupId>,
) -> Result<(), Problem> {
    let mut remover = Remover::new(session);
    loop {
        let catalog = session.catalog().await?;
        catalog.check_complete()?;
        let mut next = leftovers(&catalog, (store, zone), unfinished).await?;
        next.extend(catalog.surplus_states(zone));
        if !remover.step(next).await? {
            return session.free_space().await;
        }
    }
}

/// Returns the snapshots of files that no manifest names or is going to name.
async fn leftovers(
    catalog: &Catalog,
    (store, zone): (&Store, ZoneId),
    unfinished: &BTreeSet<BackupId>,
) -> Result<Vec<String>, Problem> {
    let (published, mut leftovers) = (catalog.backups(), Vec::new());
    for snapshot in catalog.unnamed_files(zone) {
        let Some(id) = snapshot.backup().filter(|id| !unfinished.contains(id)) else { continue };
        // A backup may have begun after this task was planned, and may have been published since the listing.
        if !published.contains(&id) && store.exists(&Backup::path(zone, id)).await? {
            let records = store.read([Backup::status_path(zone, id)]).await?;
            let state = records.backups.status(id).map(|status| &status.state);
            if !matches!(state, Some(BackupState::Failed(_) | BackupState::Deleting)) {
                continue;
            }
        }
        leftovers.push(snapshot.id.clone());
    }
    Ok(leftovers)
}
