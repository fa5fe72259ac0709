//! Benchmark table row 6: listing a znode with many children, and the effect on other clients.
//!
//! A background load runs alongside the listings, on separate connections and at a fixed rate so that it is
//! the same for both servers. One writer sets, creates and deletes children of the listed znode, and the
//! other clients read unrelated znodes.

use super::TablePart;
use crate::Failure;
use crate::side::{HEAP_MIB, Side, StandaloneServer};
use crate::table::{Case, Round, RunSettings, Runner, Target};
use serde_json::json;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use zabra_load::paced::{self, Schedule};
use zabra_load::requests::{children, create, delete, get, multi_create, set};
use zabra_load::{
    Engine, Op, Process, Queue, RequestClass, Row, RunConfig, StopCondition, Template, Workload,
    WorkloadSpec, drive_on, drive_paced_on, micros, micros_exact, node, prepare, put_request,
};
use zabra_proto::Request;

/// The group of benchmarks that list the children of a znode.
pub(super) const PART: TablePart =
    TablePart { name: "Lists of children, writes beside", rows: &[6], takes: estimated_duration, run };

/// The number of creates in each multi request while the benchmark's znodes are being created. `FILL_DEPTH`
/// is the number of such requests in flight.
const FILL_MULTI_LEN: usize = 100;
const FILL_DEPTH: usize = 8;
/// The number of background connections: one writes, and the rest read unrelated znodes. `BACKGROUND_RATE` is
/// their total requests per second.
const BACKGROUND_CONNECTIONS: usize = 10;
const BACKGROUND_RATE: f64 = 1000.0;
/// The number of znodes that the background readers read.
const BACKGROUND_NODES: usize = 1000;
/// The rate of `getChildren` requests while the background readers' latency is measured, expressed as child
/// names returned per second. ZooKeeper can sustain this rate.
const CHILDREN_RATE: f64 = 2e6;
/// The performance target for clients that read while others send `getChildren` requests. Their p99 read
/// latency may grow by at most this factor.
const SLOWDOWN_MAX: f64 = 2.0;

/// A znode with many children, and the load that lists it.
#[derive(Clone, Copy, Debug)]
struct ListingCase {
    count: usize,
    connections: usize,
    /// The performance target for CPU time per `getChildren` request: ZooKeeper's time divided by Zabra's
    /// should be at least this value.
    cpu: f64,
}

fn listed(effort: &RunSettings) -> [ListingCase; 2] {
    let large = if effort.quick { 10_000 } else { 100_000 };
    [
        ListingCase { count: 1000, connections: 16, cpu: 5.0 },
        ListingCase { count: large, connections: 2, cpu: 8.0 },
    ]
}

fn estimated_duration(effort: &RunSettings) -> Duration {
    // Each repetition makes three measurements: without listings, with paced listings and at full speed.
    effort.comparison_time(2 * 3, 2) + effort.warm_up * 2 + Duration::from_secs(25)
}

fn run(runner: &mut Runner<'_>) -> Result<(), Failure> {
    let effort = runner.effort();
    let mut servers = BTreeMap::new();
    for side in runner.sides(&Side::SERVERS) {
        let server = StandaloneServer::start(side, HEAP_MIB, &effort.data_root, 0)?;
        prepare(server.addr(), WorkloadSpec { nodes: BACKGROUND_NODES, ..WorkloadSpec::of(Op::Get) })?;
        for node in listed(effort) {
            runner.show_step(&format!("warming {} with lists of {}", side.name(), node.count));
            node.fill(server.addr())?;
            let drive = node.drive(effort.warm_up_of(side), Duration::from_millis(1));
            node.lists(server.addr(), &[], &drive)?;
        }
        servers.insert(side, server);
    }
    for node in listed(effort) {
        let name = format!("list {} children {}x1", node.count, node.connections);
        let cases = [
            Case::more(6, &name, "op/s", Target::Shown),
            Case::less(6, format!("{name} CPU"), "us/op", Target::Times(node.cpu)),
            Case::less(6, format!("get p99 beside lists of {}", node.count), "us", Target::Shown),
            Case::less(
                6,
                format!("get p99 beside lists of {}, of idle", node.count),
                "times",
                Target::AtMost(SLOWDOWN_MAX),
            ),
        ];
        runner.compare(&cases, &Side::SERVERS, |side| {
            let server = servers.get(&side).ok_or("the server was not started")?;
            node.round(server.addr(), server.process()?, effort)
        })?;
    }
    Ok(())
}

impl ListingCase {
    fn path(self) -> String {
        format!("/bench/listed-{}", self.count)
    }

    fn child(self, n: usize) -> String {
        format!("{}/n{n:07}", self.path())
    }

    fn fill(self, addr: SocketAddr) -> Result<(), Failure> {
        let multis = (0..self.count).step_by(FILL_MULTI_LEN).map(|from| {
            let nodes = from..(from + FILL_MULTI_LEN).min(self.count);
            Request::Multi(nodes.map(|n| multi_create(self.child(n), b"")).collect())
        });
        let requests = std::iter::once(create(self.path(), b"", 0)).chain(multis);
        let sample =
            Engine::connect(addr, 1, FILL_DEPTH)?.run(&mut Queue { requests }, StopCondition::Done, || ())?;
        if sample.errors > 0 { Err("creating the children failed".into()) } else { Ok(()) }
    }

    fn drive(self, warm_up: Duration, measure: Duration) -> RunConfig {
        RunConfig {
            shape: WorkloadSpec::of(Op::Children),
            connections: self.connections,
            depth: 1,
            warm_up,
            measure,
        }
    }

