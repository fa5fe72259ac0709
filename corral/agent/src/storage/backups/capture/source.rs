//! The steps of a capture on each kind of storage.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use corral_model::{Capture, CapturedDisk, Disk, DiskId, Instance, Original};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::part::{Marks, Part, bitmap_name, snapshot_name};
use crate::error::Error;
use crate::shared::process::Process;
use crate::storage::backends::guests::OpenGuest;
use crate::storage::backends::storage_host::exports::{BackupJob, BackupState, Exports};
use crate::storage::backends::storage_host::qmp::Qmp;
use crate::storage::sandbox::{Access, Sandbox};
use crate::storage::work::context::TaskContext;
use crate::storage::work::files::existing;
use crate::storage::work::partial::Partial;
use crate::storage::work::pool::TaskPool;
use crate::storage::work::progress::Progress;
use crate::storage::work::qemu_img::{Input, MIB, incomplete_copy};

/// How often the progress of the daemon's jobs is read.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The number of bytes that one byte of a qcow2 file's tables describes, rounded down.
const BYTES_PER_TABLE_BYTE: u64 = 4096;

/// The software that captures some disks in one operation.
#[derive(Debug)]
pub(super) enum Source {
    /// Files that `qemu-storage-daemon` opens: those of a storage host, or those of a stopped VM in a private daemon.
    Daemon {
        server: Exports,
        /// The empty files for the copies. A private daemon sees only the files that existed when it started.
        targets: Mutex<Vec<Partial>>,
        _process: Option<Box<Process>>,
    },
    /// Files that a running VM has open.
    Guest(Box<dyn OpenGuest>),
    /// One disk in a Ceph pool, and the VM instance on this host that uses it.
    Ceph(Box<dyn TaskPool>, Option<Box<dyn OpenGuest>>),
}

/// Splits disks into the groups that one source each can capture: this agent's files first, and then each Ceph disk.
pub(super) fn split<T: Copy>(context: &TaskContext, items: &[T], disk: impl Fn(T) -> Disk) -> Vec<Vec<T>> {
    let is_file = |item: &T| disk(*item).location == context.location;
    let (files, others): (Vec<T>, Vec<T>) = items.iter().copied().partition(is_file);
    let groups = std::iter::once(files).chain(others.into_iter().map(|item| vec![item]));
    groups.filter(|group| !group.is_empty()).collect()
}

impl Source {
    /// Returns the source for one of the groups of [`split`]. `copies` is the number of disks that will be staged.
    pub(super) async fn open(
        context: &TaskContext,
        disks: &[Disk],
        guest: Option<Instance>,
        copies: usize,
    ) -> Result<Self, Error> {
        let guest = match guest {
            Some(guest) => Some(context.guests()?.open(guest).await?),
            None => None,
        };
        if let Some(&disk) = disks.iter().find(|disk| disk.location != context.location) {
            return Ok(Self::Ceph(context.pool(disk).await?, guest));
        }
        match (&context.server, guest) {
            (Some(server), _) => {
                Ok(Self::Daemon { server: server.clone(), targets: Mutex::default(), _process: None })
            }
            (None, Some(guest)) => Ok(Self::Guest(guest)),
            (None, None) => {
                let mut sandbox = Sandbox::default();
                for &disk in disks {
                    let file = context.settled(Original::Disk(disk)).await?;
                    sandbox.image(&Input::qcow2(&file).0, Access::Write)?;
                }
                Self::private_daemon(context, sandbox, copies).await
            }
        }
    }

    /// Starts a daemon that only this process can reach, and that ends with the source. Unlike `qemu-img`, the daemon
    /// can copy the clusters that a bitmap marks.
    async fn private_daemon(
        context: &TaskContext,
        mut sandbox: Sandbox,
        copies: usize,
    ) -> Result<Self, Error> {
        let targets = (0..copies).map(|_| context.partial()).collect::<Result<Vec<_>, _>>()?;
        for target in &targets {
            sandbox.file(target.path(), Access::Write)?;
        }
        let (process, stream) = context.disks.tools.qemu.start_daemon(&sandbox, &context.programs).await?;
        let server = Exports::private(Qmp::negotiate(stream).await?);
        Ok(Self::Daemon { server, targets: targets.into(), _process: process.map(Box::new) })
    }

