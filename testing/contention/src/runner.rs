//! Runs one scenario and evaluates the result.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use zabra_testkit::{Ensemble, Rng};

use crate::Failure;
use crate::counter;
use crate::faults::{FaultCounts, FaultTargets, Faults};
use crate::ledger::Tolerance;
use crate::proxies::Proxies;
use crate::scenario::{SETS_BARRIERS, Scenario};
use crate::waiters;
use crate::witness::Witness;
use crate::workers::{Library, Worker, WorkerSummary};

/// Maximum time for contenders to finish after the scenario's deadline.
const FINISH_TIMEOUT: Duration = Duration::from_secs(40);

/// The number of watch events per lock release above which the test reports a thundering herd. One event per
/// release is expected; the extra 0.1 allows for races with clients that are just joining the lock's queue.
const HERD_THRESHOLD: f64 = 1.1;

/// The number of lock acquisitions after which the test expects every worker process to have held the lock.
/// With three workers and a random winner each time, that is practically certain after this many
/// acquisitions.
const MANY_TURNS: u64 = 30;

/// A scenario duration long enough for every worker to acquire the resource at least once, regardless of
/// faults.
const LONG_SCENARIO: Duration = Duration::from_secs(15);

/// Everything needed to run a scenario.
#[derive(Debug)]
pub(crate) struct ScenarioRunner<'a> {
    pub(crate) ensemble: &'a mut Ensemble,
    /// The TCP proxies between the clients and the servers that fault injection uses to cut client
    /// connections.
    pub(crate) faulty_proxies: &'a Proxies,
    /// The TCP proxies through which clients reach the servers if their connections must not be cut.
    pub(crate) reliable_proxies: &'a Proxies,
    pub(crate) witness: &'a Witness,
    pub(crate) workers: &'a mut [Worker],
    /// Number of clients per worker.
    pub(crate) clients: usize,
    /// Duration of the scenario.
    pub(crate) time: Duration,
    pub(crate) rng: Rng,
    /// The name of a worker process and a deliberate bug for it to simulate. Used to check that the test
    /// harness detects the bug.
    pub(crate) sabotage: Option<(String, String)>,
}

/// The result of a scenario.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The number of completed operations, such as lock acquisitions, by client library.
    pub(crate) turns: BTreeMap<Library, u64>,
    pub(crate) fault_counts: FaultCounts,
    /// The average number of watch events per completed operation.
    pub(crate) events_per_turn: f64,
    /// Number of outdated fencing tokens that were rejected.
    pub(crate) stale: u64,
    /// The number of lost or duplicated operations that were tolerated because a third-party library lost its
    /// connection.
    pub(crate) excused: u64,
    /// Number of errors that contenders received and recovered from.
    pub(crate) errors: u64,
    /// Violations of the recipes' guarantees.
    pub(crate) violations: Vec<String>,
    /// Whether any worker failed to finish.
    pub(crate) is_stuck: bool,
    /// A description of a lock znode that a Curator or kazoo client created and then lost track of, if one
    /// was found. Such a znode blocks the other clients, which makes the run inconclusive.
    pub(crate) orphan: Option<String>,
    /// The last log lines of the Rust worker processes, collected only if the scenario found violations.
    pub(crate) log: String,
}

