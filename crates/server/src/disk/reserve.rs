//! Keeps a reserve of disk space. Near it the server frees space unless `autopurge.purgeInterval=0`, and
//! below it the server stops the tree from growing.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use tracing::{error, info, warn};
use zabra_storage::{DiskSpace, space};
use zabra_system::chain;
use zabra_zab::Input;

use super::evidence;
use super::purge::purge_now;
use super::reclaim::{self, Goal, ReclaimError, room_for_snapshot};
use super::snapshots::estimated_len;
use crate::quorum;
use crate::state::Core;
use crate::state::admission::Limits;
use crate::state::settings::Live;
use crate::state::storage::Storage;

const ENABLE_PURGE: &str = ", or remove autopurge.purgeInterval=0 and run zabra reload";

/// The default reserve is this fraction of the disk, up to [`DEFAULT_MAX`].
const DEFAULT_DIVISOR: u64 = 20;
/// Four times the default preallocation of a log file.
const DEFAULT_MAX: u64 = 256 << 20;
/// The log may always grow by this many bytes between two checks.
const ALLOWANCE_MIN: u64 = 64 << 10;
/// The minimum time between two purges while the disk stays low, and between two attempts after a disk error.
const PURGE_INTERVAL: Duration = Duration::from_secs(10);
/// The most that a new log file takes at once. Freeing less would achieve nothing.
const NEW_LOG_LEN: u64 = 2 << 20;

/// Returns the free space that a disk must have. Recovery needs a quarter more than the reserve, so that the
/// server does not alternate between accepting and refusing.
fn needed(space: DiskSpace, configured: Option<u64>, is_low: bool) -> u64 {
    let reserve = configured.unwrap_or_else(|| (space.total / DEFAULT_DIVISOR).min(DEFAULT_MAX));
    if is_low { reserve.saturating_add(reserve / 4) } else { reserve }
}

/// Returns how many bytes may be written to the snapshot directory without using the reserve.
pub(super) fn spare(storage: &Storage, limits: &Limits) -> u64 {
    let configured = limits.settings.lock().configured.disk_reserve;
    spare_in(&storage.dirs.snapshots, configured)
}

/// Like [`spare`], for any directory. `configured` is `diskReserveBytes`.
pub(super) fn spare_in(dir: &Path, configured: Option<u64>) -> u64 {
    let space = space(dir).ok().filter(|space| space.total > 0);
    space.map_or(u64::MAX, |space| space.free.saturating_sub(needed(space, configured, false)))
}

/// A file system that holds the logs, the snapshots or both.
#[derive(Clone, Copy, Debug)]
struct Volume<'a> {
    dir: &'a Path,
    has_logs: bool,
    has_snapshots: bool,
    free: u64,
    /// The free space below which the tree may not grow.
    needed: u64,
    /// The free space below which old files are removed. It is higher, so that a snapshot still fits.
    wanted: u64,
    /// The free space below which the leftovers of elections are removed, even if the reserve is turned off.
    comfortable: u64,
}

impl Volume<'_> {
    /// Returns how much the log may grow until the next check: half of the way to the next threshold. The other
    /// half is left for snapshots, preallocation and the writes in flight.
    fn allowance(&self) -> u64 {
        let spare = [self.wanted, self.needed].into_iter().find_map(|level| self.free.checked_sub(level));
        (spare.unwrap_or(self.free) / 2).max(ALLOWANCE_MIN)
    }

    fn goal(&self, snapshot_len: u64) -> Option<Goal> {
        let missing = self.wanted.checked_sub(self.free).filter(|&missing| missing > 0)?;
        // The history is given up only if that ends the shortage or doubles the free space. It is no use against
        // another program that has filled the disk.
        let worthwhile = match self.needed.checked_sub(self.free) {
            Some(below_reserve) => below_reserve.min(self.free).max(ALLOWANCE_MIN),
            None => missing.min(self.free).max(NEW_LOG_LEN).max(snapshot_len / 16),
        };
        Some(Goal { has_logs: self.has_logs, has_snapshots: self.has_snapshots, missing, worthwhile })
    }
}

