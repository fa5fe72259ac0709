//! The CPU use of a server whose clients only keep their sessions alive.

use super::figures::rounded;
use super::load::HANDSHAKE;
use super::results::{Kind, Line};
use super::rounds::Rounds;
use super::servers::Servers;
use super::usage::{Meter, wait_until_idle};
use crate::Failure;
use crate::limits::require_connections;
use std::io::{Read, Write};
use std::time::{Duration, Instant};
use zabra_load::{connect, put_request};
use zabra_proto::Request;

const SESSIONS: u32 = 1000;
/// How often an idle Java client with a session timeout of 30 s sends a ping.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PINGS_PER_ROUND: u32 = 100;
const PING_XID: i32 = -2;
/// The length of a ping's reply: a length prefix and a reply header.
const REPLY_LEN: usize = 20;

pub(super) fn measure(entrants: &[&Servers], count: usize, rounds: &mut Rounds<'_>) -> Result<(), Failure> {
    require_connections(SESSIONS as usize * entrants.len())?;
    let mut connected = Vec::new();
    for &servers in entrants {
        let links = connect(servers.routes[0].clone(), SESSIONS as usize, HANDSHAKE)?;
        wait_until_idle(&servers.processes(), Duration::from_secs(5))?;
        connected.push((servers.contender, (servers, links)));
    }
    let mut ping = Vec::new();
    put_request(&mut ping, PING_XID, &Request::Ping);
    let label = format!("CPU use with {} idle sessions, in percent of a core", rounded(SESSIONS.into(), 4));
    let line = Line::new("idle", label, Kind::PercentOfCore);
    rounds.alternate(count, vec![line], &mut connected, |(servers, links), _| {
        let meter = Meter::start(&servers.processes())?;
        let begun = Instant::now();
        for (n, link) in (1..=PINGS_PER_ROUND).zip(links.iter_mut()) {
            link.write_all(&ping)?;
            link.read_exact(&mut [0; REPLY_LEN])?;
            std::thread::sleep((PING_INTERVAL / SESSIONS * n).saturating_sub(begun.elapsed()));
        }
        let usage = meter.stop()?;
        links.rotate_left(PINGS_PER_ROUND as usize);
        Ok(vec![usage.round(vec![usage.servers * 100.0])])
    })
}
