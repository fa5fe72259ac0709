//! Makes simulated delays accurate.

use std::io;
use std::time::Duration;

/// Runs `work` on a thread with real-time priority, which the threads that it starts inherit.
pub(super) fn in_real_time<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let raised = || {
        crate::priority::raise();
        work()
    };
    std::thread::scope(|scope| scope.spawn(raised).join())
        .map_err(|_| io::Error::other("a thread panicked"))?
}

/// Returns the delay to configure so that an operation takes `wanted`. `probe` times the operation with a delay
/// of `wanted`, to which the wake-ups of the threads add.
pub(super) fn calibrate(
    wanted: Duration,
    mut probe: impl FnMut() -> io::Result<Duration>,
) -> io::Result<Duration> {
    let mut times = (0..101).map(|_| probe()).collect::<io::Result<Vec<_>>>()?;
    times.sort_unstable();
    Ok((wanted * 2).saturating_sub(times[times.len() / 2]).max(wanted / 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calibration_subtracts_the_median_overhead() {
        let mut times = [1100, 1200, 9000].map(Duration::from_micros).into_iter().cycle();
        let delay = calibrate(Duration::from_millis(1), || Ok(times.next().unwrap())).unwrap();
        assert_eq!(delay, Duration::from_micros(800));
    }
}
