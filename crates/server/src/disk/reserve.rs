//! Keeps a reserve of disk space. Below it the server purges old files if autopurge is on, and then stops the tree from growing.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::spawn_blocking;
use tracing::{error, info};
use zabra_storage::{DiskSpace, space};

use super::purge::purge_now;
use crate::state::Core;

/// The default reserve is this fraction of the disk, up to [`DEFAULT_MAX`].
const DEFAULT_DIVISOR: u64 = 20;
/// Four times the default preallocation of a log file.
const DEFAULT_MAX: u64 = 256 << 20;
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The log may always grow by this many bytes between two checks.
const ALLOWANCE_MIN: u64 = 64 << 10;
/// The minimum time between two purges while the disk stays low.
const PURGE_INTERVAL: Duration = Duration::from_secs(10);

/// Returns the free space that a disk must have. Recovery needs a quarter more than the reserve, so that the
/// server does not alternate between accepting and refusing.
fn needed(space: DiskSpace, configured: Option<u64>, is_low: bool) -> u64 {
    let reserve = configured.unwrap_or_else(|| (space.total / DEFAULT_DIVISOR).min(DEFAULT_MAX));
    if is_low { reserve.saturating_add(reserve / 4) } else { reserve }
}

/// Returns the data directory that is closest to its reserve, with the bytes that it has and needs.
fn tightest(core: &Core) -> Option<(&Path, u64, u64)> {
    let configured = core.limits.settings.lock().configured.disk_reserve;
    let disks = [&core.storage.dirs.logs, &core.storage.dirs.snapshots].into_iter().filter_map(|dir| {
        // Some network file systems report no size at all.
        let space = space(dir).ok().filter(|space| space.total > 0)?;
        Some((dir.as_path(), space.free, needed(space, configured, core.limits.is_disk_low())))
    });
    disks.min_by_key(|&(_, free, needed)| i128::from(free) - i128::from(needed))
}

/// Like [`tightest`], but only if the directory lacks space. Also sets how much the log may grow until the next check.
fn shortage(core: &Core) -> Option<(&Path, u64, u64)> {
    let tightest = tightest(core);
    let spare = tightest.and_then(|(_, free, needed)| free.checked_sub(needed));
    // Half of the spare space is left for snapshots, preallocation and the writes in flight.
    core.storage.disk_allowance.set(spare.map_or(u64::MAX, |spare| (spare / 2).max(ALLOWANCE_MIN)));
    tightest.filter(|_| spare.is_none())
}

/// Checks the free space periodically, and sooner if the log grows quickly.
pub(crate) async fn guard(core: Arc<Core>) {
    let mut last_purge = None;
    loop {
        // Even asking for the free space can block, for example on a network disk.
        let job = Arc::clone(&core);
        match spawn_blocking(move || check(&job, last_purge)).await {
            Ok(purged) => last_purge = purged,
            Err(error) if error.is_cancelled() => return,
            Err(error) => error!(%error, "the check of the free disk space did not finish"),
        }
        let _ = tokio::time::timeout(CHECK_INTERVAL, core.storage.disk_allowance.wait_until_used_up()).await;
    }
}

/// Purges if space is short, and updates the limits. Returns the time of the latest purge.
fn check(core: &Core, mut last_purge: Option<Instant>) -> Option<Instant> {
    let purge = core.live.config().storage.purge.clone();
    let mut short = shortage(core);
    // Without autopurge, the old files may be the operator's only backup.
    if short.is_some()
        && (purge.interval.is_some() || purge.after_snapshots)
        && last_purge.is_none_or(|last| last.elapsed() >= PURGE_INTERVAL)
    {
        last_purge = Some(Instant::now());
        purge_now(core);
        short = shortage(core);
    }
    if short.is_some() != core.limits.is_disk_low() {
        core.limits.change(&core.conns, |settings| settings.is_disk_low = short.is_some());
        match short {
            Some((dir, free, reserve)) => error!(
                "the disk is nearly full: {} has {} MiB free, less than the reserve of {} MiB (diskReserveBytes). Requests \
                 that create znodes or enlarge their data fail with RuntimeInconsistency until you free space or enlarge the disk",
                dir.display(),
                free >> 20,
                reserve >> 20
            ),
            None => info!("the disk has enough free space again, so the server accepts all requests"),
        }
    }
    last_purge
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
