//! One run of a plan, with fast failover either on or off.

use std::time::Duration;

use zabra_storage::Loss;
use zabra_testkit::Rng;

use super::client::{JavaClient, LOCK};
use super::faults::{Effect, LEADER, TimedFault};
use super::losses::Losses;
use super::plan::{CLIENTS_START, Plan};
use crate::endpoint::{ConnId, Node};
use crate::ensemble::Ensemble;
use crate::fault::Crash;
use crate::nemesis::Ambush;
use crate::sabotage::Sabotage;
use crate::schedule::Event;
use crate::server::Server;
use crate::settings::Settings;
use crate::time::Time;
use crate::violation::{Violation, catch_panic};
use crate::wire::ConnKind;
use crate::world::{Outcome, World};

/// The interval at which faults begin and end, and the lock is checked.
const STEP: Duration = Duration::from_millis(10);

const LARGE_PACKET_LEN: usize = 1000;

struct Trial<'a> {
    plan: &'a Plan,
    world: World,
    /// The server of each rank.
    servers: Vec<usize>,
    clients: Vec<JavaClient>,
    waiting: Vec<TimedFault>,
    active: Vec<TimedFault>,
    losses: Losses,
}

/// Runs a plan. The outcome has a violation if a safety property failed.
pub(super) fn run(plan: &Plan, has_fast_failover: bool, settings: Settings) -> (Outcome, Losses) {
    let mut scenario = plan.scenario(has_fast_failover);
    if settings.sabotage == Some(Sabotage::HeartbeatsBehindData) {
        scenario.window_min = 1 << 24;
    }
    let mut world = World::without_faults(scenario, Rng::new(plan.seed), settings);
    world.env.network.set_member_delay(plan.links.round_trip() / 2);
    let mut trial = Trial {
        plan,
        world,
        servers: Vec::new(),
        clients: Vec::new(),
        waiting: plan.faults.clone(),
        active: Vec::new(),
        losses: Losses::default(),
    };
    let result = catch_panic(|| trial.run());
    let Trial { mut world, clients, mut losses, .. } = trial;
    let counts = &mut world.env.counts;
    counts.decided = world.env.properties.ground_truth().committed.len() as u64;
    losses.elections = counts.epochs.saturating_sub(1 + counts.transfers);
    losses.writes = clients.iter().flat_map(|client| client.writes.iter().copied()).collect();
    losses.writes.sort_unstable();
    losses.clients = clients.into_iter().map(|client| client.finish(&world.env)).collect();
    (world.outcome(plan.seed, result), losses)
}

