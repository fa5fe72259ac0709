//! Clients that connect at once, reconnect after a restart, or keep their sessions alive.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use zabra_load::requests::get;
use zabra_load::{
    Engine, Process, Queue, RequestClass, StopCondition, Storm, Workload, put_request, renew_after_restart,
    storm,
};
use zabra_proto::Request;
use zabra_testkit::ServerProcess;
use zabra_types::SessionId;

/// The interval at which the benchmark sends the next few session pings, so that the pings are spread evenly
/// over time.
const PING_STEP: Duration = Duration::from_millis(1);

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

/// The cost of clients reconnecting after a kill -9 of the server.
#[derive(Debug)]
pub(crate) struct Restart {
    /// The time from process start to the first resumed session.
    pub(crate) first: Duration,
    /// The cost of all remaining clients reconnecting at once, after the first session has been resumed.
    pub(crate) rest: ConnectCost,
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

/// Retries connecting to a starting server, then reads `path`.
pub(crate) fn first_read(addr: SocketAddr, path: &str) -> io::Result<()> {
    let stream = renew_after_restart(addr, SessionId::NONE, 30_000)?;
    let mut engine = Engine::over(vec![stream], 1)?;
    let read = std::iter::once(get(path, false));
    let sample = engine.run(&mut Queue { requests: read }, StopCondition::Done, || ())?;
    if sample.errors > 0 { Err(io::Error::other(format!("{path} does not exist"))) } else { Ok(()) }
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
