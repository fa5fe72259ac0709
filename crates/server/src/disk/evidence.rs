//! Decides how long the data that a leader's data replaces is kept.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};

use zabra_config::Config;
use zabra_storage::{KeptLimits, Marker, Replaced, StorageError, prune_kept, space};

use crate::state::lifecycle::Lifecycle;
use crate::state::storage::Storage;

/// Long enough for an operator to notice a missing write after a weekend or a holiday.
const AGE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
const COUNT_MAX: usize = 32;
/// The leftovers of elections take at most this fraction of the disk, up to [`LEN_MAX`].
const DISK_DIVISOR: u64 = 10;
const LEN_MAX: u64 = 8 << 30;

/// Combines what Zab knows about the history that a snapshot replaces with the results of the data checks.
pub(super) fn classify(config: &Config, storage: &Storage, history: Replaced) -> Replaced {
    let is_wrong = storage.integrity.wants_evidence.swap(false, Relaxed);
    match history {
        Replaced::Abandoned => history,
        _ if Marker::Disputed.is_set(&*storage.disk, &config.storage.data_dir) => Replaced::Disputed,
        _ if is_wrong => Replaced::Outvoted,
        _ => history,
    }
}

/// Removes the leftovers of ordinary elections that exceed their limits, and more of them to free `missing` bytes.
pub(super) fn prune(storage: &Storage, lifecycle: &Lifecycle, missing: u64) -> Result<(), StorageError> {
    // After a shutdown, another process may already own the directory.
    if lifecycle.is_shutting_down() {
        return Ok(());
    }
    let dirs = &storage.dirs;
    let shares =
        [&dirs.snapshots, &dirs.logs].map(|dir| space(dir).map_or(0, |space| space.total / DISK_DIVISOR));
    let limits = KeptLimits {
        created_since: SystemTime::now().checked_sub(AGE_MAX).unwrap_or(SystemTime::UNIX_EPOCH),
        count: COUNT_MAX,
        len: shares.into_iter().filter(|&share| share > 0).fold(LEN_MAX, u64::min),
        missing,
    };
    prune_kept(&*storage.disk, dirs, limits)
}
