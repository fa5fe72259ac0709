//! The cache from which an agent programs its host's networks.

use std::collections::{BTreeMap, BTreeSet};

use corral_model::{HostId, NetworkEntry, NetworkId, World, ZoneId, path};
use futures_util::stream::{self, AbortHandle, BoxStream, SelectAll};
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::sync::watch;

use crate::cache::StateCache;
use crate::network_reader::NetworkReader;
use crate::store::{Error, Store};

/// A host's plan (desired state), and the networks listed in that plan.
#[derive(Debug, Default)]
pub struct NetworkRecords {
    /// The records. A network is in [`World::nets`] only while it is completely loaded and has a spec and an
    /// allocation. An agent must leave a planned network alone while it is missing there.
    pub world: World,
    /// A counter that increases with each change.
    pub revision: u64,
    /// The revision at which the plan last changed.
    pub plan_revision: u64,
    /// The revision at which each network last changed. Networks that are still loading are missing.
    network_revisions: BTreeMap<NetworkId, u64>,
}

impl NetworkRecords {
    /// Iterates over the networks that were added or changed after `revision`.
    pub fn changed_since(&self, revision: u64) -> impl Iterator<Item = (NetworkId, &NetworkEntry)> {
        let changed = self.network_revisions.iter().filter(move |(_, last)| **last > revision);
        changed.filter_map(|(id, _)| Some((*id, self.world.nets.get(id)?)))
    }

    fn apply(&mut self, (id, entry): Update) {
        self.revision += 1;
        self.network_revisions.insert(id, self.revision);
        match entry {
            Some(entry) => self.world.nets.insert(id, entry),
            None => self.world.nets.remove(&id),
        };
    }
}

/// The [`NetworkRecords`] of one host, kept in sync with the ensemble.
#[derive(Debug)]
pub struct NetworkCache(watch::Receiver<NetworkRecords>);

impl NetworkCache {
    /// Loads the host's plan and all of its networks, and watches them for changes.
    ///
    /// # Errors
    /// The ensemble cannot be reached.
    pub async fn start(store: &Store, zone: ZoneId, host: HostId) -> Result<Self, Error> {
        // A restarted agent may be connected to a server that lags. It must not undo what it applied earlier.
        store.client().sync("/").await?;
        let mut plan = StateCache::of_subtrees(store, &[&path::plan(zone, host)], false).await?;
        let (output, mut records) = watch::channel(NetworkRecords::default());
        let (readers, updates) = (BTreeMap::new(), SelectAll::new());
        let mut follower = Follower { store: store.clone(), zone, host, output, readers, updates };
        follower.follow_plan(&plan.world_and_mark_seen());
        tokio::spawn(follower.run(plan));
        let is_loaded =
            |it: &NetworkRecords| it.network_revisions.keys().eq(&planned_networks(&it.world, host));
        records.wait_for(is_loaded).await.map_err(|_| zabra_recipes::Error::Closed)?;
        Ok(Self(records))
    }

    /// Borrows the records. Updates are blocked while the borrow is held, so release it quickly.
    pub fn records(&self) -> watch::Ref<'_, NetworkRecords> {
        self.0.borrow()
    }

    /// Waits until the records are newer than `revision`. This method is cancel safe.
    ///
    /// # Errors
    /// The session with the ensemble was closed.
    pub async fn until_newer_than(&mut self, revision: u64) -> Result<(), Error> {
        let newer = self.0.wait_for(|records| records.revision > revision).await;
        newer.map(drop).map_err(|_| zabra_recipes::Error::Closed.into())
    }
}

fn planned_networks(world: &World, host: HostId) -> BTreeSet<NetworkId> {
    let plan = world.hosts.get(&host).and_then(|host| host.plan.as_ref());
    plan.map_or_default(|plan| plan.network.networks.clone())
}

/// The current records of one network.
type Update = (NetworkId, Option<NetworkEntry>);

/// Runs one [`NetworkReader`] for each network in a host's plan, and merges their records.
///
/// The readers share one task. A transaction that changes several networks therefore wakes only one thread, and
/// usually results in one update of the cache.
struct Follower {
    store: Store,
    zone: ZoneId,
    host: HostId,
    output: watch::Sender<NetworkRecords>,
    readers: BTreeMap<NetworkId, AbortHandle>,
    updates: SelectAll<BoxStream<'static, Update>>,
}

impl Follower {
    /// Runs until the [`NetworkCache`] is dropped, or the session is closed.
    async fn run(mut self, mut plan: StateCache) {
        loop {
            tokio::select! {
                changed = plan.changed() => match changed {
                    Ok(()) => self.follow_plan(&plan.world_and_mark_seen()),
                    Err(error) => return tracing::debug!(%error, "stopped watching the host's networks"),
                },
                Some(first) = self.updates.next() => {
                    let ready = std::iter::from_fn(|| self.updates.next().now_or_never()?);
                    let batch: Vec<_> = std::iter::once(first).chain(ready.take(self.readers.len())).collect();
                    self.output.send_modify(|records| batch.into_iter().for_each(|update| records.apply(update)));
                }
                () = self.output.closed() => return,
            }
        }
    }

