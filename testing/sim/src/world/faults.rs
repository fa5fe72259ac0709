//! Fault injection.

use std::time::Duration;

use zabra_testkit::Rng;
use zabra_types::{Members, PeerRole};

use super::World;
use crate::endpoint::Node;
use crate::ensemble::Ensemble;
use crate::fault::{Crash, Fault, FaultKind};
use crate::ledger::Ledger;
use crate::nemesis::{self, Ambush};
use crate::schedule::Event;
use crate::server::Server;
use crate::violation::Violation;
use crate::wire::ConnKind;

impl World {
    pub(super) fn schedule_fault(&mut self) {
        let (from, to) = self.env.scenario.fault_every;
        let delay = self.env.schedule.between(from, to);
        self.env.schedule.after(delay, Event::Fault);
    }

    /// Injects a randomly chosen fault.
    pub(super) fn fault(&mut self) -> Result<(), Violation> {
        if self.env.scenario.reconfig && self.env.schedule.rng.one_in(2) {
            self.change_members()?;
        }
        self.move_oracle()?;
        let scenario = &self.env.scenario;
        let kind = nemesis::choose_fault_kind(&mut self.env.schedule.rng, scenario);
        let count = self.servers.len();
        let rng = &mut self.env.schedule.rng;
        let server = rng.below(count);
        let lasts = Duration::from_millis(rng.weighted(&[(2, 100), (3, 800), (2, 3000)]) as u64);
        let lasts = self.env.schedule.between(lasts / 4, lasts);
        self.env.trace(|| format!("FAULT {kind:?} s{} {lasts:?}", server + 1));
        let rng = &mut self.env.schedule.rng;
        match kind {
            FaultKind::Crash => {
                let how = nemesis::choose_crash(rng);
                self.crash(server, how);
            }
            FaultKind::Ambush => {
                let ambush = Ambush::choose(rng, count);
                self.env.ambushes.push(ambush);
            }
            FaultKind::RotatingCrash => {
                let next = (self.rotating_victim + 1 + rng.below(count - 1)) % count;
                let back = std::mem::replace(&mut self.rotating_victim, next);
                if !self.servers[back].is_up() && !self.is_switched_off(back) {
                    self.on_server(back, Server::start)?;
                }
                self.crash_for(next, Duration::from_secs(3));
            }
            FaultKind::LeaderCrashDuringSync => {
                let (back, gone) = nemesis::choose_two(rng, self.env.ensemble.voters);
                let delay =
                    self.env.schedule.between(Duration::from_millis(200), Duration::from_millis(1000));
                self.crash_for(back, Duration::from_secs(3));
                self.env.schedule.after(delay, Event::Changeover { back, gone });
            }
            FaultKind::Outage => {
                let how = nemesis::choose_crash(rng);
                for server in 0..count {
                    self.crash(server, how);
                }
            }
            FaultKind::Stop => {
                if self.servers[server].is_up() {
                    let stop = self.servers[server].stop(&mut self.env);
                    self.env.schedule.after(lasts, Event::Resume { server, stop });
                }
            }
            FaultKind::Partition => {
                let (here, there) = nemesis::choose_parts(rng, &self.env.ensemble);
                self.block(nemesis::between(&here, &there), lasts);
            }
            FaultKind::OneWay => {
                let all: Vec<usize> = (0..count).collect();
                let mut directions = nemesis::between(&[server], &all);
                directions.retain(|_| rng.one_in(2));
                self.block(directions, lasts);
            }
            FaultKind::IsolateLeader => {
                let leader = (0..count).find(|&server| self.leads(server)).unwrap_or(server);
                // The observers may or may not stay connected to the leader.
                let cut = if self.env.schedule.rng.one_in(2) { self.env.ensemble.voters } else { count };
                let others: Vec<usize> = (0..cut).filter(|&other| other != leader).collect();
                let mut directions = nemesis::between(&[leader], &others);
                match self.env.schedule.rng.below(4) {
                    0 => directions.retain(|(from, _)| *from == Node::Server(leader)),
                    1 => directions.retain(|(_, to)| *to == Node::Server(leader)),
                    _ => {}
                }
                self.block(directions, lasts);
            }
            FaultKind::SlowLinks => {
                for other in 0..count {
                    let extra = Duration::from_millis(5 + self.env.schedule.rng.below(400) as u64);
                    self.env.network.slow(Node::Server(server), Node::Server(other), extra);
                }
                self.env.schedule.after(lasts, Event::End(Fault::SlowLinks));
            }
            FaultKind::Reset => {
                let reset = self.env.network.reset_any(&mut self.env.schedule);
                self.env.trace(|| format!("RESET {reset:?}"));
            }
            FaultKind::SlowDisk => {
                let delay = Duration::from_millis(rng.weighted(&[(1, 10), (1, 100), (1, 800)]) as u64);
                self.servers[server].machine.disk_delay = delay;
                self.env.schedule.after(lasts, Event::End(Fault::SlowDisk(server)));
            }
            FaultKind::FailDisk => {
                let (nth, fault) = (1 + rng.below(20) as u64, nemesis::choose_disk_fault(rng));
                self.servers[server].machine.disk.fail_at(nth, fault);
            }
            FaultKind::ReplaceDisk => {
                // Replace only one disk at a time, since two could hold the only copies of an acknowledged
                // write. The remaining servers must also be able to elect a leader.
                let others = (0..count).filter(|&other| other != server);
                let bearable = self.env.ensemble.is_quorum(others);
                // After a reconfiguration to few members, this server may hold the only complete history.
                let bearable = bearable
                    && (!self.env.scenario.reconfig || self.env.scenario.regroup && self.is_spare(server));
                // A voter that has never joined counts as a lost disk.
                if bearable && self.servers.iter().all(|server| server.machine.has_joined) {
                    // ZooKeeper is safe only with `db.autocreate=false`.
                    let autocreate =
                        !self.env.scenario.has_older_release() && !self.env.schedule.rng.one_in(3);
                    self.crash(server, Crash::KILL);
                    self.servers[server].machine.replace_disk(autocreate);
                    self.env.ledgers[server].replaced();
                }
            }
            FaultKind::Transfer => {
                let to = rng.one_in(2).then(|| Ensemble::id(server));
                if let Some(leader) = (0..count).find(|&server| self.leads(server)) {
                    self.on_server(leader, |leader, env| leader.transfer(env, to))?;
                }
            }
            FaultKind::LossyLinks => {
                let leader = (0..count).find(|&server| self.leads(server)).unwrap_or(server);
                self.env.network.lose_packets(Some(Node::Server(leader)));
                self.env.schedule.after(lasts * 3, Event::End(Fault::LossyLinks));
            }
            FaultKind::FullDisk => {
                let is_full = rng.one_in(2);
                self.on_server(server, |server, env| server.set_disk_full(env, is_full))?;
            }
            FaultKind::DeadConnection => {
                let open = self.env.network.open_conns().filter(|(_, kind, _)| *kind != ConnKind::Client);
                let open: Vec<_> = open.collect();
                if let Some(&(conn, kind, ends)) = open.get(rng.below(open.len())) {
                    self.env.trace(|| format!("DEAD {conn:?} {kind:?} {ends:?}"));
                    self.env.network.kill(conn);
                    self.env.schedule.after(lasts * 3, Event::End(Fault::DeadConnection(conn)));
                }
            }
            FaultKind::LargePacketLoss => {
                // The lower limit stops most proposals, and the higher one only snapshots.
                let max = rng.weighted(&[(2, 100), (1, 500)]);
                let leader = (0..count).find(|&server| self.leads(server)).unwrap_or(server);
                self.env
                    .network
                    .drop_large_packets(&mut self.env.schedule, Some((Node::Server(leader), max)));
                self.env.schedule.after(lasts * 2, Event::End(Fault::LargePacketLoss));
            }
            FaultKind::StepDown => {
                if let Some(leader) = (0..count).find(|&server| self.leads(server)) {
                    self.on_server(leader, Server::step_down)?;
                }
            }
        }
        Ok(())
    }

