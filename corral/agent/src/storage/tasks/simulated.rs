//! Tasks for simulated VMs. They run no program. A simulated disk or snapshot is a small file that holds its
//! size in MiB as text, and a simulated Ceph pool stores nothing.

use std::io::ErrorKind;
use std::path::Path;

use corral_model::{DiskSource, Original, SharedExport, Task, TaskResult, Upload};

use super::claims::{original, target};
use crate::error::Error;
use crate::storage::backends::local::disks::create_directory;
use crate::storage::backups::repository;
use crate::storage::images::Images;
use crate::storage::images::import::Import;
use crate::storage::work::context::TaskContext;
use crate::storage::work::files::{existing, find, remove};
use crate::storage::work::qemu_img::MIB;
use crate::storage::work::simulation::{COPY_STEPS, pass_time};

/// The address of a simulated export. The export's name is the size of its data in MiB.
const ADDRESS: &str = "simulated";

/// The size in MiB of every simulated upload.
const UPLOAD_MIB: u64 = 1024;

/// The cluster size of the image that stands for a simulated disk in a download.
const CLUSTER: usize = 1 << 16;

/// The number of clusters in that image: the header, the refcount table, one refcount block and the L1 table.
const CLUSTERS: usize = 4;

/// The simulated storage of one agent.
pub(super) struct Simulation<'a> {
    pub(super) images: &'a Images,
    pub(super) context: &'a TaskContext,
}

impl Simulation<'_> {
    pub(super) async fn run(&self, task: &Task) -> Result<TaskResult, Error> {
        let TaskContext { disks, progress, .. } = self.context;
        pass_time(if is_copy(task) { COPY_STEPS } else { 1 }, progress).await;
        let source_mib = original(task).map_or(Ok(0), |original| self.size_mib(original))?;
        let is_here = target(task).is_some_and(|disk| disk.location == self.context.location);
        let store = |file: &Path, size_mib: u64| {
            let size_mib = if is_here { grow(file, size_mib)? } else { size_mib };
            Ok(TaskResult { size_mib, ..TaskResult::default() })
        };
        let file_bytes = (CLUSTERS * CLUSTER) as u64;
        match task {
            Task::Create { disk, size_mib, source } => {
                let source_mib = match source {
                    DiskSource::Shared(export) => exported_mib(export).unwrap_or(0),
                    DiskSource::Upload(upload) => self.upload(upload).await?,
                    DiskSource::Backup(volume) => repository::simulated_mib(self.context, volume).await?,
                    _ => source_mib,
                };
                store(&disks.disk(disk.id), source_mib.max(*size_mib))
            }
            Task::Grow { disk, size_mib, .. } => {
                self.size_mib(Original::Disk(*disk))?;
                store(&disks.disk(disk.id), *size_mib)
            }
            Task::Snapshot { snapshot, .. } => {
                store(&disks.snapshot(snapshot.id), self.size_mib(Original::Disk(snapshot.disk))?)
            }
            Task::Find { disk, snapshot } if is_here => find(disks, disk.id, *snapshot),
            Task::Delete(disk) | Task::Discard(disk) if is_here => {
                remove(&disks.disk(disk.id)).await.map(|()| TaskResult::default())
            }
            Task::DeleteSnapshot(snapshot) if is_here => {
                remove(&disks.snapshot(snapshot.id)).await.map(|()| TaskResult::default())
            }
            Task::Close { .. }
            | Task::Find { .. }
            | Task::Delete(_)
            | Task::Discard(_)
            | Task::DeleteSnapshot(_) => Ok(TaskResult::default()),
            Task::Capture(_) | Task::Repository(..) => unreachable!("these tasks should simulate themselves"),
            Task::MakeTemplate { .. } => {
                Ok(TaskResult { size_mib: source_mib, file_bytes, ..TaskResult::default() })
            }
            Task::Share(_) | Task::Extract(_) => {
                let export = SharedExport { address: ADDRESS.into(), name: source_mib.to_string() };
                Ok(TaskResult {
                    size_mib: source_mib,
                    file_bytes,
                    export: Some(export),
                    ..TaskResult::default()
                })
            }
        }
    }

    /// Returns the size of a disk or snapshot, or 0 if the size is unknown.
    fn size_mib(&self, original: Original) -> Result<u64, Error> {
        match original {
            Original::Disk(disk) if disk.location == self.context.location => {
                read(&existing(self.context.disks.disk(disk.id))?)
            }
            Original::Snapshot(snapshot) if snapshot.disk.location == self.context.location => {
                read(&existing(self.context.disks.snapshot(snapshot.id))?)
            }
            _ => Ok(0),
        }
    }

    /// Downloads the file and verifies its checksum, as a simulated host does for a template.
    async fn upload(&self, upload: &Upload) -> Result<u64, Error> {
        let partial = self.context.partial()?;
        let import = Import { image: partial.path().into(), is_admin: upload.anywhere };
        self.images
            .fetch_upload(&import, upload, &|done, total| self.context.progress.set(done, total))
            .await?;
        Ok(UPLOAD_MIB)
    }
}

