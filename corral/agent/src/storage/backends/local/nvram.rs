//! The UEFI variables of this host's VMs.
//!
//! QEMU keeps a guest's variables in a local file, which lasts as long as one VM instance. The agent fills the file from
//! the cluster state before a start, and saves each change there. A live migration carries the variables with the memory.

mod saver;
mod stored;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use corral_model::{Epoch, Instance, VmId, ZoneId};
use corral_planner::host::ObservedHost;
use corral_store::Store;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::saver::Saver;
pub(crate) use self::stored::Image;
use self::stored::{RESET_ADVICE, Stored};
use crate::error::{Error, unless_missing};
use crate::shared::firmware::{self, Firmware, Installed};
use crate::shared::guest::nvram_file;
use crate::shared::presence::BOOT_ID_PATH;
use crate::shared::saved::Saved;
use crate::storage::backends::local::disks::{Disks, replace};

/// Returns the contents of a VM's flash memory as they were last saved, or `None` if the VM has the firmware's defaults.
pub(in crate::storage) async fn saved_variables(
    store: &Store,
    zone: ZoneId,
    vm: VmId,
) -> Result<Option<Vec<u8>>, Error> {
    Ok(Stored { store: store.clone(), zone }.peek(vm).await?.map(|image| image.bytes))
}

/// The instances whose variables are in this host's files.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Owners {
    /// The kernel's boot id. QEMU never syncs the files, so those of an earlier boot may be torn, or older than the saved
    /// variables.
    boot: String,
    epochs: BTreeMap<VmId, Epoch>,
}

/// Replaces the variables of a stopped VM with the contents of a flash memory, or else with the firmware's defaults.
pub(in crate::storage) async fn restore(
    store: &Store,
    zone: ZoneId,
    vm: VmId,
    bytes: Option<Vec<u8>>,
) -> Result<(), Error> {
    let invalid = || Error::Storage("the UEFI variables to restore are not a variable store".into());
    let image = bytes.map(|bytes| Image::new(bytes).ok_or_else(invalid)).transpose()?;
    Stored { store: store.clone(), zone }.replace(vm, image.as_ref()).await
}

#[derive(Debug)]
pub(in crate::storage) struct Nvram {
    saver: Saver,
    /// The VMs that may have a file.
    vms: BTreeSet<VmId>,
    /// The owners of the files, for an agent that finds that a VM has ended in its absence.
    remembered: Saved<Owners>,
    boot: String,
    /// The owners whose files are saved. It is empty until the first observation of the host.
    owners: watch::Sender<BTreeMap<VmId, Epoch>>,
    /// The saver's task, which ends when this is dropped.
    _task: JoinSet<()>,
}

impl Nvram {
    pub(in crate::storage) fn open(
        directory: &Path,
        disks: Disks,
        store: Store,
        zone: ZoneId,
    ) -> Result<Self, Error> {
        let entries = disks.seed_directory().read_dir().into_iter().flatten().flatten();
        let files = entries.map(|entry| entry.path()).filter(|file| nvram_file(file) == *file);
        let vms = files.filter_map(|file| file.file_stem()?.to_str()?.parse().ok()).collect();
        let boot = std::fs::read_to_string(BOOT_ID_PATH).map_err(Error::file("reading", BOOT_ID_PATH))?;
        let remembered = Saved::open(directory.join("nvram.json"))?;
        let (owners, receiver) = watch::channel(BTreeMap::new());
        let (saver, mut task) =
            (Saver { stored: Stored { store, zone }, disks, owners: receiver }, JoinSet::new());
        task.spawn(saver.clone().run());
        Ok(Self { saver, vms, remembered, boot, owners, _task: task })
    }

    /// Writes the file of a VM that is about to start, and returns the firmware that suits it.
    pub(in crate::storage) async fn prepare_start(&mut self, instance: Instance) -> Result<Firmware, Error> {
        self.release(instance.vm).await?;
        let saved = self.saver.stored.claim(instance).await?;
        let Installed { firmware, defaults, .. } = self.choose_firmware(saved.as_ref())?;
        self.write(instance.vm, &saved.map_or(defaults, |image| image.bytes))?;
        self.set_owner(instance.vm, Some(instance.epoch))?;
        Ok(firmware)
    }

