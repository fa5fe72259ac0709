//! Benchmark table row 12: the time from killing the leader to the next acknowledged write.

use super::TablePart;
use crate::Failure;
use crate::failover::{EnsembleKind, start, trial};
use crate::side::Side;
use crate::table::{Case, Round, RunSettings, Runner, Target};
use serde_json::json;
use std::time::Duration;

/// The group of benchmarks that measure leader failover.
pub(super) const PART: TablePart =
    TablePart { name: "A leader killed", rows: &[12], takes: estimated_duration, run };

/// The target failover time in milliseconds for a Zabra ensemble. `MIXED_MAX` applies when one member is
/// ZooKeeper.
const ZABRA_MAX: f64 = 60.0;
const MIXED_MAX: f64 = 250.0;
const SERVERS: u8 = 3;

/// Returns how many times to kill the leader of each ensemble. The count is lower for large trees, because
/// restarting the killed server takes longer.
fn trials(effort: &RunSettings, nodes: usize) -> usize {
    match (effort.quick, nodes) {
        (true, 0) => 3,
        (true, _) => 2,
        (false, 0) => 20,
        (false, _) => 5,
    }
}

fn estimated_duration(effort: &RunSettings) -> Duration {
    let millions = effort.nodes as f64 / 1e6;
    // For each of three ensemble kinds: startup, filling, and a kill and full recovery per trial.
    let empty = 15.0 + 3.0 * 2.5 * trials(effort, 0) as f64;
    let filled = 15.0 + 90.0 * millions + 3.0 * (2.5 + 6.0 * millions) * trials(effort, effort.nodes) as f64;
    Duration::from_secs_f64(empty + filled)
}

fn run(runner: &mut Runner<'_>) -> Result<(), Failure> {
    for nodes in [0, runner.effort().nodes] {
        let tree = if nodes == 0 { "empty".to_owned() } else { format!("{nodes} nodes") };
        let alike = Case::less(12, format!("leader killed, {tree}"), "ms", Target::AtMost(ZABRA_MAX));
        kill(runner, nodes, alike, &Side::SERVERS, |side| {
            if side == Side::ZooKeeper { EnsembleKind::ZooKeeper } else { EnsembleKind::Zabra }
        })?;
        let mixed = Case::less(12, format!("leader killed, {tree}, mixed"), "ms", Target::AtMost(MIXED_MAX));
        kill(runner, nodes, mixed, &[Side::Zabra], |_| EnsembleKind::Mixed)?;
    }
    Ok(())
}

/// Kills the leader of each ensemble in turn. An ensemble whose trial fails is replaced by a new one.
fn kill(
    runner: &mut Runner<'_>,
    nodes: usize,
    case: Case,
    sides: &[Side],
    kind: impl Fn(Side) -> EnsembleKind,
) -> Result<(), Failure> {
    let effort = runner.effort();
    let mut ensembles = std::collections::BTreeMap::new();
    runner.compare_rounds(trials(effort, nodes), &[case], sides, |side, _| {
        let mut ensemble = match ensembles.remove(&side) {
            Some(running) => running,
            None => start(kind(side), SERVERS, nodes, Some(&effort.data_root))?,
        };
        let gap = trial(&mut ensemble)?;
        ensembles.insert(side, ensemble);
        Ok(Round {
            values: vec![gap.as_secs_f64() * 1e3],
            cpu_us_per_op: None,
            foreign_cpus: None,
            details: json!({ "ensemble": kind(side).name() }),
        })
    })
}
