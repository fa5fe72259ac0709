//! Simulates changes of the voters under partitions, crashes and lost hosts. The real keeper and the real rule for hosts run
//! against a model of the ensemble, which commits only with a majority of the old and of the new voters.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use corral_model::{
    HostId, Member, Quorum, Resource as _, Roster, Scope, Transaction, VoterFacts, World, path, settings,
};
use corral_planner::controller::alerts::{self, problems};
use corral_planner::quorum::{Keeper, Status, VoterStep, duty};

use crate::cloud::Cloud;
use crate::disks::Rules;
use crate::settings::set;
use crate::simulation::ZONE;

const DELAY_MS: i64 = 600_000;

struct Machine {
    id: HostId,
    is_running: bool,
    is_lost: bool,
    is_removed: bool,
    is_old_release: bool,
    /// Whether a firewall keeps the machine's server from reaching the leader.
    is_blocked: bool,
    /// The side of the partition.
    side: bool,
    /// The server's ID, and whether the server has data.
    server: Option<(u8, bool)>,
    /// The first of the two reads on which the machine decides about its server.
    first_read: Option<(Option<Quorum>, Roster)>,
    last_served_ms: i64,
}

/// A fault in the code around the planner, which the invariants must notice.
#[derive(Clone, Copy, PartialEq)]
enum Sabotage {
    TrustsJoiningServers,
    ReadsRosterFirst,
}

struct Simulation {
    cloud: Cloud,
    machines: Vec<Machine>,
    roster: Roster,
    keeper: (usize, Keeper),
    /// A view of the cluster state that lags behind.
    stale: Arc<World>,
    /// The reconfigurations on their way to the leader, each with the version that it expects.
    sent: Vec<(i64, BTreeMap<u8, SocketAddr>)>,
    owners: BTreeMap<u8, SocketAddr>,
    changes: usize,
    now_ms: i64,
    sabotage: Option<Sabotage>,
}

fn address(number: usize) -> SocketAddr {
    ([10, 0, 0, number as u8 + 1], 8091).into()
}

fn number(address: SocketAddr) -> usize {
    (0..).find(|&number| self::address(number) == address).unwrap()
}

impl Simulation {
    fn new(hosts: u8, founders: usize, seed: u64) -> Self {
        let cloud = Cloud::with_pools(seed, hosts, 0, Rules::ALL);
        let machine = |(number, &id): (usize, &HostId)| Machine {
            id,
            is_running: true,
            is_lost: false,
            is_removed: false,
            is_old_release: false,
            is_blocked: false,
            side: false,
            server: (number < founders).then_some((number as u8 + 1, true)),
            first_read: None,
            last_served_ms: 0,
        };
        let machines = cloud.hosts.keys().enumerate().map(machine).collect();
        let roster =
            Roster { version: 1 << 32, ..Roster::of_founders(&Vec::from_iter((0..founders).map(address))) };
        let (stale, owners, keeper) =
            (cloud.ensemble.snapshot(), roster.servers.clone(), (0, Keeper::default()));
        let (sent, changes, now_ms, sabotage) = (Vec::new(), 0, 0, None);
        let mut this =
            Self { cloud, machines, roster, keeper, stale, sent, owners, changes, now_ms, sabotage };
        this.run(1);
        this
    }

    /// Counts the `servers` that run with data on one side of the partition.
    fn count(&self, servers: &BTreeMap<u8, SocketAddr>, side: bool) -> usize {
        let runs = |&(&id, &address): &(&u8, &SocketAddr)| {
            let machine = &self.machines[number(address)];
            machine.is_running && machine.side == side && machine.server == Some((id, true))
        };
        servers.iter().filter(runs).count()
    }

    /// Returns how many of `servers` may fail. A negative number means that they have no quorum.
    fn tolerance(&self, servers: &BTreeMap<u8, SocketAddr>, side: bool) -> isize {
        self.count(servers, side) as isize - (servers.len() / 2 + 1) as isize
    }

    fn is_connected(&self, number: usize) -> bool {
        let machine = &self.machines[number];
        machine.is_running && self.tolerance(&self.roster.servers, machine.side) >= 0
    }

