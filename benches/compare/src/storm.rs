//! Measures all clients acting at once: connecting, reconnecting after a server restart, pinging, and
//! receiving one watch event.

use crate::contender::{Contender, ServerSource};
use serde_json::json;
use std::error::Error;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use zabra_load::requests::{self, create, set};
use zabra_load::{
    Engine, Process, Queue, RequestClass, StopCondition, Storm, Workload, micros, put_request,
    renew_after_restart, require_connections, storm,
};
use zabra_proto::Request;
use zabra_testkit::ServerProcess;
use zabra_types::SessionId;

/// The znode that every session watches.
const COMMON: &str = "/bench-common";
/// The number of sessions that set their watch at the same time. It is kept below 1,000, because ZooKeeper
/// stops reading from clients when that many requests are outstanding.
const WAVE: usize = 500;
/// The number of pings that a client sends per session timeout.
const PINGS_PER_TIMEOUT: u32 = 3;
/// The interval at which the benchmark sends the next few session pings, so that the pings are spread evenly
/// over time.
const PING_STEP: Duration = Duration::from_millis(1);

/// Options for the connection storm benchmark.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The server to measure: genuine (ZooKeeper), zabra or host:port.
    #[arg(long, default_value = "zabra")]
    server: String,
    /// The number of sessions.
    #[arg(long, default_value_t = 5000)]
    sessions: usize,
    /// How long to measure CPU use, in seconds: once with idle sessions and once with pinging sessions. 0
    /// skips both measurements.
    #[arg(long, default_value_t = 0)]
    idle: u64,
    /// The session timeout in milliseconds, which determines the ping interval.
    #[arg(long, default_value_t = 30_000)]
    timeout_ms: i32,
    /// The data directory, if this program starts the server.
    #[arg(long)]
    data_root: Option<PathBuf>,
    /// Print JSON instead of text.
    #[arg(long)]
    json: bool,
}

/// All results of the benchmark.
#[derive(Debug)]
struct StormResults {
    connecting: ConnectCost,
    bytes_per_session: f64,
    fan_out: FanOut,
    /// The server's CPU use as a fraction of one core, with idle sessions and with pinging sessions.
    idle: Option<(f64, f64)>,
    restart: Option<Restart>,
}

/// The cost of many clients connecting at once.
#[derive(Debug)]
pub(crate) struct ConnectCost {
    /// The time until the last client had a session.
    pub(crate) elapsed: Duration,
    /// The server's CPU time per session.
    pub(crate) cpu_per_session: Duration,
    /// The number of rejected connection attempts.
    pub(crate) rejected: u64,
    /// The number of clients that timed out before getting a session. If there are any, the measured
    /// connection time is only a lower bound.
    pub(crate) timed_out: usize,
}

/// The cost of delivering a watch event to every session after one znode change.
#[derive(Debug)]
pub(crate) struct FanOut {
    /// The time from sending the write to receiving the last event.
    pub(crate) elapsed: Duration,
    /// The server's CPU time per event.
    pub(crate) cpu_per_event: Duration,
}

/// The cost of clients reconnecting after a kill -9 of the server.
#[derive(Debug)]
pub(crate) struct Restart {
    /// The time from process start to the first resumed session.
    pub(crate) first: Duration,
    /// The cost of all remaining clients reconnecting at once, after the first session has been resumed.
    pub(crate) rest: ConnectCost,
}

/// Runs the benchmark and prints the results.
pub(crate) fn run(args: &Args, out: &mut impl Write) -> Result<(), Box<dyn Error>> {
    require_connections(args.sessions)?;
    let mut contender = ServerSource::parse(&args.server)?.start(args.data_root.as_deref())?;
    let process = contender.process().ok_or("cannot find the server's process on this machine")?;
    let before = process.resident()?;
    let (connecting, held) =
        connect_all(contender.addr, process, &vec![SessionId::NONE; args.sessions], args.timeout_ms)?;
    let bytes_per_session = (process.resident()? as f64 - before as f64) / args.sessions.max(1) as f64;
    let sessions = held.sessions;
    // Exclude the clients that timed out from the remaining steps.
    let args = &Args { sessions: sessions.len(), ..args.clone() };
    let mut engine = Engine::over(held.streams, 1)?;
    let idle = match args.idle {
        0 => None,
        seconds => Some(idle(&mut engine, process, Duration::from_secs(seconds), args)?),
    };
    let fan_out = fan_out(&contender, process, &mut engine, args.sessions)?;
    drop(engine);
    let restart = match &mut contender.server {
        Some(server) => Some(restart(server, &sessions, args.timeout_ms)?),
        None => None,
    };
    let found = StormResults { connecting, bytes_per_session, fan_out, idle, restart };
    print_results(&contender.name, args, &found, out)?;
    Ok(())
}

