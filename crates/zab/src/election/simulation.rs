//! Simulates elections in Zabra, ZooKeeper and mixed ensembles in virtual time. Connections break, drop
//! messages and redeliver stale ones, and servers crash and restart. Discovery and synchronization are
//! reduced to whether enough servers connect to the leader in time.

mod elector;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use proptest::prelude::*;
use zabra_proto::Notification;
use zabra_types::{Epoch, Now, ServerId, Zxid};

use super::fixture::{Server, durable, id, members};
use super::zookeeper::ZooKeeperElection;
use crate::role::Elected;
use crate::{Durable, Membership};
use elector::{Elector, ElectorOutput};

/// How long a follower keeps trying to connect to an elected server that has not started leading.
const CONNECT_WAIT: Duration = Duration::from_millis(500);
/// How long a leader waits for a quorum to connect, and a follower waits for its leader to reach a quorum.
const INIT_WAIT: Duration = Duration::from_secs(2);
/// How long a simulated Zabra leader waits before stepping down after it finds that too few servers can still
/// connect to form a quorum.
const QUORUM_UNREACHABLE_WAIT: Duration = Duration::from_millis(200);
/// The timeout after which a silent peer is considered lost.
const SYNC_WAIT: Duration = Duration::from_millis(400);
/// The maximum interval between two checks of whether a simulated server should change its role.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(20);
const LATENCY_MAX: Duration = Duration::from_millis(20);

/// The role of a simulated server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SimRole {
    Looking,
    /// The server was elected leader. Contains the start time of its quorum timeout and, once the epoch is
    /// established, the epoch.
    Leading(Now, Option<Epoch>),
    /// The server is a follower or observer. It first connects to `leader` and then synchronizes with it.
    Learning {
        leader: ServerId,
        since: Now,
        is_connected: bool,
        is_synced: bool,
    },
}

struct Host {
    elector: Elector,
    role: SimRole,
    /// The time at which this leader found that too few servers can still connect to form a quorum, or `None`
    /// if a quorum is still possible.
    quorum_unreachable_since: Option<Now>,
    /// The last notification sent to each server.
    last_sent: BTreeMap<ServerId, Notification>,
}

#[derive(Debug)]
enum Event {
    Deliver {
        from: ServerId,
        to: ServerId,
        connection: u64,
        notification: Notification,
    },
    /// A simulated connection attempt between the two servers.
    Dial(ServerId, ServerId),
    Start(ServerId),
    /// A server checks whether its role should change.
    Poll(ServerId),
    Fault,
}

/// The connection between two servers.
#[derive(Default)]
struct Wire {
    /// The connection id, while connected.
    connection: Option<u64>,
    /// Connection attempts fail until this time.
    cut_until: Now,
    /// For each sending server, the end of the period during which the simulated connection drops that
    /// server's messages.
    drop_until: BTreeMap<ServerId, Now>,
    /// The arrival time of the last message in each direction of the simulated connection, used to deliver
    /// messages in order.
    last: BTreeMap<ServerId, Now>,
}

struct Sim {
    now: Now,
    random: u64,
    membership: Membership,
    /// The ids of the servers that run the model of ZooKeeper's election instead of Zabra's.
    zookeeper: BTreeSet<ServerId>,
    disks: BTreeMap<ServerId, Durable>,
    hosts: BTreeMap<ServerId, Host>,
    wires: BTreeMap<(ServerId, ServerId), Wire>,
    events: BTreeMap<(Now, u64), Event>,
    sequence: u64,
    faults_until: Now,
    epochs: u32,
}

impl Sim {
    fn new(seed: u64, voters: i64, observers: i64, zookeeper: impl IntoIterator<Item = i64>) -> Self {
        let mut sim = Self {
            now: Now::default(),
            random: seed,
            membership: members(1..=voters, voters + 1..=voters + observers).into(),
            zookeeper: zookeeper.into_iter().map(id).collect(),
            disks: BTreeMap::new(),
            hosts: BTreeMap::new(),
            wires: BTreeMap::new(),
            events: BTreeMap::new(),
            sequence: 0,
            faults_until: Now::default(),
            epochs: 2,
        };
        for server in sim.all() {
            let epoch = sim.below(3) as u32;
            let zxid = Zxid::new(Epoch::new(sim.below(u64::from(epoch) + 1) as u32), sim.below(4) as u32);
            sim.disks.insert(server, durable(epoch, zxid));
            sim.schedule(Duration::ZERO, Event::Start(server));
            sim.schedule(Duration::ZERO, Event::Poll(server));
        }
        sim
    }

