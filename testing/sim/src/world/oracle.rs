//! The simulated quorum oracle of a two-voter ensemble. The oracle chooses which voter may continue without
//! the other. After allowing a voter to do so, it keeps that choice until both voters are in sync again, as
//! ZooKeeper's manual requires.

use super::World;
use crate::properties::Observation;
use crate::server::Server;
use crate::violation::Violation;

impl World {
    /// Unlocks the quorum oracle's choice of which voter may continue alone, if both voters are now serving
    /// clients in the same epoch.
    pub(super) fn release_oracle_if_paired(&mut self) {
        if !self.env.oracle.has_granted {
            return;
        }
        let epoch =
            |server: &Server| server.process.as_ref().filter(|process| !process.needs_oracle())?.serves();
        let first = epoch(&self.servers[0]);
        self.env.oracle.has_granted = first.is_none() || first != epoch(&self.servers[1]);
    }

    /// Makes the quorum oracle pick at random which of the two voters may continue without the other. Does
    /// nothing if the oracle has already given a voter that permission and the voters have not resynchronized
    /// since.
    pub(super) fn move_oracle(&mut self) -> Result<(), Violation> {
        if !self.env.scenario.oracle || self.env.oracle.has_granted {
            return Ok(());
        }
        let server = self.env.schedule.rng.below(2);
        self.env.oracle.chosen = Some(server);
        self.env.trace(|| format!("ORACLE for s{}", server + 1));
        self.env.observe(&Observation::OracleChose { server })
    }
}
