//! Benchmark table row 14: the cost of fsync and of metrics.

use super::TablePart;
use crate::Failure;
use crate::side::{HEAP_MIB, Side};
use crate::table::{Case, Round, RunSettings, Runner, Target};
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;
use zabra_load::{Op, Process, Row, RunConfig, WorkloadSpec, drive, micros_exact, prepare};
use zabra_testkit::{ServerProcess, ServerSpec, free_port};

/// The group of benchmarks that measure the overhead of fsync and of metrics, by running with each one
/// enabled and disabled.
pub(super) const PART: TablePart =
    TablePart { name: "Syncs and metrics, on and off", rows: &[14], takes: estimated_duration, run };

/// The class name that selects the Prometheus metrics provider on both servers.
const PROVIDER: &str = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
/// The target for additional CPU time per operation with metrics enabled, in percent.
const METRICS_MAX: f64 = 2.0;
/// The interval between metrics scrapes. `SCRAPE_TIMEOUT` limits each scrape.
const SCRAPE_INTERVAL: Duration = Duration::from_secs(1);
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of measurement pairs in each repetition of the benchmark. A pair measures the server without
/// metrics, then the server with metrics.
const TURNS: usize = 2;

/// Two servers of the same implementation that differ in one setting.
struct Pair {
    with: ServerProcess,
    without: ServerProcess,
}

fn estimated_duration(effort: &RunSettings) -> Duration {
    effort.comparison_time(2 + 2 * TURNS as u32, 2) + effort.warm_up * 4 + Duration::from_secs(10)
}

fn run(runner: &mut Runner<'_>) -> Result<(), Failure> {
    if let Err(failure) = syncs(runner) {
        runner.failed("syncs on and off", &failure);
    }
    metrics(runner)
}

fn load(effort: &RunSettings, op: Op, (connections, depth): (usize, usize)) -> RunConfig {
    RunConfig {
        shape: WorkloadSpec::of(op),
        connections,
        depth,
        warm_up: effort.settle,
        measure: effort.measure,
    }
}

fn measure(server: &ServerProcess, load: &RunConfig) -> Result<Row, Failure> {
    let process = Process::new(server.pid().ok_or("the server is not running")?);
    let row = drive(server.addr(), &[process], load)?;
    if row.errors > 0 { Err(format!("{} requests failed", row.errors).into()) } else { Ok(row) }
}

/// Starts and warms up two servers: one with the setting applied by `set`, and one without it.
fn pair(
    runner: &Runner<'_>,
    side: Side,
    set: impl FnOnce(ServerSpec) -> ServerSpec,
    load: &RunConfig,
) -> Result<Pair, Failure> {
    let effort = runner.effort();
    runner.show_step(&format!("warming {}", side.name()));
    let without = side.spec(HEAP_MIB, &effort.data_root)?;
    let pair = Pair { with: set(without.clone()).start()?, without: without.start()? };
    for server in [&pair.with, &pair.without] {
        prepare(server.addr(), load.shape)?;
        drive(server.addr(), &[], &RunConfig { measure: effort.warm_up_of(side), ..*load })?;
    }
    Ok(pair)
}

fn syncs(runner: &mut Runner<'_>) -> Result<(), Failure> {
    let load = load(runner.effort(), Op::Set, (64, 1));
    let mut pairs = BTreeMap::new();
    for side in runner.sides(&Side::SERVERS) {
        let off = |spec: ServerSpec| spec.with_property("zookeeper.forceSync", "no");
        pairs.insert(side, pair(runner, side, off, &load)?);
    }
    let cases = [
        Case::more(14, "set 100 B 64x1, forceSync on", "op/s", Target::Shown),
        Case::more(14, "set 100 B 64x1, forceSync off", "op/s", Target::Shown),
        Case::more(14, "what forceSync off gains", "x", Target::Shown),
    ];
    runner.compare(&cases, &Side::SERVERS, |side| {
        let pair = pairs.get(&side).ok_or("the server was not started")?;
        let on = measure(&pair.without, &load)?;
        let off = measure(&pair.with, &load)?;
        Ok(Round {
            values: vec![on.throughput, off.throughput, off.throughput / on.throughput],
            cpu_us_per_op: on.cpu_per_op.map(micros_exact),
            foreign_cpus: Some(on.foreign_cpus.max(off.foreign_cpus)),
            details: json!({ "on": on.json(), "off": off.json() }),
        })
    })
}