    fn is_serving(&self, number: usize) -> bool {
        self.is_connected(number) && self.machines[number].server.is_some_and(|(_, has_data)| has_data)
    }

    /// Lets the sessions and the hosts' own records follow the state of the machines.
    fn publish(&mut self) {
        if !(0..self.machines.len()).any(|number| self.is_connected(number)) {
            return;
        }
        for number in 0..self.machines.len() {
            let (machine, is_connected) = (&self.machines[number], self.is_connected(number));
            let (world, id, mut all) = (self.cloud.world(), machine.id, Transaction::default());
            let entry = world.members.get(&id);
            let facts = VoterFacts {
                generation: 0,
                rival: None,
                server: machine.server.map(|(id, _)| id),
                is_dynamic: machine.server.is_some(),
                is_agent: true,
                ..VoterFacts::default()
            };
            let (address, voting) = (Some(address(number)), (!machine.is_old_release).then_some(facts));
            let member = Member { name: format!("h{number}"), address, voting, ..Member::default() };
            let known = entry.and_then(|entry| entry.member.as_ref());
            if is_connected && known.is_none_or(|known| known.record != member) {
                all = all.put(Member::path(ZONE, id), known, &member);
            }
            let sessions = [
                (path::member_alive(ZONE, id), entry.is_some_and(|entry| entry.alive)),
                (path::alive(ZONE, id), world.hosts.get(&id).is_some_and(|entry| entry.alive)),
            ];
            for (path, _) in sessions.into_iter().filter(|(_, is_alive)| *is_alive != is_connected) {
                all = if is_connected { all.create(path, &0) } else { all.delete(path) };
            }
            self.cloud.ensemble.commit(&all).unwrap();
        }
    }

    /// Runs one step of a host: a read, the decision about its server, or the copy of the data.
    fn step_host(&mut self, number: usize) -> Result<(), String> {
        if !self.is_connected(number) {
            return Ok(());
        }
        let (record, roster) = (self.cloud.world().quorum().cloned(), self.roster.clone());
        let machine = &mut self.machines[number];
        let Some((first_record, first_roster)) = machine.first_read.take() else {
            machine.first_read = Some((record, roster));
            machine.server = machine.server.map(|(id, has_data)| (id, has_data || !machine.is_blocked));
            return Ok(());
        };
        let id = match self.sabotage {
            Some(Sabotage::ReadsRosterFirst) => duty(address(number), record.as_ref(), &first_roster),
            _ => duty(address(number), first_record.as_ref(), &roster),
        };
        if let Some((before, true)) = machine.server.filter(|(before, _)| Some(*before) != id)
            && roster.id_of(address(number)) == Some(before)
        {
            return Err(format!("the voter {before} has dropped its data"));
        }
        machine.server = id.map(|id| (id, machine.server == Some((id, true))));
        Ok(())
    }

    fn step_keeper(&mut self, is_stale: bool) -> Result<(), String> {
        let hosts = 0..self.machines.len();
        if !self.is_connected(self.keeper.0) {
            self.keeper = (hosts.clone().find(|&it| self.is_connected(it)).unwrap_or(0), Keeper::default());
            if !self.is_connected(self.keeper.0) {
                return Ok(());
            }
        }
        for number in hosts.clone().filter(|&it| self.is_serving(it)).collect::<Vec<_>>() {
            self.machines[number].last_served_ms = self.now_ms;
        }
        let trusts = |number: usize| {
            self.sabotage == Some(Sabotage::TrustsJoiningServers) && self.is_connected(number)
        };
        let serving: BTreeSet<_> =
            hosts.filter(|&it| self.is_serving(it) || trusts(it)).map(address).collect();
        let world = if is_stale { Arc::clone(&self.stale) } else { self.cloud.ensemble.snapshot() };
        let (path, known) = (Quorum::path(ZONE, ZONE), world.quorums.get(&ZONE));
        match self.keeper.1.next(&world, &self.roster, &serving, self.now_ms) {
            Some(VoterStep::Record(record)) => {
                let _ = self.cloud.ensemble.commit(&Transaction::default().put(path, known, &record));
            }
            Some(VoterStep::Reconfigure(to))
                if self
                    .cloud
                    .ensemble
                    .commit(&Transaction::default().check_same(path.clone(), known))
                    .is_ok() =>
            {
                self.check(&to)?;
                self.sent.push((self.roster.version, to));
            }
            Some(VoterStep::Reconfigure(_)) | None => {}
        }
        Ok(())
    }

