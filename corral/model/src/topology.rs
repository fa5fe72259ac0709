//! Pods and clusters, which group the hosts of a zone. A pod holds clusters, and a cluster holds hosts.
//!
//! Every zone has a default pod with a default cluster. Their ids are derived from the zone's id, and they get
//! znodes only when an operator changes them.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::id::{ClusterId, PodId, ZoneId, derive};
use crate::public_address::PublicRange;
use crate::resource::{Directory, plain_resource};

plain_resource!(Pod, PodId, Directory::Zone("pods"));
plain_resource!(Cluster, ClusterId, Directory::Zone("clusters"));

/// The initial name of the default pod and the default cluster.
pub(crate) const DEFAULT_NAME: &str = "default";

/// A group of clusters, such as a rack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pod {
    /// The pod's name, unique in its zone.
    pub name: String,
    /// Whether the pod's hosts get no new VMs.
    #[serde(default)]
    pub is_disabled: bool,
    /// The addresses that CloudStack would give to its system VMs. Corral only stores them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub range: Option<PublicRange>,
}

/// A group of hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// The cluster's name, unique in its zone.
    pub name: String,
    /// The pod that holds the cluster.
    pub pod: PodId,
    /// Whether the cluster's hosts get no new VMs.
    #[serde(default)]
    pub is_disabled: bool,
}

/// A selection of hosts by pod and cluster. The default selects all hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Area {
    /// The pod that the hosts must be in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<PodId>,
    /// The cluster that the hosts must be in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterId>,
}

impl Area {
    /// Returns whether neither a pod nor a cluster is required.
    pub const fn is_whole_zone(&self) -> bool {
        self.pod.is_none() && self.cluster.is_none()
    }
}

impl PodId {
    /// Returns the id of a zone's default pod.
    pub const fn default_of(zone: ZoneId) -> Self {
        Self::from_bytes(derive(zone.as_bytes(), 0x10).into_bytes())
    }
}

impl ClusterId {
    /// Returns the id of a zone's default cluster, which new hosts join.
    pub const fn default_of(zone: ZoneId) -> Self {
        Self::from_bytes(derive(zone.as_bytes(), 0x11).into_bytes())
    }
}