    /// Writes the file of a VM that is about to arrive. The source keeps the claim, because the migration may fail. QEMU
    /// overwrites the file when the VM resumes.
    pub(in crate::storage) async fn prepare_arrival(&mut self, vm: VmId) -> Result<(), Error> {
        self.release(vm).await?;
        self.vms.insert(vm);
        // Without saved variables, only libvirt knows the size of the VM's store, and creates the file.
        let Some(saved) = self.saver.stored.peek(vm).await? else { return Ok(()) };
        self.choose_firmware(Some(&saved))?;
        self.write(vm, &saved.bytes)
    }

    /// Saves and deletes the files of the VMs that have stopped or left. Call it before their end is reported, so that
    /// their next start finds their last changes.
    pub(in crate::storage) async fn observe(&mut self, observed: &ObservedHost) -> Result<(), Error> {
        for vm in self.vms.clone() {
            let result = match observed.guests.get(&vm) {
                Some(guest) if !guest.is_arrival => self.set_owner(vm, Some(guest.epoch)),
                None if !observed.transfers.contains_key(&vm) => self.release(vm).await,
                _ => Ok(()),
            };
            match result {
                Ok(()) => {}
                Err(Error::Store(error)) if !matches!(error, corral_store::Error::DiskFull(_)) => {
                    return Err(error.into());
                }
                // A full disk must not keep the agent from stopping VMs. The next observation tries again.
                Err(error) => tracing::warn!(%vm, %error, "failed to keep a VM's UEFI variables; retrying"),
            }
        }
        Ok(())
    }

    /// Saves and deletes the file of a VM that does not run on this host.
    async fn release(&mut self, vm: VmId) -> Result<(), Error> {
        let remembered = self.remembered.epochs.get(&vm).filter(|_| self.remembered.boot == self.boot);
        let owner = self.owners.borrow().get(&vm).or(remembered).copied();
        if let Some(epoch) = owner {
            self.owners.send_modify(|owners| owners.extend([(vm, epoch)]));
            self.saver.save(Instance { vm, epoch }).await?;
        }
        let file = self.saver.file(vm);
        unless_missing(std::fs::remove_file(&file)).map_err(Error::file("removing", file))?;
        self.set_owner(vm, None)?;
        self.vms.remove(&vm);
        Ok(())
    }

    fn set_owner(&mut self, vm: VmId, epoch: Option<Epoch>) -> Result<(), Error> {
        let set = |epochs: &mut BTreeMap<_, _>| match epoch {
            Some(epoch) => epochs.insert(vm, epoch) != Some(epoch),
            None => epochs.remove(&vm).is_some(),
        };
        self.owners.send_if_modified(set);
        if self.remembered.boot != self.boot {
            self.remembered.change(|it| *it = Owners { boot: self.boot.clone(), epochs: BTreeMap::new() })?;
        }
        if self.remembered.epochs.get(&vm) == epoch.as_ref() {
            return Ok(());
        }
        self.remembered.change(|remembered| {
            set(&mut remembered.epochs);
        })
    }

    fn write(&mut self, vm: VmId, bytes: &[u8]) -> Result<(), Error> {
        self.vms.insert(vm);
        let file = self.saver.file(vm);
        replace(&file, bytes).map_err(Error::file("writing", file))
    }

    /// Returns the preferred firmware among those that can use the saved variables.
    fn choose_firmware(&self, saved: Option<&Image>) -> Result<Installed, Error> {
        let mut installed = (self.saver.disks.tools.firmware)();
        let suits = |firmware: &Installed| saved.is_none_or(|saved| saved.layout == firmware.layout);
        if let Some(index) = installed.iter().position(suits) {
            return Ok(installed.swap_remove(index));
        }
        let layouts: Vec<_> = installed.iter().map(|it| it.layout.as_str()).collect();
        Err(Error::Storage(match saved.filter(|_| !layouts.is_empty()) {
            Some(saved) => format!(
                "the VM's UEFI variables have the layout {}, but the host's firmware has {}; install the OVMF with which the VM last ran, or {RESET_ADVICE}",
                saved.layout,
                layouts.join(" and ")
            ),
            None => firmware::MISSING.into(),
        }))
    }
}
