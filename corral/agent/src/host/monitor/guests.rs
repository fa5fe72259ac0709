//! Reads the counters of the VMs that an agent runs.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use corral_model::{HostId, HostReading, TrafficCounters, VmId, VmReading, ZoneId, path};
use corral_store::{StateCache, Store};
use futures_util::future::BoxFuture;

use super::machine;
use crate::compute::Meter;
use crate::libvirt::connection::LibvirtOptions;
use crate::network::NetworkHandle;

/// The parts of an agent from which a [`Monitor`](super::Monitor) reads the counters of VMs.
#[derive(Debug)]
pub struct GuestSource {
    pub(super) zone: ZoneId,
    pub(super) host: HostId,
    pub(super) store: Store,
    pub(super) cache: StateCache,
    pub(super) network: NetworkHandle,
    counters: Arc<dyn Counters>,
}

impl GuestSource {
    pub(crate) fn new(
        (zone, host): (ZoneId, HostId),
        (store, cache): (Store, StateCache),
        network: NetworkHandle,
        counters: Arc<dyn Counters>,
    ) -> Self {
        Self { zone, host, store, cache, network, counters }
    }

    /// Returns `None` if the hypervisor does not answer.
    pub(super) async fn read(&self) -> Option<BTreeMap<VmId, VmReading>> {
        self.counters.vms(self).await
    }

    pub(super) fn read_host(&self) -> Option<HostReading> {
        self.counters.host(self)
    }

    /// Answers the API's queries for the current usage of this host's VMs, until an error occurs.
    pub(crate) async fn serve_queries(&self) -> corral_store::Error {
        self.counters.serve_queries(self).await
    }
}

/// The measurements of a host and its VMs.
pub(crate) trait Counters: Debug + Send + Sync {
    fn vms<'a>(&'a self, source: &'a GuestSource) -> BoxFuture<'a, Option<BTreeMap<VmId, VmReading>>>;

    fn host(&self, source: &GuestSource) -> Option<HostReading>;

    fn serve_queries<'a>(&'a self, source: &'a GuestSource) -> BoxFuture<'a, corral_store::Error>;
}

/// The counters of libvirt and the kernel.
#[derive(Debug)]
pub(crate) struct LibvirtCounters {
    for_samples: Meter,
    for_queries: Meter,
}

impl LibvirtCounters {
    pub(crate) fn new(options: &LibvirtOptions) -> Self {
        Self { for_samples: Meter::new(options.clone()), for_queries: Meter::new(options.clone()) }
    }
}

impl Counters for LibvirtCounters {
    fn vms<'a>(&'a self, source: &'a GuestSource) -> BoxFuture<'a, Option<BTreeMap<VmId, VmReading>>> {
        Box::pin(async move {
            let plan = source.cache.world().hosts.get(&source.host)?.plan.as_ref()?.record.clone();
            let (counters, traffic) =
                tokio::join!(self.for_samples.counters(), source.network.traffic(&plan.network));
            let mut vms = counters
                .inspect_err(|error| tracing::debug!(%error, "failed to read the counters of VMs"))
                .ok()?;
            // Another cloud may use the same libvirt.
            vms.retain(|id, _| plan.guests.contains_key(id));
            for (id, (received, sent)) in traffic {
                vms.entry(id).and_modify(|vm| vm.network = Some(TrafficCounters { received, sent }));
            }
            Some(vms)
        })
    }

    fn host(&self, _: &GuestSource) -> Option<HostReading> {
        machine::read()
    }

    fn serve_queries<'a>(&'a self, source: &'a GuestSource) -> BoxFuture<'a, corral_store::Error> {
        let GuestSource { zone, host, store, cache, network, .. } = source;
        let measure = move || async move {
            let plan =
                cache.world().hosts.get(host).and_then(|host| Some(host.plan.as_ref()?.network.clone()));
            self.for_queries.read(&network.traffic(&plan.unwrap_or_default()).await).await
        };
        Box::pin(async move { store.serve_queries(&path::usage_queries(*zone, *host), measure).await })
    }
}
