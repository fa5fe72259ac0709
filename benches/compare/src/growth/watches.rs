//! Measures how cost scales with the number of watches triggered by one write.

use super::bench::{Bench, process};
use super::curve::Column;
use super::{Dimension, Figures, Measurable, SizeRange};
use crate::Failure;
use crate::side::Side;
use crate::watchers::WatcherGroup;
use std::time::{Duration, Instant};
use zabra_load::{Process, connections_max};
use zabra_testkit::ServerProcess;

/// The maximum number of watching connections, subject to the open file limit. A connection has at most one
/// watch per znode.
const WATCHERS_MAX: usize = 10_000;
/// The number of watch events that one measurement should produce. If one write triggers fewer, it is
/// repeated up to `REPEATS_MAX` times to get a measurable total.
const EVENTS: u64 = 20_000;
const REPEATS_MAX: u64 = 500;
pub(super) struct Watches;

struct Measured {
    server: ServerProcess,
    audience: WatcherGroup,
    repeats: u64,
}

/// Distributes `watches` watches over at most `connections_max` connections. Returns the number of
/// connections, and the number of znodes watched per connection.
fn spread(watches: usize, connections_max: usize) -> (usize, usize) {
    let nodes = watches.div_ceil(WATCHERS_MAX.min(connections_max)).max(1);
    (watches / nodes, nodes)
}

impl Dimension for Watches {
    fn name(&self) -> &'static str {
        "watches"
    }

    fn method(&self) -> String {
        format!(
            "each on a connection of its own, all on one node; more than {} on several nodes that one multi sets; from \
             sending the write to the last event, both included",
            super::report::grouped(WATCHERS_MAX.min(connections_max()) as u64)
        )
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                Column::shown("last event ms", 3),
                Column::cost("us/event", 2),
                Column::cost("CPU us/event", 2),
                Column::cost("get and watch CPU us", 2),
            ]
        }
    }

    fn sizes(&self, extent: SizeRange) -> Vec<u64> {
        let mut sizes = vec![1, 10, 100, 1000, 10_000];
        if !extent.quick {
            sizes.push(100_000);
        }
        sizes
    }

    fn set_up(&self, bench: &Bench, side: Side, size: u64) -> Result<Box<dyn Measurable>, Failure> {
        let (watcher_count, nodes) = spread(usize::try_from(size)?, connections_max());
        let server = bench.spec(side, 1)?.start()?;
        let audience = WatcherGroup::connect_all(server.addr(), watcher_count, nodes)?;
        let repeats = (EVENTS / size).clamp(1, REPEATS_MAX);
        let mut measured = Measured { server, audience, repeats };
        let (begun, warm_up) = (Instant::now(), bench.warm_up(side));
        while begun.elapsed() < warm_up {
            measured.audience.watch()?;
            measured.audience.fire(process(&measured.server)?)?;
        }
        Ok(Box::new(measured))
    }
}

impl Measurable for Measured {
    fn processes(&self) -> Vec<Process> {
        process(&self.server).into_iter().collect()
    }

    fn round(&mut self, _: &Bench) -> Result<Figures, Failure> {
        let process = process(&self.server)?;
        let (mut setting, mut firing, mut cpu) = (Duration::ZERO, Duration::ZERO, Duration::ZERO);
        for _ in 0..self.repeats {
            let before = process.cpu_exact()?;
            self.audience.watch()?;
            setting += process.cpu_exact()?.saturating_sub(before);
            let fan_out = self.audience.fire(process)?;
            firing += fan_out.elapsed;
            cpu += fan_out.cpu;
        }
        let events = self.audience.events() as f64 * self.repeats as f64;
        let each = |time: Duration| Some(time.as_secs_f64() * 1e6 / events);
        let last_event = Some(firing.as_secs_f64() * 1e3 / self.repeats as f64);
        Ok(vec![last_event, each(firing), each(cpu), each(setting)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watches_that_exceed_the_limit_for_one_znode_are_spread_over_several_znodes() {
        for (watches, most, expected) in [
            (1, 20_000, (1, 1)),
            (10_000, 20_000, (10_000, 1)),
            (100_000, 20_000, (10_000, 10)),
            (1000, 500, (500, 2)),
            (100_000, 824, (819, 122)),
        ] {
            assert_eq!(spread(watches, most), expected, "{watches} on {most}");
        }
    }
}
