//! Benchmarks three-server ZooKeeper and Zabra ensembles (rows 13 and 4 of the comparison table). Requests
//! are sent to the leader and to a follower. CPU time is the total of all three servers.

use super::TablePart;
use super::load::Load;
use super::operations::{WARM_CONNECTIONS, WARM_DEPTH};
use crate::Failure;
use crate::side::{HEAP_ENSEMBLE_MIB, Side};
use crate::table::{RunSettings, Runner, Target};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use zabra_load::{Op, Process, RunConfig, drive, drive_on, op_name, prepare, workload};
use zabra_testkit::{Ensemble, EnsembleSpec};

/// The group of benchmarks that run on a three-server ensemble.
pub(super) const PART: TablePart = TablePart {
    name: "Three servers, processor time of all",
    rows: &[4, 13],
    takes: estimated_duration,
    run,
};

const SERVERS: u8 = 3;

const LOADS: [Load; 5] = [
    Load::new(13, Op::Set, 100, (1, 1), 1.8),
    Load::new(13, Op::Set, 100, (48, 1), 5.0),
    Load::new(13, Op::Set, 100, (48, 16), 7.0),
    Load { throughput: Target::Shown, cpu: Some(4.0), ..Load::new(13, Op::Get, 100, (48, 1), 1.0) },
    Load::new(4, Op::Churn, 100, (64, 1), 6.0),
];

/// The server that the clients connect to.
#[derive(Clone, Copy, Debug)]
enum EntryServer {
    Leader,
    Follower,
}

impl EntryServer {
    const fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
        }
    }
}

fn estimated_duration(effort: &RunSettings) -> Duration {
    effort.comparison_time(LOADS.len() as u32 * 2, 2) + effort.warm_up * 3 + Duration::from_secs(30)
}

fn run(runner: &mut Runner<'_>) -> Result<(), Failure> {
    let effort = runner.effort();
    let loads: Vec<Load> = LOADS.into_iter().filter(|load| runner.wants(load.row)).collect();
    let mut ensembles = BTreeMap::new();
    for side in runner.sides(&Side::SERVERS) {
        runner.show_step(&format!("starting three servers, {}", side.name()));
        // Use the tick time of ZooKeeper's sample configuration.
        let spec = side.spec(HEAP_ENSEMBLE_MIB, &effort.data_root)?;
        let ensemble = EnsembleSpec::new(spec, SERVERS).with("tickTime", "2000").start()?;
        let mut warm = Vec::new();
        for load in &loads {
            if !warm.contains(&load.op) {
                runner.show_step(&format!(
                    "warming three servers, {}, with {}",
                    side.name(),
                    op_name(load.op)
                ));
                warm_up(&ensemble, side, load, effort)?;
                warm.push(load.op);
            }
        }
        ensembles.insert(side, ensemble);
    }
    for load in &loads {
        for ensemble in ensembles.values() {
            prepare(address(ensemble, EntryServer::Leader)?, load.shape())?;
        }
        for through in [EntryServer::Leader, EntryServer::Follower] {
            runner.compare(&load.cases(Some(through.name())), &Side::SERVERS, |side| {
                let ensemble = ensembles.get(&side).ok_or("the ensemble was not started")?;
                let addr = address(ensemble, through)?;
                load.round(&drive(addr, &processes(ensemble)?, &load.drive(effort))?)
            })?;
        }
    }
    Ok(())
}

/// Returns the client address of the current leader or of the first follower.
fn address(ensemble: &Ensemble, through: EntryServer) -> Result<SocketAddr, Failure> {
    let leader = ensemble.leader().ok_or("the ensemble has no leader")?;
    let asked = match through {
        EntryServer::Leader => Some(leader),
        EntryServer::Follower => ensemble.members().map(|member| member.id()).find(|&id| id != leader),
    };
    Ok(ensemble.server(asked.ok_or("there is no follower")?).addr())
}

fn processes(ensemble: &Ensemble) -> Result<Vec<Process>, Failure> {
    let pids = ensemble.members().map(|member| member.server().pid().map(Process::new));
    Ok(pids.collect::<Option<_>>().ok_or("a server is not running")?)
}

/// Warms up the leader and a follower at the same time.
fn warm_up(ensemble: &Ensemble, side: Side, load: &Load, effort: &RunSettings) -> Result<(), Failure> {
    let addrs = [address(ensemble, EntryServer::Leader)?, address(ensemble, EntryServer::Follower)?];
    prepare(addrs[0], load.shape())?;
    let drive_it = RunConfig {
        connections: WARM_CONNECTIONS,
        depth: WARM_DEPTH,
        warm_up: effort.warm_up_of(side),
        measure: Duration::from_millis(1),
        ..load.drive(effort)
    };
    drive_on(&addrs, &[], &drive_it, &mut workload(load.shape(), WARM_CONNECTIONS))?;
    Ok(())
}