    /// Checks a reconfiguration against the true state of the machines.
    fn check(&mut self, to: &BTreeMap<u8, SocketAddr>) -> Result<(), String> {
        let (from, side) = (&self.roster.servers, self.machines[self.keeper.0].side);
        let is_asked =
            self.cloud.world().setting(&settings::QUORUM_VOTERS, Scope::Cloud) == to.len().to_string();
        let is_shrunk = to.len() < from.len();
        if is_shrunk && !is_asked || !is_shrunk && self.tolerance(to, side) < self.tolerance(from, side) {
            return Err(format!("{to:?} tolerates fewer failures than {from:?}"));
        }
        for (&id, &address) in to.iter().filter(|(id, _)| !from.contains_key(id)) {
            if self.count(&[(id, address)].into(), side) == 0 {
                return Err(format!("the new voter {id} has no data"));
            }
            if self.owners.insert(id, address).is_some_and(|earlier| earlier != address) {
                return Err(format!("the ID {id} was given to a second host"));
            }
        }
        for (id, &address) in from.iter().filter(|(id, _)| !is_shrunk && !to.contains_key(id)) {
            let machine = &self.machines[number(address)];
            let is_eligible = self.cloud.world().setting(&settings::QUORUM_ELIGIBLE, Scope::Host(machine.id));
            if is_eligible && !machine.is_removed && self.now_ms - machine.last_served_ms < DELAY_MS {
                return Err(format!("the voter {id} was replaced before the delay"));
            }
        }
        Ok(())
    }

    fn deliver(&mut self) {
        let Some((version, to)) = self.sent.pop() else { return };
        let agrees = |side| self.tolerance(&self.roster.servers, side) >= 0 && self.tolerance(&to, side) >= 0;
        if version == self.roster.version && (agrees(false) || agrees(true)) {
            (self.roster, self.changes) = (Roster { version: version + 1, servers: to }, self.changes + 1);
        }
    }

    fn lose(&mut self, number: usize) {
        (self.machines[number].is_running, self.machines[number].is_lost) = (false, true);
        self.publish();
    }

    /// Does what `corral host rm` does.
    fn remove(&mut self, number: usize) {
        let id = self.machines[number].id;
        let paths =
            [path::facts(ZONE, id), path::plan(ZONE, id), path::report(ZONE, id), path::host(ZONE, id)];
        let removal = paths.into_iter().fold(Transaction::default(), Transaction::delete);
        self.machines[number].is_removed |= self.cloud.ensemble.commit(&removal).is_ok();
    }

    /// Lets `seconds` pass without a fault.
    fn run(&mut self, seconds: i64) {
        for step in 0..20 {
            self.now_ms += if step < 10 { 0 } else { seconds * 100 };
            self.publish();
            self.step_keeper(false).unwrap();
            self.deliver();
            (0..self.machines.len()).for_each(|number| self.step_host(number).unwrap());
        }
    }

    fn random_step(&mut self) -> Result<(), String> {
        let number = self.cloud.rng.usize(..self.machines.len());
        match self.cloud.rng.u8(..100) {
            0..2 => self.machines[number].side ^= true,
            2..4 => self.machines.iter_mut().for_each(|machine| machine.side = false),
            4..6 => self.machines[number].is_running = false,
            6..12 => self.machines[number].is_running = !self.machines[number].is_lost,
            // Nothing helps once a majority is lost, so one host is lost at a time, and only while all voters are up.
            12 if self.roster.servers.len() > 2
                && self.count(&self.roster.servers, false) == self.roster.servers.len()
                && self.sent.is_empty()
                && self.machines.iter().filter(|machine| machine.is_lost).count() < 2 =>
            {
                self.lose(number);
            }
            13..16 if self.machines[number].is_lost => self.remove(number),
            16 => self.keeper = (number, Keeper::default()),
            17..20 => self.stale = self.cloud.ensemble.snapshot(),
            20..23 => self.step_keeper(true)?,
            23..30 => self.now_ms += self.cloud.rng.choice([1000, 30_000, DELAY_MS]).unwrap(),
            30..40 => self.publish(),
            40..45 => self.deliver(),
            45..65 => self.step_keeper(false)?,
            _ => self.step_host(number)?,
        }
        Ok(())
    }