fn volumes(core: &Core) -> Vec<Volume<'_>> {
    let (configured, dirs) = (core.limits.settings.lock().configured.disk_reserve, &core.storage.dirs);
    let device = |dir: &Path| dir.metadata().ok().map(|metadata| metadata.dev());
    let places = match device(&dirs.logs) == device(&dirs.snapshots) {
        true => vec![(&dirs.logs, true, true)],
        false => vec![(&dirs.logs, true, false), (&dirs.snapshots, false, true)],
    };
    let room = room_for_snapshot(estimated_len(&core.db));
    let volumes = places.into_iter().filter_map(|(dir, has_logs, has_snapshots)| {
        // Some network file systems report no size at all.
        let space = space(dir).ok().filter(|space| space.total > 0)?;
        let room = if has_snapshots { room } else { 0 };
        let wanted = match needed(space, configured, true) {
            0 => 0,
            reserve => reserve.saturating_add(room),
        };
        let comfortable = wanted.max(needed(space, None, true).saturating_add(room));
        let needed = needed(space, configured, core.limits.is_disk_low());
        Some(Volume { dir, has_logs, has_snapshots, free: space.free, needed, wanted, comfortable })
    });
    volumes.collect()
}

/// Starts or stops refusing requests, and sets how much the log may grow until the next check.
fn update_limits(core: &Core, volumes: &[Volume<'_>]) {
    core.storage.disk_allowance.set(volumes.iter().map(Volume::allowance).min().unwrap_or(u64::MAX));
    // Slow learners must let go of old logs before the reserve is reached, because reaching it affects the clients.
    let is_scarce = volumes.iter().any(|volume| volume.has_logs && volume.free < volume.comfortable);
    if core.storage.is_space_scarce.swap(is_scarce, Relaxed) != is_scarce
        && let Some(member) = &mut core.serving_state.lock().member
    {
        member.peer.set_space_scarce(is_scarce);
    }
    let short = volumes.iter().find(|volume| volume.free < volume.needed);
    if short.is_some() != core.limits.is_disk_low() {
        // If other members can serve the clients, they leave before the refusals start and return after they end.
        let report = |is_full| {
            let is_due = core.is_member() && is_full == short.is_some();
            quorum::handle_inputs(core, is_due.then_some(Input::DiskFull(is_full)));
        };
        report(true);
        core.limits.change(&core.conns, |settings| settings.is_disk_low = short.is_some());
        report(false);
        match short {
            Some(Volume { dir, free, needed, .. }) => error!(
                "the disk is nearly full: {} has {} MiB free, less than the reserve of {} MiB (diskReserveBytes). Unless \
                 other members can take the clients, requests that create znodes or enlarge their data fail with \
                 RuntimeInconsistency until you free space or enlarge the disk{}",
                dir.display(),
                free >> 20,
                needed.div_ceil(1 << 20),
                if may_purge(&core.live) { "" } else { ENABLE_PURGE }
            ),
            None => info!("the disk has enough free space again, so the server accepts all requests"),
        }
    }
}

/// An operator who has turned autopurge off may have no other backup than the old files.
fn may_purge(live: &Live) -> bool {
    let purge = &live.config().storage.purge;
    purge.interval.is_some() || purge.after_snapshots || !purge.interval_is_explicit
}

/// Applies the reserve before the first transaction is logged.
pub(super) fn prepare(core: &Core) {
    prune_leftovers(core, &volumes(core), &mut Attempts::default());
    if volumes(core).iter().any(|volume| volume.free < volume.needed) {
        if let Err(error) = reclaim::release_preallocation(&core.storage) {
            warn!(%error, "cannot release the preallocated space of the transaction logs");
        }
        // The first client's session, or the transactions from a leader, may not fit.
        if may_purge(&core.live) && core.is_member() {
            reclaim_before_election(core);
        } else if may_purge(&core.live) {
            check(core, Attempts::default());
        }
    }
    update_limits(core, &volumes(core));
}

fn reclaim_before_election(core: &Core) {
    purge_now(core);
    let snapshot_len = estimated_len(&core.db);
    let short = volumes(core).into_iter().filter(|volume| volume.free < volume.needed);
    let mut goals = short.filter_map(|volume| volume.goal(snapshot_len));
    if let Err(error) = goals.try_for_each(|goal| reclaim::run_before_election(core, goal)) {
        warn!(error = chain(&error), "cannot free disk space");
    }
}

/// The times of the latest attempts to free space.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Attempts {
    purge: Option<Instant>,
    prune: Option<Instant>,
    has_prune_failed: bool,
    disk_error: Option<Instant>,
    warning: Option<Instant>,
}