/// Connects all clients at once.
pub(crate) fn connect_all(
    addr: SocketAddr,
    process: Process,
    sessions: &[SessionId],
    timeout_ms: i32,
) -> io::Result<(ConnectCost, Storm)> {
    let cpu = process.cpu()?;
    let storm = storm(addr, sessions, timeout_ms)?;
    let cpu = process.cpu()?.saturating_sub(cpu);
    let came = ConnectCost {
        elapsed: storm.elapsed,
        cpu_per_session: cpu / u32::try_from(sessions.len().max(1)).map_err(io::Error::other)?,
        rejected: storm.reconnects,
        timed_out: storm.given_up,
    };
    Ok((came, storm))
}

/// Kills and restarts the server, then resumes these sessions: the first as soon as possible, and then all
/// others at once.
///
/// # Errors
/// Fails if the server does not start or a session is lost.
pub(crate) fn restart(
    server: &mut ServerProcess,
    sessions: &[SessionId],
    timeout_ms: i32,
) -> Result<Restart, Box<dyn Error>> {
    let addr = server.addr();
    let (&scout, others) = sessions.split_first().ok_or("there are no sessions")?;
    server.kill()?;
    server.spawn()?;
    let begun = Instant::now();
    let _scout = renew_after_restart(addr, scout, timeout_ms)?;
    let first = begun.elapsed();
    let process = Process::new(server.pid().ok_or("the server is not running")?);
    let (rest, _) = connect_all(addr, process, others, timeout_ms)?;
    Ok(Restart { first, rest })
}

/// Makes all sessions watch one znode, changes it, and waits for every event.
pub(crate) fn fan_out(
    contender: &Contender,
    process: Process,
    held: &mut Engine,
    sessions: usize,
) -> io::Result<FanOut> {
    let mut writer = Engine::connect(contender.addr, 1, 1)?;
    let mut write =
        |request| writer.run(&mut Queue { requests: std::iter::once(request) }, StopCondition::Done, || ());
    write(create(COMMON, b"old", 0))?;
    for from in (0..sessions).step_by(WAVE) {
        let wave = from..sessions.min(from + WAVE);
        held.run(&mut Once::of(sessions, wave, requests::get(COMMON, true)), StopCondition::Done, || ())?;
    }
    let cpu = process.cpu()?;
    let begun = Instant::now();
    write(set(COMMON, b"new"))?;
    held.wait_events(sessions as u64, Duration::from_secs(60))?;
    let elapsed = begun.elapsed();
    let cpu = process.cpu()?.saturating_sub(cpu);
    Ok(FanOut { elapsed, cpu_per_event: cpu / u32::try_from(sessions.max(1)).map_err(io::Error::other)? })
}

/// Returns the server's CPU use as a fraction of one core, first with silent sessions and then with normally
/// pinging sessions.
fn idle(
    held: &mut Engine,
    process: Process,
    span: Duration,
    args: &Args,
) -> Result<(f64, f64), Box<dyn Error>> {
    let share = |cpu: Duration, of: Duration| cpu.as_secs_f64() / of.as_secs_f64();
    let (cpu, begun) = (process.cpu()?, Instant::now());
    std::thread::sleep(span);
    let silent = share(process.cpu()?.saturating_sub(cpu), begun.elapsed());
    let every = Duration::from_millis(u64::try_from(args.timeout_ms)?) / PINGS_PER_TIMEOUT;
    let (cpu, begun) = (process.cpu()?, Instant::now());
    ping(held, args.sessions, every, span)?;
    Ok((silent, share(process.cpu()?.saturating_sub(cpu), begun.elapsed())))
}

