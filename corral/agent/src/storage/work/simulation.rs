//! The time that the tasks of simulated VMs take.

use std::time::Duration;

use tokio::time::sleep;

use super::progress::Progress;

/// The duration of one step.
const STEP: Duration = Duration::from_millis(100);

/// The number of steps of a full copy, which is enough for one progress report.
pub(in crate::storage) const COPY_STEPS: u64 = 15;

/// Waits for `steps` steps, and reports their progress. Tests that need no task in progress skip the wait.
pub(in crate::storage) async fn pass_time(steps: u64, progress: &Progress) {
    if std::env::var_os("CORRAL_TEST_INSTANT_TASKS").is_some_and(|value| value == "1") {
        return;
    }
    for step in 0..steps {
        progress.set(step, steps);
        sleep(STEP).await;
    }
}
