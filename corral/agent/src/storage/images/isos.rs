//! The parts of the distribution of images that concern only ISOs. Unlike a template, an ISO is needed again by each
//! host on which its VM runs.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use corral_model::{HostId, Template, TemplateId, World, ZoneId};

use super::{FILE, Images, addresses};
use crate::error::Error;
use crate::storage::backends::local::disks::restrict;
use crate::storage::images::fetches::Fetches;
use crate::storage::images::import::status::ImportStatus;

/// The minimum delay before a spare copy that has failed is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(60);

impl Images {
    /// Returns the file of an ISO for QEMU to open, after copying it to this host if necessary.
    pub(crate) async fn medium(&self, iso: TemplateId) -> Result<PathBuf, Error> {
        self.obtain(iso).await?;
        let file = self.disks.iso(iso);
        // This fails once libvirt owns the file, but then an earlier VM has restricted it.
        let _ = restrict(&file);
        Ok(file)
    }

    /// Tries the other sources of an ISO first if the host `origin` is down, as it often is in a failover. Returns
    /// whether one of them has provided the ISO.
    pub(super) async fn copy_in_place_of(
        &self,
        origin: (ZoneId, HostId),
        id: TemplateId,
        iso: &Template,
    ) -> bool {
        let Ok(present) = self.store.read_present(origin.0).await else { return false };
        if present.hosts.contains_key(&origin.1) {
            return false;
        }
        for address in addresses(&present) {
            if self.disks.copy_image(id, true, &address).await.is_ok() {
                return true;
            }
        }
        // Only a checksum shows that the URL still has the same content.
        iso.checksum.is_some()
            && !iso.url.as_stored().starts_with(FILE)
            && self.import_from_source(id, iso, &ImportStatus::default()).await.is_ok()
    }
}

/// The copies that this host keeps of ISOs whose VMs can fail over. Such a VM may run on the host on which its ISO was
/// added, and the only file would then be lost together with the VM.
#[derive(Debug, Default)]
pub(super) struct Spares {
    fetches: Fetches,
    failed: BTreeMap<TemplateId, Instant>,
}

impl Spares {
    /// Begins to copy the missing ISOs of which `host` keeps a spare copy: those of the VMs whose root volumes it stores,
    /// and all of them if it is the first host other than the ISO's origin. `world` has no VMs on a host without the role
    /// `api` or `controller`.
    pub(super) fn update(&mut self, images: &Images, world: &World, host: HostId) {
        self.failed.retain(|_, at| at.elapsed() < RETRY_DELAY);
        let in_pools =
            world.vms.values().filter_map(|vm| Some((vm.spec.as_ref()?.cd, vm.status.as_ref()?.pool?)));
        for (iso, pool) in in_pools.flat_map(|(cd, pool)| cd.isos().map(move |iso| (iso, pool))) {
            let Some(origin) = world.templates.get(&iso).and_then(|it| it.host) else { continue };
            let first = world.hosts.iter().find(|(id, entry)| entry.alive && **id != origin);
            let is_keeper = pool.as_bytes() == host.as_bytes() || first.is_some_and(|(id, _)| *id == host);
            if is_keeper && !images.has(iso) && !self.failed.contains_key(&iso) {
                let images = images.clone();
                self.fetches.begin(iso, async move { images.obtain(iso).await });
            }
        }
    }

    /// Waits until a copy has ended. This is cancel safe.
    pub(super) async fn next(&mut self) {
        if let (iso, Err(error)) = self.fetches.next().await {
            tracing::warn!(%iso, %error, "failed to make a spare copy of an ISO; retrying later");
            self.failed.insert(iso, Instant::now());
        }
    }
}
