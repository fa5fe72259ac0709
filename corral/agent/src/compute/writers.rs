//! The progress of each VM instance through the fencing protocol for its Ceph disks.
//!
//! A claim is saved before QEMU opens the disk, and is marked as registered only when the disk is safe to use.
//! A restarted agent therefore knows which guests it must not resume.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use corral_model::{AttachedDisk, DiskId, Epoch, Instance, VmId, ZoneId, path};
use corral_store::Store;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::error::Error;
use crate::shared::disk_fence::{Claim, DiskFence, Pending, Purpose};
use crate::shared::guest::GuestDisk;
use crate::shared::saved::Saved;

/// How far a disk has come in the fencing protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// QEMU may open the disk, but the guest must not run with it.
    Claimed(Claim),
    /// The guest may use the disk.
    Registered(Claim),
    /// The entries of earlier epochs have been removed too.
    Settled,
}

/// The Ceph disks of one VM instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Writer {
    pub(super) epoch: Epoch,
    /// Whether the agent has paused the guest to open a disk, and must resume it.
    pub(super) is_suspended: bool,
    pub(super) disks: BTreeMap<DiskId, (AttachedDisk, Stage)>,
}

impl Writer {
    /// Returns the disks that have been claimed but not registered.
    pub(super) fn unregistered(&self) -> impl Iterator<Item = DiskId> {
        self.disks.iter().filter(|(_, (_, stage))| matches!(stage, Stage::Claimed(_))).map(|(&id, _)| id)
    }
}

/// A handle to the [`Writer`] of each VM on this host.
#[derive(Clone, Debug)]
pub(crate) struct Writers {
    fence: Arc<dyn DiskFence>,
    store: Store,
    zone: ZoneId,
    saved: Arc<Mutex<Saved<BTreeMap<VmId, Writer>>>>,
    /// The VMs with a release in progress. A release must end before the next claim, which may reuse the epoch.
    releasing: watch::Sender<BTreeSet<VmId>>,
    /// The VMs that are waiting for a claim. Removing a VM cancels its claim.
    claiming: watch::Sender<BTreeSet<VmId>>,
    /// The disks that a higher epoch has claimed, with that epoch.
    pub(super) outranked: Arc<Mutex<BTreeMap<DiskId, Epoch>>>,
}

impl Writers {
    pub(super) fn open(
        directory: &Path,
        fence: Arc<dyn DiskFence>,
        store: Store,
        zone: ZoneId,
    ) -> Result<Self, Error> {
        Ok(Self {
            fence,
            store,
            zone,
            saved: Arc::new(Mutex::new(Saved::open(directory.join("writers.json"))?)),
            releasing: watch::Sender::default(),
            claiming: watch::Sender::default(),
            outranked: Arc::default(),
        })
    }

    pub(super) fn all(&self) -> BTreeMap<VmId, Writer> {
        self.saved.lock().clone()
    }

    pub(super) fn of(&self, guest: Instance) -> Option<Writer> {
        self.saved.lock().get(&guest.vm).filter(|writer| writer.epoch == guest.epoch).cloned()
    }

    /// Changes the record of a VM instance, which replaces that of any other instance of the VM.
    pub(super) fn change(&self, guest: Instance, change: impl FnOnce(&mut Writer)) -> Result<(), Error> {
        self.saved.lock().change(|all| {
            let known = all.remove(&guest.vm).filter(|writer| writer.epoch == guest.epoch);
            let mut writer = known.unwrap_or_else(|| Writer { epoch: guest.epoch, ..Writer::default() });
            change(&mut writer);
            all.extend((!writer.disks.is_empty()).then_some((guest.vm, writer)));
        })
    }

    /// Returns an explanation for the user if the VM, which has these disks, is waiting for a claim.
    pub(super) fn explain_claim(&self, vm: VmId, disks: &[AttachedDisk]) -> Option<String> {
        let waiting = "The host is waiting for Ceph to prepare the VM's disks";
        self.claiming.borrow().contains(&vm).then(|| match disks.iter().find_map(|it| self.fence.delay(it.disk.id)) {
            Some(reason) => format!("{waiting}: {reason}."),
            None => format!(
                "{waiting}. The first use of a template copies it into the pool. If this lasts, check Ceph's health."
            ),
        })
    }

    pub(super) fn is_releasing(&self, vm: VmId) -> bool {
        self.releasing.borrow().contains(&vm)
    }

    pub(super) fn cancel_claim(&self, vm: VmId) {
        self.claiming.send_if_modified(|all| all.remove(&vm));
    }

    /// Returns a future that claims the Ceph disks among `disks`, and saves the claims.
    pub(super) fn claim(&self, guest: Instance, disks: Vec<(GuestDisk, Purpose)>) -> Pending<()> {
        let this = self.clone();
        let claiming = Member::of(&self.claiming, guest.vm);
        Box::pin(async move {
            let claims = async {
                let _ = this.releasing.subscribe().wait_for(|all| !all.contains(&guest.vm)).await;
                let steps = disks.iter().filter(|(disk, _)| disk.is_on_ceph());
                let steps = steps.map(|(disk, purpose)| (disk.attached, this.fence.claim(disk, *purpose)));
                this.join(steps.collect()).await
            };
            let claims = tokio::select! {
                claims = claims => claims?,
                () = claiming.removed() => return Err(Error::Storage("the VM was powered off".into())),
            };
            this.change(guest, |writer| {
                let claims = claims.into_iter().map(|(it, claim)| (it.disk.id, (it, Stage::Claimed(claim))));
                writer.disks.extend(claims);
            })
        })
    }

