//! Keeps the records that this host has applied in a file. After a restore of the cluster state, it offers them to the
//! controller, and holds the restored networks back until the records have followed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use corral_model::{
    HostId, HostMemory, HostPlan, Lease, NetworkEntry, NetworkId, Resource as _, Timeline, VmId, ZoneId, path,
};
use corral_store::{Error, Store};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::shared::restore_notice::{await_notice, has_controller};
use crate::shared::saved;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The interval at which the memory is compared with the restored records, which other hosts change too.
const COMPARE_INTERVAL: Duration = Duration::from_secs(1);

/// How long an elected controller may take to release the host. Its networks apply no changes meanwhile.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(300);

/// The maximum size of the offer in bytes. It must fit into one znode with the rest of the host's report.
const OFFER_BYTES_MAX: usize = 600_000;

/// The minimum pause between two saves.
const SAVE_PAUSE: Duration = Duration::from_millis(200);

/// The pause after a save, as a multiple of the time that it took. This bounds the cost of large networks.
const SAVE_PAUSE_FACTOR: u32 = 20;

/// A handle to the host's [`HostMemory`].
#[derive(Clone, Debug)]
pub(crate) struct Memory(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    store: Store,
    zone: ZoneId,
    host: HostId,
    file: PathBuf,
    /// The content of the file. The lock is held during a write.
    saved: Mutex<HostMemory>,
    applied: watch::Sender<Applied>,
    progress: watch::Sender<Progress>,
    /// Wakes the network task when the agent has seen a restore first.
    restored: Notify,
    /// Whether the agent has taken the offer for its report. It cannot while the hypervisor is down.
    is_reported: AtomicBool,
}

#[derive(Clone, Debug, Default)]
struct Applied {
    zxid: i64,
    /// `None` until this process has loaded its records.
    plan: Option<Arc<HostPlan>>,
    networks: BTreeMap<NetworkId, Arc<NetworkEntry>>,
    leases: BTreeMap<VmId, Lease>,
}

#[derive(Debug, Default, PartialEq)]
struct Progress {
    /// The ensemble's epoch at the last check for a restore.
    checked: Option<u32>,
    offer: Option<Box<HostMemory>>,
}

