//! The steps of each phase of a mirror, and their libvirt calls. [`corral_planner::mirror`] decides when they run.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::{Duration, Instant};

use corral_libvirt::{Connection, Domain, Refusal};
use corral_model::{DiskId, SavedMirror, VmId, ZoneId};
use corral_planner::mirror::DiskInUse;
use tokio::time::{sleep, timeout};

use super::durability::FlushHandle;
use super::throttle::{self, CancelThrottle, Throttle};
use crate::error::{Error, Operation};
use crate::libvirt::connection::LibvirtOptions;
use crate::libvirt::xml::{self, CopyState};
use crate::live_disks::define_secrets;
use crate::shared::disk_fence::DiskFence;
use crate::shared::guest::{GuestDisk, Purpose};
use crate::shared::turns::PAUSES;

/// How often the progress of a copy is read.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How often the progress is read while the guest is paused.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The number of bytes that may be left to copy when the guest is paused.
const MAX_BACKLOG: u64 = 16 << 20;

/// How long a copy may make no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// How long pausing the guest, copying its last writes and flushing the new disk may take.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The means with which a host mirrors the disks of running VMs.
pub(crate) trait MirrorDriver: Debug + Send + Sync {
    /// Prepares one phase. Fails unless the mirror's VM instance is running.
    fn connect<'a>(&'a self, vm: VmId, saved: &'a SavedMirror) -> Operation<'a, Box<dyn MirrorStep + 'a>>;
}

/// The work of the phases. Each method returns the disk that the guest uses afterwards. [`QemuStep`] documents them.
pub(crate) trait MirrorStep: Send + Sync {
    fn copy<'a>(
        &'a self,
        target: &'a GuestDisk,
        progress: &'a mut (dyn FnMut(u8) + Send),
    ) -> Operation<'a, (DiskInUse, Option<FlushHandle>)>;

    fn pause(&self, handle: Option<FlushHandle>) -> Operation<'_, DiskInUse>;

    fn pivot(&self) -> Operation<'_, DiskInUse>;

    fn cancel(&self) -> Operation<'_, DiskInUse>;

    fn resume(&self) -> Operation<'_, DiskInUse>;
}

/// The means with which a host mirrors the disks of VMs that run under QEMU.
#[derive(Clone, Debug)]
pub(super) struct QemuMirrors {
    pub(super) options: LibvirtOptions,
    pub(super) zone: ZoneId,
    pub(super) fence: Arc<dyn DiskFence>,
}

/// A libvirt connection for one phase of one mirror.
pub(super) struct QemuStep<'a> {
    driver: &'a QemuMirrors,
    libvirt: Connection,
    vm: VmId,
    saved: &'a SavedMirror,
    domain: Domain,
    device: String,
}

impl MirrorDriver for QemuMirrors {
    fn connect<'a>(&'a self, vm: VmId, saved: &'a SavedMirror) -> Operation<'a, Box<dyn MirrorStep + 'a>> {
        Box::pin(async move {
            let step = QemuStep {
                driver: self,
                libvirt: self.options.connect().await?,
                vm,
                saved,
                domain: xml::domain_of(vm),
                device: xml::disk_target(saved.mirror.to.device),
            };
            step.state().await?;
            Ok(Box::new(step) as _)
        })
    }
}

impl MirrorStep for QemuStep<'_> {
    fn copy<'a>(
        &'a self,
        target: &'a GuestDisk,
        progress: &'a mut (dyn FnMut(u8) + Send),
    ) -> Operation<'a, (DiskInUse, Option<FlushHandle>)> {
        Box::pin(async move {
            let handle = self.copy(target, progress).await?;
            Ok((if handle.is_some() { DiskInUse::Old } else { DiskInUse::New }, handle))
        })
    }

    fn pause(&self, handle: Option<FlushHandle>) -> Operation<'_, DiskInUse> {
        Box::pin(self.pause(handle))
    }

    fn pivot(&self) -> Operation<'_, DiskInUse> {
        Box::pin(self.pivot())
    }

    fn cancel(&self) -> Operation<'_, DiskInUse> {
        Box::pin(self.cancel())
    }

    fn resume(&self) -> Operation<'_, DiskInUse> {
        Box::pin(self.resume())
    }
}

