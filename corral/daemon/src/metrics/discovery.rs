//! The list of hosts for Prometheus's HTTP service discovery.

use std::collections::BTreeMap;

use corral_model::{HostId, PoolId, World};
use serde::{Deserialize, Serialize};

/// A host to scrape, in Prometheus's format.
#[derive(Debug, Serialize, Deserialize)]
pub struct Target {
    /// The host's address and port.
    pub targets: [String; 1],
    /// The labels that Prometheus gives the target.
    pub labels: Labels,
}

/// The labels of a [`Target`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Labels {
    instance: String,
    #[serde(rename = "__meta_corral_host_id")]
    host: HostId,
    /// The kind of port at which the host is listed.
    #[serde(rename = "__meta_corral_port")]
    pub port: PortKind,
}

/// The port on which a host serves its metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PortKind {
    /// The API's port, in a cloud of one host.
    Api,
    /// The metrics port of a host that also serves this list.
    Discovery,
    /// The metrics port of any other host.
    Metrics,
}

/// Lists the hosts that serve metrics. A host that is down stays in the list until it is removed from the
/// cloud, so that Prometheus reports it. `api` is the authority at which the client reached the host `own`.
pub(super) fn targets(world: &World, own: HostId, api: &str) -> Vec<Target> {
    let found = world.members.iter().filter_map(|(&id, entry)| {
        let member = entry.member.as_ref()?;
        let is_used =
            world.hosts.contains_key(&id) || world.pools.contains_key(&PoolId::from_bytes(*id.as_bytes()));
        let (address, port) = match member.metrics {
            _ if !entry.alive && !is_used => return None,
            Some(port) if port.has_discovery => (port.address.to_string(), PortKind::Discovery),
            Some(port) => (port.address.to_string(), PortKind::Metrics),
            None if id == own && member.address.is_none() => (api.to_owned(), PortKind::Api),
            None => return None,
        };
        Some(Target { targets: [address], labels: Labels { instance: member.name.clone(), host: id, port } })
    });
    let mut targets: Vec<_> = found.collect();
    let mut uses = BTreeMap::<_, usize>::new();
    targets.iter().for_each(|target| *uses.entry(target.labels.instance.clone()).or_default() += 1);
    // Hosts with the same name would overwrite each other's series.
    for Target { labels, .. } in targets.iter_mut().filter(|target| uses[&target.labels.instance] > 1) {
        labels.instance += &format!("-{:.8}", labels.host.to_string());
    }
    targets
}
