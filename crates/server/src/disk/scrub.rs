//! The background scrub, which checks the tree in memory and the files that the next start would read.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tracing::{debug, error};
use zabra_storage::{ScrubError, scrub_files};
use zabra_system::chain;
use zabra_tree::{Progress, Scrub};
use zabra_zab::Agreement;

use super::snapshots::take_snapshot_now;
use crate::quorum;
use crate::state::Core;

/// The size of one step through the tree, during which writes wait. It covers at most 256 znodes.
const TREE_STEP_BYTES: usize = 64 << 10;
/// The number of bytes read from files between two pauses.
const FILE_STEP_BYTES: usize = 256 << 10;
/// The pause after each step.
const PAUSE: Duration = Duration::from_millis(10);
/// The interval between checks of whether a new log file has its first transaction.
const NEW_LOG_WAIT: Duration = Duration::from_secs(1);

/// Scrubs after every `interval`, until the task is dropped.
pub(crate) async fn run(core: Arc<Core>, interval: Duration) {
    let mut is_mending = false;
    loop {
        let due = Instant::now() + interval;
        if is_mending {
            is_mending = timeout_at(due, finish_mending(&core)).await.is_err();
        }
        sleep_until(due).await;
        scrub_tree(&core).await;
        let job = Arc::clone(&core);
        match spawn_blocking(move || scrub_disk(&job)).await {
            Ok(is_damaged) => is_mending |= is_damaged,
            Err(error) => error!(%error, "the scrub of the data files failed"),
        }
        core.storage.integrity.scrubs.fetch_add(1, Relaxed);
        debug!("scrub finished");
    }
}

/// Takes another snapshot once the new log file has a transaction. Recovery skips the damaged file only if the
/// snapshot includes that transaction, and a quiet server may not get one for a long time.
async fn finish_mending(core: &Arc<Core>) {
    while core.storage.integrity.wants_new_log.load(Relaxed) {
        sleep(NEW_LOG_WAIT).await;
    }
    let job = Arc::clone(core);
    let snapshot = move || {
        std::thread::sleep(NEW_LOG_WAIT);
        snapshot_if_trusted(&job);
    };
    // Detached, because the next scrub must not cancel it.
    drop(spawn_blocking(snapshot));
}

/// Checks the tree until the end or the first damage.
async fn scrub_tree(core: &Core) {
    let mut scrub = Scrub::default();
    loop {
        let step = scrub.step(&core.db.tree.read(), TREE_STEP_BYTES);
        match step {
            Ok(Progress::More) => sleep(PAUSE).await,
            Ok(Progress::Done) => return,
            Err(damage) => return quorum::report_damage(core, &damage),
        }
    }
}

/// Checks the data files and starts to mend them. Returns whether one is damaged.
fn scrub_disk(core: &Core) -> bool {
    let mut unpaid = 0;
    let paced = check_files(core, |len| {
        unpaid += len;
        if unpaid >= FILE_STEP_BYTES {
            unpaid = 0;
            std::thread::sleep(PAUSE);
        }
    });
    if paced.is_ok() {
        return false;
    }
    // A purge, truncation or installation may have changed the files. Look again while none can.
    let confirmed = {
        let _no_purge = core.storage.purge_suspensions.begin();
        let _no_change = core.storage.lock_for_snapshot();
        check_files(core, |_| ())
    };
    let Err(damage) = confirmed else { return false };
    let integrity = &core.storage.integrity;
    integrity.file_errors.fetch_add(1, Relaxed);
    error!(error = chain(&damage), "the scrub found a damaged data file; check this machine's disk");
    integrity.wants_new_log.store(true, Relaxed);
    snapshot_if_trusted(core);
    true
}

fn snapshot_if_trusted(core: &Core) {
    if is_tree_trusted(core) && !core.lifecycle.is_shutting_down() {
        // The outcome is logged, and the next scrub tries again after a failure.
        let _ = take_snapshot_now(core);
    }
}

fn check_files(core: &Core, mut pause: impl FnMut(usize)) -> Result<(), ScrubError> {
    let (storage, flushed) = (&core.storage, core.flushed_zxid());
    scrub_files(&storage.disk, &storage.dirs, &[], flushed, core.rules.field_limit(), |len| {
        pause(len);
        !core.lifecycle.is_shutting_down()
    })
}

/// Returns whether a snapshot of the tree would be better than damaged files.
pub(super) fn is_tree_trusted(core: &Core) -> bool {
    core.integrity().is_none_or(|status| {
        core.is_established() && matches!(status.agreement, Agreement::Agrees | Agreement::Unknown)
    })
}
