//! Pods and clusters, which group the hosts of a zone. A pod holds clusters, and a cluster holds hosts.
//!
//! Every zone has a default pod with a default cluster. Their ids are derived from the zone's id, and they get
//! znodes only when an operator changes them.

use alloc::borrow::Cow;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::host::Host;
use crate::id::{ClusterId, HostId, PodId, ZoneId, derive};
use crate::public_address::PublicRange;
use crate::resource::{Directory, plain_resource};
use crate::world::World;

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

    /// Returns whether `host` is selected. `None` matches only the whole zone.
    pub fn has_host(&self, world: &World, host: Option<HostId>) -> bool {
        self.cluster.is_none_or(|cluster| host.and_then(|host| world.cluster_of(host)) == Some(cluster))
            && self.pod.is_none_or(|pod| host.and_then(|host| world.pod_of(host)) == Some(pod))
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

impl World {
    /// Looks up a pod.
    pub fn pod(&self, id: PodId) -> Option<Cow<'_, Pod>> {
        if let Some(stored) = self.pods.get(&id) {
            return Some(Cow::Borrowed(&stored.record));
        }
        (id == PodId::default_of(self.cloud.as_ref()?.zone))
            .then(|| Cow::Owned(Pod { name: DEFAULT_NAME.into(), is_disabled: false, range: None }))
    }

    /// Looks up a cluster.
    pub fn cluster(&self, id: ClusterId) -> Option<Cow<'_, Cluster>> {
        if let Some(stored) = self.clusters.get(&id) {
            return Some(Cow::Borrowed(&stored.record));
        }
        let zone = self.cloud.as_ref()?.zone;
        (id == ClusterId::default_of(zone)).then(|| {
            Cow::Owned(Cluster {
                name: DEFAULT_NAME.into(),
                pod: PodId::default_of(zone),
                is_disabled: false,
            })
        })
    }

    /// Iterates over all pods, the default pod first.
    pub fn all_pods(&self) -> impl Iterator<Item = (PodId, Cow<'_, Pod>)> {
        let default = self.cloud.as_ref().map(|cloud| PodId::default_of(cloud.zone));
        let others = self.pods.keys().copied().filter(move |&id| Some(id) != default);
        default.into_iter().chain(others).filter_map(|id| Some((id, self.pod(id)?)))
    }

    /// Iterates over all clusters, the default cluster first.
    pub fn all_clusters(&self) -> impl Iterator<Item = (ClusterId, Cow<'_, Cluster>)> {
        let default = self.cloud.as_ref().map(|cloud| ClusterId::default_of(cloud.zone));
        let others = self.clusters.keys().copied().filter(move |&id| Some(id) != default);
        default.into_iter().chain(others).filter_map(|id| Some((id, self.cluster(id)?)))
    }

    /// Returns the cluster of a host, or `None` if the host is unknown.
    pub fn cluster_of(&self, host: HostId) -> Option<ClusterId> {
        Some(self.position(self.hosts.spec(host)?)?.1)
    }

    /// Returns the pod of a host, or `None` if the host is unknown.
    pub fn pod_of(&self, host: HostId) -> Option<PodId> {
        Some(self.position(self.hosts.spec(host)?)?.0)
    }

    /// Returns the pod and the cluster of a host record.
    pub fn position(&self, host: &Host) -> Option<(PodId, ClusterId)> {
        let zone = self.cloud.as_ref()?.zone;
        let id = host.cluster.filter(|id| self.clusters.contains_key(id));
        let id = id.unwrap_or(ClusterId::default_of(zone));
        Some((self.clusters.get(&id).map_or(PodId::default_of(zone), |cluster| cluster.pod), id))
    }

    /// Returns whether a host exists, and neither the host nor its cluster or pod is disabled.
    pub fn is_host_enabled(&self, host: HostId) -> bool {
        self.hosts.spec(host).is_some_and(|host| !self.is_disabled(host))
    }

    /// Returns whether a host record, its cluster or its pod is disabled.
    pub fn is_disabled(&self, host: &Host) -> bool {
        host.is_disabled
            || self.position(host).is_some_and(|(pod, cluster)| {
                self.clusters.get(&cluster).is_some_and(|cluster| cluster.is_disabled)
                    || self.pods.get(&pod).is_some_and(|pod| pod.is_disabled)
            })
    }
}