fn is_due(last: Option<Instant>) -> bool {
    last.is_none_or(|last| last.elapsed() >= PURGE_INTERVAL)
}

/// Frees space if it is short, and updates the limits.
pub(super) fn check(core: &Core, mut attempts: Attempts) -> Attempts {
    let mut now = volumes(core);
    if now.iter().any(|volume| volume.free < volume.wanted) {
        if may_purge(&core.live)
            && now.iter().any(|volume| volume.free < volume.needed)
            && is_due(attempts.purge)
        {
            attempts.purge = Some(Instant::now());
            purge_now(core);
            now = volumes(core);
        }
        if is_due(attempts.disk_error)
            && let Err(error) = reclaim(core, &now)
        {
            if matches!(error, ReclaimError::Disk(_) | ReclaimError::Remove(..) | ReclaimError::Unreadable(_))
            {
                attempts.disk_error = Some(Instant::now());
            }
            if is_due(attempts.warning) {
                attempts.warning = Some(Instant::now());
                warn!(error = chain(&error), "cannot free disk space");
            }
        }
        now = volumes(core);
    }
    // The leftovers go last, because they are not known to be redundant.
    if prune_leftovers(core, &now, &mut attempts) {
        now = volumes(core);
    }
    update_limits(core, &now);
    attempts
}

/// Bounds the leftovers of elections: periodically, and at once if space is short. Returns whether it was short.
fn prune_leftovers(core: &Core, volumes: &[Volume<'_>], attempts: &mut Attempts) -> bool {
    let missing =
        volumes.iter().map(|volume| volume.comfortable.saturating_sub(volume.free)).max().unwrap_or(0);
    if missing > 0 || is_due(attempts.prune) {
        attempts.prune = Some(Instant::now());
        let pruned = evidence::prune(&core.storage, &core.lifecycle, missing);
        if let (Err(error), false) = (&pruned, attempts.has_prune_failed) {
            warn!(error = chain(error), "cannot remove old replaced data; check the directory's permissions");
        }
        attempts.has_prune_failed = pruned.is_err();
    }
    missing > 0
}

fn reclaim(core: &Core, volumes: &[Volume<'_>]) -> Result<(), ReclaimError> {
    let snapshot_len = estimated_len(&core.db);
    let free = |volume: Option<&Volume<'_>>| volume.map_or(u64::MAX, |volume| volume.free);
    let snapshot_space = free(volumes.iter().find(|volume| volume.has_snapshots));
    let logs = volumes.iter().find(|volume| volume.has_logs);
    let shared = if logs.is_some_and(|logs| logs.has_snapshots) { snapshot_len } else { 0 };
    // The log must not take the space that the snapshot is about to use.
    let _brake = core.storage.disk_allowance.enforce(free(logs).saturating_sub(shared) / 2);
    if !may_purge(&core.live) {
        // Logs of this size do not fit into the remaining space again, so one snapshot is taken for each shortage.
        let len_min = |logs: &Volume<'_>| logs.wanted.max(NEW_LOG_LEN).saturating_mul(2);
        let short = logs.filter(|logs| logs.free < logs.wanted);
        return short.map_or(Ok(()), |logs| reclaim::cover_logs(core, len_min(logs), snapshot_space));
    }
    let mut goals = volumes.iter().filter_map(|volume| volume.goal(snapshot_len));
    goals.try_for_each(|goal| reclaim::run(core, goal, snapshot_space))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_scales_with_small_disks_and_recovery_needs_more_space() {
        for (total, configured, is_low, expected) in [
            (100 << 20, None, false, 5 << 20),
            (1 << 40, None, false, 256 << 20),
            (1 << 40, None, true, 320 << 20),
            (1 << 40, Some(0), true, 0),
            (1 << 40, Some(u64::MAX), true, u64::MAX),
        ] {
            assert_eq!(needed(DiskSpace { free: 0, total }, configured, is_low), expected);
        }
    }
}
