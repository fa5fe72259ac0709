//! A benchmark workload that repeats one kind of operation on a standalone server or an ensemble, with its
//! performance targets.

use crate::Failure;
use crate::table::{Case, Round, RunSettings, Target};
use zabra_load::{Op, Row, RunConfig, WorkloadSpec, micros, micros_exact, op_name};

/// A benchmark workload (operation, data size and concurrency) and Zabra's performance targets for it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    /// The row of the benchmark table that reports this load.
    pub(super) row: u8,
    /// The operation to send.
    pub(super) op: Op,
    /// The number of data bytes per znode.
    pub(super) data_len: usize,
    /// The number of operations per multi.
    pub(super) batch: usize,
    /// The number of connections. `depth` is the number of requests in flight on each.
    pub(super) connections: usize,
    pub(super) depth: usize,
    /// The throughput target.
    pub(super) throughput: Target,
    /// The performance target for CPU time per operation: ZooKeeper's time divided by Zabra's should be at
    /// least this value.
    pub(super) cpu: Option<f64>,
    /// The performance target for p99 read latency: ZooKeeper's latency divided by Zabra's should be at least
    /// this value.
    pub(super) read_p99: Option<f64>,
}

impl Load {
    /// Creates a benchmark workload whose target is to reach ZooKeeper's throughput multiplied by `times`.
    pub(super) const fn new(row: u8, op: Op, data_len: usize, load: (usize, usize), times: f64) -> Self {
        let (connections, depth) = load;
        let throughput = Target::Times(times);
        Self { row, op, data_len, batch: 10, connections, depth, throughput, cpu: None, read_p99: None }
    }

    /// Returns the workload specification, which determines the requests to send and the znodes to create
    /// beforehand.
    pub(super) fn shape(&self) -> WorkloadSpec {
        WorkloadSpec { data_len: self.data_len, batch: self.batch, ..WorkloadSpec::of(self.op) }
    }

    /// Returns the load generator's settings.
    pub(super) fn drive(&self, effort: &RunSettings) -> RunConfig {
        RunConfig {
            shape: self.shape(),
            connections: self.connections,
            depth: self.depth,
            warm_up: effort.settle,
            measure: effort.measure,
        }
    }

    /// Returns the workload's display name. If `through` is given, it is appended to show which server
    /// (leader or follower) receives the requests.
    fn name(&self, through: Option<&str>) -> String {
        let what = match self.op {
            Op::Churn => "ephemeral create, delete".to_owned(),
            Op::Mix => format!("9:1 get:set {}", bytes(self.data_len)),
            Op::Multi => format!("multi of {}", self.batch),
            op => format!("{} {}", op_name(op), bytes(self.data_len)),
        };
        let through = through.map_or_else(String::new, |through| format!(" {through}"));
        format!("{what} {}x{}{through}", self.connections, self.depth)
    }

    /// Returns the metrics that this load reports in the benchmark table: throughput, and CPU time or read
    /// latency if they have a target.
    pub(super) fn cases(&self, through: Option<&str>) -> Vec<Case> {
        let name = self.name(through);
        let mut cases = vec![Case::more(self.row, &name, "op/s", self.throughput)];
        if let Some(times) = self.cpu {
            cases.push(Case::less(self.row, format!("{name} CPU"), "us/op", Target::Times(times)));
        }
        if let Some(times) = self.read_p99 {
            cases.push(Case::less(self.row, format!("{name} read p99"), "us", Target::Times(times)));
        }
        cases
    }

    /// Extracts this load's metric values from a measurement, in the order returned by `cases`.
    pub(super) fn round(&self, row: &Row) -> Result<Round, Failure> {
        let mut values = vec![row.throughput];
        if self.cpu.is_some() {
            values.push(row.cpu_per_op.map_or(f64::NAN, micros_exact));
        }
        if self.read_p99.is_some() {
            values.push(micros(row.reads.p99));
        }
        round(row, values)
    }
}

/// Builds the result of one benchmark repetition from a measurement and its metric values.
///
/// # Errors
/// Fails if any request returned an error, since the results would then not measure the intended operation.
pub(super) fn round(row: &Row, values: Vec<f64>) -> Result<Round, Failure> {
    if row.errors > 0 {
        return Err(format!("{} requests failed", row.errors).into());
    }
    Ok(Round {
        values,
        cpu_us_per_op: row.cpu_per_op.map(micros_exact),
        foreign_cpus: Some(row.foreign_cpus),
        details: row.json(),
    })
}

fn bytes(len: usize) -> String {
    if len >= 1024 && len.is_multiple_of(1024) { format!("{} KiB", len / 1024) } else { format!("{len} B") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn benchmark_names_describe_operation_data_size_and_concurrency() {
        let names = [
            Load::new(1, Op::Get, 1024, (16, 32), 10.0),
            Load::new(3, Op::Mix, 100, (64, 4), 7.0),
            Load { batch: 30, ..Load::new(5, Op::Multi, 100, (16, 4), 6.0) },
        ]
        .map(|load| load.name(None));
        assert_eq!(names, ["get 1 KiB 16x32", "9:1 get:set 100 B 64x4", "multi of 30 16x4"]);
        let churn = Load::new(4, Op::Churn, 100, (64, 1), 6.0);
        assert_eq!(churn.name(Some("follower")), "ephemeral create, delete 64x1 follower");
    }
}
