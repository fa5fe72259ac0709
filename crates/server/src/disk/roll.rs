//! Ends the current transaction log, so that a copy or a snapshot can replace it.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use zabra_types::Zxid;

use crate::state::Core;
use crate::state::storage::LogOp;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Closes the current log file, and returns its last zxid. Returns `None` after `timeout`, or once `gives_up` is true.
pub(super) fn roll_log(core: &Core, timeout: Duration, gives_up: impl Fn() -> bool) -> Option<Zxid> {
    let (done, rolled) = mpsc::sync_channel(1);
    core.storage.log_queue.push([LogOp::Roll(done)]);
    core.storage.log_queue.start();
    let deadline = Instant::now() + timeout;
    loop {
        match rolled.recv_timeout(POLL_INTERVAL) {
            Err(RecvTimeoutError::Timeout) if Instant::now() < deadline && !gives_up() => {}
            received => return received.ok(),
        }
    }
}

/// Waits until the tree has the transaction `zxid`. Returns false after `timeout`, or once `gives_up` is true.
pub(super) fn wait_until_applied(
    core: &Core,
    zxid: Zxid,
    timeout: Duration,
    gives_up: impl Fn() -> bool,
) -> bool {
    let deadline = Instant::now() + timeout;
    while core.db.tree.read().last_zxid() < zxid {
        if Instant::now() > deadline || gives_up() {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    true
}