    fn status(&self) -> Status {
        Status::of(self.cloud.world()).unwrap()
    }

    fn voters(&self) -> Vec<usize> {
        self.roster.servers.values().map(|&address| number(address)).collect()
    }
}

/// Runs random faults, heals them, and returns the number of reconfigurations.
fn random_run(seed: u64, sabotage: Option<Sabotage>) -> Result<usize, String> {
    let (founders, wanted) = [(3, 3), (1, 3), (3, 5), (5, 5)][seed as usize % 4];
    let mut simulation = Simulation::new(7, founders, seed);
    simulation.sabotage = sabotage;
    if wanted != founders {
        set(&mut simulation.cloud, &settings::QUORUM_VOTERS, Scope::Cloud, &wanted.to_string());
    }
    (0..1500).try_for_each(|_| simulation.random_step())?;
    simulation.sabotage = None;
    for machine in &mut simulation.machines {
        (machine.side, machine.is_running, machine.first_read) = (false, !machine.is_lost, None);
    }
    (0..3).for_each(|_| simulation.run(DELAY_MS / 1000));
    let (status, servers) = (simulation.status(), simulation.machines.iter().filter(|it| it.is_running));
    assert_eq!(
        (status.up, status.total, status.is_degraded()),
        (wanted, wanted, false),
        "seed {seed}: {status:?}"
    );
    assert_eq!(servers.filter(|machine| machine.server.is_some()).count(), wanted, "seed {seed}");
    Ok(simulation.changes)
}

#[test]
fn voter_changes_under_partitions_never_lower_the_tolerance_and_restore_it_in_the_end() {
    let seeds = zabra_testkit::rounds(40);
    let run = |seed| random_run(seed, None).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    let changes: usize = (0..seeds as u64).map(run).sum();
    assert!(changes > seeds, "only {changes} reconfigurations");
}

#[test]
fn simulation_notices_a_voter_without_data_and_a_voter_that_drops_its_data() {
    for sabotage in [Sabotage::TrustsJoiningServers, Sabotage::ReadsRosterFirst] {
        assert!((0..400).any(|seed| random_run(seed, Some(sabotage)).is_err()));
    }
}

#[test]
fn lost_voter_raises_an_alert_after_30_seconds_and_its_replacement_clears_it() {
    let (mut simulation, mut timers) = (Simulation::new(4, 3, 0), alerts::Timers::default());
    let mut is_raised_after = |simulation: &mut Simulation, seconds| {
        simulation.run(seconds);
        let Simulation { cloud, now_ms, .. } = simulation;
        for transaction in alerts::plan(cloud.world(), *now_ms, &mut timers).transactions {
            cloud.ensemble.commit(&transaction).unwrap();
        }
        cloud.world().alerts.values().any(|alert| alert.kind == "quorum-degraded" && alert.is_active())
    };
    assert!(!is_raised_after(&mut simulation, 60));
    simulation.lose(0);
    let raised = [1, 29, 1, 500, 110, 10, 10].map(|seconds| is_raised_after(&mut simulation, seconds));
    assert_eq!((&raised[..4], raised[6]), (&[false, false, true, true][..], false));
}