    /// Asks the current leader to reconfigure to a random subset of the servers, with random roles.
    fn change_members(&mut self) -> Result<(), Violation> {
        let mut members = self.env.ensemble.members();
        let rng = &mut self.env.schedule.rng;
        members.servers.retain(|_, _| !rng.one_in(4));
        for server in members.servers.values_mut() {
            server.role = if rng.one_in(6) { PeerRole::Observer } else { PeerRole::Participant };
        }
        if self.env.scenario.regroup {
            regroup(&mut members, rng);
            let empty = self.env.ledgers.iter().position(Ledger::is_replaced);
            if empty.is_some_and(|server| !self.has_quorum_without(&members, server)) {
                return Ok(());
            }
        }
        for server in 0..self.servers.len() {
            if self.leads(server) {
                self.on_server(server, |server, env| server.reconfigure(env, &members))?;
            }
        }
        Ok(())
    }

    /// Returns whether the ensemble can do without `server`: the other servers must form a quorum in every
    /// committed or pending configuration that any server knows.
    fn is_spare(&self, server: usize) -> bool {
        let written = self.servers.iter().map(|server| &server.machine.membership);
        let running = self.servers.iter().filter_map(|server| Some(server.process.as_ref()?.membership()));
        let mut lists = written.chain(running).flat_map(|known| [known.committed(), known.latest()]);
        lists.all(|members| self.has_quorum_without(members, server))
    }

    fn has_quorum_without(&self, members: &Members, server: usize) -> bool {
        self.env
            .ensemble
            .with_quorum_of(members)
            .is_quorum((0..self.servers.len()).filter(|&other| other != server))
    }

    fn block(&mut self, directions: Vec<(Node, Node)>, lasts: Duration) {
        for &(from, to) in &directions {
            self.env.network.block(from, to);
        }
        self.env.schedule.after(lasts, Event::End(Fault::Blocked(directions)));
    }

    /// Heals a temporary fault.
    pub(super) fn end(&mut self, fault: &Fault) {
        self.env.trace(|| format!("END {fault:?}"));
        match fault {
            Fault::Blocked(directions) => self.env.network.unblock(&mut self.env.schedule, directions),
            Fault::DeadConnection(conn) => self.env.network.reset(&mut self.env.schedule, *conn),
            Fault::LargePacketLoss => self.env.network.drop_large_packets(&mut self.env.schedule, None),
            Fault::SlowLinks => self.env.network.end_slowness(),
            Fault::LossyLinks => self.env.network.lose_packets(None),
            Fault::SlowDisk(server) => self.servers[*server].machine.disk_delay = Duration::ZERO,
        }
    }
}

/// Gives `members` random quorum rules: either a simple majority, or a hierarchical quorum of up to three
/// weighted groups.
fn regroup(members: &mut Members, rng: &mut Rng) {
    members.groups.clear();
    members.weights.clear();
    let groups = rng.weighted(&[(3, 0), (1, 1), (1, 2), (1, 3)]);
    for voter in members.voters().filter(|_| groups > 0).collect::<Vec<_>>() {
        members.groups.entry(1 + rng.below(groups) as i64).or_default().extend([voter]);
        members.weights.insert(voter, rng.weighted(&[(1, 0), (6, 1), (1, 2)]));
    }
}
