//! Tells the user when a command waits for a quorum, and ends that wait.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use corral_daemon::Failure;

use crate::output::print_notice;

/// How long a command waits for a starting host to reach a quorum.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a command keeps waiting for work that the cloud has accepted, while there is no quorum.
const WORK_TIMEOUT: Duration = Duration::from_secs(60);

/// A shorter outage is most likely an election, and is not worth a notice.
const NOTICE_DELAY: Duration = Duration::from_secs(3);

/// The outage that the API's latest response has reported. All requests of a command share one time limit.
static OUTAGE: Mutex<Option<Outage>> = Mutex::new(None);

struct Outage {
    since: Instant,
    is_announced: bool,
}

fn current() -> MutexGuard<'static, Option<Outage>> {
    OUTAGE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Records whether the host that has sent a response lacks a quorum.
pub(super) fn observe(lacks_quorum: bool) {
    let mut outage = current();
    if lacks_quorum {
        outage.get_or_insert_with(|| Outage { since: Instant::now(), is_announced: false });
    } else {
        *outage = None;
    }
}

/// Returns whether the outage has lasted for `limit`. Prints `notice` once, after `delay`.
fn has_lasted(limit: Duration, delay: Duration, notice: &str) -> bool {
    let mut outage = current();
    let Some(Outage { since, is_announced }) = &mut *outage else { return false };
    if since.elapsed() >= delay && !std::mem::replace(is_announced, true) {
        print_notice(format_args!("waiting up to {} seconds: {notice}", limit.as_secs()));
    }
    since.elapsed() >= limit
}

/// Fails once a starting host has refused requests for too long. `reason` says what that host is waiting for.
pub(super) fn check_start(reason: &str) -> Result<(), Failure> {
    if has_lasted(START_TIMEOUT, Duration::ZERO, reason) {
        return Err(Failure::Refused(format!("stopped waiting: {reason}")));
    }
    Ok(())
}

/// Fails once the cloud has had no quorum for too long. Each loop that waits for the cloud's work must call this.
pub(crate) fn check_work() -> Result<(), Failure> {
    let reason = "the host has no quorum, and `corral voters` lists the hosts that it needs";
    if has_lasted(WORK_TIMEOUT, NOTICE_DELAY, reason) {
        return Err(Failure::Refused(format!(
            "stopped waiting: {reason}. The work that this command has begun continues once there is a quorum"
        )));
    }
    Ok(())
}
