//! Runs the tasks of captures in the test's own process.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use corral_model::{
    BackupId, Capture, CaptureId, CaptureResult, CaptureTask, CapturedDisk, CopiedDisk, Disk, DiskId, HostId,
    Instance, Manifest, Original, SnapshotId, StoredSnapshot, TaskId, TemplateId, VmId, VolumeLocation,
    ZoneId, path,
};
use corral_store::Store;
use tempfile::TempDir;

use crate::storage::backends::ceph::CephPools;
use crate::storage::backups::capture::Captures;
use crate::storage::backups::capture::scratch::Copies;
use crate::storage::work::context::TaskContext;
use crate::storage::work::progress::Progress;
use crate::storage::work::qemu_img::{Input, MIB};
use crate::{Disks, Exports};

/// The size of the disks that the tests back up.
pub(in crate::storage) const DISK_MIB: u64 = 64;

/// The command that writes the data of the disks' template.
const TEMPLATE: &str = "write -P 0x7e 0 1M";

pub(in crate::storage) fn unique() -> [u8; 16] {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos().to_le_bytes()
}

/// Runs a program that must succeed, and returns its output.
pub(in crate::storage) fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{command:?}: {text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

fn qemu_img(arguments: &str) -> Command {
    let mut command = Command::new("qemu-img");
    command.args(arguments.split(' '));
    command
}

/// Runs one `qemu-io` command on a qcow2 file or an NBD URL.
pub(in crate::storage) fn qemu_io(image: impl AsRef<Path>, command: &str) {
    let format = if image.as_ref().starts_with("nbd:") { "raw" } else { "qcow2" };
    output(Command::new("qemu-io").args(["-d", "unmap", "-f", format, "-c", command]).arg(image.as_ref()));
}

/// The expected contents of a disk, and the files of its backups.
pub(in crate::storage) struct Reference(TempDir);

impl Reference {
    pub(in crate::storage) fn new(size_mib: u64) -> Self {
        let reference = Self(tempfile::tempdir().unwrap());
        output(qemu_img("create -q -f qcow2").arg(reference.image()).arg(format!("{size_mib}M")));
        reference
    }

    fn image(&self) -> PathBuf {
        self.0.path().join("reference")
    }

    pub(in crate::storage) fn apply(&self, command: &str) {
        qemu_io(self.image(), &command.replace("discard", "write -z"));
    }

    pub(in crate::storage) fn assert_equals(&self, image: impl AsRef<Path>) {
        output(qemu_img("compare").arg(self.image()).arg(image.as_ref()));
    }

    /// Keeps the file of a backup, and asserts that it restores the expected contents together with its ancestors.
    pub(in crate::storage) fn add(&self, backup: Option<BackupId>, copy: CopiedDisk, file: &Path) {
        let path = |backup: BackupId| self.0.path().join(backup.to_string());
        let kept = path(backup.unwrap());
        assert_eq!(std::fs::copy(file, &kept).unwrap(), copy.bytes);
        assert!(!output(qemu_img("info").arg(&kept)).contains("backing file"));
        if let Some(parent) = copy.parent {
            output(qemu_img("rebase -u -F qcow2 -b").arg(path(parent)).arg(&kept));
        }
        self.assert_equals(kept);
    }
}

pub(in crate::storage) struct Bench {
    pub(in crate::storage) context: TaskContext,
    pub(in crate::storage) captures: Captures,
    pub(in crate::storage) directory: TempDir,
    _server: zabra_embedded::Server,
}

impl Bench {
    /// Returns a host without running VMs.
    pub(in crate::storage) async fn start() -> Self {
        let (directory, server) =
            (tempfile::tempdir().unwrap(), zabra_embedded::Server::start().await.unwrap());
        let store = Store::connect(&server.connect_string(), "/corral", "key", Duration::from_secs(30))
            .await
            .unwrap();
        let (zone, host) = (ZoneId::from_bytes(unique()), HostId::from_bytes(unique()));
        store.create_missing_znodes(path::parents(zone)).await.unwrap();
        let context = TaskContext {
            task: TaskId::from_bytes(unique()),
            zone,
            location: VolumeLocation::Host(host),
            store,
            disks: Disks::open(directory.path(), crate::StorageTools::INSTALLED.disks).unwrap(),
            server: None,
            guests: None,
            ceph: CephPools::new(host, None),
            open_pool: crate::StorageTools::INSTALLED.tasks.open_pool,
            programs: Default::default(),
            progress: Progress::default(),
        };
        Self { context, captures: Captures::default(), directory, _server: server }
    }

    /// Makes the bench a storage host.
    pub(super) fn serve(&mut self, address: std::net::SocketAddr) -> Exports {
        self.context.server.insert(Exports::at(address, self.directory.path())).clone()
    }

    /// Creates a file that is based on a template.
    pub(super) fn overlay(&self) -> Disk {
        let image = self.context.disks.image(TemplateId::from_bytes(unique()));
        output(qemu_img("create -q -f qcow2").arg(&image).arg("16M"));
        qemu_io(&image, TEMPLATE);
        let id = DiskId::from_bytes(unique());
        let mut create = qemu_img("create -q -f qcow2 -F qcow2 -b");
        output(create.arg(image).arg(self.context.disks.disk(id)).arg(format!("{DISK_MIB}M")));
        Disk { id, location: self.context.location }
    }

    pub(in crate::storage) async fn run(&self, task: CaptureTask) -> Result<CaptureResult, String> {
        let context = TaskContext { task: TaskId::from_bytes(unique()), ..self.context.clone() };
        self.captures.run(context, &task).await.map_err(|error| error.to_string())
    }

    /// Returns the capture for a new backup.
    pub(in crate::storage) fn capture(
        &self,
        disks: &[Disk],
        parent: Option<BackupId>,
        guest: Option<Instance>,
    ) -> Capture {
        Capture {
            id: CaptureId::from_bytes(unique()),
            vm: guest.map_or(VmId::from_bytes([1; 16]), |guest| guest.vm),
            backup: Some(BackupId::from_bytes(unique())),
            disks: disks
                .iter()
                .zip(0..)
                .map(|(&disk, device)| CapturedDisk { device, disk, parent, snapshot: None })
                .collect(),
            guest,
            saves_vm_files: false,
        }
    }

    /// Runs the steps of a capture that have not run yet.
    pub(in crate::storage) async fn back_up(&self, capture: Capture) -> (Capture, Copies) {
        let estimates = self.run(CaptureTask::Stage(capture.clone())).await.unwrap().disks;
        self.run(CaptureTask::PointInTime(capture.clone())).await.unwrap();
        let copies = self.run(CaptureTask::Copy(capture.clone())).await.unwrap().disks;
        assert!(
            copies.iter().all(|(device, copy)| copy.bytes <= estimates[device].bytes),
            "{copies:?} {estimates:?}"
        );
        (capture, copies)
    }

    pub(in crate::storage) async fn settle(&self, capture: &Capture, kept: Option<BackupId>) {
        let disks = capture.disks.iter().map(|captured| (captured.disk, kept)).collect();
        self.run(CaptureTask::Settle { vm: capture.vm, disks, guest: capture.guest }).await.unwrap();
    }

    /// Takes backups and a snapshot of a disk that holds only its template's data, and checks them. `io` runs a command of
    /// `qemu-io` on the disk, and `is_live` says whether it can do so during a copy. Leaves no marks.
    pub(in crate::storage) async fn check_backups(
        &self,
        disk: Disk,
        guest: Option<Instance>,
        is_live: bool,
        io: impl AsyncFn(&str),
    ) {
        let reference = Reference::new(DISK_MIB);
        reference.apply(TEMPLATE);
        let write = async |command: &str| {
            io(command).await;
            reference.apply(command);
        };
        // Each backup is followed by a write of `byte`, right after the point-in-time copy if possible.
        let take = async |capture: &Capture, byte: u8| {
            let late = format!("write -P {byte} 11M 64k");
            let estimate = self.run(CaptureTask::Stage(capture.clone())).await.unwrap().disks[&0];
            self.run(CaptureTask::PointInTime(capture.clone())).await.unwrap();
            if is_live {
                io(&late).await;
            }
            let copy = self.run(CaptureTask::Copy(capture.clone())).await.unwrap().disks[&0];
            assert!(copy.size_mib == DISK_MIB && copy.bytes <= estimate.bytes, "{copy:?} {estimate:?}");
            reference.add(
                capture.backup,
                copy,
                &self.context.disks.capture(capture.id).join(Manifest::disk_file(0)),
            );
            self.captures.clean(&self.context.disks, &CaptureTask::Stage(capture.clone())).await;
            if is_live {
                reference.apply(&late)
            } else {
                write(&late).await
            }
            copy
        };
        let next = |parent| self.capture(&[disk], parent, guest);

        write("write -P 1 8M 4M").await;
        // The estimate is read from the file, so it misses writes whose tables a running QEMU still caches.
        io("flush").await;
        let full = next(Some(BackupId::from_bytes(unique())));
        let copy = take(&full, 2).await;
        assert!(
            copy.parent.is_none() && copy.bytes < 6 * MIB,
            "an unknown parent gives a sparse full copy: {copy:?}"
        );

        for command in ["discard 0 4M", "discard 8M 1M", "write -z 10M 128k", "write -P 3 20480512 512"] {
            write(command).await;
        }
        // This attempt never reaches the repository, so the next one needs its changes too.
        let attempt = next(full.backup);
        take(&attempt, 4).await;
        write("write -P 5 63M 64k").await;
        let increment = Capture { backup: attempt.backup, ..next(full.backup) };
        let copy = take(&increment, 6).await;
        assert!(copy.parent == full.backup && copy.bytes < MIB, "{copy:?}");

        self.settle(&increment, increment.backup).await;
        let cancelled = next(increment.backup);
        self.run(CaptureTask::Stage(cancelled.clone())).await.unwrap();
        self.run(CaptureTask::PointInTime(cancelled.clone())).await.unwrap();
        self.captures.clean(&self.context.disks, &CaptureTask::Stage(cancelled)).await;
        assert_eq!(take(&next(increment.backup), 7).await.parent, increment.backup);
        assert_eq!(take(&next(full.backup), 8).await.parent, None, "the first backup's mark should be gone");

        let id = SnapshotId::from_bytes(unique());
        let disks = vec![CapturedDisk { device: 0, disk, parent: None, snapshot: Some(id) }];
        write("write -P 9 30M 64k").await;
        let stage = CaptureTask::Stage(self.back_up(Capture { backup: None, disks, ..next(None) }).await.0);
        self.captures.clean(&self.context.disks, &stage).await;
        // A restored cluster state repeats the task, which must leave the snapshot as it is.
        let error = self.run(stage.clone()).await.unwrap_err();
        assert!(error.contains("has already taken the snapshot"), "{error}");
        self.captures.clean(&self.context.disks, &stage).await;
        self.settle(&full, None).await;
        let Input(snapshot) = if disk.location == self.context.location {
            Input::qcow2(&self.context.disks.snapshot(id))
        } else {
            let pool = self.context.pool(disk).await.unwrap();
            pool.reader(Original::Snapshot(StoredSnapshot { id, disk })).await.unwrap()
        };
        reference.assert_equals(format!("json:{snapshot}"));
        for directory in [self.context.disks.captures(), self.context.disks.partial_disks()] {
            assert_eq!(directory.read_dir().unwrap().count(), 0, "{}", directory.display());
        }
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        if let Ok(pid) = std::fs::read_to_string(self.directory.path().join("exports.pid")) {
            let _ = zabra_testkit::signal(pid.trim().parse().unwrap(), "KILL");
        }
    }
}