    /// Publishes the plan in `world`, and starts and stops readers so that exactly its networks are watched.
    fn follow_plan(&mut self, world: &World) {
        let planned = planned_networks(world, self.host);
        self.readers.iter().filter(|(id, _)| !planned.contains(id)).for_each(|(_, reader)| reader.abort());
        self.readers.retain(|id, _| planned.contains(id));
        for &id in &planned {
            self.readers.entry(id).or_insert_with(|| {
                // The box keeps the large reader from being copied for each update.
                let reader = Box::new(NetworkReader::new(self.store.client().clone(), self.zone, id));
                let (updates, handle) = stream::abortable(stream::unfold(reader, next_update));
                self.updates.push(updates.boxed());
                handle
            });
        }
        self.output.send_modify(|records| {
            records.revision += 1;
            records.plan_revision = records.revision;
            records.world.hosts.clone_from(&world.hosts);
            records.world.nets.retain(|id, _| planned.contains(id));
            records.network_revisions.retain(|id, _| planned.contains(id));
        });
    }
}

/// Returns `None` if the session was closed.
async fn next_update(mut reader: Box<NetworkReader>) -> Option<(Update, Box<NetworkReader>)> {
    reader.update().await.then(|| ((reader.id(), reader.entry().cloned()), reader))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corral_model::{HostPlan, NetworkAllocation, NetworkSpec, Notes, Page, Resource as _, Transaction};

    use super::*;

    const ZONE: ZoneId = ZoneId::from_bytes([1; 16]);
    const HOST: HostId = HostId::from_bytes([2; 16]);
    const PAGES: u32 = 200;

    async fn create_network(store: &Store, id: NetworkId) {
        let spec = NetworkSpec {
            name: "back".into(),
            display_text: String::new(),
            account: None,
            role: Default::default(),
            range: "10.1.0.0/16".parse().unwrap(),
            router: [10, 1, 0, 1].into(),
            ipv6: None,
            domain: "back.internal".into(),
            mtu: NetworkSpec::MTU,
            network_rate: None,
            egress_allowed: false,
            deleted: false,
            created_ms: 0,
            notes: Notes::default(),
        };
        let spec = Transaction::default().create(NetworkSpec::path(ZONE, id), &spec);
        let all = (0..PAGES)
            .fold(spec, |all, page| all.create(NetworkSpec::page_path(ZONE, id, page), &Page::default()));
        store.commit(&all).await.unwrap();
    }

    async fn allocate(store: &Store, id: NetworkId) {
        let path = NetworkSpec::status_path(ZONE, id);
        store.commit(&Transaction::default().create(path, &NetworkAllocation::default())).await.unwrap();
    }

    async fn plan(store: &Store, networks: &[NetworkId]) {
        let mut plan = HostPlan::default();
        plan.network.networks.extend(networks);
        store.commit(&Transaction::default().overwrite(path::plan(ZONE, HOST), &plan)).await.unwrap();
    }

    /// Waits until the cache contains exactly `networks`. While waiting, asserts that the cache never exposes
    /// a partially loaded network.
    async fn await_networks(cache: &NetworkCache, networks: &[NetworkId]) {
        let mut records = cache.0.clone();
        let has_them = records.wait_for(|NetworkRecords { world, .. }| {
            assert!(
                world
                    .nets
                    .values()
                    .all(|entry| entry.status.is_some() && entry.pages.len() == PAGES as usize)
            );
            world.nets.keys().eq(networks)
        });
        tokio::time::timeout(Duration::from_secs(60), has_them).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn network_cache_loads_the_networks_that_this_host_needs_and_hides_partly_loaded_ones() {
        let server = zabra_embedded::Server::start().await.unwrap();
        let connect = async || {
            Store::connect(&server.connect_string(), "/corral", "key", Duration::from_secs(10)).await
        };
        let (store, agent) = (connect().await.unwrap(), connect().await.unwrap());
        let host = [path::host(ZONE, HOST), path::plan(ZONE, HOST)];
        store.create_missing_znodes(path::parents(ZONE).chain(host)).await.unwrap();
        let [a, b, c] = [3, 4, 5].map(|number| NetworkId::from_bytes([number; 16]));
        for id in [a, b] {
            create_network(&store, id).await;
            allocate(&store, id).await;
        }
        plan(&store, &[a, c]).await;

        let mut cache = NetworkCache::start(&agent, ZONE, HOST).await.unwrap();
        assert!(cache.records().world.nets.keys().eq(&[a]), "the first state should be complete");
        create_network(&store, c).await;
        for _ in 0..5 {
            plan(&store, &[b, c]).await;
            await_networks(&cache, &[b]).await;
            plan(&store, &[a, c]).await;
            await_networks(&cache, &[a]).await;
        }
        server.expire(agent.client().session_id()).await.unwrap();
        allocate(&store, c).await;
        await_networks(&cache, &[a, c]).await;

        change_page(&store, &mut cache, a).await;

        // A new cache has no reloads in flight, so only the changed network gets a new revision.
        let mut cache = NetworkCache::start(&agent, ZONE, HOST).await.unwrap();
        let before = cache.records().revision;
        change_page(&store, &mut cache, a).await;
        assert!(cache.records().changed_since(before).map(|(id, _)| id).eq([a]));
        assert!(cache.records().plan_revision <= before);

        agent.close().await.unwrap();
        let closed = tokio::time::timeout(Duration::from_secs(60), cache.until_newer_than(u64::MAX)).await;
        assert!(closed.unwrap().is_err());
    }

    async fn change_page(store: &Store, cache: &mut NetworkCache, id: NetworkId) {
        let before = cache.records().world.nets[&id].pages[&7].clone();
        let change =
            Transaction::default().set(NetworkSpec::page_path(ZONE, id, 7), &before, &Page::default());
        store.commit(&change).await.unwrap();
        let reflected = cache.0.wait_for(|records| records.world.reflects(&change));
        tokio::time::timeout(Duration::from_secs(60), reflected).await.unwrap().unwrap();
    }
}
