//! Scenario definitions: the recipe, the participating libraries and the faults.

use std::time::Duration;

use crate::faults::Faults;
use crate::workers::Library;

/// A contention scenario.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scenario {
    /// The scenario name, which the workers also use to select the recipe.
    pub(crate) name: &'static str,
    /// The libraries whose implementations of the recipe are compatible with each other.
    pub(crate) libraries: &'static [Library],
    /// The faults injected during the scenario.
    pub(crate) faults: Faults,
    /// Whether to avoid cutting the connections of third-party client libraries. This is needed when their
    /// implementation of the recipe cannot determine the outcome of an interrupted request.
    pub(crate) spares_others: bool,
    /// The session timeout.
    pub(crate) session: Duration,
    /// Maximum time a contender holds the resource, in milliseconds.
    pub(crate) stay_ms: u32,
    /// Number of rounds, or 0 to run until the time is up.
    pub(crate) rounds: u32,
    /// Whether the test checks that releasing the lock or leadership wakes only one waiting client, that is,
    /// causes no thundering herd.
    pub(crate) wakes_one: bool,
    /// Maximum number of concurrent holders, for semaphores.
    pub(crate) leases: u32,
}

use Library::{Curator, Kazoo, Rust};

const NO_FAULTS: Faults = Faults { cuts: false, kills: false, freezes: false };
const CUTS: Faults = Faults { cuts: true, ..NO_FAULTS };
const CUTS_AND_KILLS: Faults = Faults { cuts: true, kills: true, ..NO_FAULTS };
const FREEZES: Faults = Faults { freezes: true, ..NO_FAULTS };

const BASE: Scenario = Scenario {
    name: "lock",
    libraries: &Library::ALL,
    faults: NO_FAULTS,
    spares_others: false,
    session: Duration::from_secs(20),
    stay_ms: 2,
    rounds: 0,
    wakes_one: false,
    leases: 0,
};

const DOUBLE_BARRIER: Scenario =
    Scenario { name: "double-barrier", faults: CUTS, spares_others: true, rounds: 15, ..BASE };

/// All scenarios, in execution order.
pub(crate) const ALL: &[Scenario] = &[
    // Each release must wake only the next waiter.
    Scenario { wakes_one: true, ..BASE },
    Scenario { faults: CUTS_AND_KILLS, ..BASE },
    Scenario { faults: FREEZES, session: Duration::from_secs(2), stay_ms: 20, ..BASE },
    Scenario { name: "rwlock", faults: CUTS_AND_KILLS, ..BASE },
    Scenario { name: "latch", wakes_one: true, ..BASE },
    Scenario { name: "semaphore", libraries: &[Rust, Curator], faults: CUTS_AND_KILLS, leases: 3, ..BASE },
    Scenario { name: "election", faults: CUTS_AND_KILLS, ..BASE },
    Scenario { name: "latch", faults: CUTS_AND_KILLS, ..BASE },
    Scenario { name: "queue", faults: CUTS, spares_others: true, ..BASE },
    Scenario { name: "queue", faults: CUTS_AND_KILLS, ..BASE },
    Scenario { name: "work-queue", libraries: &[Rust, Curator], faults: CUTS, spares_others: true, ..BASE },
    Scenario { name: "counter", faults: CUTS, spares_others: true, ..BASE },
    Scenario { name: "counter", faults: CUTS_AND_KILLS, ..BASE },
    Scenario { name: "barrier", faults: CUTS, spares_others: true, rounds: 15, ..BASE },
    // Curator and kazoo cannot be combined: kazoo waits for the deletion of a znode that Curator removes only
    // after all members have left.
    Scenario { libraries: &[Rust, Curator], ..DOUBLE_BARRIER },
    // kazoo's double barrier hangs forever, even on ZooKeeper, in two cases: a member is disconnected when
    // the last one arrives, or a member checks for the ready znode after the first members have left and
    // deleted it. So inject no faults, and keep members in the barrier long enough for all of them to check,
    // even on a busy machine.
    Scenario { libraries: &[Rust, Kazoo], faults: NO_FAULTS, stay_ms: 300, ..DOUBLE_BARRIER },
];

impl Scenario {
    /// Returns the scenario's name followed by its faults.
    pub(crate) fn title(&self) -> String {
        format!("{} {}", self.name, self.faults.name())
    }

    /// Returns whether `library` takes part.
    pub(crate) fn has(&self, library: Library) -> bool {
        self.libraries.contains(&library)
    }

    /// Returns whether the scenario's recipe is fair, meaning that it grants access in request order. With a
    /// fair recipe, every test client should acquire the resource at least once.
    pub(crate) fn is_fair(&self) -> bool {
        matches!(self.name, "lock" | "rwlock" | "election" | "latch" | "semaphore")
    }
}

/// The client library that controls the barrier in the barrier scenario. Its worker sets and removes the
/// barrier, and all other clients wait at the barrier.
pub(crate) const SETS_BARRIERS: Library = Kazoo;
