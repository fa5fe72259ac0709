//! Looks up pods and clusters in the cluster state, including the default ones, which may have no znodes.

use alloc::borrow::Cow;

use crate::host::Host;
use crate::id::{ClusterId, HostId, PodId};
use crate::topology::{Area, Cluster, DEFAULT_NAME, Pod};
use crate::world::World;

impl Area {
    /// Returns whether `host` is selected. `None` matches only the whole zone.
    pub fn has_host(&self, world: &World, host: Option<HostId>) -> bool {
        self.cluster.is_none_or(|cluster| host.and_then(|host| world.cluster_of(host)) == Some(cluster))
            && self.pod.is_none_or(|pod| host.and_then(|host| world.pod_of(host)) == Some(pod))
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

    /// Returns whether a host record, its cluster or its pod is disabled.
    pub fn is_disabled(&self, host: &Host) -> bool {
        host.is_disabled
            || self.position(host).is_some_and(|(pod, cluster)| {
                self.clusters.get(&cluster).is_some_and(|cluster| cluster.is_disabled)
                    || self.pods.get(&pod).is_some_and(|pod| pod.is_disabled)
            })
    }
}
