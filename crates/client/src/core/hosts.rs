//! The server list and the choice of the next server to try.

use fastrand::Rng;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// The initial and maximum delay after all servers have been tried without success. The delay doubles after
/// each further failed pass over the server list.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The initial upper bound of the random delay before reconnecting. The delay keeps clients from all
/// reconnecting at once. The bound doubles, up to `PAUSE_MAX`, each time a connection drops soon after being
/// established.
const RECONNECT_SPREAD: Duration = Duration::from_millis(100);

/// A server entry of the connect string. The name is resolved again for each connection attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Host {
    /// The host name or IP address. IPv6 addresses have no brackets.
    pub name: String,
    /// The client port.
    pub port: u16,
}

impl Host {
    /// Returns the socket address if the name is an IP address literal.
    pub(crate) fn literal(&self) -> Option<SocketAddr> {
        self.name.parse::<IpAddr>().ok().map(|ip| SocketAddr::new(ip, self.port))
    }

    fn is(&self, current: &CurrentServer) -> bool {
        *self == current.host || (current.addr.is_some() && self.literal() == current.addr)
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name.contains(':') {
            write!(f, "[{}]:{}", self.name, self.port)
        } else {
            write!(f, "{}:{}", self.name, self.port)
        }
    }
}

/// The server a client is connected to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CurrentServer {
    pub(crate) host: Host,
    pub(crate) addr: Option<SocketAddr>,
}

/// The next server to try.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NextServer {
    pub(crate) host: Host,
    /// The delay before connecting to this server. It is zero unless every server has already been tried
    /// since the last successful connection.
    pub(crate) pause: Duration,
}

/// The server list, tried in round-robin order.
///
/// After an update, it prefers new or old servers so that the load of all clients is balanced. It uses the
/// same probabilities as the Java client (`StaticHostProvider.updateServerList`, ZOOKEEPER-1355).
#[derive(Debug)]
pub(crate) struct Hosts {
    hosts: Vec<Host>,
    shuffle: bool,
    /// The index of the server that was tried last.
    at: Option<usize>,
    /// The index of the server at which the current pass over the server list began.
    round_start: Option<usize>,
    /// The number of times that every server has been tried without success since the last connection.
    rounds: u32,
    /// The number of consecutive connections that dropped soon after being established. A higher count means
    /// a longer reconnect delay.
    short_connections: u32,
    /// A server that is known to be usable and is tried next.
    preferred: Option<Host>,
    rebalance: Option<Rebalance>,
}

/// The servers that the client has yet to try after its server list was replaced, split into old and newly
/// added servers. Once all of them have been tried, the client returns to round-robin order.
#[derive(Debug)]
struct Rebalance {
    old: Vec<Host>,
    new: Vec<Host>,
    /// The probability of picking the next server from the newly added servers (`new`) rather than the old
    /// ones (`old`). Applies while both lists are non-empty.
    new_share: f32,
}

impl Rebalance {
    fn next(&mut self, random: &mut Rng) -> Option<Host> {
        let take_new = random.f32() <= self.new_share;
        let list = if !self.new.is_empty() && (take_new || self.old.is_empty()) {
            &mut self.new
        } else {
            &mut self.old
        };
        if list.is_empty() { None } else { Some(list.remove(0)) }
    }
}

impl Hosts {
    /// Creates the list. `hosts` must not be empty.
    pub(crate) fn new(mut hosts: Vec<Host>, shuffle: bool, random: &mut Rng) -> Self {
        assert!(!hosts.is_empty(), "a connect string should name at least one server");
        if shuffle {
            random.shuffle(&mut hosts);
        }
        Self {
            hosts,
            shuffle,
            at: None,
            round_start: None,
            rounds: 0,
            short_connections: 0,
            preferred: None,
            rebalance: None,
        }
    }

    /// Returns the number of servers.
    pub(crate) fn len(&self) -> usize {
        self.hosts.len()
    }

    /// Returns the next server to try.
    pub(crate) fn next(&mut self, random: &mut Rng) -> NextServer {
        let mut tried_all = false;
        if let Some(host) = self.preferred.take() {
            return NextServer { host, pause: Duration::ZERO };
        }
        if let Some(moving) = &mut self.rebalance {
            if let Some(host) = moving.next(random) {
                self.at = self.hosts.iter().position(|known| *known == host);
                return NextServer { host, pause: Duration::ZERO };
            }
            self.rebalance = None;
            tried_all = true;
        }
        let at = self.at.map_or(0, |at| (at + 1) % self.hosts.len());
        self.at = Some(at);
        let round_over = tried_all || self.round_start == Some(at);
        // The client's very first attempt has no delay, and starts the first pass over the server list.
        self.round_start.get_or_insert(0);
        let pause = if round_over { self.pause(random) } else { Duration::ZERO };
        NextServer { host: self.hosts[at].clone(), pause }
    }

    /// Returns the delay after every server has been tried without success. The delay has jitter, so that
    /// clients do not all reconnect at once.
    fn pause(&mut self, random: &mut Rng) -> Duration {
        let doubled = PAUSE_MIN * 2_u32.pow(self.rounds.min(8));
        self.rounds += 1;
        doubled.min(PAUSE_MAX).mul_f64(0.5 + random.f64() / 2.0)
    }

    /// Records a connection loss and returns the delay before the next attempt.
    pub(crate) fn lost(&mut self, lasted: bool, random: &mut Rng) -> Duration {
        self.short_connections = if lasted { 0 } else { self.short_connections + 1 };
        let spread = RECONNECT_SPREAD * 2_u32.pow(self.short_connections.saturating_sub(1).min(8));
        spread.min(PAUSE_MAX).mul_f64(random.f64())
    }