fn metrics(runner: &mut Runner<'_>) -> Result<(), Failure> {
    let load = load(runner.effort(), Op::Mix, (16, 8));
    let mut pairs = BTreeMap::new();
    for side in runner.sides(&Side::SERVERS) {
        let port = free_port()?;
        let on = |spec: ServerSpec| {
            spec.with("metricsProvider.className", PROVIDER)
                .with("metricsProvider.httpHost", "127.0.0.1")
                .with("metricsProvider.httpPort", &port.to_string())
        };
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        pairs.insert(side, (addr, pair(runner, side, on, &load)?));
    }
    let cases = [
        Case::less(14, "9:1 get:set 16x8, metrics off: CPU", "us/op", Target::Shown),
        Case::less(14, "9:1 get:set 16x8, metrics on: CPU", "us/op", Target::Shown),
        Case::less(14, "more CPU with metrics", "%", Target::AtMost(METRICS_MAX)),
    ];
    runner.compare(&cases, &Side::SERVERS, |side| {
        let (addr, pair) = pairs.get(&side).ok_or("the server was not started")?;
        let (mut on, mut off, mut foreign) = (0.0, 0.0, 0.0_f64);
        for _ in 0..TURNS {
            let row = measure(&pair.without, &load)?;
            off += row.cpu_per_op.map_or(f64::NAN, micros_exact) / TURNS as f64;
            foreign = foreign.max(row.foreign_cpus);
            let row = while_scraping(*addr, || measure(&pair.with, &load))?;
            on += row.cpu_per_op.map_or(f64::NAN, micros_exact) / TURNS as f64;
            foreign = foreign.max(row.foreign_cpus);
        }
        Ok(Round {
            values: vec![off, on, (on / off - 1.0) * 100.0],
            cpu_us_per_op: Some(on),
            foreign_cpus: Some(foreign),
            details: json!({}),
        })
    })
}

/// Runs `act` while scraping metrics, once at the start and then every second.
fn while_scraping<T>(addr: SocketAddr, act: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    std::thread::scope(|scope| {
        let (done, waits) = channel::<()>();
        let scraper = scope.spawn(move || -> io::Result<()> {
            loop {
                scrape(addr)?;
                if waits.recv_timeout(SCRAPE_INTERVAL) != Err(RecvTimeoutError::Timeout) {
                    return Ok(());
                }
            }
        });
        let result = act();
        drop(done);
        scraper.join().map_err(|_| "the metrics scraper panicked")??;
        result
    })
}

/// Fetches a server's metrics.
fn scrape(addr: SocketAddr) -> io::Result<()> {
    let mut stream = TcpStream::connect_timeout(&addr, SCRAPE_TIMEOUT)?;
    stream.set_read_timeout(Some(SCRAPE_TIMEOUT))?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    check_metrics(&String::from_utf8_lossy(&answer)).map_err(io::Error::other)
}

/// Checks that an HTTP response contains a server's metrics.
fn check_metrics(answer: &str) -> Result<(), String> {
    let status = answer.lines().next().unwrap_or("nothing");
    if status.contains(" 200 ") && answer.contains("znode_count") {
        Ok(())
    } else {
        Err(format!("expected metrics, got {status:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_check_rejects_responses_that_are_not_metrics() {
        assert_eq!(check_metrics("HTTP/1.1 200 OK\r\n\r\n# TYPE znode_count gauge\nznode_count 5\n"), Ok(()));
        assert!(check_metrics("HTTP/1.1 404 Not Found\r\n\r\nznode_count").is_err());
        assert!(check_metrics("HTTP/1.1 200 OK\r\n\r\n").is_err());
        assert!(check_metrics("").is_err());
    }

    #[test]
    fn benchmark_measurement_fails_if_metrics_cannot_be_scraped() {
        let unused_addr = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port().unwrap()));
        assert!(while_scraping(unused_addr, || Ok(1)).is_err());
    }
}
