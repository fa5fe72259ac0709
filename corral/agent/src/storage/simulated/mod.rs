//! The [`StorageTools`] of a simulated host. They run no program and contact no other machine.
//!
//! | Module | Stands in for |
//! |---|---|
//! | `programs` | `qemu-img`, at its command line |
//! | `daemon` | `qemu-storage-daemon`, at its QMP socket |
//! | `guests` | The disks that QEMU has open |
//! | `sources` | The conversion of users' files, the catalog's servers, and other hosts |
//! | `ceph` | A Ceph pool |
//!
//! The stand-in for restic is `backups::repository::simulated`.

mod ceph;
mod daemon;
mod guests;
mod programs;
mod sources;
mod time;

use std::fs::{self, File};
use std::future::ready;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

pub(crate) use self::guests::SimulatedGuests;
use super::backends::local::disks::{DiskTools, replace};
use super::backups::repository::simulated::REPOSITORIES;
use super::images::sources::Sources;
use super::simulated_image as image;
use super::tasks::TaskTools;
use super::tools::{PoolFacts, StorageTools};
use crate::error::Error;
use crate::shared::firmware::{Firmware, Installed, SIGNATURE, SIGNATURE_OFFSET, layout};

/// The capacity of a storage pool, in MiB: 16 TiB.
const POOL_MIB: u64 = 16 << 20;

/// The maximum length of a number of MiB as text.
const TEXT_BYTES_MAX: u64 = 20;

pub(super) const TOOLS: StorageTools = StorageTools {
    disks: DiskTools {
        qemu: &programs::Programs,
        firmware,
        // No guest reads the seed, which takes 1 MiB.
        write_seed: |file, _| {
            File::options().write(true).create(true).truncate(true).mode(0o600).open(file).map(drop)
        },
        prepare_log: |_, _| Ok(()),
    },
    sources: Sources { imports: &sources::AnyFile, peers: &sources::NoNetwork },
    tasks: TaskTools { open_pool: ceph::open, repositories: REPOSITORIES },
    probe: |probe| Box::pin(async move { probe.assume_up() }),
    ceph_problem: || Box::pin(ready(None)),
    restic_problem: || Box::pin(ready(None)),
    describe_pool: |_| Ok(PoolFacts { disk_mib: POOL_MIB, is_pretended: true }),
};

impl StorageTools {
    /// Returns the tools of a simulated host whose data directory is `directory`.
    ///
    /// # Errors
    /// A disk of an earlier release cannot be converted.
    pub fn simulated(directory: &Path) -> Result<Self, Error> {
        for name in ["disks", "disks/snapshots", "volumes", "volumes/snapshots"] {
            for entry in directory.join(name).read_dir().into_iter().flatten().flatten() {
                convert_text(&entry.path()).map_err(Error::file("converting", entry.path()))?;
            }
        }
        Ok(TOOLS)
    }

    /// Makes the tools write whole seed disks and serial logs, for tests whose guests are network namespaces.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_seeds_and_logs(mut self) -> Self {
        self.disks.write_seed = DiskTools::INSTALLED.write_seed;
        self.disks.prepare_log = DiskTools::INSTALLED.prepare_log;
        self
    }
}

/// Replaces a disk of a release up to 0.1.5, which is its size in MiB as text, with an image.
fn convert_text(file: &Path) -> io::Result<()> {
    let is_short = fs::metadata(file).is_ok_and(|about| about.is_file() && about.len() <= TEXT_BYTES_MAX);
    if !is_short || file.extension().is_none_or(|extension| extension != "qcow2") {
        return Ok(());
    }
    let size_mib = String::from_utf8_lossy(&fs::read(file)?).parse().unwrap_or(0);
    replace(file, &image::bytes(size_mib)[..])
}

/// Returns an imaginary UEFI firmware.
pub(crate) fn firmware() -> Vec<Installed> {
    let mut defaults = vec![0xff; 4096];
    defaults[SIGNATURE_OFFSET..][..SIGNATURE.len()].copy_from_slice(SIGNATURE);
    Vec::from_iter(layout(&defaults).map(|layout| Installed {
        firmware: Firmware::default(),
        defaults,
        layout,
    }))
}