    fn all(&self) -> Vec<ServerId> {
        self.membership.committed().servers.keys().copied().collect()
    }

    fn next_random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.random;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, end: u64) -> u64 {
        self.next_random() % end
    }

    fn up_to(&mut self, most: Duration) -> Duration {
        Duration::from_millis(self.below(most.as_millis() as u64 + 1))
    }

    fn pick(&mut self, from: &[ServerId]) -> ServerId {
        let at = self.below(from.len() as u64) as usize;
        from[at]
    }

    fn schedule(&mut self, after: Duration, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now + after, self.sequence), event);
    }

    fn run_until(&mut self, end: Now) {
        loop {
            let event = self.events.keys().next().copied();
            let deadline =
                self.hosts.iter().filter_map(|(id, host)| Some((host.elector.next_deadline()?, *id))).min();
            match (event, deadline) {
                (Some(event), deadline) if deadline.is_none_or(|(at, _)| event.0 <= at) => {
                    if event.0 > end {
                        break;
                    }
                    self.now = self.now.max(event.0);
                    let event = self.events.remove(&event).expect("the key was just read from the map");
                    self.handle_event(event);
                }
                (_, Some((at, server))) if at <= end => {
                    self.now = self.now.max(at);
                    let now = self.now;
                    self.call(server, |elector| elector.handle_deadline(now));
                }
                _ => break,
            }
        }
        self.now = end;
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Deliver { from, to, connection, notification: said } => {
                if self.wire(from, to).connection == Some(connection) {
                    let now = self.now;
                    self.call(to, |elector| elector.receive(now, from, &said));
                }
            }
            Event::Dial(a, b) => self.dial(a, b),
            Event::Start(server) => self.start(server),
            Event::Poll(server) => {
                self.poll_role(server);
                let pause = self.up_to(POLL_INTERVAL_MAX);
                self.schedule(pause.max(Duration::from_millis(1)), Event::Poll(server));
            }
            Event::Fault => {
                if self.now < self.faults_until {
                    self.fault();
                    let pause = self.up_to(Duration::from_millis(800));
                    self.schedule(pause, Event::Fault);
                }
            }
        }
    }

    fn wire(&mut self, a: ServerId, b: ServerId) -> &mut Wire {
        self.wires.entry((a.min(b), a.max(b))).or_default()
    }

    fn start(&mut self, server: ServerId) {
        if self.hosts.contains_key(&server) {
            return;
        }
        let durable = self.disks[&server];
        let elector = if self.zookeeper.contains(&server) {
            Elector::ZooKeeper(Box::new(ZooKeeperElection::new(server, &self.membership, durable)))
        } else {
            Elector::Zabra(Box::new(Server::new(server, &self.membership, durable)))
        };
        self.hosts.insert(
            server,
            Host {
                elector,
                role: SimRole::Looking,
                quorum_unreachable_since: None,
                last_sent: BTreeMap::new(),
            },
        );
        self.start_election(server);
        for peer in self.all().into_iter().filter(|peer| *peer != server) {
            let delay = self.up_to(Duration::from_millis(30));
            self.schedule(delay, Event::Dial(server, peer));
        }
    }

    fn stop(&mut self, server: ServerId) {
        self.hosts.remove(&server);
        for peer in self.all().into_iter().filter(|peer| *peer != server) {
            self.disconnect(server, peer);
        }
    }

    fn dial(&mut self, a: ServerId, b: ServerId) {
        let (now, connection) = (self.now, self.sequence);
        let is_possible = self.hosts.contains_key(&a) && self.hosts.contains_key(&b);
        let wire = self.wire(a, b);
        if wire.connection.is_some() {
            return;
        }
        if wire.cut_until > now {
            let later = wire.cut_until.since(now);
            self.schedule(later, Event::Dial(a, b));
            return;
        }
        if !is_possible {
            // Connection refused: one of the servers is down.
            for (server, peer) in [(a, b), (b, a)] {
                self.call(server, |elector| elector.peer(now, peer, false));
            }
            return;
        }
        wire.connection = Some(connection);
        wire.last.clear();
        for (server, peer) in [(a, b), (b, a)] {
            let stale = self.hosts.get(&server).and_then(|host| host.last_sent.get(&peer).cloned());
            let is_repeated = self.zookeeper.contains(&server) || self.below(2) == 0;
            if let Some(stale) = stale.filter(|_| is_repeated) {
                self.send(server, peer, stale);
            }
            self.call(server, |elector| elector.peer(now, peer, true));
        }
    }

    fn disconnect(&mut self, a: ServerId, b: ServerId) {
        let now = self.now;
        if self.wire(a, b).connection.take().is_some() {
            for (server, peer) in [(a, b), (b, a)] {
                self.call(server, |elector| elector.peer(now, peer, false));
            }
        }
    }

    fn call(&mut self, server: ServerId, call: impl FnOnce(&mut Elector) -> ElectorOutput) {
        let Some(host) = self.hosts.get_mut(&server) else { return };
        let (elected, said) = call(&mut host.elector);
        match elected {
            Some(Elected::Leading) => host.role = SimRole::Leading(self.now, None),
            Some(Elected::Following(leader) | Elected::Observing(leader)) => {
                host.role =
                    SimRole::Learning { leader, since: self.now, is_connected: false, is_synced: false };
            }
            None => {}
        }
        for (to, notification) in said {
            self.send(server, to, notification);
        }
    }

    fn send(&mut self, from: ServerId, to: ServerId, said: Notification) {
        if let Some(host) = self.hosts.get_mut(&from) {
            host.last_sent.insert(to, said.clone());
        }
        let latency = self.up_to(LATENCY_MAX);
        let now = self.now;
        let wire = self.wire(from, to);
        let Some(connection) = wire.connection else { return };
        if wire.drop_until.get(&from).is_some_and(|until| *until > now) {
            return;
        }
        let at = (now + latency).max(wire.last.get(&from).copied().unwrap_or_default());
        wire.last.insert(from, at);
        self.schedule(at.since(now), Event::Deliver { from, to, connection, notification: said });
    }

    fn start_election(&mut self, server: ServerId) {
        let now = self.now;
        if let Some(host) = self.hosts.get_mut(&server) {
            host.role = SimRole::Looking;
            host.quorum_unreachable_since = None;
        }
        self.call(server, |elector| elector.begin(now));
    }

    /// Returns whether the simulated network currently delivers messages from `from` to `to`. Used to model
    /// leader-follower traffic on the quorum port.
    fn can_deliver(&mut self, from: ServerId, to: ServerId) -> bool {
        let now = self.now;
        let wire = self.wire(from, to);
        wire.connection.is_some() && wire.drop_until.get(&from).is_none_or(|until| *until <= now)
    }

    fn role(&self, server: ServerId) -> Option<SimRole> {
        self.hosts.get(&server).map(|host| host.role)
    }

    fn poll_role(&mut self, server: ServerId) {
        match self.role(server) {
            None | Some(SimRole::Looking) => {}
            Some(SimRole::Leading(since, established)) => self.lead(server, since, established),
            Some(SimRole::Learning { leader, since, is_connected, is_synced }) => {
                self.learn(server, leader, since, is_connected, is_synced);
            }
        }
    }

    fn lead(&mut self, server: ServerId, since: Now, established: Option<Epoch>) {
        let learners: Vec<ServerId> = self
            .all()
            .into_iter()
            .filter(|peer| {
                matches!(self.role(*peer), Some(SimRole::Learning { leader, is_connected: true, .. }) if leader == server)
            })
            .collect();
        let heard: BTreeSet<ServerId> =
            learners.iter().copied().filter(|peer| self.can_deliver(*peer, server)).chain([server]).collect();
        if !self.membership.is_quorum(&heard) {
            let limit = if established.is_some() { SYNC_WAIT } else { INIT_WAIT };
            if self.now.since(since) > limit
                || (established.is_none() && self.is_quorum_unreachable(server, &learners))
            {
                self.start_election(server);
            }
            return;
        }
        let disk = self.disks[&server];
        let epoch = established.unwrap_or_else(|| {
            self.epochs += 1;
            Epoch::new(self.epochs)
        });
        // The leader occasionally writes, and its connected learners get the write too.
        let zxid = match self.below(20) {
            0 => Zxid::new(
                epoch,
                if disk.last_zxid.epoch() == epoch { disk.last_zxid.counter() + 1 } else { 1 },
            ),
            _ => disk.last_zxid,
        };
        for peer in heard {
            self.disks.insert(peer, durable(epoch.get(), zxid));
            let Some(host) = self.hosts.get_mut(&peer) else { continue };
            host.elector.settle_in(epoch, zxid);
            match &mut host.role {
                SimRole::Learning { is_synced, .. } => *is_synced = true,
                part => *part = SimRole::Leading(self.now, Some(epoch)),
            }
        }
    }

    /// Returns whether the leader `server` should step down because a quorum has been out of reach for
    /// `QUORUM_UNREACHABLE_WAIT`. Both its connected `learners` and the servers that may still connect are
    /// counted. Mirrors the rule in the production code.
    fn is_quorum_unreachable(&mut self, server: ServerId, learners: &[ServerId]) -> bool {
        let now = self.now;
        let Some(host) = self.hosts.get_mut(&server) else { return false };
        let Some(expected) = host.elector.expected() else { return false };
        let may_come = expected.into_iter().chain(learners.iter().copied()).chain([server]).collect();
        if self.membership.is_quorum(&may_come) {
            host.quorum_unreachable_since = None;
            return false;
        }
        now.since(*host.quorum_unreachable_since.get_or_insert(now)) >= QUORUM_UNREACHABLE_WAIT
    }

    fn learn(&mut self, server: ServerId, leader: ServerId, since: Now, is_connected: bool, is_synced: bool) {
        let waited = self.now.since(since);
        let leads = matches!(self.role(leader), Some(SimRole::Leading(..)));
        let is_ahead = {
            let (own, other) = (self.disks[&server], self.disks[&leader]);
            matches!(self.role(leader), Some(SimRole::Leading(_, None)))
                && (own.current_epoch, own.last_zxid) > (other.current_epoch, other.last_zxid)
        };
        let stands = self.wire(server, leader).connection.is_some();
        let leader_looks = self.hosts.get(&server).is_some_and(|host| host.elector.leader_is_looking());
        if !is_synced && leader_looks {
            self.start_election(server);
        } else if !is_connected {
            if leads
                && stands
                && !is_ahead
                && self.can_deliver(leader, server)
                && self.can_deliver(server, leader)
            {
                self.set_role(
                    server,
                    SimRole::Learning { leader, since: self.now, is_connected: true, is_synced },
                );
            } else if waited > CONNECT_WAIT {
                self.start_election(server);
            }
        } else if !stands || (!leads && self.can_deliver(leader, server)) {
            self.start_election(server);
        } else if !self.can_deliver(leader, server) {
            if waited > SYNC_WAIT {
                if let Some(host) = self.hosts.get_mut(&server) {
                    host.elector.suspect(leader);
                }
                self.start_election(server);
            }
        } else if !is_synced && waited > INIT_WAIT {
            self.start_election(server);
        } else if is_synced {
            self.set_role(server, SimRole::Learning { leader, since: self.now, is_connected, is_synced });
        }
    }

    fn set_role(&mut self, server: ServerId, part: SimRole) {
        if let Some(host) = self.hosts.get_mut(&server) {
            host.role = part;
        }
    }

    fn fault(&mut self) {
        let all = self.all();
        let (a, b) = (self.pick(&all), self.pick(&all));
        let length = self.up_to(Duration::from_millis(2500));
        let now = self.now;
        match self.below(4) {
            0 => {
                self.stop(a);
                self.schedule(length, Event::Start(a));
            }
            1 if a != b => {
                self.wire(a, b).cut_until = now + length;
                self.disconnect(a, b);
                self.schedule(length, Event::Dial(a, b));
            }
            2 if a != b => {
                self.wire(a, b).drop_until.insert(a, now + length);
            }
            3 => {
                // The leader dies, if there is one.
                let leader =
                    all.iter().copied().find(|id| matches!(self.role(*id), Some(SimRole::Leading(..))));
                if let Some(leader) = leader {
                    self.stop(leader);
                    self.schedule(length, Event::Start(leader));
                }
            }
            _ => {}
        }
    }

    /// Starts all servers and repairs all links. A link that dropped messages is disconnected and redialed.
    fn heal(&mut self) {
        for server in self.all() {
            self.start(server);
        }
        for (at, a) in self.all().into_iter().enumerate() {
            for b in self.all().into_iter().skip(at + 1) {
                let wire = self.wire(a, b);
                wire.cut_until = Now::default();
                if !core::mem::take(&mut wire.drop_until).is_empty() {
                    self.disconnect(a, b);
                }
                self.schedule(Duration::from_millis(1), Event::Dial(a, b));
            }
        }
    }

    /// Returns the leader if it is established and all other servers are synchronized with it.
    fn leader(&self) -> Option<ServerId> {
        let leads = |host: &Host| matches!(host.role, SimRole::Leading(_, Some(_)));
        let leader = self.hosts.iter().find(|(_, host)| leads(host)).map(|(id, _)| *id)?;
        let is_with_it = |id: &ServerId| match self.role(*id) {
            Some(SimRole::Leading(_, established)) => *id == leader && established.is_some(),
            Some(SimRole::Learning { leader: of, is_synced, .. }) => of == leader && is_synced,
            _ => false,
        };
        self.all().iter().all(is_with_it).then_some(leader)
    }

    /// Runs until all servers agree on an established leader, and returns the elapsed time.
    fn run_until_converged(&mut self, most: Duration) -> Result<Duration, String> {
        let begin = self.now;
        while self.now.since(begin) < most {
            if self.leader().is_some() {
                return Ok(self.now.since(begin));
            }
            self.run_until(self.now + Duration::from_millis(10));
        }
        Err(format!("the election has not converged after {most:?}: {:?}", self.roles()))
    }

    fn roles(&self) -> Vec<(ServerId, SimRole)> {
        self.hosts.iter().map(|(id, host)| (*id, host.role)).collect()
    }

    /// Returns the voter, other than `out`, that ranks highest as a leader candidate.
    fn best_voter_except(&self, out: ServerId) -> Option<ServerId> {
        let among = self.membership.voters().into_iter().filter(|id| *id != out);
        among.max_by_key(|id| (self.disks[id].current_epoch, self.disks[id].last_zxid, *id))
    }

    fn followed_by(&self, server: ServerId) -> Option<ServerId> {
        match self.role(server)? {
            SimRole::Leading(..) => Some(server),
            SimRole::Learning { leader, .. } => Some(leader),
            SimRole::Looking => None,
        }
    }
}

