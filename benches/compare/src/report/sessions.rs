//! The time in which many sessions connect, or receive the same watch event.

use super::figures::count;
use super::load::HANDSHAKE;
use super::results::{Contender, Kind, Line};
use super::rounds::Rounds;
use super::servers::{Programs, Servers};
use super::usage::{Meter, wait_until_idle};
use crate::Failure;
use crate::limits::require_connections;
use crate::series::Round;
use crate::watchers::WatcherGroup;
use std::io::{Read, Write};
use std::time::{Duration, Instant};
use zabra_load::{Handshake, connect, micros, put_request};
use zabra_proto::Request;

const SESSIONS: usize = 2000;

pub(super) fn connects(programs: &Programs, rounds: &mut Rounds<'_>) -> Result<(), Failure> {
    require_connections(SESSIONS)?;
    let line = |(name, how)| {
        Line::new(name, format!("Time to connect {} sessions, {how}", count(SESSIONS)), Kind::Microseconds)
    };
    let lines = [("connects", "32 at a time"), ("connects-at-once", "all at once")].map(line);
    measure(
        programs,
        rounds,
        lines.into(),
        |_| Ok(()),
        |servers, ()| [32, SESSIONS].into_iter().map(|at_once| connect_all(servers, at_once)).collect(),
    )
}

pub(super) fn watchers(programs: &Programs, rounds: &mut Rounds<'_>) -> Result<(), Failure> {
    let label = format!("Time to notify {} watchers of one write", count(SESSIONS));
    let prepare = |servers: &Servers| WatcherGroup::connect_all(servers.routes[0].addr(), SESSIONS);
    measure(
        programs,
        rounds,
        vec![Line::new("watchers", label, Kind::Microseconds)],
        prepare,
        |servers, group| {
            group.watch()?;
            let meter = Meter::start(&servers.processes())?;
            let cost = group.fire(servers.processes()[0])?;
            let mut round = meter.stop()?.round(vec![micros(cost.elapsed)]);
            round.cpu_us_per_op = Some(micros(cost.cpu) / SESSIONS as f64);
            Ok(vec![round])
        },
    )
}

/// Warms up a server of each contender by repeating `round`, and then measures it.
fn measure<T>(
    programs: &Programs,
    rounds: &mut Rounds<'_>,
    lines: Vec<Line>,
    prepare: impl Fn(&Servers) -> Result<T, Failure>,
    round: impl Fn(&Servers, &mut T) -> Result<Vec<Round>, Failure>,
) -> Result<(), Failure> {
    let mut entrants = Vec::new();
    for contender in programs.contenders(Contender::is_complete) {
        let servers = programs.for_crowds(contender)?;
        let (mut state, begun) = (prepare(&servers)?, Instant::now());
        while begun.elapsed() < rounds.environment().warm_up_of(contender) {
            round(&servers, &mut state)?;
        }
        entrants.push((contender, (servers, state)));
    }
    rounds.alternate(rounds.environment().rounds, lines, &mut entrants, |(servers, state), _| {
        let measured = round(servers, state);
        wait_until_idle(&servers.processes(), Duration::from_secs(1))?;
        measured
    })
}

fn connect_all(servers: &Servers, at_once: usize) -> Result<Round, Failure> {
    let (meter, begun) = (Meter::start(&servers.processes())?, Instant::now());
    let mut links = connect(&servers.routes[0], SESSIONS, Handshake { at_once, ..HANDSHAKE })?;
    let (took, usage) = (micros(begun.elapsed()), meter.stop()?);
    // The server closes the connections first, because client ports in TIME_WAIT would slow down later rounds.
    let mut close = Vec::new();
    put_request(&mut close, 1, &Request::CloseSession);
    for wave in links.chunks_mut(100) {
        wave.iter_mut().try_for_each(|link| link.write_all(&close))?;
        wave.iter_mut().try_for_each(|link| link.read_to_end(&mut Vec::new()).map(drop))?;
    }
    Ok(Round { cpu_us_per_op: Some(usage.servers * took / SESSIONS as f64), ..usage.round(vec![took]) })
}