impl ScenarioRunner<'_> {
    /// Runs a scenario and returns its outcome.
    pub(crate) fn run_scenario(&mut self, scenario: &Scenario, number: usize) -> Result<Outcome, Failure> {
        let root = format!("/contention/{}-{number}", scenario.name);
        counter::prepare(self.ensemble, &root, scenario)?;
        self.witness.take_ledger();
        let events = self.faulty_proxies.events() + self.reliable_proxies.events();
        let fighting: Vec<usize> =
            (0..self.workers.len()).filter(|&at| scenario.has(self.workers[at].library)).collect();
        let sets = fighting.iter().copied().find(|&at| self.workers[at].library == SETS_BARRIERS);
        for &at in &fighting {
            let order = self.order(scenario, &root, at, (fighting.len(), sets));
            self.workers[at].order(&order)?;
        }
        if !self.witness.start_all(fighting.len() * self.clients) {
            self.witness.ledger().add_violation("not all contenders connected in time".to_owned());
        }
        let over = AtomicBool::new(false);
        let deadline = Instant::now() + self.time;
        let mut victims = FaultTargets {
            ensemble: self.ensemble,
            faulty_proxies: self.faulty_proxies,
            witness: self.witness,
            processes: fighting
                .iter()
                .map(|&at| (self.workers[at].name.clone(), self.workers[at].pid()))
                .collect(),
            session: scenario.session,
        };
        let workers = &*self.workers;
        let rng = &mut self.rng;
        let (happened, done) = thread::scope(|scope| {
            let over = &over;
            let trouble = scope.spawn(|| {
                victims.inject_faults(scenario.faults, over, rng).map_err(|failure| failure.to_string())
            });
            // Scenarios with a fixed number of rounds end on their own, and faults continue until they do.
            if scenario.rounds == 0 {
                thread::sleep(deadline.saturating_duration_since(Instant::now()));
                over.store(true, Relaxed);
            }
            let wait = |&at: &usize| (at, workers[at].wait_done(deadline + FINISH_TIMEOUT));
            let done: Vec<(usize, Result<WorkerSummary, String>)> = fighting.iter().map(wait).collect();
            over.store(true, Relaxed);
            (trouble.join(), done)
        });
        let happened = happened.map_err(|_| "the fault injection thread panicked")??;
        self.ensemble.wait_serving()?;
        let events = self.faulty_proxies.events() + self.reliable_proxies.events() - events;
        let values = counter::values(self.ensemble, &root, scenario)?;
        let mut outcome = self.evaluate(scenario, happened, &done, (events, &values));
        outcome.is_stuck = done.iter().any(|(_, done)| done.is_err());
        if outcome.is_stuck {
            let line = waiters::read(self.ensemble, &root)?;
            outcome.orphan = waiters::find_orphan(&line);
            outcome.violations.extend(line.iter().map(|stander| format!("queued: {stander:?}")));
        }
        Ok(outcome)
    }

    fn order(
        &self,
        scenario: &Scenario,
        root: &str,
        at: usize,
        (fighting, sets): (usize, Option<usize>),
    ) -> String {
        let worker = &self.workers[at];
        let spared = scenario.spares_others && worker.library != Library::Rust;
        let gates = if spared { self.reliable_proxies } else { self.faulty_proxies };
        let mut members = fighting * self.clients;
        let mut order = format!(
            "{} root={root} hosts={} session={} millis={} clients={} stay={} rounds={} leases={}",
            scenario.name,
            gates.hosts(),
            scenario.session.as_millis(),
            self.time.as_millis(),
            self.clients,
            scenario.stay_ms,
            scenario.rounds,
            scenario.leases,
        );
        if scenario.name == "barrier" {
            members -= 1;
            if sets == Some(at) {
                order.push_str(" sets=1");
            }
        }
        order.push_str(&format!(" members={members}"));
        if let Some((process, sabotage)) = &self.sabotage
            && *process == worker.name
        {
            order.push_str(&format!(" sabotage={sabotage}"));
        }
        order
    }

    fn evaluate(
        &self,
        scenario: &Scenario,
        happened: FaultCounts,
        done: &[(usize, Result<WorkerSummary, String>)],
        (events, values): (u64, &BTreeMap<String, i64>),
    ) -> Outcome {
        let mut excuses = Tolerance::default();
        let mut errors = 0;
        let mut wrong = Vec::new();
        for (at, done) in done {
            match done {
                Ok(done) => {
                    errors += done.number("errors");
                    if self.workers[*at].library != Library::Rust {
                        excuses.unsure += done.number("suspensions");
                    }
                }
                Err(why) => wrong.push(why.clone()),
            }
        }
        let book = self.witness.take_ledger();
        let verdict = book.verdict(values, excuses);
        wrong.extend(verdict.violations);
        let mut turns: BTreeMap<Library, u64> = BTreeMap::new();
        for (who, count) in book.turns() {
            if let Some(library) = Library::ALL.into_iter().find(|library| who.starts_with(library.name())) {
                *turns.entry(library).or_default() += count;
            }
        }
        let all: u64 = turns.values().sum();
        // Check fairness. Under faults there may not be time for every client to acquire the resource, so
        // require only one client per worker to do so. Rust workers must, unless the servers were down for
        // most of the run. Other libraries can take seconds to reconnect, so they must only in long runs.
        let calm = scenario.faults == Faults::default();
        let is_due = |library| match library {
            _ if calm || all == 0 => true,
            Library::Rust => all >= MANY_TURNS,
            Library::Curator | Library::Kazoo => self.time >= LONG_SCENARIO,
        };
        for &(at, _) in done {
            let name = &self.workers[at].name;
            let had = |client: &usize| book.turns().contains_key(&format!("{name}/{client}"));
            let wanted = if calm { self.clients } else { 1 };
            let due = scenario.is_fair() && is_due(self.workers[at].library);
            if due && (0..self.clients).filter(had).count() < wanted {
                wrong.push(format!("contenders of {name} never had a turn"));
            }
        }
        let events_per_turn = events as f64 / all.max(1) as f64;
        // Rust lock holders also watch their own znode, which adds one watch event per acquisition.
        let ours = turns.get(&Library::Rust).copied().unwrap_or(0);
        if scenario.wakes_one && events as f64 > HERD_THRESHOLD * (all + ours) as f64 {
            wrong.push(format!(
                "thundering herd: {events} watch events for {all} turns, {ours} of them by Rust contenders"
            ));
        }
        let ours_said = || {
            let ours = self.workers.iter().filter(|worker| worker.library == Library::Rust);
            ours.map(Worker::log_tail).collect::<Vec<_>>().join("\n")
        };
        let log = if wrong.is_empty() { String::new() } else { ours_said() };
        Outcome {
            log,
            turns,
            fault_counts: happened,
            events_per_turn,
            stale: book.stale(),
            excused: verdict.excused,
            errors,
            violations: wrong,
            is_stuck: false,
            orphan: None,
        }
    }
}
