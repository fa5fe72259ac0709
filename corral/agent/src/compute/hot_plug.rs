//! The sequences of libvirt calls that open and close a VM's disks. A guest never runs with a Ceph disk that has
//! not been registered.

use std::sync::Arc;
use std::time::Duration;

use corral_libvirt::{Connection, Domain, Refusal};
use corral_model::{DiskId, Instance, ZoneId};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::writers::Writers;
use crate::error::Error;
use crate::libvirt::hyper_v;
use crate::libvirt::xml;
use crate::live_disks::define_secrets;
use crate::shared::guest::GuestDisk;
use crate::shared::turns::PAUSES;

/// How long a start waits for its turn. After that, the starts ahead of it are probably hung.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection to libvirt for changing the disks of one VM instance.
pub(super) struct HotPlug {
    pub(super) libvirt: Arc<Connection>,
    pub(super) zone: ZoneId,
    pub(super) guest: Instance,
    pub(super) writers: Writers,
}

impl HotPlug {
    /// Starts a VM whose Ceph disks have been claimed. `turns` limits the number of concurrent starts.
    pub(super) async fn start(
        &self,
        description: &str,
        disks: &[GuestDisk],
        turns: &Semaphore,
    ) -> Result<(), Error> {
        let description = hyper_v::fit_to_host(&self.libvirt, description).await?;
        define_secrets(&self.libvirt, disks).await?;
        self.writers.change(self.guest, |writer| writer.is_suspended = true)?;
        let turn = timeout(TURN_TIMEOUT, turns.acquire()).await;
        self.libvirt.create_paused(&description).await?;
        drop(turn);
        match self.writers.register(self.guest, |_| true).await {
            Ok(()) => self.resume().await,
            Err(error) => self.destroy(error).await,
        }
    }

    /// Attaches a disk. A Ceph disk must have been claimed, and the guest is paused until it is registered.
    pub(super) async fn attach(&self, disk: &GuestDisk) -> Result<(), Error> {
        let Some(description) = self.describe().await? else { return Ok(()) };
        let device = xml::hot_plugged_disk(&description, disk)?;
        if !disk.is_on_ceph() {
            return self.attach_device(&device).await;
        }
        let turn = PAUSES.enter(self.guest.vm).await;
        if self.libvirt.pause_reason(&self.domain()).await?.is_some() {
            return Err(Error::Storage("a Ceph volume cannot be attached to a paused VM".into()));
        }
        define_secrets(&self.libvirt, std::slice::from_ref(disk)).await?;
        self.writers.change(self.guest, |writer| writer.is_suspended = true)?;
        self.libvirt.suspend(&self.domain()).await?;
        drop(turn);
        let attached = self.attach_device(&device).await;
        self.finish().await.and(attached)
    }

    async fn attach_device(&self, device: &str) -> Result<(), Error> {
        match self.libvirt.attach_device(&self.domain(), device).await {
            Err(error) if error.to_string().contains("No more available PCI slots") => Err(Error::Storage(
                "the VM has no free PCIe port, because an earlier version of Corral started it; stop and start the VM"
                    .into(),
            )),
            attached => Ok(attached?),
        }
    }

    /// Registers the Ceph disks that QEMU has open, and resumes the guest. If this fails, the guest stays paused
    /// for another attempt, because a paused guest cannot release a disk.
    pub(super) async fn finish(&self) -> Result<(), Error> {
        if self.describe().await?.is_none() {
            return Ok(());
        }
        self.writers.change(self.guest, |writer| writer.is_suspended = true)?;
        let turn = PAUSES.enter(self.guest.vm).await;
        // libvirt serializes changes, so this call also waits for an attach that a killed agent has begun.
        self.libvirt.suspend(&self.domain()).await?;
        drop(turn);
        let Some(description) = self.describe().await? else { return Ok(()) };
        let open = xml::domain_disks(&description, self.guest.vm)?;
        match self.writers.register(self.guest, |id| open.iter().any(|disk| disk.id == id)).await {
            Ok(()) => self.resume().await,
            Err(error @ (Error::Outranked { .. } | Error::UnknownWriter(_))) => self.destroy(error).await,
            Err(error) => Err(error),
        }
    }

    /// Asks the guest to release a disk. Fails unless the disk has left the domain's XML, because libvirt reports
    /// success even if the guest ignores the request.
    pub(super) async fn detach(&self, disk: DiskId) -> Result<(), Error> {
        let Some(device) = self.device(disk).await? else { return Ok(()) };
        let detached = self.libvirt.detach_device(&self.domain(), &device).await;
        if self.device(disk).await?.is_none() {
            return Ok(());
        }
        let detail = detached.err().map_or_default(|error| format!(" ({error})"));
        Err(Error::Storage(format!(
            "the guest has not released the disk{detail}. Check that the guest has booted and supports PCI hot plug, or \
             stop the VM"
        )))
    }

    async fn device(&self, disk: DiskId) -> Result<Option<String>, Error> {
        let Some(description) = self.describe().await? else { return Ok(None) };
        xml::attached_disk(&description, self.guest.vm, disk)
    }

    async fn resume(&self) -> Result<(), Error> {
        self.libvirt.resume(&self.domain()).await.or_else(|error| {
            // libvirt refuses if the guest is already running.
            if error.is(Refusal::INVALID_OPERATION) { Ok(()) } else { Err(error) }
        })?;
        self.writers.change(self.guest, |writer| writer.is_suspended = false)
    }

    /// Powers off a guest that may not run, and returns `reason`.
    async fn destroy(&self, reason: Error) -> Result<(), Error> {
        if let Err(error) = self.libvirt.destroy(&self.domain()).await {
            tracing::warn!(vm = %self.guest.vm, %error, "failed to power off a VM that may not use its Ceph disk");
        }
        Err(reason)
    }

    /// Returns the domain's XML, or `None` if this instance is gone.
    async fn describe(&self) -> Result<Option<String>, Error> {
        match self.libvirt.describe(&self.domain()).await {
            Ok(xml) => Ok((xml::epoch(&xml, self.zone) == Some(self.guest.epoch)).then_some(xml)),
            Err(error) if error.is(Refusal::NO_DOMAIN) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn domain(&self) -> Domain {
        xml::domain_of(self.guest.vm)
    }
}
