//! Decides when a task may start. Tasks on the same data run one after the other, and only a few tasks of each
//! kind run at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corral_model::{
    BackupRepositoryId, CaptureTask, CapturedDisk, Disk, DiskId, DiskSource, Original, RepositoryTask,
    SnapshotId, Task, TaskId, TemplateId, VmId, VolumeLocation,
};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

/// Something that only one task at a time may work on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// A cancelled task may still be cleaning up when the plan lists it again.
    Task(TaskId),
    Disk(DiskId),
    Snapshot(SnapshotId),
    Template(TemplateId),
    /// libvirt runs one backup job for each VM.
    Backup(VmId),
}

/// A class of tasks with its own concurrency limit, so that slow tasks never delay quick ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Fence,
    Quick,
    /// A disk from a template, which is quick unless the image has to be fetched first.
    Clone,
    /// A snapshot, which is quick on Ceph and a copy elsewhere.
    Snapshot,
    Copy,
    /// The removal of the dirty bitmaps and RBD snapshots of old backups.
    Settle,
    /// A download from a server that the user chose, and that may be arbitrarily slow.
    Upload {
        is_admin: bool,
    },
    /// An upload to a repository.
    Store(BackupRepositoryId),
    /// A disk from a backup.
    Restore(BackupRepositoryId),
    /// A restore test, which boots a VM.
    Verify(BackupRepositoryId),
    /// A check or repair of a repository, which can take hours.
    Maintenance(BackupRepositoryId),
    /// A short run of restic. It has a lane of its own, so that finishing a backup does not wait for other uploads.
    Manifests(BackupRepositoryId),
}

impl Kind {
    const fn limit(self) -> usize {
        match self {
            Self::Fence => 16,
            Self::Quick | Self::Clone | Self::Upload { .. } => 8,
            Self::Snapshot | Self::Copy | Self::Settle | Self::Restore(_) | Self::Manifests(_) => 4,
            Self::Store(_) | Self::Maintenance(_) => 2,
            Self::Verify(_) => 1,
        }
    }
}

/// A kind of task together with the storage that it writes and reads. A hung pool fills only its own lanes.
type Lane = (Kind, Option<VolumeLocation>, Option<VolumeLocation>);

/// The subjects and lanes that running tasks occupy.
#[derive(Debug, Default)]
pub(super) struct Claims {
    subjects: watch::Sender<BTreeSet<Subject>>,
    lanes: Mutex<BTreeMap<Lane, Arc<Semaphore>>>,
}

/// Exclusive use of some subjects, until this value is dropped.
#[derive(Debug)]
pub(super) struct Claim {
    all: watch::Sender<BTreeSet<Subject>>,
    own: BTreeSet<Subject>,
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.all.send_modify(|all| all.retain(|subject| !self.own.contains(subject)));
    }
}

impl Claims {
    /// Waits until no other task uses any of the subjects, and claims them all at once.
    pub(super) async fn claim(&self, own: BTreeSet<Subject>) -> Claim {
        let mut changes = self.subjects.subscribe();
        loop {
            let is_claimed = self.subjects.send_if_modified(|all| {
                let is_free = all.is_disjoint(&own);
                all.extend(own.iter().filter(|_| is_free));
                is_free
            });
            if is_claimed {
                return Claim { all: self.subjects.clone(), own };
            }
            changes.changed().await.expect("the sender should outlive this call");
        }
    }

    /// Waits until `task` may start.
    pub(super) async fn admit(&self, task: &Task) -> (Claim, Option<OwnedSemaphorePermit>) {
        let claim = self.claim(subjects(task)).await;
        let Some(lane) = lane(task) else { return (claim, None) };
        let new = || Arc::new(Semaphore::new(lane.0.limit()));
        let lane = self.lanes.lock().entry(lane).or_insert_with(new).clone();
        (claim, Some(lane.acquire_owned().await.expect("a lane should never be closed")))
    }
}

/// Returns the data that a task copies or shares.
pub(super) const fn original(task: &Task) -> Option<Original> {
    match task {
        Task::Create { source: DiskSource::Disk(disk), .. } => Some(Original::Disk(*disk)),
        Task::Create { source: DiskSource::Snapshot(snapshot), .. } => Some(Original::Snapshot(*snapshot)),
        Task::Share(original) | Task::Extract(original) | Task::MakeTemplate { original, .. } => {
            Some(*original)
        }
        _ => None,
    }
}

