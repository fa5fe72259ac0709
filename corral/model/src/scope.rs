//! The parts of a cloud for which a setting can have a value.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::id::{AccountId, ClusterId, DomainId, HostId, PoolId, ScopeId, derive};

/// The part of a cloud to which a value applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// The whole cloud.
    Cloud,
    /// The hosts of one cluster.
    Cluster(ClusterId),
    /// One host.
    Host(HostId),
    /// One storage pool.
    Pool(PoolId),
    /// A domain, with its subdomains and their accounts.
    Domain(DomainId),
    /// One account.
    Account(AccountId),
}

/// The kind of a [`Scope`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScopeKind {
    /// The whole cloud.
    Cloud,
    /// A cluster. Agents do not watch a cluster's values, and read them only when they start a VM.
    Cluster,
    /// A host.
    Host,
    /// A storage pool.
    Pool,
    /// A domain.
    Domain,
    /// An account.
    Account,
}

impl Scope {
    /// Returns the kind of the scope.
    pub const fn kind(self) -> ScopeKind {
        match self {
            Self::Cloud => ScopeKind::Cloud,
            Self::Cluster(_) => ScopeKind::Cluster,
            Self::Host(_) => ScopeKind::Host,
            Self::Pool(_) => ScopeKind::Pool,
            Self::Domain(_) => ScopeKind::Domain,
            Self::Account(_) => ScopeKind::Account,
        }
    }

    /// Returns the id of the resource that the scope stands for, or `None` for the cloud.
    pub fn resource(self) -> Option<Uuid> {
        match self {
            Self::Cloud => None,
            Self::Cluster(id) => Some(id.into()),
            Self::Host(id) => Some(id.into()),
            Self::Pool(id) => Some(id.into()),
            Self::Domain(id) => Some(id.into()),
            Self::Account(id) => Some(id.into()),
        }
    }

    /// Returns the id under which the scope's values and history are stored.
    pub fn id(self) -> ScopeId {
        match self {
            // A storage host and its pool have the same UUID.
            Self::Pool(id) => derive(id.as_bytes(), 0x80).into(),
            _ => self.resource().unwrap_or_default().into(),
        }
    }
}

impl ScopeKind {
    /// All kinds.
    pub const ALL: [Self; 6] =
        [Self::Cloud, Self::Cluster, Self::Host, Self::Pool, Self::Domain, Self::Account];

    /// Returns the name, which appears in messages and in the paths of published settings.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cloud => "cloud",
            Self::Cluster => "cluster",
            Self::Host => "host",
            Self::Pool => "pool",
            Self::Domain => "domain",
            Self::Account => "account",
        }
    }
}
