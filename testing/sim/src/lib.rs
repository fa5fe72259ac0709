//! Deterministic simulation of a whole ensemble and its clients on a single thread.
//!
//! The servers run the real [`zabra_zab::Peer`], preparer, tree, log and recovery code. Their disks lose
//! unsynced data, and the network provides only TCP's guarantees. Time is virtual and every choice derives
//! from the seed, so a seed always reproduces exactly the same run. A run first injects faults, then heals
//! them all and requires progress. The `properties` are checked at every step.
//!
//! To read the code, start with [`run`], then continue with `world`, `server` and `nemesis`.

mod client;
mod corruption;
mod disk;
mod endpoint;
mod ensemble;
mod env;
mod fault;
mod genealogy;
mod ledger;
mod messages;
mod model;
mod nemesis;
mod network;
mod properties;
mod sabotage;
mod scenario;
mod schedule;
mod server;
mod settings;
mod time;
mod uplink;
mod violation;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

pub use env::Counts;
pub use sabotage::Sabotage;
pub use settings::Settings;
pub use time::Time;
pub use violation::Violation;
pub use world::Outcome;
use world::World;

/// Runs the simulation for a seed until it ends or a property is violated. A panic in the server code counts
/// as a violation.
pub fn run(seed: u64, settings: Settings) -> Outcome {
    let mut world = World::new(seed, settings);
    let result = catch_unwind(AssertUnwindSafe(|| world.run()));
    let violation = match result {
        Ok(Ok(())) => None,
        Ok(Err(violation)) => Some(violation),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|&text| text.to_owned()));
            Some(Violation { property: "assertion", what: text.unwrap_or_default() })
        }
    };
    let env = &mut world.env;
    Outcome {
        seed,
        violation: violation.map(|violation| (env.schedule.now(), violation)),
        fingerprint: env.fingerprint(),
        counts: env.counts,
        trace: env.take_lines(),
    }
}