    /// Makes `host` the next server to try, ahead of the round-robin order.
    pub(crate) fn prefer(&mut self, host: Host) {
        self.preferred = Some(host);
    }

    /// Records that the last connection attempt succeeded. After a disconnect, the client tries all other
    /// servers before returning to this one.
    pub(crate) fn connected(&mut self) {
        self.round_start = self.at;
        self.rounds = 0;
        self.rebalance = None;
    }

    /// Replaces the server list, and returns whether the client should leave its current server to balance
    /// the load. `hosts` must not be empty.
    pub(crate) fn update(
        &mut self,
        mut hosts: Vec<Host>,
        current: Option<&CurrentServer>,
        random: &mut Rng,
    ) -> bool {
        assert!(!hosts.is_empty(), "a connect string should name at least one server");
        if self.shuffle {
            random.shuffle(&mut hosts);
        }
        let current = match current {
            // During a rebalance, treat the next server to try as the current one.
            _ if self.rebalance.is_some() => CurrentServer { host: self.next(random).host, addr: None },
            Some(current) => current.clone(),
            None => CurrentServer { host: self.hosts[self.round_start.unwrap_or(0)].clone(), addr: None },
        };
        let stays_listed = hosts.iter().any(|host| host.is(&current));
        let (old, new): (Vec<Host>, Vec<Host>) =
            hosts.iter().cloned().partition(|host| self.hosts.contains(host));
        let (before, after) = (self.hosts.len() as f32, hosts.len() as f32);
        let known = old.len() as f32;
        let new_share = if after > before {
            // The list grew: each old server should hand a share of its clients to the new ones.
            let leave = !stays_listed || random.f32() <= 1.0 - before / after;
            leave.then_some(1.0)
        } else if stays_listed {
            // The list did not grow and still has this server, so the client stays.
            None
        } else {
            let old_share = known * (before - after) / (after * (before - known));
            Some(if old_share.is_finite() { 1.0 - old_share } else { 1.0 })
        };
        let at = self.at.map(|at| self.hosts[at].clone());
        self.at = match new_share {
            None => at.and_then(|at| hosts.iter().position(|host| *host == at)),
            Some(_) => None,
        };
        self.round_start = self.at;
        self.rebalance = new_share.map(|new_share| Rebalance { old, new, new_share });
        self.hosts = hosts;
        self.rebalance.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(range: std::ops::Range<u16>) -> Vec<Host> {
        range.map(|port| Host { name: "h".to_owned(), port }).collect()
    }

    fn ports(list: &mut Hosts, random: &mut Rng, count: usize) -> Vec<(u16, bool)> {
        let mut next = || list.next(random);
        (0..count).map(|_| next()).map(|next| (next.host.port, !next.pause.is_zero())).collect()
    }

    #[test]
    fn client_pauses_after_trying_every_server_once() {
        let mut random = Rng::with_seed(1);
        let mut list = Hosts::new(hosts(1..4), false, &mut random);
        let first = ports(&mut list, &mut random, 5);
        assert_eq!(first, [(1, false), (2, false), (3, false), (1, true), (2, false)]);
        list.connected();
        assert_eq!(ports(&mut list, &mut random, 3), [(3, false), (1, false), (2, true)]);
    }

    #[test]
    fn client_with_one_server_connects_immediately_and_delays_later_attempts() {
        let mut random = Rng::with_seed(1);
        let mut list = Hosts::new(hosts(1..2), true, &mut random);
        assert_eq!(ports(&mut list, &mut random, 2), [(1, false), (1, true)]);
        list.connected();
        assert_eq!(ports(&mut list, &mut random, 1), [(1, true)]);
    }

    /// Simulates changing the server list from `before` to `after` (both given as port ranges), and returns
    /// the resulting number of clients per server. The clients start out evenly distributed.
    fn spread(before: std::ops::Range<u16>, after: std::ops::Range<u16>, clients: u64) -> Vec<u64> {
        let mut load = vec![0; usize::from(before.end.max(after.end))];
        for seed in 0..clients {
            let mut random = Rng::with_seed(seed);
            let mut list = Hosts::new(hosts(before.clone()), true, &mut random);
            let host = list.next(&mut random).host;
            list.connected();
            let current = CurrentServer { host: host.clone(), addr: None };
            let moves = list.update(hosts(after.clone()), Some(&current), &mut random);
            let at = if moves { list.next(&mut random).host.port } else { host.port };
            load[usize::from(at)] += 1;
        }
        load
    }

    #[test]
    fn clients_are_spread_evenly_across_servers_after_the_server_list_is_updated() {
        let clients = 9000;
        let cases = [(0..3, 0..5), (0..5, 0..3), (0..3, 2..5), (0..4, 3..5), (0..1, 0..2), (0..2, 2..4)];
        for (before, after) in cases {
            let load = spread(before.clone(), after.clone(), clients);
            let fair = clients / (after.end - after.start) as u64;
            for (port, load) in load.iter().enumerate() {
                let fair = if after.contains(&(port as u16)) { fair } else { 0 };
                let off = load.abs_diff(fair);
                assert!(
                    off * 10 <= fair,
                    "{before:?} to {after:?}: {load} clients on {port}, expected about {fair}"
                );
            }
        }
    }

    #[test]
    fn server_list_update_recognizes_current_server_by_ip_address() {
        let mut random = Rng::with_seed(1);
        let mut list = Hosts::new(hosts(1..2), true, &mut random);
        let current =
            CurrentServer { host: list.next(&mut random).host, addr: Some(([127, 0, 0, 1], 1).into()) };
        let same = vec![Host { name: "127.0.0.1".to_owned(), port: 1 }];
        assert!(!list.update(same, Some(&current), &mut random));
    }
}
