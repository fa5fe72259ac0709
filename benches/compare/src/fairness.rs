//! Measures a modest client's latency beside greedy connections, and the rate that a limited client gets.

use crate::Failure;
use crate::contender::ServerSource;
use std::io::Write;
use std::net::SocketAddr;
use std::time::Duration;
use zabra_load::{Op, Process, Row, RunConfig, WorkloadSpec, drive, drive_paced, micros, op_name, prepare};

/// The rate of the modest client, in requests per second.
const MODEST_RATE: f64 = 500.0;
/// Long enough for a limited client to use up the second of allowance that it starts with.
const LIMITED_WARM_UP: Duration = Duration::from_millis(500);
/// The highest acceptable ratio of the modest client's p99 beside the greedy load to its p99 alone.
const RATIO_MAX: f64 = 3.0;
const WARM_UP: Duration = Duration::from_millis(200);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The server to measure: zabra, genuine or an address.
    #[arg(long, default_value = "zabra")]
    server: String,
    /// The number of greedy connections.
    #[arg(long, default_value_t = 32)]
    greedy: usize,
    /// The number of requests in flight on each greedy connection.
    #[arg(long, default_value_t = 256)]
    depth: usize,
    /// The duration of each measurement in milliseconds.
    #[arg(long, default_value_t = 2000)]
    millis: u64,
    /// The number of measurements alone and beside the greedy load. The output has their medians.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// The rate of the limit rule that is measured on Zabra; 0 skips that.
    #[arg(long, default_value_t = 2000)]
    rate: u32,
    /// Start the server with paceGreedyWrites=false.
    #[arg(long, conflicts_with = "server")]
    unpaced: bool,
}

pub(crate) fn run(args: &Args, out: &mut impl Write) -> Result<(), Failure> {
    let source = ServerSource::parse(&args.server)?;
    let measure = Duration::from_millis(args.millis);
    let config = |op, connections, depth| RunConfig {
        shape: WorkloadSpec::of(op),
        connections,
        depth,
        warm_up: WARM_UP,
        measure,
    };
    let server = source.start_with(None, args.unpaced.then_some(("paceGreedyWrites", "false")))?;
    prepare(server.addr, WorkloadSpec::of(Op::Get))?;
    let process = Vec::from_iter(server.process());
    writeln!(
        out,
        "modest  greedy  p99 alone µs  p50 beside µs  p99 beside µs  ratio  greedy requests/s  foreign CPU  ratio ≤ {RATIO_MAX}"
    )?;
    for (modest_op, greedy_op) in [(Op::Get, Op::Get), (Op::Get, Op::Set), (Op::Set, Op::Set)] {
        let modest = config(modest_op, 1, 1);
        let mut figures: [Vec<f64>; 5] = Default::default();
        for _ in 0..args.rounds {
            let alone = drive_paced(server.addr, &[], &modest, MODEST_RATE)?.latency.p99;
            let (beside, greedy) =
                beside(server.addr, &process, &modest, config(greedy_op, args.greedy, args.depth))?;
            let round = [
                micros(alone),
                micros(beside.latency.p50),
                micros(beside.latency.p99),
                greedy.throughput,
                greedy.foreign_cpus,
            ];
            figures.iter_mut().zip(round).for_each(|(all, figure)| all.push(figure));
        }
        let [alone, p50, p99, throughput, foreign] = figures.map(|mut all| {
            all.sort_unstable_by(f64::total_cmp);
            all[all.len() / 2]
        });
        let (modest_op, greedy_op, ratio) = (op_name(modest_op), op_name(greedy_op), p99 / alone);
        let verdict = if ratio <= RATIO_MAX { "met" } else { "MISSED" };
        writeln!(
            out,
            "{modest_op:6}  {greedy_op:6}  {alone:12.0}  {p50:13.0}  {p99:13.0}  {ratio:5.1}  {throughput:17.0}  {foreign:11.2}  {verdict}"
        )?;
    }
    drop(server);

    let Some(spec) = source.spec(None).filter(|_| args.server == "zabra" && args.rate > 0) else {
        return Ok(());
    };
    let server = spec.with("limit.bench", &format!("per=session rate={}", args.rate)).start()?;
    prepare(server.addr(), WorkloadSpec::of(Op::Get))?;
    for op in [Op::Get, Op::Set] {
        let limited = RunConfig { warm_up: LIMITED_WARM_UP, ..config(op, 1, args.depth) };
        let Row { throughput, errors, .. } = drive(server.addr(), &[], &limited)?;
        let deviation = (throughput / f64::from(args.rate) - 1.0) * 100.0;
        let (op, rate) = (op_name(op), args.rate);
        writeln!(out, "{op} limited to {rate}/s: {throughput:.0}/s ({deviation:+.1} %), {errors} errors")?;
    }
    Ok(())
}

/// Measures the modest client while the greedy load runs on another thread. Returns the results of both.
fn beside(
    addr: SocketAddr,
    server: &[Process],
    modest: &RunConfig,
    mut greedy: RunConfig,
) -> Result<(Row, Row), Failure> {
    // The greedy load starts earlier and ends later.
    greedy.measure += 3 * WARM_UP;
    std::thread::scope(|scope| {
        let load = scope.spawn(|| drive(addr, server, &greedy));
        std::thread::sleep(WARM_UP);
        let measured = drive_paced(addr, &[], modest, MODEST_RATE)?;
        Ok((measured, load.join().map_err(|_| "the greedy load panicked")??))
    })
}