const fn is_copy(task: &Task) -> bool {
    match task {
        Task::Create { source, .. } => !matches!(source, DiskSource::Blank | DiskSource::Template(_)),
        Task::Snapshot { .. } | Task::MakeTemplate { .. } | Task::Extract(_) => true,
        Task::Grow { .. }
        | Task::Close { .. }
        | Task::Find { .. }
        | Task::Delete(_)
        | Task::Discard(_)
        | Task::DeleteSnapshot(_)
        | Task::Capture(_)
        | Task::Repository(..)
        | Task::Share(_) => false,
    }
}

fn read(file: &Path) -> Result<u64, Error> {
    match std::fs::read_to_string(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
        text => Ok(text.map_err(Error::file("reading", file))?.parse().unwrap_or(0)),
    }
}

/// Creates a simulated disk or grows it, and returns its size.
fn grow(file: &Path, size_mib: u64) -> Result<u64, Error> {
    let size_mib = size_mib.max(read(file)?);
    let written = create_directory(file.parent().unwrap_or(file))
        .and_then(|()| std::fs::write(file, size_mib.to_string()));
    written.map(|()| size_mib).map_err(Error::file("writing", file))
}

/// Returns the size in MiB of the data behind a simulated export, or `None` if the export is real.
pub(crate) fn exported_mib(export: &SharedExport) -> Option<u64> {
    export.name.parse().ok().filter(|_| export.address == ADDRESS)
}

/// Returns a valid qcow2 image that reads as zeros. Its size is limited to the 4 TiB that one cluster of L1
/// entries can address.
pub(crate) fn empty_image(size_mib: u64) -> Vec<u8> {
    const L1_ENTRY_MIB: u64 = 512;
    let size_mib = size_mib.clamp(1, L1_ENTRY_MIB * (CLUSTER / 8) as u64);
    let mut image = vec![0; CLUSTERS * CLUSTER];
    let mut put = |offset: usize, bytes: &[u8]| image[offset..offset + bytes.len()].copy_from_slice(bytes);
    let cluster = |number: u64| (number * CLUSTER as u64).to_be_bytes();
    put(0, b"QFI\xfb\0\0\0\x02");
    put(20, &CLUSTER.ilog2().to_be_bytes());
    put(24, &(size_mib * MIB).to_be_bytes());
    put(36, &(size_mib.div_ceil(L1_ENTRY_MIB) as u32).to_be_bytes());
    put(40, &cluster(3));
    put(48, &cluster(1));
    put(56, &1_u32.to_be_bytes());
    put(CLUSTER, &cluster(2));
    put(2 * CLUSTER, &[0, 1].repeat(CLUSTERS));
    image
}
