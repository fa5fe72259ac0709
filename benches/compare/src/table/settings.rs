//! Measurement durations, sizes and round counts.

use crate::side::Side;
use std::path::PathBuf;
use std::time::Duration;

/// The durations, sizes and data directory of a benchmark run.
#[derive(Clone, Debug)]
pub(crate) struct RunSettings {
    /// Whether this is a quick run for rough results.
    pub(crate) quick: bool,
    /// The number of times each measurement is repeated.
    pub(crate) rounds: usize,
    /// The unmeasured time at the start of each measurement.
    pub(crate) settle: Duration,
    /// The duration of each measurement, excluding its warm-up.
    pub(crate) measure: Duration,
    /// The time for which each operation is run on ZooKeeper before it is first measured, to warm up the JIT
    /// compiler.
    pub(crate) warm_up: Duration,
    /// The number of znodes in the large-tree benchmarks: a million, or fewer in a quick run.
    pub(crate) nodes: usize,
    /// The number of sessions in the many-session benchmarks: 5,000, or fewer in a quick run.
    pub(crate) sessions: usize,
    /// The directory for the servers' data.
    pub(crate) data_root: PathBuf,
}

impl RunSettings {
    /// Returns the settings selected by `--quick` and `--rounds`.
    pub(crate) fn of(quick: bool, rounds: Option<u32>, data_root: PathBuf) -> Self {
        let ms = Duration::from_millis;
        let usual = if quick {
            Self {
                quick,
                rounds: 2,
                settle: ms(200),
                measure: ms(800),
                warm_up: ms(2000),
                nodes: 100_000,
                sessions: 1000,
                data_root,
            }
        } else {
            Self {
                quick,
                rounds: 5,
                settle: ms(300),
                measure: ms(1500),
                warm_up: ms(15_000),
                nodes: 1_000_000,
                sessions: 5000,
                data_root,
            }
        };
        Self { rounds: rounds.map_or(usual.rounds, |rounds| rounds as usize), ..usual }
    }

    /// Returns how long to run each kind of operation on this server before measuring it.
    pub(crate) fn warm_up_of(&self, side: Side) -> Duration {
        if side == Side::ZooKeeper { self.warm_up } else { self.settle }
    }

    /// Estimates the running time of `contests` benchmarks, each repeated the configured number of times on
    /// `sides` servers.
    pub(crate) fn comparison_time(&self, contests: u32, sides: u32) -> Duration {
        // Overhead for connecting, building the workload and draining in-flight requests.
        let overhead = Duration::from_millis(100);
        (self.settle + self.measure + overhead) * contests * sides * self.rounds as u32
    }
}
