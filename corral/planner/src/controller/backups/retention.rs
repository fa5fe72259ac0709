//! Decides which scheduled backups are no longer kept.
//!
//! Retention follows each successful backup of a schedule. It considers only the backups that this cloud took of the VM
//! at that interval, in the repository of the latest one.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use corral_model::{BackupId, BackupRepositoryId, BackupSchedule, BackupState, World, ZoneId};

use super::chains::{self, CatalogEntry};
use super::writers::{self, Writer, writer};

/// The most backups that one task removes. Its transaction rewrites their records, which hold their manifests.
pub(super) const SURPLUS_MAX: usize = 32;

/// The number of a schedule's newest kept backups whose presence the repository must confirm.
const CONFIRMED_MAX: usize = 100;

/// The result of retention for one schedule.
#[derive(Debug, Default)]
pub(super) struct Verdict {
    /// The backups to remove now. No other backup depends on them.
    pub(super) surplus: BTreeSet<BackupId>,
    /// The backups that justify the removal, with their chains.
    pub(super) kept: BTreeSet<BackupId>,
    /// Whether a job still uses a backup that is no longer kept.
    pub(super) is_delayed: bool,
}

/// Returns the repository in which retention has yet to follow a schedule's latest backup. Retention waits for a
/// restore test that is due or running, because its result decides which backups are good.
pub(super) fn pending_in(
    world: &World,
    schedule: &BackupSchedule,
    now_ms: i64,
) -> Option<BackupRepositoryId> {
    if schedule.verify.is_some()
        && (schedule.progress.test.is_some() || schedule.progress.next_test_ms <= now_ms)
    {
        return None;
    }
    let latest =
        schedule.latest.filter(|&latest| schedule.keep > 0 && schedule.progress.retained != Some(latest))?;
    world.backups.status(latest).filter(|status| status.state == BackupState::Ready)?;
    Some(world.backups.spec(latest)?.repository)
}

/// Applies a schedule's limit to `backups`, which are all backups of its VM, the newest first.
pub(super) fn evaluate(
    world: &World,
    (zone, repository): (ZoneId, BackupRepositoryId),
    schedule: &BackupSchedule,
    backups: &[CatalogEntry<'_>],
    busy: &BTreeSet<BackupId>,
) -> Verdict {
    let is_own = |entry: &CatalogEntry<'_>| {
        let interval = entry.manifest().filter(|it| it.zone == zone).and_then(|it| it.schedule);
        entry.is_ready()
            && writer(world, entry.id) == Writer::ThisCloud
            && entry.spec.repository == repository
            && interval.map(|it| it.1) == Some(schedule.interval)
    };
    let mut own: Vec<_> = backups.iter().copied().filter(is_own).collect();
    // The latest backup is not the newest one if the clock was set back.
    own.sort_by_key(|entry| Some(entry.id) != schedule.latest);
    let mut rest = own.iter();
    let good = rest.by_ref().map(|entry| entry.id).filter(|&id| chains::is_good(world, id));
    let kept: Vec<_> = good.take(schedule.keep as usize).collect();
    let mut surplus: Vec<_> = rest.copied().collect();
    if let Some((failed, _)) = chains::last_tested(backups).filter(|(_, test)| test.failure.is_some()) {
        // The untested backups may have the same defect. The failed one stays as the evidence.
        let is_proven = |it: &&CatalogEntry<'_>| it.verification().is_some() && chains::is_good(world, it.id);
        let proven = own.iter().find(is_proven).map(|entry| entry.id);
        surplus.retain(|entry| entry.id != failed.id && Some(entry.id) != proven);
    }
    if !surplus.is_empty() {
        let shared_ms = writers::shared_until_ms(world, repository);
        surplus.retain(|entry| Some(entry.time_ms()) > shared_ms);
    }
    let is_busy =
        |it: &CatalogEntry<'_>| busy.contains(&it.id) || it.status.is_some_and(|it| !it.readers.is_empty());
    spare_ancestors(world, backups, &mut surplus);
    let is_delayed = surplus.iter().any(is_busy);
    surplus.retain(|entry| !is_busy(entry));
    spare_ancestors(world, backups, &mut surplus);
    // The newest go first, because they are the increments.
    surplus.truncate(SURPLUS_MAX);
    spare_ancestors(world, backups, &mut surplus);
    Verdict {
        surplus: surplus.iter().map(|entry| entry.id).collect(),
        kept: chains::with_ancestors(world, kept.into_iter().take(CONFIRMED_MAX)),
        is_delayed,
    }
}

/// Removes the backups from `surplus` that any other one of `backups` depends on.
fn spare_ancestors(world: &World, backups: &[CatalogEntry<'_>], surplus: &mut Vec<CatalogEntry<'_>>) {
    if surplus.is_empty() {
        return;
    }
    let leaving: BTreeSet<_> = surplus.iter().map(|entry| entry.id).collect();
    let needed =
        chains::with_ancestors(world, backups.iter().map(|it| it.id).filter(|id| !leaving.contains(id)));
    surplus.retain(|entry| !needed.contains(&entry.id));
}
