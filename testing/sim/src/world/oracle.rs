//! The simulated quorum oracle of a two-voter ensemble, which chooses the voter that may continue without the
//! other. Once it has given that permission, it keeps its choice until both servers are in sync again, as
//! ZooKeeper's manual requires.

use super::World;
use crate::properties::Observation;
use crate::server::Server;
use crate::violation::Violation;

impl World {
    /// Lets the quorum oracle choose a different voter again, if both voters are now serving clients in the
    /// same epoch.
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