/// Returns the disk that `original` is, or of which it is a snapshot.
pub(super) const fn disk_of(original: Original) -> Disk {
    match original {
        Original::Disk(disk) => disk,
        Original::Snapshot(snapshot) => snapshot.disk,
    }
}

/// Returns the disk in whose location a task mainly works, or `None` if the task is not about a single disk.
pub(super) const fn target(task: &Task) -> Option<Disk> {
    Some(match task {
        Task::Capture(_) | Task::Repository(..) => return None,
        Task::Create { disk, .. }
        | Task::Grow { disk, .. }
        | Task::Close { disk, .. }
        | Task::Find { disk, .. }
        | Task::Discard(disk)
        | Task::Delete(disk) => *disk,
        Task::Snapshot { snapshot, .. } | Task::DeleteSnapshot(snapshot) => snapshot.disk,
        Task::Share(original) | Task::Extract(original) | Task::MakeTemplate { original, .. } => {
            disk_of(*original)
        }
    })
}

fn subjects(task: &Task) -> BTreeSet<Subject> {
    let mut subjects = match task {
        Task::Create { disk, .. } | Task::Grow { disk, .. } | Task::Delete(disk) | Task::Discard(disk) => {
            BTreeSet::from([Subject::Disk(disk.id)])
        }
        Task::Snapshot { snapshot, guest } => {
            let backup = guest.filter(|_| snapshot.disk.location.pool().is_none());
            let own = [Subject::Snapshot(snapshot.id), Subject::Disk(snapshot.disk.id)];
            own.into_iter().chain(backup.map(|guest| Subject::Backup(guest.vm))).collect()
        }
        Task::Capture(CaptureTask::Stage(capture)) => {
            let own = |it: &CapturedDisk| {
                it.snapshot.map(Subject::Snapshot).into_iter().chain([Subject::Disk(it.disk.id)])
            };
            capture.disks.iter().flat_map(own).chain(capture.guest.map(|it| Subject::Backup(it.vm))).collect()
        }
        Task::Capture(CaptureTask::Settle { disks, guest, .. }) => disks
            .iter()
            .map(|(disk, _)| Subject::Disk(disk.id))
            .chain(guest.map(|it| Subject::Backup(it.vm)))
            .collect(),
        Task::DeleteSnapshot(snapshot) => [Subject::Snapshot(snapshot.id)].into(),
        Task::MakeTemplate { template, .. } => [Subject::Template(*template)].into(),
        // A failover waits for `Close`, so `Close` waits for no other task.
        Task::Close { .. }
        | Task::Find { .. }
        | Task::Share(_)
        | Task::Extract(_)
        | Task::Capture(_)
        | Task::Repository(..) => BTreeSet::new(),
    };
    // Snapshots never change, so any number of tasks may read one.
    if let Some(Original::Disk(disk)) = original(task) {
        subjects.insert(Subject::Disk(disk.id));
    }
    subjects
}

fn lane(task: &Task) -> Option<Lane> {
    let kind = match task {
        Task::Capture(CaptureTask::Settle { disks, .. }) => {
            return Some((Kind::Settle, disks.iter().map(|(disk, _)| disk.location).max(), None));
        }
        // A guest may be waiting for these steps. A capture limits its own copies.
        Task::Capture(_) => return None,
        Task::Repository(repository, RepositoryTask::Upload { .. }) => Kind::Store(*repository),
        Task::Repository(repository, RepositoryTask::Verify { .. }) => Kind::Verify(*repository),
        Task::Repository(repository, task) if task.maintenance().is_some() => Kind::Maintenance(*repository),
        Task::Repository(repository, _) => Kind::Manifests(*repository),
        Task::Create { source: DiskSource::Backup(volume), .. } => Kind::Restore(volume.repository),
        Task::Close { .. } => Kind::Fence,
        Task::Create { source: DiskSource::Upload(upload), .. } => Kind::Upload { is_admin: upload.anywhere },
        Task::Create { source: DiskSource::Blank, .. }
        | Task::Grow { .. }
        | Task::Find { .. }
        | Task::Delete(_)
        | Task::Discard(_)
        | Task::DeleteSnapshot(_) => Kind::Quick,
        Task::Create { source: DiskSource::Template(_), .. } => Kind::Clone,
        Task::Snapshot { .. } => Kind::Snapshot,
        Task::Create { .. } | Task::Share(_) | Task::MakeTemplate { .. } | Task::Extract(_) => Kind::Copy,
    };
    let location = target(task).map(|disk| disk.location);
    let source = original(task).map(|original| disk_of(original).location);
    Some((kind, location, source.filter(|source| Some(*source) != location)))
}
