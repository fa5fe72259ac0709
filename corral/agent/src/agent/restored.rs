//! The agent's part in a restore of the cluster state: it waits until the controller has marked the restored plan, and
//! measures the disks that the controller may have to adopt.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use corral_model::{
    DiskId, Epoch, HostId, HostPlan, Instance, Timeline, VmId, VolumeLocation, World, ZoneId, path,
};
use corral_planner::host::{ObservedHost, OpenDisk};
use corral_store::{StateCache, Store};
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::error::Error;
use crate::live_disks::LiveDisks;
use crate::shared::restore_notice;
use crate::storage::backends::ceph::CephPools;

/// How long the hypervisor and Ceph may take to describe a disk. The disk's storage may hang.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The delay before a failed query is repeated.
const QUERY_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The number of disks that are queried at once.
const QUERIES_MAX: usize = 16;

/// The result of the queries about one open disk.
#[derive(Debug)]
struct Answer {
    size_mib: Option<u64>,
    fenced_by: Option<Epoch>,
    /// The time of the next attempt, if a query has failed.
    retry: Option<Instant>,
}

#[derive(Debug)]
pub(crate) struct RestoreWatch {
    store: Store,
    zone: ZoneId,
    host: HostId,
    /// `None` if the VMs are simulated.
    guests: Option<LiveDisks>,
    /// The ensemble's epoch at the last check.
    checked: Option<u32>,
    ceph: CephPools,
    answers: BTreeMap<(VmId, DiskId, Epoch), Answer>,
}

impl RestoreWatch {
    pub(crate) const fn new(
        store: Store,
        (zone, host): (ZoneId, HostId),
        guests: Option<LiveDisks>,
        ceph: CephPools,
    ) -> Self {
        Self { store, zone, host, guests, checked: None, ceph, answers: BTreeMap::new() }
    }

    /// Waits while the cluster state has been restored without a controller having noticed. Returns whether the plan
    /// must be read from `cache` again.
    pub(crate) async fn await_notice(&mut self, cache: &StateCache) -> Result<bool, Error> {
        let epoch = self.store.client().last_zxid().epoch().get();
        if self.checked.is_some_and(|checked| !Timeline::has_jumped(checked, epoch)) {
            return Ok(false);
        }
        let (zone, host) = (self.zone, self.host);
        restore_notice::await_notice(&self.store, zone, epoch).await?;
        // The controller marks the plan before it updates the timeline.
        let version = |world: &World| Some(world.hosts.get(&host)?.plan.as_ref()?.version);
        let marked = version(&self.store.read([path::plan(zone, host)]).await?);
        cache.until(|world| version(world).is_none_or(|cached| Some(cached) >= marked)).await?;
        self.checked = Some(epoch);
        Ok(true)
    }

    /// Adds the sizes of the disks of held and unassigned VMs to `observed`, and the Ceph disks that those VMs have lost.
    pub(crate) async fn measure(&mut self, plan: &HostPlan, observed: &mut ObservedHost) {
        let Some(guests) = &self.guests else { return };
        let (mut earlier, mut due) = (std::mem::take(&mut self.answers), Vec::new());
        for (&vm, guest) in &observed.guests {
            let is_wanted = !plan.guests.contains_key(&vm) || plan.storage.held.contains(&vm);
            let is_idle = !observed.busy.contains(&vm) && !observed.transfers.contains_key(&vm);
            // The controller would take a guest without disks for one that has only its original root disk.
            if is_wanted && !observed.attached.open.contains_key(&vm) {
                observed.busy.insert(vm);
            }
            for &open in observed.attached.open.get(&vm).into_iter().flat_map(BTreeMap::values) {
                let key = (vm, open.disk, open.epoch);
                match earlier.remove(&key) {
                    // A fence is reported until the controller has replaced the instance.
                    Some(it)
                        if it.fenced_by.is_some()
                            || is_wanted && it.retry.is_none_or(|at| Instant::now() < at) =>
                    {
                        self.answers.insert(key, it);
                    }
                    _ if is_wanted && is_idle => due.push((Instance { vm, epoch: guest.epoch }, open)),
                    _ => {}
                }
            }
        }
        for batch in due.chunks(QUERIES_MAX) {
            let answers = join_all(batch.iter().map(|&(guest, open)| self.query(guests, guest, open))).await;
            let keys = batch.iter().map(|(guest, open)| (guest.vm, open.disk, open.epoch));
            self.answers.extend(keys.zip(answers));
        }
        for (&(vm, disk, _), answer) in &self.answers {
            observed.attached.sizes.extend(answer.size_mib.map(|size_mib| (disk, size_mib)));
            observed.attached.fenced.extend(answer.fenced_by.map(|epoch| ((vm, disk), epoch)));
        }
    }

    async fn query(&self, guests: &LiveDisks, guest: Instance, open: OpenDisk) -> Answer {
        let size = timeout(QUERY_TIMEOUT, guests.size_mib(guest, open.disk));
        let (size, fence) = tokio::join!(size, timeout(QUERY_TIMEOUT, self.fenced_by(open)));
        let (size_mib, fence) = (size.ok().and_then(Result::ok), fence.ok().and_then(Result::ok));
        let retry = (size_mib.is_none() || fence.is_none()).then(|| Instant::now() + QUERY_RETRY_DELAY);
        Answer { size_mib, fenced_by: fence.flatten(), retry }
    }

    async fn fenced_by(&self, open: OpenDisk) -> Result<Option<Epoch>, Error> {
        let Some(pool) = open.location.and_then(VolumeLocation::pool) else { return Ok(None) };
        let records = self.store.read([path::pool(self.zone, pool)]).await?;
        let Some(access) = records.pools.spec(pool).and_then(|it| it.ceph.as_ref()) else { return Ok(None) };
        self.ceph.get(pool, &self.store.sealer().opened(access)?)?.fenced_by(open.disk, open.epoch).await
    }
}
