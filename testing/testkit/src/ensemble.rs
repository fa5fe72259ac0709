//! Ensembles of server processes. Each member can run either Zabra or ZooKeeper.

use crate::port::free_port;
use crate::server::{HarnessError, Program, ServerProcess, ServerSpec};
use crate::zoo_cfg::write_myid;
use std::time::{Duration, Instant};

/// The time limit for electing a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(120);
/// The polling interval while waiting for a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The configuration of an ensemble.
#[derive(Clone, Debug)]
pub struct EnsembleSpec {
    /// The settings shared by all members. The harness adds `dataDir`, `clientPort` and the member list, and
    /// supplies defaults for `initLimit`, `syncLimit` and the tick time (one second).
    pub server: ServerSpec,
    /// The number of voters. Their ids start at 1.
    pub voters: u8,
    /// The number of observers. Their ids follow those of the voters.
    pub observers: u8,
}

impl EnsembleSpec {
    /// Creates a spec for `voters` voting members, all configured like `server`.
    pub fn new(mut server: ServerSpec, voters: u8) -> Self {
        server.config = server.config.with_ticks(1000, 10, 5);
        Self { server, voters, observers: 0 }
    }

    /// Sets the number of observers.
    #[must_use]
    pub fn with_observers(mut self, observers: u8) -> Self {
        self.observers = observers;
        self
    }

    /// Sets a key in every member's zoo.cfg.
    #[must_use]
    pub fn with(mut self, key: &str, value: &str) -> Self {
        self.server = self.server.with(key, value);
        self
    }

    /// Sets a system property for every member.
    #[must_use]
    pub fn with_property(mut self, key: &str, value: &str) -> Self {
        self.server = self.server.with_property(key, value);
        self
    }

    /// Creates the members' directories, ports and ids without starting them.
    ///
    /// # Errors
    /// Fails if a directory or port cannot be allocated.
    pub fn create(self) -> Result<Ensemble, HarnessError> {
        crate::serial::require("an ensemble");
        let mut members = Vec::new();
        for id in 1..=self.voters + self.observers {
            let mut server = self.server.clone().create()?;
            let port = || free_port().map_err(HarnessError::io("finding a free port"));
            let observer = id > self.voters;
            if observer {
                server.spec_mut().config.set("peerType", "observer");
            }
            write_myid(server.data_dir(), id).map_err(HarnessError::io("writing myid"))?;
            members.push(Member { id, observer, quorum_port: port()?, election_port: port()?, server });
        }
        let lines: Vec<_> =
            members.iter().map(|m| (m.id, m.address(m.quorum_port, m.election_port))).collect();
        for member in &mut members {
            for (id, address) in &lines {
                member.set_address_of(*id, address);
            }
        }
        Ok(Ensemble { members })
    }

    /// Starts the ensemble and waits until every member is serving.
    ///
    /// # Errors
    /// Fails if a member cannot be created or does not start serving.
    pub fn start(self) -> Result<Ensemble, HarnessError> {
        let mut ensemble = self.create()?;
        ensemble.start()?;
        Ok(ensemble)
    }
}

/// A member of a test ensemble. It keeps its directory, ports and id when it restarts or switches between
/// Zabra and ZooKeeper.
#[derive(Debug)]
pub struct Member {
    id: u8,
    observer: bool,
    quorum_port: u16,
    election_port: u16,
    server: ServerProcess,
}

impl Member {
    /// Returns the member's `myid`.
    pub const fn id(&self) -> u8 {
        self.id
    }

    /// Returns whether the member is an observer.
    pub const fn is_observer(&self) -> bool {
        self.observer
    }

    /// Returns the port on which the member accepts learners while it is the leader.
    pub const fn quorum_port(&self) -> u16 {
        self.quorum_port
    }

    /// Returns the leader election port.
    pub const fn election_port(&self) -> u16 {
        self.election_port
    }