/// Sends pings for the duration `span`. Each session pings once per interval `every`, and the sessions' pings
/// are spread evenly over that interval.
pub(crate) fn ping(held: &mut Engine, sessions: usize, every: Duration, span: Duration) -> io::Result<()> {
    let begun = Instant::now();
    let mut pinged = 0;
    while begun.elapsed() < span {
        std::thread::sleep(PING_STEP);
        let due = (begun.elapsed().as_secs_f64() / every.as_secs_f64() * sessions as f64) as usize;
        held.run(&mut Once::of(sessions, pinged..due, Request::Ping), StopCondition::Done, || ())?;
        pinged = due;
    }
    Ok(())
}

fn print_results(name: &str, args: &Args, found: &StormResults, out: &mut impl Write) -> io::Result<()> {
    let ms = |time: Duration| time.as_secs_f64() * 1000.0;
    let StormResults { connecting, bytes_per_session, fan_out, idle, restart } = found;
    if args.json {
        let all = json!({
            "server": name,
            "sessions": args.sessions,
            "connect_ms": ms(connecting.elapsed),
            "cpu_us_per_session": micros(connecting.cpu_per_session),
            "sent_away": connecting.rejected,
            "given_up": connecting.timed_out,
            "bytes_per_session": bytes_per_session.round(),
            "fan_out_ms": ms(fan_out.elapsed),
            "cpu_us_per_event": micros(fan_out.cpu_per_event),
            "idle_share": idle.map(|(silent, _)| silent),
            "pinging_share": idle.map(|(_, pinging)| pinging),
            "restart_first_ms": restart.as_ref().map(|restart| ms(restart.first)),
            "restart_rest_ms": restart.as_ref().map(|restart| ms(restart.rest.elapsed)),
            "restart_cpu_us_per_session": restart.as_ref().map(|restart| micros(restart.rest.cpu_per_session)),
            "restart_sent_away": restart.as_ref().map(|restart| restart.rest.rejected),
            "restart_given_up": restart.as_ref().map(|restart| restart.rest.timed_out),
        });
        return writeln!(out, "{all:#}");
    }
    writeln!(out, "{name}: {} sessions at once", args.sessions)?;
    writeln!(
        out,
        "  connecting   {:.0} ms, {:.1} us CPU and {bytes_per_session:.0} B per session, {} rejected, {} timed out",
        ms(connecting.elapsed),
        micros(connecting.cpu_per_session),
        connecting.rejected,
        connecting.timed_out
    )?;
    if let Some((silent, pinging)) = idle {
        writeln!(out, "  idle         {:.2} % of a core, pinging {:.2} %", silent * 100.0, pinging * 100.0)?;
    }
    writeln!(
        out,
        "  one set      seen by all in {:.1} ms, {:.1} us CPU/event",
        ms(fan_out.elapsed),
        micros(fan_out.cpu_per_event)
    )?;
    if let Some(Restart { first, rest }) = restart {
        writeln!(
            out,
            "  restart      first back after {:.0} ms, the last {:.0} ms later, {:.1} us CPU/session, {} rejected, {} timed out",
            ms(*first),
            ms(rest.elapsed),
            micros(rest.cpu_per_session),
            rest.rejected,
            rest.timed_out
        )?;
    }
    Ok(())
}

/// A workload that sends one request from each of a subset of the sessions.
struct Once {
    request: Request<'static>,
    due: Vec<bool>,
}

impl Once {
    /// Creates a workload that sends `request` once from each selected session. The range `turns` selects the
    /// session indices, and wraps around at the total number of `sessions`.
    fn of(sessions: usize, turns: std::ops::Range<usize>, request: Request<'static>) -> Self {
        let mut due = vec![false; sessions];
        turns.for_each(|turn| due[turn % sessions] = true);
        Self { request, due }
    }
}

impl Workload for Once {
    fn next(&mut self, connection: usize, xid: i32, out: &mut Vec<u8>) -> Option<RequestClass> {
        if !std::mem::take(&mut self.due[connection]) {
            return None;
        }
        put_request(out, xid, &self.request);
        Some(RequestClass::Read)
    }
}
