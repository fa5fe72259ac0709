//! Watches the records of the networks that a host uses, and no others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use corral_model::{HostId, HostNetworkReport, MigrationRole, ZoneId};
use corral_planner::fence::Fence;
use corral_store::{NetworkCache, StateCache, Store};
use tokio::time::sleep;

use super::memory::Memory;
use super::protection::Protection;
use super::view::View;

/// The delay before records that could not be loaded are requested again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Produces the [`View`] of one host.
pub(in crate::network) struct Watcher {
    /// The records that grow with the number of hosts. They have their own cache, so that a change to a network or to
    /// the plan neither copies nor compares them.
    zone: StateCache,
    is_zone_stale: bool,
    networks: NetworkCache,
    /// The revision of `networks` from which the view was built.
    revision: u64,
    fence: Fence,
    memory: Memory,
    view: View,
}

impl Watcher {
    /// Creates a watcher, and waits until it has loaded all records. Until then, a restarted agent leaves the
    /// kernel's network tables unchanged.
    pub(in crate::network) async fn load(store: &Store, zone: ZoneId, host: HostId, memory: &Memory) -> Self {
        memory.await_release().await;
        loop {
            match tokio::try_join!(
                StateCache::of_zone_networking(store, zone),
                NetworkCache::start(store, zone, host)
            ) {
                Ok((zone_cache, networks)) => {
                    let (fence, view) = (Fence::default(), View::new(zone, host));
                    return Self {
                        zone: zone_cache,
                        is_zone_stale: true,
                        networks,
                        revision: 0,
                        fence,
                        memory: memory.clone(),
                        view,
                    };
                }
                Err(error) => tracing::debug!(%error, "failed to load the records of this host's networks"),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Starts again if the cluster state was restored under this process. Until then, the view stays as it was.
    pub(in crate::network) async fn reload_if_restored(&mut self, store: &Store) {
        if !self.memory.is_current() {
            let loaded = Self::load(store, self.view.zone, self.view.host, &self.memory).await;
            *self = Self { fence: std::mem::take(&mut self.fence), ..loaded };
        }
    }

    /// Waits until the view may have changed. This method is cancel safe.
    pub(in crate::network) async fn changed(&mut self) {
        tokio::select! {
            Ok(()) = self.zone.changed() => self.is_zone_stale = true,
            Ok(()) = self.networks.until_newer_than(self.revision) => {}
            () = self.memory.restored() => {}
        }
    }

    /// Returns the current view. Parts that have not changed keep their `Arc`.
    pub(in crate::network) fn view(&mut self) -> &View {
        // In this order, a plan is never combined with older restrictions than were cached when it arrived.
        if self.revision == 0 || self.memory.is_current() {
            self.update_networks();
            self.update_zone();
        }
        &self.view
    }

    fn update_zone(&mut self) {
        let (world, view) = (self.zone.world_and_mark_seen(), &mut self.view);
        if !std::mem::take(&mut self.is_zone_stale) && !world.has_changed() {
            return;
        }
        if let Some(zone) = world.zones.get(&view.zone) {
            view.networking.clone_from(&zone.networking);
        }
        if !view.protection.is_current(&world) {
            view.protection = Protection::new(&world);
        }
        let peers: BTreeMap<_, _> = world.peers.values().flat_map(|page| page.peers.clone()).collect();
        if *view.peers != peers {
            view.peers = Arc::new(peers);
        }
    }

    fn update_networks(&mut self) {
        let (records, view) = (self.networks.records(), &mut self.view);
        let (world, seen) = (&records.world, std::mem::replace(&mut self.revision, records.revision));
        if records.revision == seen {
            return;
        }
        if records.plan_revision > seen {
            let plan = world.hosts.get(&view.host).and_then(|entry| entry.plan.as_ref());
            view.plan = plan.map_or_default(|plan| plan.network.clone());
            view.arrivals = BTreeSet::new();
            for (&vm, guest) in plan.into_iter().flat_map(|plan| &plan.guests) {
                if matches!(guest.duty, Some(MigrationRole::Receive | MigrationRole::TakeOver)) {
                    view.arrivals.insert(vm);
                }
            }
        }
        self.fence.update(world);
        view.networks.retain(|id, _| world.nets.contains_key(id));
        for (id, entry) in records.changed_since(seen) {
            let mut entry = entry.clone();
            self.fence.correct(id, &mut entry);
            if view.networks.get(&id).is_none_or(|known| **known != entry) {
                // The fleet benchmark reads this message.
                let endpoints = || entry.pages.values().map(|page| page.endpoints.len()).sum::<usize>();
                tracing::debug!(network = %id, endpoints = endpoints(), "a network has changed");
                view.networks.insert(id, Arc::new(entry));
            }
        }
        view.newer_gateways = self.fence.newer_gateways();
        view.newer_vms = self.fence.newer_vms();
        let plan = world.hosts.get(&view.host).and_then(|entry| entry.plan.as_deref());
        self.memory.note(plan.filter(|_| records.plan_revision > seen), &view.networks);
    }

    /// Returns a status report that claims the latest network configuration is fully applied. Simulated hosts
    /// send this report, because they have nothing to configure.
    pub(in crate::network) fn all_applied(&self) -> HostNetworkReport {
        HostNetworkReport::all_applied(&self.networks.records().world, &self.view.plan)
    }
}

#[cfg(test)]
mod tests {
    use corral_model::{HostPlan, Peer, PeerPage, PeerPageId, Resource as _, Transaction, path};

    use super::*;

    const ZONE: ZoneId = ZoneId::from_bytes([1; 16]);
    const HOST: HostId = HostId::from_bytes([2; 16]);

    #[tokio::test]
    async fn view_follows_both_the_plan_and_the_peers() {
        let server = zabra_embedded::Server::start().await.unwrap();
        let store = Store::connect(&server.connect_string(), "/corral", "key", Duration::from_secs(10))
            .await
            .unwrap();
        let page = PeerPage::path(ZONE, PeerPageId::from_bytes([0; 16]));
        let znodes = [path::host(ZONE, HOST), path::plan(ZONE, HOST), page.clone()];
        store.create_missing_znodes(path::parents(ZONE).chain(znodes)).await.unwrap();
        let directory = tempfile::tempdir().unwrap();
        let memory = Memory::open(store.clone(), (ZONE, HOST), directory.path());
        let mut watcher = Watcher::load(&store, ZONE, HOST, &memory).await;
        for round in 1..=2_u8 {
            let peers = PeerPage { peers: [(HOST, Peer { address: [192, 0, 2, round].into() })].into() };
            store.commit(&Transaction::default().overwrite(page.clone(), &peers)).await.unwrap();
            if round == 2 {
                // The view must also be current if another event has woken the caller.
                watcher.zone.until(|world| world.peers.values().any(|it| it.record == peers)).await.unwrap();
                assert_eq!(*watcher.view().peers, peers.peers);
            }
            while *watcher.view().peers != peers.peers {
                watcher.changed().await;
            }
            let mut plan = HostPlan::default();
            plan.network.serial = round.into();
            store.commit(&Transaction::default().overwrite(path::plan(ZONE, HOST), &plan)).await.unwrap();
            while watcher.view().plan != plan.network {
                watcher.changed().await;
            }
        }
    }
}
