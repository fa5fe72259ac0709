//! Benchmark table rows 9 and 10: the memory use of a large tree, and the startup time of a server that loads
//! it.

use super::TablePart;
use crate::Failure;
use crate::side::{HEAP_MIB, Side, StandaloneServer};
use crate::storm::first_read;
use crate::table::{Case, ForeignCpuMeter, Round, RunSettings, Runner, Target};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use zabra_load::{Layout, fill_as};

/// The group of benchmarks that measure memory use and startup time with a large tree.
pub(super) const PART: TablePart =
    TablePart { name: "A large tree", rows: &[9, 10], takes: estimated_duration, run };

/// The performance target for resident memory per znode, in bytes. The memory that an empty server uses is
/// not counted.
const BYTES_MAX: f64 = 220.0;
/// The performance target for startup time (process start to first read): Zabra should be this many times
/// faster than ZooKeeper. `START_SECONDS_MAX` is the absolute limit in seconds.
const START_TIMES: f64 = 10.0;
const START_SECONDS_MAX: f64 = 0.5;

/// The layout and data size of a test tree.
#[derive(Clone, Copy, Debug)]
struct TreeShape {
    name: &'static str,
    layout: Layout,
    data_len: usize,
}

const SHAPES: [TreeShape; 2] = [
    TreeShape { name: "100 B", layout: Layout::Short, data_len: 100 },
    TreeShape { name: "115 B paths, 46 B", layout: Layout::Long, data_len: 46 },
];

fn estimated_duration(effort: &RunSettings) -> Duration {
    // The estimate covers filling the tree, two initial starts and one start per repetition, all proportional
    // to the number of znodes.
    let millions = effort.nodes as f64 / 1e6;
    let each = 8.0 + millions * (40.0 + 8.0 * effort.rounds as f64);
    Duration::from_secs_f64(each * SHAPES.len() as f64)
}

fn run(runner: &mut Runner<'_>) -> Result<(), Failure> {
    SHAPES.into_iter().try_for_each(|shape| measure(runner, shape))
}

fn measure(runner: &mut Runner<'_>, shape: TreeShape) -> Result<(), Failure> {
    let effort = runner.effort();
    let nodes = effort.nodes;
    let mut servers = BTreeMap::new();
    let name = |what: &str| format!("{nodes} of {}, {what}", shape.name);
    let memory = [
        Case::less(9, name("filled"), "B/node", Target::AtMost(BYTES_MAX)),
        Case::less(9, name("restarted"), "B/node", Target::AtMost(BYTES_MAX)),
    ];
    // Measure only once, because filling the tree is slow and always gives the same result.
    runner.compare_rounds(1, &memory, &Side::SERVERS, |side, _| {
        let mut server = StandaloneServer::start(side, HEAP_MIB, &effort.data_root, 0)?;
        let empty = server.process()?.resident()?;
        fill_as(server.addr(), shape.layout, nodes, shape.data_len)?;
        let filled = server.process()?.resident()?;
        server.restart()?;
        let restarted = server.process()?.resident()?;
        servers.insert(side, server);
        let each = |bytes: u64| (bytes as f64 - empty as f64) / nodes as f64;
        Ok(Round {
            values: vec![each(filled), each(restarted)],
            cpu_us_per_op: None,
            foreign_cpus: None,
            details: json!({ "empty_bytes": empty, "filled_bytes": filled, "restarted_bytes": restarted }),
        })
    })?;
    if !runner.wants(10) {
        return Ok(());
    }
    let start = [
        Case::less(10, name("start"), "s", Target::Times(START_TIMES)),
        Case::less(10, name("start"), "s", Target::AtMost(START_SECONDS_MAX)),
        Case::less(10, name("start, CPU"), "s", Target::Shown),
    ];
    runner.compare(&start, &Side::SERVERS, |side| {
        let server = servers.get_mut(&side).ok_or("the server was not started")?;
        server.stop()?;
        let meter = ForeignCpuMeter::start()?;
        server.spawn()?;
        let begun = Instant::now();
        first_read(server.addr(), &shape.layout.node(nodes - 1))?;
        let took = begun.elapsed().as_secs_f64();
        let cpu = server.process()?.cpu()?;
        let foreign_cpus = Some(meter.foreign_cpus(cpu)?);
        // Wait for startup to finish, so that it does not affect the next measurement.
        server.wait_serving()?;
        Ok(Round {
            values: vec![took, took, cpu.as_secs_f64()],
            cpu_us_per_op: None,
            foreign_cpus,
            details: json!({ "resident_bytes": server.process()?.resident()? }),
        })
    })
}