    /// Prepares the copy of a disk, and decides whether it is an increment.
    pub(super) async fn stage(&self, context: &TaskContext, captured: CapturedDisk) -> Result<Part, Error> {
        let disk = captured.disk.id;
        let (file, bitmap) = (context.disks.disk(disk), captured.parent.map(bitmap_name));
        let (size_mib, target, changed) = match self {
            Self::Daemon { server, targets, .. } => {
                let size_mib = context.size_mib(&existing(file.clone())?).await?;
                let target = targets.lock().pop().map_or_else(|| context.partial(), Ok)?;
                context.qemu().create(target.path(), size_mib, None).await?;
                server.prepare_backup(disk, &file, target.path()).await?;
                let changed = match bitmap.clone() {
                    Some(bitmap) => server.changed_bytes(disk, &file, bitmap).await?,
                    None => None,
                };
                (size_mib, target, changed)
            }
            Self::Guest(guest) => {
                let size_mib = guest.size(disk).await?.div_ceil(MIB);
                let changed = match &bitmap {
                    Some(bitmap) => guest.changed_bytes(disk, bitmap).await?,
                    None => None,
                };
                (size_mib, context.blank(size_mib).await?, changed)
            }
            Self::Ceph(pool, _) => return stage_on_ceph(context, &**pool, captured).await,
        };
        let tables = size_mib * MIB / BYTES_PER_TABLE_BYTE;
        let estimate = MIB
            + match changed {
                // A bitmap also marks discarded ranges, which need no space.
                Some(changed) => changed.min(allocated_bytes(&file)) + changed.min(tables),
                // Measuring can fail while a guest changes the file.
                None => {
                    context.qemu().measure(&file).await.unwrap_or_else(|_| allocated_bytes(&file)) + tables
                }
            };
        target.reserve(estimate).await?;
        Ok(Part { captured, size_mib, since: changed.and(bitmap), target: Some(target), estimate })
    }

    /// Fixes the contents of the copies, and adds the marks of the capture's backup.
    pub(super) async fn fix_point_in_time(
        &self,
        context: &TaskContext,
        capture: &Capture,
        parts: &[Part],
    ) -> Result<(), Error> {
        let bitmap = capture.backup.map(bitmap_name);
        match self {
            Self::Daemon { server, .. } => {
                let job = |part: &Part| BackupJob {
                    disk: part.disk(),
                    file: context.disks.disk(part.disk()),
                    since: part.since.clone(),
                };
                server.start_backups(parts.iter().map(job).collect(), bitmap).await
            }
            Self::Guest(guest) => {
                let disks: Vec<_> = parts
                    .iter()
                    .filter_map(|part| Some((part.disk(), part.target.as_ref()?.path(), part.since.clone())))
                    .collect();
                guest.begin_backup(disks, bitmap.as_deref()).await
            }
            Self::Ceph(pool, guest) => {
                for part in parts {
                    if let Some(guest) = guest {
                        // Ceph takes the snapshot through the client that has the disk open, which must be alive.
                        guest.size(part.disk()).await?;
                    }
                    pool.create_backup_snapshot(
                        part.disk(),
                        &rbd_snapshot(capture, part.captured)?,
                        guest.is_some(),
                    )
                    .await?;
                }
                Ok(())
            }
        }
    }

    /// Waits until the targets hold the copies.
    pub(super) async fn copy(
        &self,
        context: &TaskContext,
        capture: &Capture,
        parts: &[Part],
        progress: &Progress,
    ) -> Result<(), Error> {
        match self {
            Self::Daemon { server, .. } => {
                check_increments(context, parts, finish_jobs(server, parts, progress).await?).await
            }
            Self::Guest(guest) => {
                let copied = guest.finish_backup(&|done, total| progress.set(done, total)).await?;
                check_increments(context, parts, copied).await
            }
            Self::Ceph(pool, _) => {
                for part in parts {
                    let Some(target) = &part.target else { continue };
                    let (snapshot, target) =
                        (rbd_snapshot(capture, part.captured)?, Input::qcow2(target.path()));
                    let (from, to) = ((part.disk(), &*snapshot), (&context.qemu(), target));
                    pool.copy_snapshot(from, part.since.as_deref(), to, progress).await?;
                }
                Ok(())
            }
        }
    }

    /// Aborts the copies of these disks unless they have ended, and closes their targets.
    pub(super) async fn end(&self, disks: &[Disk]) -> Result<(), Error> {
        match self {
            Self::Daemon { server, .. } => {
                let mut result = Ok(());
                for disk in disks {
                    result = result.and(server.end_backup(disk.id).await);
                }
                result
            }
            Self::Guest(guest) => guest.abort_backup().await,
            Self::Ceph(..) => Ok(()),
        }
    }