#[test]
fn voter_is_replaced_after_the_delay_or_as_soon_as_it_is_removed() {
    let mut simulation = Simulation::new(5, 3, 0);
    assert_eq!(simulation.status().summary(), "3 of 3 voters are up, so the cloud tolerates 1 failure.");
    simulation.lose(0);
    simulation.run(599);
    assert_eq!(simulation.voters(), [0, 1, 2]);
    let problems = problems(simulation.cloud.world(), 0);
    let problem = problems.iter().find(|problem| problem.summary.contains("voters")).unwrap();
    assert_eq!(
        problem.summary,
        "2 of 3 voters are up, so the cloud stops if one more fails. Down: h0 (10.0.0.1)."
    );
    assert!(problem.advice.contains("after 600 s"), "{}", problem.advice);
    simulation.run(10);
    assert_eq!(simulation.voters(), [1, 2, 3]);

    simulation.lose(1);
    simulation.remove(1);
    simulation.run(1);
    assert_eq!((simulation.voters(), simulation.status().tolerated()), (vec![2, 3, 4], 1));

    simulation.lose(2);
    simulation.remove(2);
    simulation.run(3600);
    assert_eq!(simulation.voters(), [2, 3, 4], "two voters would be no safer, so the voter stays");
    assert!(simulation.status().advice.unwrap().contains("--join 10.0.0.4:8091,10.0.0.5:8091"));
}

#[test]
fn outage_of_the_whole_cloud_does_not_count_against_a_voter() {
    let mut simulation = Simulation::new(4, 3, 0);
    simulation.machines[..2].iter_mut().for_each(|machine| machine.is_running = false);
    simulation.run(3600);
    simulation.machines[0].is_running = true;
    simulation.run(500);
    assert_eq!((simulation.voters(), simulation.changes), (vec![0, 1, 2], 0));
}

#[test]
fn host_that_cannot_copy_the_data_is_passed_over() {
    let mut simulation = Simulation::new(5, 3, 0);
    simulation.machines[3].is_blocked = true;
    simulation.machines[4].is_running = false;
    simulation.lose(0);
    simulation.remove(0);
    simulation.run(200);
    assert!(simulation.status().advice.unwrap().contains("10.0.0.4 could not become a voter"));
    simulation.machines[4].is_running = true;
    simulation.run(1);
    assert_eq!((simulation.voters(), simulation.machines[3].server), (vec![1, 2, 4], None));
}

#[test]
fn voters_do_not_change_during_an_upgrade() {
    let mut simulation = Simulation::new(5, 3, 0);
    simulation.machines[4].is_old_release = true;
    simulation.lose(0);
    simulation.run(3600);
    assert!(simulation.status().advice.unwrap().contains("earlier release"));
    assert_eq!(simulation.changes, 0);
    simulation.machines[4].is_old_release = false;
    simulation.run(1);
    assert_eq!(simulation.voters(), [1, 2, 3]);
}

#[test]
fn operator_chooses_the_number_of_voters_and_the_hosts_that_may_vote() {
    let mut simulation = Simulation::new(4, 1, 0);
    assert!(simulation.status().advice.unwrap().contains("quorum.voters 3"));
    set(&mut simulation.cloud, &settings::QUORUM_VOTERS, Scope::Cloud, "5");
    simulation.run(1);
    assert_eq!(simulation.voters(), [0, 1, 2], "a fourth voter would tolerate no further failure");
    assert!(simulation.status().is_degraded());

    set(&mut simulation.cloud, &settings::QUORUM_VOTERS, Scope::Cloud, "3");
    let first = Scope::Host(simulation.machines[0].id);
    set(&mut simulation.cloud, &settings::QUORUM_ELIGIBLE, first, "false");
    simulation.run(1);
    assert_eq!((simulation.voters(), simulation.status().is_degraded()), (vec![1, 2, 3], false));

    simulation.lose(1);
    set(&mut simulation.cloud, &settings::QUORUM_VOTERS, Scope::Cloud, "1");
    simulation.run(1);
    assert_eq!(simulation.voters(), [2]);
}

#[test]
fn record_from_a_backup_changes_no_voter_and_reuses_no_id() {
    let mut simulation = Simulation::new(6, 3, 0);
    let backup = simulation.cloud.world().quorum().cloned().unwrap();
    simulation.lose(0);
    simulation.run(700);
    simulation.run(1);
    let restore = Transaction::default().overwrite(Quorum::path(ZONE, ZONE), &backup);
    simulation.cloud.ensemble.commit(&restore).unwrap();
    (0..12).for_each(|step| simulation.step_host(step / 2).unwrap());
    simulation.run(1);
    simulation.lose(3);
    simulation.run(700);
    simulation.run(1);
    assert_eq!(Vec::from_iter(simulation.roster.servers.keys().copied()), [2, 3, 17]);
}