impl Memory {
    pub(crate) fn open(store: Store, (zone, host): (ZoneId, HostId), directory: &Path) -> Self {
        let file = directory.join("applied.json");
        let saved: HostMemory = saved::load(&file).unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to read the records that this host has last applied; saving them again");
            HostMemory::default()
        });
        let leases = saved.vms.iter().filter_map(|(&vm, it)| Some((vm, it.lease?))).collect();
        Self(Arc::new(Shared {
            store,
            zone,
            host,
            file,
            saved: Mutex::new(saved),
            applied: watch::Sender::new(Applied { leases, ..Applied::default() }),
            progress: watch::Sender::default(),
            restored: Notify::new(),
            is_reported: AtomicBool::new(false),
        }))
    }

    fn epoch(&self) -> u32 {
        self.0.store.client().last_zxid().epoch().get()
    }

    fn has_checked(&self, progress: &Progress) -> bool {
        progress.checked.is_some_and(|checked| !Timeline::has_jumped(checked, self.epoch()))
    }

    /// Returns whether the cached records may be applied. Otherwise call [`await_release`](Self::await_release).
    pub(in crate::network) fn is_current(&self) -> bool {
        self.has_checked(&self.0.progress.borrow())
    }

    /// Waits until [`is_current`](Self::is_current) may have become false. This method is cancel safe.
    pub(in crate::network) async fn restored(&self) {
        self.0.restored.notified().await;
    }

    /// Waits until it is known whether there is an [`offer`](Self::offer). The controller takes a report without one for
    /// that of a host which knows nothing newer. Returns whether it had to wait.
    pub(crate) async fn await_check(&self) -> bool {
        let is_due = !self.is_current();
        if is_due {
            self.0.restored.notify_one();
            _ = self.0.progress.subscribe().wait_for(|it| self.has_checked(it)).await;
        }
        is_due
    }

    /// Returns the memory for the host's report, until the controller has released the host.
    pub(crate) fn offer(&self) -> Option<Box<HostMemory>> {
        let offer = self.0.progress.borrow().offer.clone();
        self.0.is_reported.store(offer.is_some(), Ordering::Relaxed);
        offer
    }

    /// Returns a receiver that sees each change of the [`offer`](Self::offer).
    pub(in crate::network) fn changes(&self) -> OfferChanges {
        OfferChanges(self.0.progress.subscribe())
    }

    /// Notes the records that the host is about to apply. `plan` is `None` if it has not changed.
    pub(in crate::network) fn note(
        &self,
        plan: Option<&HostPlan>,
        networks: &BTreeMap<NetworkId, Arc<NetworkEntry>>,
    ) {
        self.0.applied.send_modify(|applied| {
            applied.zxid = self.0.store.client().last_zxid().raw();
            applied.plan = plan.cloned().map(Arc::new).or(applied.plan.take());
            applied.networks.clone_from(networks);
        });
    }

    /// Notes the address of a VM in a network that does not span hosts, because no plan has it.
    pub(in crate::network) fn note_lease(&self, vm: VmId, lease: Lease) {
        self.0.applied.send_modify(|applied| _ = applied.leases.insert(vm, lease));
    }

    /// Saves the noted records after each change, in the background so that no VM and no rule waits for the disk.
    pub(in crate::network) async fn keep_saved(self) {
        let (mut changes, mut has_failed) = (self.0.applied.subscribe(), false);
        loop {
            let began = Instant::now();
            let result = self.save().await;
            if let Some(error) = result.as_ref().err().filter(|_| !has_failed) {
                tracing::warn!(
                    error,
                    "failed to save this host's networks, which a restore of the cluster state needs"
                );
            }
            has_failed = result.is_err();
            sleep(SAVE_PAUSE.max(began.elapsed() * SAVE_PAUSE_FACTOR)).await;
            if !has_failed && changes.changed().await.is_err() {
                return;
            }
        }
    }

    pub(in crate::network) async fn save(&self) -> Result<(), String> {
        let shared = self.0.clone();
        let write = move || {
            let mut saved = shared.saved.lock();
            let Applied { zxid, plan, networks, leases } = shared.applied.borrow().clone();
            let Some(plan) = plan else { return Ok(()) };
            let memory = HostMemory::new(zxid, &plan, networks.iter().map(|(&id, it)| (id, &**it)), &leases);
            if memory != *saved {
                saved::store(&shared.file, &memory).map_err(|error| error.to_string())?;
                *saved = memory;
            }
            Ok(())
        };
        spawn_blocking(write).await.map_err(|error| error.to_string())?
    }

    /// Checks whether the cluster state was restored since the host last applied it, and if so, waits until the
    /// controller has released the host.
    pub(in crate::network) async fn await_release(&self) {
        _ = self.save().await;
        let epoch = loop {
            match self.try_release().await {
                Ok(epoch) => break epoch,
                Err(error) => {
                    tracing::debug!(%error, "failed to check whether the cluster state was restored")
                }
            }
            sleep(COMPARE_INTERVAL).await;
        };
        self.publish(Progress { checked: Some(epoch), offer: None });
    }

    fn publish(&self, progress: Progress) {
        if *self.0.progress.borrow() != progress {
            self.0.progress.send_replace(progress);
        }
    }

    /// Returns the ensemble's epoch that it has checked.
    async fn try_release(&self) -> Result<u32, Error> {
        let (store, zone, host) = (&self.0.store, self.0.zone, self.0.host);
        store.client().sync("/").await?;
        let epoch = self.epoch();
        await_notice(store, zone, epoch).await?;
        let timelines = store.read([Timeline::path(zone, zone)]).await?.timelines;
        let memory = self.0.saved.lock().clone();
        if !timelines.get(&zone).and_then(|it| it.point).is_some_and(|it| it.has_replaced(memory.zxid)) {
            return Ok(epoch);
        }
        let networks: Vec<_> = memory.networks.keys().copied().collect();
        let (mut compared, mut offered) = (None::<Instant>, None);
        loop {
            let records = store.read([path::plan(zone, host)]).await?;
            let plan = records.hosts.get(&host).and_then(|it| it.plan.as_ref());
            let plan = plan.map_or_default(|it| it.network.clone());
            if plan.released_zxid == Some(memory.zxid) {
                return Ok(epoch);
            }
            if compared.is_none_or(|at| at.elapsed() >= COMPARE_INTERVAL) {
                if compared.is_none() || plan.followed_zxid != Some(memory.zxid) {
                    let offer =
                        fitted(memory.differences(host, &store.read_networks(zone, &networks).await?));
                    self.publish(Progress { checked: Some(epoch), offer: Some(offer.into()) });
                }
                let is_seen =
                    self.0.is_reported.load(Ordering::Relaxed) && has_controller(store, zone).await?;
                offered = is_seen.then(|| offered.unwrap_or_else(Instant::now));
                compared = Some(Instant::now());
            }
            if offered.is_some_and(|since| since.elapsed() > RELEASE_TIMEOUT) {
                tracing::warn!("the controller has not released this host; applying the restored networks");
                return Ok(epoch);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Sees each change of the [`Memory::offer`].
#[derive(Clone, Debug)]
pub(in crate::network) struct OfferChanges(watch::Receiver<Progress>);

impl OfferChanges {
    /// Waits for the next change. This method is cancel safe.
    pub(in crate::network) async fn next(&mut self) -> Option<()> {
        self.0.changed().await.ok()
    }
}

/// Leaves the largest networks out of an offer that is too large. The controller treats them as unknown to this host.
fn fitted(mut offer: HostMemory) -> HostMemory {
    fn size(value: &impl serde::Serialize) -> usize {
        serde_json::to_vec(value).map_or(0, |json| json.len())
    }
    while size(&offer) > OFFER_BYTES_MAX
        && let Some(id) = offer.networks.iter().max_by_key(|(_, it)| size(it)).map(|(&id, _)| id)
    {
        tracing::warn!(network = %id, "a network has changed too much since the backup; the backup's records apply");
        offer.networks.remove(&id);
    }
    offer
}