    /// Removes the chosen marks of each disk.
    pub(super) async fn remove_marks(
        &self,
        context: &TaskContext,
        disks: &[(Disk, Marks)],
    ) -> Result<(), Error> {
        match self {
            Self::Daemon { server, .. } => {
                for &(disk, marks) in disks {
                    let file = existing(context.disks.disk(disk.id))?;
                    server.remove_bitmaps(disk.id, &file, move |name| marks.includes(name)).await?;
                }
            }
            Self::Guest(guest) => {
                // libvirt knows the bitmaps that were added since the VM's start, and the files list the older ones.
                let checkpoints = guest.checkpoints().await?;
                let mut unwanted = BTreeMap::<String, BTreeSet<DiskId>>::new();
                for &(disk, marks) in disks {
                    let mut names =
                        context.qemu().bitmaps(&context.disks.disk(disk.id)).await.unwrap_or_default();
                    names.extend_from_slice(&checkpoints);
                    // A cleanup that was interrupted can leave a bitmap that is in neither list.
                    if let Marks::Of(backup) = marks {
                        names.push(bitmap_name(backup));
                    }
                    for name in names.into_iter().filter(|name| marks.includes(name)) {
                        unwanted.entry(name).or_default().insert(disk.id);
                    }
                }
                for (name, disks) in &unwanted {
                    guest.remove_bitmap(name, disks).await?;
                }
            }
            Self::Ceph(pool, _) => {
                for &(disk, marks) in disks {
                    for name in pool.snapshots(disk.id).await? {
                        if marks.includes(&name) {
                            pool.remove_backup_snapshot(disk.id, &name).await?;
                        }
                    }
                }
            }
        }
        Ok(())
    }
}

/// Waits until the daemon has copied all disks and closed their targets. Returns the number of bytes that it copied.
async fn finish_jobs(server: &Exports, parts: &[Part], progress: &Progress) -> Result<u64, Error> {
    let (mut running, mut copied) = (Vec::from_iter(parts), 0);
    loop {
        let mut percents = 0;
        for part in std::mem::take(&mut running) {
            match server.poll_backup(part.disk()).await? {
                BackupState::Running { done, total } => {
                    percents += done / total.div_ceil(100).max(1);
                    running.push(part);
                }
                BackupState::Completed { total } => copied += total,
            }
        }
        progress.set(percents + 100 * (parts.len() - running.len()) as u64, 100 * parts.len() as u64);
        if running.is_empty() {
            return Ok(copied);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Fails unless the targets define as many bytes as the backup jobs have copied.
///
/// QEMU does not report a failure to write a target's tables. The entries of zeroed clusters are then lost without a
/// trace in the file, and an increment would restore its parent's data there. A full copy has no parent.
async fn check_increments(context: &TaskContext, parts: &[Part], copied: u64) -> Result<(), Error> {
    let mut defined = 0;
    for part in parts {
        defined += match (&part.since, &part.target) {
            (Some(_), Some(target)) => context.qemu().defined_bytes(target.path()).await?,
            _ => part.size_mib * MIB,
        };
    }
    if defined < copied { Err(incomplete_copy()) } else { Ok(()) }
}

/// The guest's writes never wait for this copy, so it needs no reserved space.
async fn stage_on_ceph(
    context: &TaskContext,
    pool: &dyn TaskPool,
    captured: CapturedDisk,
) -> Result<Part, Error> {
    let disk = captured.disk.id;
    let size_mib = pool.live_size_mib(disk).await?;
    if captured.snapshot.is_some() {
        return Ok(Part { captured, size_mib, since: None, target: None, estimate: 0 });
    }
    let since = match captured.parent {
        Some(parent) => pool.find_mark(disk, parent).await?,
        None => None,
    };
    let data = pool.changed_bytes(disk, since.as_deref()).await?.min(size_mib * MIB);
    let estimate = MIB + data + data.min(size_mib * MIB / BYTES_PER_TABLE_BYTE);
    Ok(Part { captured, size_mib, since, target: Some(context.blank(size_mib).await?), estimate })
}

/// Returns the name of the RBD snapshot that captures a disk.
fn rbd_snapshot(capture: &Capture, captured: CapturedDisk) -> Result<String, Error> {
    let for_backup = || capture.backup.map(|backup| snapshot_name(backup, capture.id));
    let name = captured.snapshot.map(|id| id.to_string()).or_else(for_backup);
    name.ok_or_else(|| Error::Storage("the capture is for neither a backup nor a snapshot".into()))
}

fn allocated_bytes(file: &Path) -> u64 {
    std::fs::metadata(file).map_or(0, |about| about.blocks() * 512)
}
