//! The time that simulated copies take.

use std::time::Duration;

use tokio::time::sleep;

/// The number of progress reports of a copy.
const STEPS: u32 = 15;

/// Returns the duration of a copy. A full one lasts long enough for a host to report its progress. Tests that need no task
/// in progress skip the wait.
pub(super) fn duration(is_increment: bool) -> Duration {
    if std::env::var_os("CORRAL_TEST_INSTANT_TASKS").is_some_and(|value| value == "1") {
        return Duration::ZERO;
    }
    Duration::from_millis(if is_increment { 300 } else { 1500 })
}

/// Waits for the duration of a copy. `progress` receives the completed and the total number of steps.
pub(super) async fn copy(is_increment: bool, mut progress: impl FnMut(u64, u64)) {
    let pause = duration(is_increment) / STEPS;
    for step in (0..STEPS).take_while(|_| !pause.is_zero()) {
        progress(step.into(), STEPS.into());
        sleep(pause).await;
    }
}
