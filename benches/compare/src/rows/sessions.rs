//! Benchmark table rows 8 and 14: many sessions that connect at once, reconnect after a restart, and stay
//! idle.

use super::TablePart;
use crate::Failure;
use crate::side::{HEAP_MIB, Side};
use crate::storm::{connect_all, ping, restart};
use crate::table::{Case, Round, RunSettings, Runner, Target};
use serde_json::json;
use std::time::{Duration, Instant};
use zabra_load::{Engine, Handshake, Process, connect, micros_exact, require_connections};
use zabra_testkit::ServerProcess;
use zabra_types::SessionId;

/// The group of benchmarks that measure the cost of many sessions.
pub(super) const PART: TablePart =
    TablePart { name: "Sessions", rows: &[8, 14], takes: estimated_duration, run };

/// The target memory use per session, in bytes.
const BYTES_MAX: f64 = 4096.0;
/// The target CPU use with idle sessions, as a percentage of one core.
const IDLE_MAX: f64 = 1.0;
/// A session timeout longer than any measurement.
const SESSION_TIMEOUT_MS: i32 = 3_600_000;
/// The listen backlog for both servers. With ZooKeeper's default of 50, the benchmark would measure the
/// kernel: connections that do not fit are retried after 1, 3, 7, 15 and 31 seconds.
const BACKLOG: &str = "4096";
/// The maximum number of times the mass connection test is repeated. Each repetition needs a fresh, warmed-up
/// server.
const ROUNDS_MAX: usize = 3;
/// The ping interval of a client with a 30 s session timeout.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// The number of times all sessions connect and disconnect before measuring, to warm up ZooKeeper's JIT
/// compiler. `THROTTLED_HANDSHAKE` limits concurrent handshakes so that the backlog never overflows.
const WARM_UP_TIMES: usize = 3;
const THROTTLED_HANDSHAKE: Handshake = Handshake { timeout_ms: SESSION_TIMEOUT_MS, at_once: 32 };
/// The pause after many clients disconnect at once, to let the server notice the closed connections.
const AFTER_STORM: Duration = Duration::from_millis(300);

fn estimated_duration(effort: &RunSettings) -> Duration {
    let round = Duration::from_secs(if effort.quick { 8 } else { 25 });
    round * 2 * effort.rounds.min(ROUNDS_MAX) as u32 + idle_span(effort) * 4 + Duration::from_secs(10)
}

fn idle_span(effort: &RunSettings) -> Duration {
    Duration::from_secs(if effort.quick { 5 } else { 15 })
}

fn run(runner: &mut Runner<'_>) -> Result<(), Failure> {
    require_connections(runner.effort().sessions)?;
    if runner.wants(8)
        && let Err(failure) = connect_and_reconnect(runner)
    {
        runner.failed("sessions that come and come back", &failure);
    }
    if runner.wants(14) {
        idle(runner)?;
    }
    Ok(())
}

fn process(server: &ServerProcess) -> Result<Process, Failure> {
    Ok(Process::new(server.pid().ok_or("the server is not running")?))
}

