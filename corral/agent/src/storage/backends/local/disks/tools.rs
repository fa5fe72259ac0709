//! The programs and files of the host from which the files of VMs are made.

use std::io;
use std::path::Path;

use corral_model::Epoch;

use super::{log, private};
use crate::shared::firmware::{self, Installed};
use crate::storage::programs::{InstalledPrograms, QemuPrograms};

/// The means to create disks, and the other files that QEMU opens for a VM.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskTools {
    pub(in crate::storage) qemu: &'static dyn QemuPrograms,
    /// Lists the UEFI firmware, the preferred one first.
    pub(crate) firmware: fn() -> Vec<Installed>,
    pub(in crate::storage) write_seed: fn(&Path, &[u8]) -> io::Result<()>,
    pub(in crate::storage) prepare_log: fn(&Path, Epoch) -> io::Result<()>,
}

impl DiskTools {
    pub(in crate::storage) const INSTALLED: Self = Self {
        qemu: &InstalledPrograms,
        firmware: firmware::installed,
        write_seed: |file, contents| private::replace(file, contents),
        prepare_log: log::prepare,
    };
}
