//! Measures the CPU use of the servers, the load generator and everything else during a round.

use crate::meter::ForeignCpuMeter;
use crate::series::Round;
use serde_json::json;
use std::io;
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use zabra_load::Process;

/// The error of a difference of two readings of a process's user and system time, which count in ticks.
const TICK_ERROR: Duration = Duration::from_millis(25);

/// A process that only uses time that nothing else wants.
static SPINNER: OnceLock<Process> = OnceLock::new();

/// Stops counting the CPU time of `spinner` as a disturbance.
pub(super) fn disregard(spinner: Process) {
    SPINNER.get_or_init(|| spinner);
}

fn spinner_cpu() -> io::Result<Duration> {
    SPINNER.get().map_or(Ok(Duration::ZERO), |spinner| spinner.cpu_exact())
}

/// The CPU time of a process, from a coarse clock and from a precise one that omits threads that have exited.
#[derive(Clone, Copy, Debug)]
struct Reading {
    coarse: Duration,
    precise: Duration,
}

impl Reading {
    fn of(process: Process) -> io::Result<Self> {
        // The read fails if a thread exits between the opening of its file and the read.
        let precise = process.cpu_exact().or_else(|_| process.cpu_exact())?;
        Ok(Self { coarse: process.cpu()?, precise })
    }

    /// Uses the precise clock unless the coarse one shows that a thread has taken its time away with it.
    fn since(self, before: Self) -> Duration {
        let coarse = self.coarse.saturating_sub(before.coarse);
        let precise = self.precise.checked_sub(before.precise);
        precise.filter(|precise| precise.abs_diff(coarse) <= TICK_ERROR).unwrap_or(coarse)
    }
}

/// A measurement of CPU use that is in progress.
#[derive(Debug)]
pub(super) struct Meter {
    begun: Instant,
    servers: Vec<(Process, Reading)>,
    generator: Reading,
    spinner: Duration,
    foreign: ForeignCpuMeter,
}

/// The average number of cores that were in use.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) servers: f64,
    pub(super) generator: f64,
    pub(super) foreign: f64,
}

impl Meter {
    pub(super) fn start(servers: &[Process]) -> io::Result<Self> {
        let servers = servers.iter().map(|&server| Ok((server, Reading::of(server)?)));
        Ok(Self {
            servers: servers.collect::<io::Result<_>>()?,
            generator: Reading::of(Process::own())?,
            spinner: spinner_cpu()?,
            foreign: ForeignCpuMeter::start()?,
            begun: Instant::now(),
        })
    }

    pub(super) fn stop(self) -> io::Result<Usage> {
        let elapsed = self.begun.elapsed();
        let servers = self.servers.iter().map(|&(server, before)| Ok(Reading::of(server)?.since(before)));
        let servers = servers.sum::<io::Result<Duration>>()?;
        Ok(Usage {
            servers: servers.div_duration_f64(elapsed),
            generator: Reading::of(Process::own())?.since(self.generator).div_duration_f64(elapsed),
            foreign: self.foreign.foreign_cpus(servers + spinner_cpu()?.saturating_sub(self.spinner))?,
        })
    }
}

impl Usage {
    /// Returns a round with these values, during which the CPU was used in this way.
    pub(super) fn round(self, values: Vec<f64>) -> Round {
        Round {
            values,
            cpu_us_per_op: None,
            foreign_cpus: Some(self.foreign),
            details: json!({ "server_cpus": self.servers, "generator_cpus": self.generator }),
        }
    }
}

/// Waits until the servers have finished their background work, such as a snapshot, or `limit` has passed.
pub(super) fn wait_until_idle(servers: &[Process], limit: Duration) -> io::Result<()> {
    let begun = Instant::now();
    while begun.elapsed() < limit {
        let meter = Meter::start(servers)?;
        std::thread::sleep(Duration::from_millis(20));
        if meter.stop()?.servers < 0.1 {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_falls_back_to_the_coarse_clock_when_a_thread_exits() {
        let ms = Duration::from_millis;
        let reading = |coarse, precise| Reading { coarse: ms(coarse), precise: ms(precise) };
        let before = reading(1000, 1004);
        assert_eq!(reading(1300, 1311).since(before), ms(307));
        assert_eq!(reading(1300, 1100).since(before), ms(300));
        assert_eq!(reading(1010, 200).since(before), ms(10));
    }
}