/// Measures many clients connecting and reconnecting at once. Each repetition uses a fresh server, so that
/// sessions from earlier repetitions cannot expire during the measurement.
fn connect_and_reconnect(runner: &mut Runner<'_>) -> Result<(), Failure> {
    let effort = runner.effort();
    let sessions = effort.sessions;
    let name = |what: &str| format!("{sessions} sessions {what}");
    let cases = [
        Case::less(8, name("connect, all at once"), "ms", Target::Times(8.0)),
        Case::less(8, name("connect, 32 at once"), "ms", Target::Shown),
        Case::less(8, name("connect, CPU"), "us/session", Target::Shown),
        Case::less(8, name("held, memory"), "B/session", Target::AtMost(BYTES_MAX)),
        Case::less(8, name("come back, all at once"), "ms", Target::Times(8.0)),
        Case::less(8, name("come back, CPU"), "us/session", Target::Shown),
        Case::less(8, "from the restart to the first of them", "ms", Target::Shown),
    ];
    runner.compare_rounds(effort.rounds.min(ROUNDS_MAX), &cases, &Side::SERVERS, |side, _| {
        let spec = side.spec(HEAP_MIB, &effort.data_root)?;
        let mut server = spec.with("clientPortListenBacklog", BACKLOG).start()?;
        let (addr, process) = (server.addr(), process(&server)?);
        let new = vec![SessionId::NONE; sessions];
        let empty = process.resident()? as f64;
        let held = connect(addr, sessions, THROTTLED_HANDSHAKE)?;
        let bytes = (process.resident()? as f64 - empty) / sessions as f64;
        drop(held);
        for _ in 0..WARM_UP_TIMES {
            std::thread::sleep(AFTER_STORM);
            connect(addr, sessions, THROTTLED_HANDSHAKE)?;
        }
        std::thread::sleep(AFTER_STORM);
        let (begun, cpu) = (Instant::now(), process.cpu()?);
        let held = connect(addr, sessions, THROTTLED_HANDSHAKE)?;
        let few = begun.elapsed();
        let few_cpu = process.cpu()?.saturating_sub(cpu).div_f64(sessions as f64);
        drop(held);
        std::thread::sleep(AFTER_STORM);
        let (came, held) = connect_all(addr, process, &new, SESSION_TIMEOUT_MS)?;
        let sessions = held.sessions;
        drop(held.streams);
        let back = restart(&mut server, &sessions, SESSION_TIMEOUT_MS)?;
        let ms = |time: Duration| time.as_secs_f64() * 1e3;
        Ok(Round {
            values: vec![
                ms(came.elapsed),
                ms(few),
                micros_exact(few_cpu),
                bytes,
                ms(back.rest.elapsed),
                micros_exact(back.rest.cpu_per_session),
                ms(back.first),
            ],
            cpu_us_per_op: Some(micros_exact(came.cpu_per_session)),
            foreign_cpus: None,
            details: json!({
                "sent_away": came.rejected,
                "sent_away_after_restart": back.rest.rejected,
                // If any client gave up, the measured time is a lower bound.
                "given_up": came.timed_out,
                "given_up_after_restart": back.rest.timed_out,
            }),
        })
    })
}

fn idle(runner: &mut Runner<'_>) -> Result<(), Failure> {
    let effort = runner.effort();
    let (sessions, span) = (effort.sessions, idle_span(effort));
    let cases = [
        Case::less(14, format!("{sessions} sessions, idle"), "% of a core", Target::AtMost(IDLE_MAX)),
        Case::less(14, format!("{sessions} sessions, pings only"), "% of a core", Target::AtMost(IDLE_MAX)),
    ];
    runner.compare_rounds(1, &cases, &Side::SERVERS, |side, _| {
        let server = side.spec(HEAP_MIB, &effort.data_root)?.start()?;
        let process = process(&server)?;
        let mut held = Engine::over(connect(server.addr(), sessions, THROTTLED_HANDSHAKE)?, 1)?;
        std::thread::sleep(AFTER_STORM);
        let idle = cpu_percent(process, || {
            std::thread::sleep(span);
            Ok(())
        })?;
        let pinging = cpu_percent(process, || Ok(ping(&mut held, sessions, PING_INTERVAL, span)?))?;
        Ok(Round {
            values: vec![idle, pinging],
            cpu_us_per_op: None,
            foreign_cpus: None,
            details: json!({ "seconds": span.as_secs() }),
        })
    })
}

/// Returns the server's CPU use while `meanwhile` runs, as a percentage of one core.
fn cpu_percent(process: Process, meanwhile: impl FnOnce() -> Result<(), Failure>) -> Result<f64, Failure> {
    let (cpu, begun) = (process.cpu()?, Instant::now());
    meanwhile()?;
    let used = process.cpu()?.saturating_sub(cpu);
    Ok(used.as_secs_f64() / begun.elapsed().as_secs_f64() * 100.0)
}