impl Trial<'_> {
    fn run(&mut self) -> Result<(), Violation> {
        for server in 0..self.plan.voters {
            self.world.on_server(server, Server::start)?;
        }
        self.world.env.schedule.at(CLIENTS_START, Event::Fault);
        while self.world.env.schedule.now() < self.plan.end {
            let event = self.world.next_event()?;
            let env = &mut self.world.env;
            let receiver =
                if let Event::Arrive(conn, side) = event { env.network.node_at(conn, side) } else { None };
            match (event, receiver) {
                (Event::Fault, _) => self.step()?,
                (Event::Client { client, .. }, _) => self.clients[client].take_turn(env)?,
                (Event::Arrive(conn, side), Some(Node::Client(client))) => {
                    if let Some((_, arrival)) = env.network.arrive(&mut env.schedule, conn, side) {
                        self.clients[client].arrived(env, conn, arrival)?;
                    }
                }
                (event, _) => self.world.handle_event(event)?,
            }
            if let Some((server, _)) = self.world.env.triggered.pop() {
                self.lose_next_leader(server)?;
            }
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), Violation> {
        if self.servers.is_empty() {
            self.start_clients()?;
        }
        let env = &mut self.world.env;
        let now = env.schedule.now();
        env.schedule.after(STEP, Event::Fault);
        let facts = env.properties.ground_truth();
        if facts.model.node(LOCK, facts.last()).is_some() {
            self.losses.unlocked = now;
        }
        for fault in self.active.extract_if(.., |fault| fault.until <= now).collect::<Vec<_>>() {
            self.heal(&fault.effect)?;
        }
        for fault in self.waiting.extract_if(.., |fault| fault.from <= now).collect::<Vec<_>>() {
            self.inject(fault)?;
        }
        Ok(())
    }

    fn start_clients(&mut self) -> Result<(), Violation> {
        let world = &mut self.world;
        if !world.servers.iter().all(|server| server.serves().is_some()) {
            return Err(world.stuck("the ensemble has not started"));
        }
        self.servers = (0..self.plan.voters).rev().collect();
        self.servers.sort_by_key(|&server| !world.leads(server));
        world.env.trace(|| format!("RANKS {:?}", self.servers.iter().map(|it| it + 1).collect::<Vec<_>>()));
        world.env.network.enlarge_snapshots(self.plan.snapshot_len());
        let start =
            |(index, plan): (usize, &_)| JavaClient::start(index, *plan, &self.servers, &mut world.env);
        self.clients = self.plan.clients.iter().enumerate().map(start).collect();
        Ok(())
    }

    fn node(&self, rank: usize) -> Node {
        Node::Server(self.servers[rank])
    }

    fn conns(&self, kind: ConnKind, is_chosen: impl Fn([Node; 2]) -> bool) -> Vec<ConnId> {
        let open = self.world.env.network.open_conns();
        open.filter(|(_, its, ends)| *its == kind && is_chosen(*ends)).map(|(conn, ..)| conn).collect()
    }

    fn inject(&mut self, fault: TimedFault) -> Result<(), Violation> {
        self.world.env.trace(|| format!("FAULT {:?}", fault.effect));
        let leader = self.servers[LEADER];
        let link_of = |rank| self.conns(ConnKind::Quorum, |[from, _]| from == self.node(rank));
        let conns = match fault.effect {
            Effect::Reset(rank) | Effect::DeadLink(rank) => link_of(rank),
            Effect::DeadElectionConnections => {
                self.conns(ConnKind::Election, |ends| !ends.contains(&self.node(LEADER)))
            }
            _ => Vec::new(),
        };
        let World { servers, env, .. } = &mut self.world;
        match fault.effect {
            Effect::Pause(rank) => {
                servers[self.servers[rank]].stop(env);
            }
            Effect::PowerLoss(rank) => {
                servers[self.servers[rank]].crash(env, Crash { loss: Loss::Unsynced, silent: true });
            }
            Effect::Kill(rank) => servers[self.servers[rank]].crash(env, Crash::KILL),
            Effect::Block(ref directions) => {
                for &(from, to) in directions {
                    env.network.block(Node::Server(self.servers[from]), Node::Server(self.servers[to]));
                }
            }
            Effect::Reset(_) => conns.into_iter().for_each(|conn| env.network.reset(&mut env.schedule, conn)),
            Effect::DeadLink(_) | Effect::DeadElectionConnections => {
                conns.into_iter().for_each(|conn| env.network.kill(conn));
            }
            Effect::LargePacketLoss => {
                env.network
                    .drop_large_packets(&mut env.schedule, Some((Node::Server(leader), LARGE_PACKET_LEN)));
            }
            Effect::HungDisk(rank) => {
                servers[self.servers[rank]].machine.disk_delay = fault.until.since(fault.from);
            }
            Effect::Transfer(rank) if env.scenario.has_heartbeats() => {
                let to = Some(Ensemble::id(self.servers[rank]));
                self.world.on_server(leader, |leader, env| leader.transfer(env, to))?;
            }
            Effect::Transfer(_) => self.world.on_server(leader, Server::step_down)?,
            Effect::NextLeaderLost(step) => {
                env.ambushes.push(Ambush::of_leader(step));
                self.world.on_server(leader, Server::step_down)?;
            }
        }
        self.active.push(fault);
        Ok(())
    }

    fn lose_next_leader(&mut self, server: usize) -> Result<(), Violation> {
        let rank = self.servers.iter().position(|&ranked| ranked == server).unwrap_or(LEADER);
        let until = self.active.iter().map(|fault| fault.until).fold(Time::ZERO, Time::max);
        let fault =
            TimedFault { from: self.world.env.schedule.now(), until, effect: Effect::PowerLoss(rank) };
        self.losses.lost_leader = Some(fault.clone());
        self.inject(fault)
    }

    fn heal(&mut self, effect: &Effect) -> Result<(), Violation> {
        self.world.env.trace(|| format!("END {effect:?}"));
        match *effect {
            Effect::Pause(rank) => self.world.on_server(self.servers[rank], Server::resume_now)?,
            Effect::PowerLoss(rank) | Effect::Kill(rank) => {
                self.world.on_server(self.servers[rank], Server::start)?
            }
            Effect::Block(ref directions) => {
                let nodes: Vec<_> =
                    directions.iter().map(|&(from, to)| (self.node(from), self.node(to))).collect();
                self.world.env.network.unblock(&mut self.world.env.schedule, &nodes);
            }
            Effect::LargePacketLoss => {
                self.world.env.network.drop_large_packets(&mut self.world.env.schedule, None)
            }
            Effect::HungDisk(rank) => {
                self.world.servers[self.servers[rank]].machine.disk_delay = Duration::ZERO
            }
            // A dead connection stays dead until the members give it up.
            Effect::DeadLink(_) | Effect::DeadElectionConnections => {}
            Effect::Reset(_) | Effect::Transfer(_) | Effect::NextLeaderLost(_) => {}
        }
        Ok(())
    }
}