/// Injects faults for ten seconds, then returns how long the ensemble takes to converge.
fn faults_and_healing(seed: u64, voters: i64, observers: i64, zookeeper: &[i64]) -> Result<Duration, String> {
    let mut sim = Sim::new(seed, voters, observers, zookeeper.iter().copied());
    sim.faults_until = Now::new(Duration::from_secs(10));
    sim.schedule(Duration::from_millis(50), Event::Fault);
    sim.run_until(sim.faults_until);
    sim.heal();
    sim.run_until_converged(Duration::from_secs(60))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn servers_that_start_simultaneously_elect_the_best_candidate(seed: u64, voters in 1..=5_i64, observers in 0..=2_i64) {
        let mut sim = Sim::new(seed, voters, observers, []);
        let best = sim.best_voter_except(Notification::NO_CANDIDATE);
        let took = sim.run_until_converged(Duration::from_secs(1));
        prop_assert!(took.is_ok(), "{}", took.unwrap_err());
        prop_assert_eq!(sim.leader(), best);
    }

    #[test]
    fn election_after_leader_crash_does_not_wait_for_better_votes(seed: u64, voters in 3..=5_i64) {
        let mut sim = Sim::new(seed, voters, 0, []);
        prop_assert!(sim.run_until_converged(Duration::from_secs(1)).is_ok());
        let leader = sim.leader().expect("the ensemble has converged");
        sim.stop(leader);
        sim.run_until(sim.now + Duration::from_millis(150));
        let best = sim.best_voter_except(leader);
        prop_assert!(sim.hosts.keys().all(|id| sim.followed_by(*id) == best), "{:?}", sim.roles());
    }

    #[test]
    fn election_after_leader_timeout_does_not_wait_for_better_votes(seed: u64, voters in 3..=5_i64) {
        let mut sim = Sim::new(seed, voters, 0, []);
        prop_assert!(sim.run_until_converged(Duration::from_secs(1)).is_ok());
        let leader = sim.leader().expect("the ensemble has converged");
        for peer in sim.all() {
            let for_long = sim.now + Duration::from_secs(60);
            sim.wire(leader, peer).drop_until.extend([(leader, for_long), (peer, for_long)]);
        }
        sim.run_until(sim.now + SYNC_WAIT + Duration::from_millis(170));
        let best = sim.best_voter_except(leader);
        let mut left = sim.hosts.keys().filter(|id| **id != leader);
        prop_assert!(left.all(|id| sim.followed_by(*id) == best), "{:?}", sim.roles());
    }

    #[test]
    fn zabra_ensemble_converges_after_faults(seed: u64, voters in 2..=5_i64, observers in 0..=2_i64) {
        let took = faults_and_healing(seed, voters, observers, &[]);
        prop_assert!(took.as_ref().is_ok_and(|took| *took < INIT_WAIT), "{took:?}");
    }

    #[test]
    fn mixed_ensemble_converges_after_faults(
        seed: u64, voters in 2..=5_i64, observers in 0..=2_i64, kinds: u8,
    ) {
        let genuine: Vec<i64> = (1..=7).filter(|id| kinds >> id & 1 == 1).collect();
        let took = faults_and_healing(seed, voters, observers, &genuine);
        prop_assert!(took.is_ok(), "{took:?}");
    }
}
