//! Helpers for starting servers and generating load, shared by all scaling benchmarks.

use crate::Failure;
use crate::side::Side;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use zabra_load::{Op, Process, Row, RunConfig, Workload, WorkloadSpec, drive_on, micros_exact, workload};
use zabra_testkit::{ServerProcess, ServerSpec};

/// The warm-up time for a Zabra server. It is short because there is no JIT compiler, and the server only
/// needs to fault in its memory.
const WARM_UP_NATIVE: Duration = Duration::from_millis(500);
/// The unmeasured warm-up time at the start of each benchmark run.
const LEAD_IN: Duration = Duration::from_millis(300);
/// The servers' `globalOutstandingLimit`, set above the largest number of connections measured. With the
/// default of 1000, a run with 5,000 connections would measure request throttling instead of the cost of the
/// connections.
const OUTSTANDING_MAX: &str = "20000";

/// The settings shared by all scaling benchmarks: the data directory and the measurement and warm-up times.
#[derive(Clone, Debug)]
pub(crate) struct Bench {
    pub(crate) data_root: PathBuf,
    /// The measurement time for each metric.
    pub(crate) measure: Duration,
    /// The warm-up time per operation for a ZooKeeper server.
    pub(crate) warm_up: Duration,
}

impl Bench {
    /// Returns the configuration for starting a benchmark server. The heap size `heap_gib` applies only to
    /// ZooKeeper.
    pub(crate) fn spec(&self, side: Side, heap_gib: u32) -> Result<ServerSpec, Failure> {
        let spec = side.spec(heap_gib * 1024, &self.data_root)?;
        Ok(spec.with_property("zookeeper.globalOutstandingLimit", OUTSTANDING_MAX))
    }

    /// Returns how long to run each kind of operation on this server before measuring it.
    pub(crate) fn warm_up(&self, side: Side) -> Duration {
        if side == Side::ZooKeeper { self.warm_up } else { WARM_UP_NATIVE }
    }
}

/// Returns the process of a started server.
pub(crate) fn process(server: &ServerProcess) -> Result<Process, Failure> {
    Ok(Process::new(server.pid().ok_or("the server is not running")?))
}

/// The servers that receive a load, and the number of requests in flight.
#[derive(Clone, Debug)]
pub(crate) struct LoadTarget {
    pub(crate) addrs: Vec<SocketAddr>,
    pub(crate) processes: Vec<Process>,
    pub(crate) connections: usize,
    pub(crate) depth: usize,
}

impl LoadTarget {
    /// Creates a load target that sends all requests to one server, over `connections` connections with
    /// `depth` requests in flight on each.
    pub(crate) fn of(server: &ServerProcess, connections: usize, depth: usize) -> Result<Self, Failure> {
        Ok(Self { addrs: vec![server.addr()], processes: vec![process(server)?], connections, depth })
    }

    /// Measures an operation on znodes that have already been created.
    pub(crate) fn drive(&self, shape: WorkloadSpec, measure: Duration) -> Result<Row, Failure> {
        self.drive_with(shape.op, measure, &mut workload(shape, self.connections))
    }

    /// Measures a workload.
    pub(crate) fn drive_with(
        &self,
        op: Op,
        measure: Duration,
        workload: &mut impl Workload,
    ) -> Result<Row, Failure> {
        let load = RunConfig {
            shape: WorkloadSpec::of(op),
            connections: self.connections,
            depth: self.depth,
            warm_up: LEAD_IN,
            measure,
        };
        let row = drive_on(&self.addrs, &self.processes, &load, workload)?;
        if row.errors > 0 {
            return Err(format!("{} requests failed", row.errors).into());
        }
        Ok(row)
    }
}

/// Returns the servers' CPU time per operation, in microseconds.
pub(crate) fn cpu_us(row: &Row) -> Option<f64> {
    row.cpu_per_op.map(micros_exact)
}