    /// Registers the claimed disks for which `is_open` holds. QEMU must have them open, with the guest paused.
    pub(super) async fn register(
        &self,
        guest: Instance,
        is_open: impl Fn(DiskId) -> bool,
    ) -> Result<(), Error> {
        let mut steps = Vec::new();
        for (id, (attached, stage)) in self.of(guest).unwrap_or_default().disks {
            if let (Stage::Claimed(claim), true) = (stage, is_open(id)) {
                steps.push((attached, self.fence.register(&self.look_up(attached).await?, &claim)));
            }
        }
        let registered = self.join(steps).await?;
        self.change(guest, |writer| {
            for (attached, ()) in registered {
                if let Some((_, stage)) = writer.disks.get_mut(&attached.disk.id)
                    && let Stage::Claimed(claim) = stage
                {
                    *stage = Stage::Registered(claim.clone());
                }
            }
        })
    }

    /// Returns a future that performs the last step for a disk. A failure only leaves old entries in the
    /// register, which the next start removes.
    pub(super) fn settle(&self, attached: AttachedDisk, claim: Claim) -> impl Future<Output = ()> + use<> {
        let this = self.clone();
        async move {
            let settled = async { this.fence.settle(&this.look_up(attached).await?, &claim).await };
            if let Err(error) = settled.await {
                tracing::warn!(disk = %attached.disk.id, %error, "failed to remove old writers of a Ceph disk");
            }
        }
    }

    /// Returns a future that releases disks that QEMU has closed, and then forgets them. Returns `None` while
    /// another release of the VM is in progress. A disk whose release fails is kept for another attempt.
    pub(super) fn release(
        &self,
        guest: Instance,
        disks: Vec<AttachedDisk>,
        in_order: bool,
    ) -> Option<impl Future<Output = ()> + use<>> {
        if self.is_releasing(guest.vm) {
            return None;
        }
        let (this, releasing) = (self.clone(), Member::of(&self.releasing, guest.vm));
        Some(async move {
            let mut steps = JoinSet::new();
            for &attached in &disks {
                let this = this.clone();
                steps.spawn(async move {
                    // A pool that has been removed has nothing to release.
                    if let Some(disk) = this.find(attached).await? {
                        this.fence.release(&disk, in_order).await?;
                    }
                    let forget = |writer: &mut Writer| drop(writer.disks.remove(&attached.disk.id));
                    this.of(guest).map_or(Ok(()), |_| this.change(guest, forget))
                });
            }
            for error in steps.join_all().await.into_iter().filter_map(Result::err) {
                tracing::warn!(vm = %guest.vm, %error, "failed to release a Ceph disk");
            }
            drop(releasing);
        })
    }

    async fn look_up(&self, attached: AttachedDisk) -> Result<GuestDisk, Error> {
        self.find(attached).await?.ok_or_else(Error::records_gone)
    }

    /// Reads the record of a disk's pool, because the saved claims do not contain the key.
    async fn find(&self, attached: AttachedDisk) -> Result<Option<GuestDisk>, Error> {
        let Some(pool) = attached.disk.location.pool() else { return Ok(None) };
        let records = self.store.read([path::pool(self.zone, pool)]).await?;
        let access = records.pools.spec(pool).and_then(|pool| pool.ceph.as_ref());
        let access = access.map(|access| self.store.sealer().opened(access)).transpose()?;
        Ok(access.map(|access| GuestDisk::on_ceph(attached, pool, access)))
    }

    /// Runs one step for several disks at once, until all have succeeded or one has failed.
    async fn join<T: Send + 'static>(
        &self,
        steps: Vec<(AttachedDisk, Pending<T>)>,
    ) -> Result<Vec<(AttachedDisk, T)>, Error> {
        let mut tasks: JoinSet<_> =
            steps.into_iter().map(|(attached, step)| async move { (attached, step.await) }).collect();
        let mut results = Vec::new();
        while let Some(joined) = tasks.join_next().await {
            let (attached, result) = joined.map_err(|error| Error::Storage(error.to_string()))?;
            if let Err(Error::Outranked { disk, epoch }) = result {
                self.outranked.lock().insert(disk, epoch);
            }
            results.push((attached, result?));
        }
        Ok(results)
    }
}

/// Keeps a VM in a shared set until it is dropped.
struct Member(watch::Sender<BTreeSet<VmId>>, VmId);

impl Member {
    fn of(set: &watch::Sender<BTreeSet<VmId>>, vm: VmId) -> Self {
        set.send_if_modified(|all| all.insert(vm));
        Self(set.clone(), vm)
    }

    /// Waits until other code has removed the VM from the set.
    async fn removed(&self) {
        let _ = self.0.subscribe().wait_for(|all| !all.contains(&self.1)).await;
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.0.send_if_modified(|all| all.remove(&self.1));
    }
}
