//! Ensemble membership settings.

use std::path::PathBuf;

use zabra_types::{Members, PeerRole, ServerId};

/// Whether the server is standalone or an ensemble member. Mirrors `QuorumPeerConfig.isDistributed`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mode {
    /// A standalone server: there is no `server.N` line, or only one and `standaloneEnabled` is true.
    Standalone,
    /// A member of an ensemble.
    Ensemble(Box<Ensemble>),
}

/// The ensemble configuration at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ensemble {
    /// This server's id (`myid`), which is one of `members`.
    pub id: ServerId,
    /// Ticks that a learner may take to connect and synchronize (`initLimit`); never 0.
    pub init_limit_ticks: u32,
    /// Ticks that a learner may fall behind (`syncLimit`); never 0.
    pub sync_limit_ticks: u32,
    /// The time, in ticks, that a learner may take to connect (`connectToLearnerMasterLimit`). If `None`,
    /// `init_limit_ticks` is used.
    pub connect_limit_ticks: Option<u32>,
    /// The members at startup. At run time, the Zab peer tracks the current members.
    pub members: Members,
    /// The members proposed by a reconfig that was pending when the server stopped (`<config>.dynamic.next`).
    pub proposed_members: Option<Members>,
    /// The file that the members were read from, if not the main one (`dynamicConfigFile`).
    pub dynamic_file: Option<PathBuf>,
}

impl Ensemble {
    /// Returns the role in this server's `server.N` line, which overrides `peerType`.
    pub fn role(&self) -> PeerRole {
        self.members.role(self.id).unwrap_or_default()
    }
}
