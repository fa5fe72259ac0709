//! The start-up time of a server with a large tree.

use super::figures::count;
use super::results::{Contender, Kind, Line};
use super::rounds::Rounds;
use super::servers::Programs;
use super::usage::{Meter, wait_until_idle};
use crate::Failure;
use crate::filled::{fill, filled_node};
use crate::reconnect::renew_after_restart;
use crate::series::Round;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use zabra_load::requests::get;
use zabra_load::{Engine, Process, Queue, StopCondition, micros};
use zabra_testkit::ServerProcess;
use zabra_types::SessionId;

const ZNODES: usize = 10_000_000;

/// Fills a server and restarts it twice. The restarts differ if the first replays the log and takes a snapshot.
pub(super) fn measure(programs: &Programs, rounds: &mut Rounds<'_>) -> Result<(), Failure> {
    let znodes = rounds.environment().scaled(ZNODES);
    let lines = [("restart", "First"), ("restart-again", "Second")].map(|(name, which)| {
        Line::new(
            name,
            format!("{which} restart after creating {} znodes", count(znodes)),
            Kind::Microseconds,
        )
    });
    let mut entrants: Vec<_> =
        programs.contenders(Contender::is_zabra).into_iter().map(|it| (it, it)).collect();
    rounds.alternate(1, lines.into(), &mut entrants, |&mut contender, _| {
        let mut server = programs.spec(contender, 0)?.start()?;
        fill(server.addr(), znodes, 100)?;
        (0..2).map(|_| restart(&mut server, &filled_node(znodes - 1))).collect()
    })
}

/// Measures the time from the start of the process until `path` has been read.
fn restart(server: &mut ServerProcess, path: &str) -> Result<Round, Failure> {
    let process = |server: &ServerProcess| server.pid().map(Process::new).ok_or("the server is not running");
    wait_until_idle(&[process(server)?], Duration::from_secs(20))?;
    let stopping = Instant::now();
    server.stop()?;
    let begun = Instant::now();
    server.spawn()?;
    let meter = Meter::start(&[process(server)?])?;
    first_read(server.addr(), path)?;
    let took = micros(begun.elapsed());
    let mut round = meter.stop()?.round(vec![took]);
    round.details["stop_seconds"] = (begun - stopping).as_secs_f64().into();
    Ok(round)
}

/// Retries connecting to a starting server, then reads `path`.
fn first_read(addr: SocketAddr, path: &str) -> io::Result<()> {
    let stream = renew_after_restart(addr, SessionId::NONE, 30_000)?;
    let mut engine = Engine::over(vec![stream], 1)?;
    let read = std::iter::once(get(path, false));
    let sample = engine.run(&mut Queue { requests: read }, StopCondition::Done, || ())?;
    if sample.errors > 0 { Err(io::Error::other(format!("{path} does not exist"))) } else { Ok(()) }
}