impl QemuStep<'_> {
    /// Copies the disk to `target` until the copy has caught up. Returns `None` if the guest already uses `target`.
    pub(super) async fn copy(
        &self,
        target: &GuestDisk,
        progress: impl FnMut(u8),
    ) -> Result<Option<FlushHandle>, Error> {
        // The copy of a killed agent cannot be continued, because its flush handle is gone.
        if self.cancel().await? == DiskInUse::New {
            return Ok(None);
        }
        let handle = timeout(STALL_TIMEOUT, self.begin(target)).await.map_err(|_| stalled())??;
        self.catch_up(progress).await.map(|()| Some(handle))
    }

    /// Waits until the rest of the copy fits into a short pause, and slows the guest down if necessary.
    async fn catch_up(&self, mut progress: impl FnMut(u8)) -> Result<(), Error> {
        let (mut copied, mut since, mut throttle) = (0, Instant::now(), Throttle::default());
        loop {
            let (_, state) = self.state().await?;
            let job = self.libvirt.block_job(&self.domain, &self.device).await?.ok_or_else(failed)?;
            if state == CopyState::Ready && job.total.saturating_sub(job.done) <= MAX_BACKLOG {
                return Ok(());
            }
            if job.done != copied {
                (copied, since) = (job.done, Instant::now());
                progress(percent(job.done, job.total));
            }
            throttle.follow(&self.libvirt, self.source(), job).await?;
            if since.elapsed() > STALL_TIMEOUT {
                return Err(stalled());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    const fn source(&self) -> (VmId, DiskId) {
        (self.vm, self.saved.mirror.from.disk.id)
    }

    async fn begin(&self, target: &GuestDisk) -> Result<FlushHandle, Error> {
        let handle = FlushHandle::open(&target.backend).await;
        let handle = handle
            .map_err(|error| Error::Storage(format!("cannot open the new disk for the copy: {error}")))?;
        let fence = &self.driver.fence;
        let claim = if target.is_on_ceph() { Some(fence.claim(target, Purpose::Open).await?) } else { None };
        define_secrets(&self.libvirt, std::slice::from_ref(target)).await?;
        self.libvirt
            .begin_block_copy(&self.domain, &self.device, &xml::copy_destination(target), false)
            .await?;
        // The guest may keep running, because nothing reads the new disk before the volume is switched to it.
        if let Some(claim) = claim {
            fence.register(target, &claim).await?;
            fence.settle(target, &claim).await?;
        }
        Ok(handle)
    }

    /// Pauses the guest, and checks that the new disk durably holds all of its writes.
    pub(super) async fn pause(&self, handle: Option<FlushHandle>) -> Result<DiskInUse, Error> {
        let handle = handle
            .ok_or_else(|| Error::Storage("Corral was restarted on the VM's host during the move".into()))?;
        // The copy may have fallen behind while the agent waited for the ensemble.
        self.catch_up(|_| ()).await?;
        let pause = async {
            let _turn = PAUSES.enter(self.vm).await;
            self.libvirt.suspend(&self.domain).await?;
            // QEMU copies writes in the background, so a flush before this point would miss the last ones.
            while !self.libvirt.block_job(&self.domain, &self.device).await?.ok_or_else(failed)?.is_ready() {
                sleep(DRAIN_POLL_INTERVAL).await;
            }
            let flushed = handle.flush().await;
            flushed.map_err(|error| Error::Storage(format!("cannot flush the copy of the disk: {error}")))?;
            match self.state().await? {
                (in_use, CopyState::Ready) => Ok(in_use),
                _ => Err(failed()),
            }
        };
        timeout(PAUSE_TIMEOUT, pause).await.map_err(|_| stalled())?
    }

    /// Makes the paused guest use the new disk if that is still possible, and ends the copy in any case.
    pub(super) async fn pivot(&self) -> Result<DiskInUse, Error> {
        let is_paused = self.libvirt.pause_reason(&self.domain).await?.is_some();
        if is_paused && self.state().await?.1 == CopyState::Ready {
            ignore_refusal(self.libvirt.pivot_block_job(&self.domain, &self.device).await)?;
        }
        match self.state().await? {
            (in_use, CopyState::Absent) => Ok(in_use),
            _ => self.cancel().await,
        }
    }

    /// Ends the disk's copy, if there is one, and restores the disk's limits.
    pub(super) async fn cancel(&self) -> Result<DiskInUse, Error> {
        // libvirt serializes changes to a domain, so this call also waits for an abandoned call to finish.
        ignore_refusal(self.libvirt.cancel_block_job(&self.domain, &self.device).await)?;
        self.await_end().await?;
        self.restore_limits().await?;
        match self.state().await? {
            // The next attempt opens the target with the same epoch, which a registered writer would prevent.
            (DiskInUse::Old, CopyState::Absent) => {
                self.driver.fence.abandon(self.saved.mirror.to).map(|()| DiskInUse::Old)
            }
            (in_use, CopyState::Absent) => Ok(in_use),
            _ => Err(Error::Storage("libvirt has not ended an earlier copy of the disk".into())),
        }
    }

    /// Waits until a cancelled copy has ended, which takes as long as its new disk hangs.
    async fn await_end(&self) -> Result<(), Error> {
        let mut throttle = CancelThrottle::default();
        while self.state().await?.1 == CopyState::Ending {
            let job = match self.libvirt.block_job(&self.domain, &self.device).await {
                Ok(job) => job,
                // The copy can end between the two calls.
                refused => ignore_refusal(refused.map(drop)).map(|()| None)?,
            };
            if let Some(rate) = job.and_then(|job| throttle.next_limit(job, Instant::now())) {
                throttle::limit_writes(&self.libvirt, self.source(), rate).await;
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    pub(super) async fn resume(&self) -> Result<DiskInUse, Error> {
        let (in_use, _) = self.state().await?;
        match self.libvirt.resume(&self.domain).await {
            // libvirt refuses if the guest is already running.
            Err(error) if !error.is(Refusal::INVALID_OPERATION) => Err(error.into()),
            _ => self.restore_limits().await.map(|()| in_use),
        }
    }

    async fn restore_limits(&self) -> Result<(), Error> {
        ignore_refusal(self.libvirt.restore_block_limits(&self.domain, &self.device).await)
    }

    /// Reads the disk in use and the state of its copy from the domain's XML.
    async fn state(&self) -> Result<(DiskInUse, CopyState), Error> {
        let stopped = || Error::Storage("the VM stopped during the move".into());
        let description = match self.libvirt.describe(&self.domain).await {
            Err(error) if error.is(Refusal::NO_DOMAIN) => return Err(stopped()),
            description => description?,
        };
        if xml::epoch(&description, self.driver.zone) != Some(self.saved.instance) {
            return Err(stopped());
        }
        let mirror = &self.saved.mirror;
        match xml::copy_state(&description, self.vm, mirror.to.device)? {
            Some((disk, state)) if disk == mirror.from.disk.id => Ok((DiskInUse::Old, state)),
            Some((disk, state)) if disk == mirror.to.disk.id => Ok((DiskInUse::New, state)),
            _ => Err(Error::Storage("the VM does not have the volume's disk open".into())),
        }
    }
}

/// Ignores a refusal by libvirt, because only the domain's XML shows the outcome of a copy. A refusal that is
/// caused by another unfinished call is kept, since that call may still change the XML.
fn ignore_refusal(result: Result<(), corral_libvirt::Error>) -> Result<(), Error> {
    match result {
        Err(corral_libvirt::Error::Refused(refusal)) if refusal.code != Refusal::OPERATION_TIMEOUT => Ok(()),
        result => Ok(result?),
    }
}

/// Returns `done` as a share of `total`, from 0 to 100.
pub(super) fn percent(done: u64, total: u64) -> u8 {
    (u128::from(done) * 100).checked_div(total.into()).map_or(0, |share| share.min(100) as u8)
}

fn failed() -> Error {
    Error::Storage(
        "QEMU could not copy the disk. Check that the destination has free space and is reachable, and that the old \
         disk is readable"
            .into(),
    )
}

fn stalled() -> Error {
    Error::Storage(
        "the copy of the disk made no progress for a minute. Check the old and the new storage".into(),
    )
}