    /// Runs one repetition of the benchmark, which makes three measurements: the background load by itself,
    /// with `getChildren` requests at a fixed rate, and with `getChildren` requests at the maximum rate.
    fn round(self, addr: SocketAddr, server: Process, effort: &RunSettings) -> Result<Round, Failure> {
        let beside = Schedule {
            connections: BACKGROUND_CONNECTIONS,
            rate: BACKGROUND_RATE,
            warm_up: effort.settle,
            measure: effort.measure,
        };
        let idle = drive_paced_on(addr, &[server], beside, &mut BackgroundLoad::of(self))?;
        let lists =
            Schedule { connections: self.connections, rate: CHILDREN_RATE / self.count as f64, ..beside };
        let amid = while_doing(
            || paced::run(addr, lists, &mut self.requests(), || ()),
            || drive_paced_on(addr, &[server], beside, &mut BackgroundLoad::of(self)),
        )?;
        let most = while_doing(
            || paced::run(addr, beside, &mut BackgroundLoad::of(self), || ()),
            || self.lists(addr, &[server], &self.drive(effort.settle, effort.measure)),
        )?;
        if let Some(row) = [&idle, &amid, &most].into_iter().find(|row| row.errors > 0) {
            return Err(format!("{} requests failed", row.errors).into());
        }
        let cpu = cpu_us_per_list(&most, &idle);
        let p99 = |row: &Row| micros(row.reads.p99);
        Ok(Round {
            values: vec![most.throughput, cpu.unwrap_or(f64::NAN), p99(&amid), p99(&amid) / p99(&idle)],
            cpu_us_per_op: cpu,
            foreign_cpus: Some(idle.foreign_cpus.max(amid.foreign_cpus).max(most.foreign_cpus)),
            details: json!({ "bystanders_alone": idle.json(), "beside_lists": amid.json(), "lists": most.json() }),
        })
    }

    fn lists(self, addr: SocketAddr, servers: &[Process], drive: &RunConfig) -> io::Result<Row> {
        drive_on(&[addr], servers, drive, &mut self.requests())
    }

    fn requests(self) -> Lists {
        Lists(Template::new(&children(self.path())))
    }
}

/// Returns the CPU time per `getChildren` request in microseconds, excluding the time spent on the background
/// load.
fn cpu_us_per_list(lists: &Row, idle: &Row) -> Option<f64> {
    let idle_cpus = idle.cpu_per_op?.as_secs_f64() * idle.throughput;
    Some(micros_exact(lists.cpu_per_op?) - idle_cpus / lists.throughput * 1e6)
}

/// Runs `act` while `beside` runs on another thread.
fn while_doing<A: Send, B>(
    beside: impl FnOnce() -> io::Result<A> + Send,
    act: impl FnOnce() -> io::Result<B>,
) -> io::Result<B> {
    std::thread::scope(|scope| {
        let beside = scope.spawn(beside);
        let result = act();
        beside.join().map_err(|_| io::Error::other("the background load panicked"))??;
        result
    })
}

/// A workload that repeats the same `getChildren` request.
struct Lists(Template);

impl Workload for Lists {
    fn next(&mut self, _: usize, xid: i32, out: &mut Vec<u8>) -> Option<RequestClass> {
        self.0.put(xid, out);
        Some(RequestClass::Read)
    }
}

/// The background workload: one connection modifies the listed znode's children, and the others read
/// unrelated znodes.
struct BackgroundLoad {
    listed: ListingCase,
    /// The path prefix for the children that this writer creates. It includes a timestamp, so that it differs
    /// from those of earlier measurements.
    prefix: String,
    writes: usize,
    reads: usize,
}

impl BackgroundLoad {
    fn of(listed: ListingCase) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let prefix = format!("{}/w{:x}", listed.path(), now.as_micros());
        Self { listed, prefix, writes: 0, reads: 0 }
    }
}

impl Workload for BackgroundLoad {
    fn next(&mut self, connection: usize, xid: i32, out: &mut Vec<u8>) -> Option<RequestClass> {
        if connection != 0 {
            self.reads += 1;
            put_request(out, xid, &get(node(self.reads % BACKGROUND_NODES), false));
            return Some(RequestClass::Read);
        }
        let (turn, n) = (self.writes % 3, self.writes / 3);
        let request = match turn {
            0 => set(self.listed.child(n % self.listed.count), b"changed"),
            1 => create(format!("{}-{n}", self.prefix), b"", 0),
            _ => delete(format!("{}-{n}", self.prefix)),
        };
        self.writes += 1;
        put_request(out, xid, &request);
        Some(RequestClass::Write)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabra_load::Percentiles;

    fn row(throughput: f64, cpu_us: u64) -> Row {
        let none = Percentiles {
            p50: Duration::ZERO,
            p99: Duration::ZERO,
            p999: Duration::ZERO,
            max: Duration::ZERO,
        };
        Row {
            throughput,
            latency: none,
            reads: none,
            writes: none,
            errors: 0,
            cpu_per_op: Some(Duration::from_micros(cpu_us)),
            foreign_cpus: 0.0,
            resident: None,
        }
    }

    #[test]
    fn cpu_cost_of_listing_children_excludes_the_background_load() {
        // The background load uses 0.1 s of CPU time per second.
        let cpu = cpu_us_per_list(&row(100.0, 5000), &row(1000.0, 100)).unwrap();
        assert!((cpu - 4000.0).abs() < 1.0, "{cpu}");
    }
}