    /// Returns the server process.
    pub const fn server(&self) -> &ServerProcess {
        &self.server
    }

    /// Returns the server process mutably, for starting and stopping it.
    pub const fn server_mut(&mut self) -> &mut ServerProcess {
        &mut self.server
    }

    /// Sets the program (Zabra or ZooKeeper) that the member will run the next time it starts.
    pub fn set_program(&mut self, program: Program) {
        self.server.spec_mut().program = program;
    }

    /// Returns the value of this member's `server.N` line, using the given ports. They may be the member's
    /// real ports or those of a proxy in front of it.
    pub fn address(&self, quorum_port: u16, election_port: u16) -> String {
        let role = if self.observer { ":observer" } else { "" };
        format!("127.0.0.1:{quorum_port}:{election_port}{role}")
    }

    /// Sets the address at which this member will contact member `id`. Takes effect the next time this member
    /// starts.
    pub fn set_address_of(&mut self, id: u8, address: &str) {
        self.server.spec_mut().config.set_server(id, address);
    }
}

/// An ensemble whose members are child processes. Dropping it kills them and removes their directories.
#[derive(Debug)]
pub struct Ensemble {
    members: Vec<Member>,
}

impl Ensemble {
    /// Returns all members in id order.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.iter()
    }

    /// Returns all members mutably.
    pub fn members_mut(&mut self) -> impl Iterator<Item = &mut Member> {
        self.members.iter_mut()
    }

    /// Returns the member with this id.
    ///
    /// # Panics
    /// Panics if there is no such member.
    pub fn member(&self, id: u8) -> &Member {
        &self.members[usize::from(id) - 1]
    }

    /// Returns the member with this id mutably.
    ///
    /// # Panics
    /// Panics if there is no such member.
    pub fn member_mut(&mut self, id: u8) -> &mut Member {
        &mut self.members[usize::from(id) - 1]
    }

    /// Returns a member's process.
    ///
    /// # Panics
    /// Panics if there is no such member.
    pub fn server(&self, id: u8) -> &ServerProcess {
        self.member(id).server()
    }

    /// Returns a member's process mutably, for starting and stopping it.
    ///
    /// # Panics
    /// Panics if there is no such member.
    pub fn server_mut(&mut self, id: u8) -> &mut ServerProcess {
        self.member_mut(id).server_mut()
    }

    /// Starts all stopped members and waits until every member is serving.
    ///
    /// # Errors
    /// Fails if a member does not start serving.
    pub fn start(&mut self) -> Result<(), HarnessError> {
        for member in &mut self.members {
            if member.server.pid().is_none() {
                member.server.spawn()?;
            }
        }
        self.wait_serving()
    }

    /// Waits until every running member is serving.
    ///
    /// # Errors
    /// Fails if a member exits or does not start serving in time.
    pub fn wait_serving(&mut self) -> Result<(), HarnessError> {
        let running = self.members.iter_mut().filter(|member| member.server.pid().is_some());
        running.into_iter().try_for_each(|member| member.server.wait_serving())
    }

    /// Returns the id of the running member that reports itself as leader. If any member is paused, this call
    /// blocks for several seconds, until the query to that member times out.
    pub fn leader(&self) -> Option<u8> {
        let mut running = self.members.iter().filter(|member| member.server.pid().is_some());
        running.find(|member| member.server.mode().as_deref() == Some("leader")).map(Member::id)
    }

    /// Waits until a member is the leader and returns its id.
    ///
    /// # Errors
    /// Fails if no leader is elected in time.
    pub fn wait_leader(&self) -> Result<u8, HarnessError> {
        let deadline = Instant::now() + ELECTION_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(leader) = self.leader() {
                return Ok(leader);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        let tails = self.members.iter().map(|m| format!("--- {}\n{}\n", m.id, m.server.log_tail(20)));
        Err(HarnessError::Server {
            what: format!("no leader after {ELECTION_TIMEOUT:?}"),
            log: tails.collect(),
        })
    }
}
