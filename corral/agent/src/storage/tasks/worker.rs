//! Performs a task on the storage that it names: this agent's files, or a Ceph pool.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use corral_model::{
    CaptureTask, Disk, DiskId, DiskSource, Instance, Original, SharedExport, StoredSnapshot, Task, TaskId,
    TaskResult, Tasks, TemplateId, Upload, VolumeLocation, ZoneId,
};
use corral_store::Store;

use super::ceph::Importer;
use super::claims::{disk_of, original, target};
use super::runner::{Attempt, Perform};
use crate::error::Error;
use crate::shared::process::orphans;
use crate::shared::process::task::TaskPrograms;
use crate::storage::backends::ceph::CephPools;
use crate::storage::backends::guests::Guests;
use crate::storage::backends::local::disks::{Disks, restrict};
use crate::storage::backends::storage_host::exports::{Exports, Offer, Owner};
use crate::storage::backups::capture;
use crate::storage::backups::repository::{self, Repositories};
use crate::storage::images::Images;
use crate::storage::images::import::Import;
use crate::storage::images::sources::Contents;
use crate::storage::work::context::TaskContext;
use crate::storage::work::files::{existing, find, remove};
use crate::storage::work::partial::{Partial, remove_where, sync};
use crate::storage::work::pool::{OpenPool, TaskPool};
use crate::storage::work::progress::Progress;
use crate::storage::work::qemu_img::{Input, MIB, QemuImg};

const CLEANUP_ATTEMPTS: u32 = 3;
const CLEANUP_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The means by which tasks reach Ceph pools and backup repositories.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TaskTools {
    pub(in crate::storage) open_pool: OpenPool,
    pub(in crate::storage) repositories: Repositories,
}

/// The storage and services that an agent's tasks use.
#[derive(Debug)]
pub(crate) struct WorkerSetup {
    pub(crate) zone: ZoneId,
    /// The location of the files in `disks`.
    pub(crate) location: VolumeLocation,
    pub(crate) store: Store,
    pub(crate) disks: Disks,
    pub(crate) images: Images,
    pub(crate) ceph: CephPools,
    /// The VMs on this host, or `None` on a storage host.
    pub(crate) guests: Option<Arc<dyn Guests>>,
    pub(crate) tools: TaskTools,
}

/// Performs the tasks of one host or storage host.
#[derive(Debug)]
pub(crate) struct Worker {
    setup: WorkerSetup,
    mark: String,
}

impl Worker {
    pub(crate) fn new(setup: WorkerSetup) -> Result<Arc<Self>, Error> {
        let directory = setup.disks.disk_directory();
        let mark = orphans::mark(&directory).map_err(Error::file("reading", directory))?;
        Ok(Arc::new(Self { setup, mark }))
    }

    /// Returns the means to copy templates into Ceph outside a task.
    pub(crate) fn importer(&self) -> Importer {
        let qemu = QemuImg(TaskPrograms::default().with_mark(&self.mark), self.setup.disks.tools.qemu);
        Importer { images: self.setup.images.clone(), qemu, progress: Progress::default() }
    }

    /// Begins to thaw and resume the guests that an earlier process has left frozen or paused for a point-in-time copy.
    pub(crate) fn release_guests(&self) {
        capture::release_guests(&self.setup.disks);
    }

    const fn owner(&self) -> Owner {
        match self.setup.location {
            VolumeLocation::Host(_) => Owner::Host,
            VolumeLocation::Pool(_) => Owner::Pool,
        }
    }

    /// Returns the daemon that serves this agent's disks to VMs, if this is a storage host.
    fn server(&self) -> Option<&Exports> {
        self.setup.images.exports().filter(|_| self.owner() == Owner::Pool)
    }

    fn context(&self, attempt: &Attempt) -> TaskContext {
        let WorkerSetup { zone, location, store, disks, ceph, guests, .. } = &self.setup;
        TaskContext {
            task: attempt.id,
            zone: *zone,
            location: *location,
            store: store.clone(),
            disks: disks.clone(),
            server: self.server().cloned(),
            guests: guests.clone(),
            ceph: ceph.clone(),
            open_pool: self.setup.tools.open_pool,
            programs: attempt.programs.with_mark(&self.mark),
            progress: attempt.progress.clone(),
        }
    }

    fn is_here(&self, disk: Disk) -> bool {
        disk.location == self.setup.location
    }

    fn guests(&self) -> Result<&dyn Guests, Error> {
        let refusal = "a disk on a storage host cannot be changed through its running VM; stop the VM first";
        self.setup.guests.as_deref().ok_or_else(|| Error::Storage(refusal.into()))
    }

    /// Returns the size in MiB of a disk that `guest` has open.
    async fn size_in_use(&self, guest: Instance, disk: DiskId) -> Result<u64, Error> {
        Ok(self.guests()?.open(guest).await?.size(disk).await?.div_ceil(MIB))
    }

    fn shared(&self, export: &SharedExport) -> Result<Input, Error> {
        self.setup.images.sources.peers.reader(export).map(Input)
    }

    /// Performs a task that involves no storage other than one Ceph pool.
    async fn run_on_ceph(
        &self,
        context: &TaskContext,
        pool: &dyn TaskPool,
        task: &Task,
    ) -> Result<TaskResult, Error> {
        let (images, progress) = (self.setup.images.clone(), context.progress.clone());
        let importer = Importer { images, qemu: context.qemu(), progress };
        pool.run(task, &importer, &context.progress).await.map(of_size)
    }

    /// Returns the options with which `qemu-img` reads a disk or snapshot.
    async fn input(&self, context: &TaskContext, original: Original) -> Result<Input, Error> {
        if self.is_here(disk_of(original)) {
            Ok(Input::qcow2(&context.settled(original).await?))
        } else {
            context.pool(disk_of(original)).await?.reader(original).await
        }
    }

    /// Creates a disk as a file of this agent.
    async fn create_file(
        &self,
        context: &TaskContext,
        disk: DiskId,
        size_mib: u64,
        source: &DiskSource,
    ) -> Result<TaskResult, Error> {
        let name = self.setup.disks.disk(disk);
        if let Some(result) = context.finished(&name).await? {
            return Ok(result);
        }
        let input = match source {
            DiskSource::Blank => return context.commit(context.blank(size_mib).await?, &name).await,
            DiskSource::Template(template) => {
                return self.create_overlay(context, disk, size_mib, *template).await;
            }
            DiskSource::Upload(upload) => {
                let (partial, bytes) = self.upload(context, upload, &context.progress).await?;
                context.qemu().grow(partial.path(), size_mib.max(bytes.div_ceil(MIB))).await?;
                return context.commit(partial, &name).await;
            }
            DiskSource::Backup(volume) => {
                let partial =
                    repository::fetch(context, self.setup.tools.repositories, volume, &context.progress)
                        .await?;
                if context.size_mib(partial.path()).await? < size_mib {
                    context.qemu().grow(partial.path(), size_mib).await?;
                }
                return context.commit(partial, &name).await;
            }
            DiskSource::Shared(export) => self.shared(export)?,
            DiskSource::Disk(disk) => self.input(context, Original::Disk(*disk)).await?,
            DiskSource::Snapshot(snapshot) => self.input(context, Original::Snapshot(*snapshot)).await?,
        };
        let partial = context.partial()?;
        if let DiskSource::Snapshot(snapshot) = source
            && let Ok(file) = tokio::fs::metadata(context.disks.snapshot(snapshot.id)).await
        {
            partial.check_room(std::os::unix::fs::MetadataExt::blocks(&file) * 512)?;
        }
        context.copy(&input, &partial, size_mib, &context.progress).await?;
        context.commit(partial, &name).await
    }

    async fn create_overlay(
        &self,
        context: &TaskContext,
        disk: DiskId,
        size_mib: u64,
        template: TemplateId,
    ) -> Result<TaskResult, Error> {
        let disks = &self.setup.disks;
        self.setup.images.obtain(template).await?;
        let (image, partial) = (disks.image(template), context.partial()?);
        // This fails once libvirt owns the image, but then an earlier disk has restricted the image.
        let _ = restrict(&image);
        let size_mib = size_mib.max(context.size_mib(&image).await?);
        context.qemu().create(partial.path(), size_mib, Some(&image)).await?;
        let result = context.verify(&partial).await?;
        partial.commit_with(&disks.disk(disk), |rename| disks.with_image(template, rename)).await?;
        Ok(result)
    }

    /// Creates a disk in a Ceph pool.
    async fn create_on_ceph(
        &self,
        context: &TaskContext,
        task: &Task,
        disk: Disk,
        size_mib: u64,
        source: &DiskSource,
    ) -> Result<TaskResult, Error> {
        let (pool, mut progress) = (context.pool(disk).await?, context.progress.clone());
        let outside = original(task).filter(|original| disk_of(*original).location != disk.location);
        let is_import = outside.is_some()
            || matches!(source, DiskSource::Shared(_) | DiskSource::Upload(_) | DiskSource::Backup(_));
        if is_import && let Some(size_mib) = pool.size_mib(disk.id).await? {
            return Ok(of_size(size_mib));
        }
        let input = match (source, outside) {
            (_, Some(original)) => self.input(context, original).await?,
            (DiskSource::Shared(export), _) => self.shared(export)?,
            (DiskSource::Upload(upload), _) => {
                let (partial, _) = self.upload(context, upload, &progress.part(0, 70)).await?;
                progress = progress.part(70, 100);
                Input::qcow2(partial.path())
            }
            (DiskSource::Backup(volume), _) => {
                let partial =
                    repository::fetch(context, self.setup.tools.repositories, volume, &progress.part(0, 70))
                        .await?;
                progress = progress.part(70, 100);
                Input::qcow2(partial.path())
            }
            _ => return self.run_on_ceph(context, &*pool, task).await,
        };
        let size_mib = size_mib.max(context.qemu().size(&input).await?.div_ceil(MIB));
        pool.import(disk.id, size_mib, (&context.qemu(), &input), &progress).await.map(of_size)
    }

    /// Downloads an untrusted image, checks it as a template is checked, and converts it. Returns the
    /// converted image and its virtual size in bytes.
    async fn upload(
        &self,
        context: &TaskContext,
        upload: &Upload,
        progress: &Progress,
    ) -> Result<(Partial, u64), Error> {
        let (partial, download) = (context.partial()?, progress.part(0, 90));
        let import = Import { image: partial.path().into(), is_admin: upload.anywhere };
        let convert = async {
            let report = |done, total| download.set(done, total);
            let file = self.setup.images.fetch_upload(&import, upload, &report).await?;
            download.set(1, 1);
            let is_raw = upload.extent.is_some_and(|extent| extent.is_raw);
            let contents = if is_raw { Contents::RawDisk } else { Contents::DataVolume };
            Ok(self.setup.images.sources.imports.convert(&import, &file.path, contents).await?)
        };
        let bytes = partial.fill(convert).await?;
        restrict(partial.path()).map_err(Error::file("restricting access to", partial.path()))?;
        Ok((partial, bytes))
    }

    /// Grows a file of this agent, or a Ceph disk that a VM on this host uses.
    async fn grow(
        &self,
        context: &TaskContext,
        disk: Disk,
        size_mib: u64,
        guest: Option<Instance>,
    ) -> Result<TaskResult, Error> {
        let grow = async || match guest {
            Some(guest) => self.grow_in_use(disk, size_mib, guest).await,
            None => context.grow(disk.id, size_mib).await,
        };
        match grow().await {
            // QEMU refuses while the file has a dirty bitmap that a crash has made useless.
            Err(error) if error.to_string().contains("is inconsistent") => {
                capture::settle(context, &[(disk, None)], guest).await?;
                grow().await
            }
            result => result,
        }
    }

    async fn grow_in_use(&self, disk: Disk, size_mib: u64, guest: Instance) -> Result<TaskResult, Error> {
        let size_mib = self.guests()?.grow(guest, disk.id, size_mib).await?;
        if self.is_here(disk) {
            let file = self.setup.disks.disk(disk.id);
            match sync(&file).await {
                // Without ACLs only the hypervisor has access, and QEMU has synced the new size itself.
                Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {}
                synced => synced.map_err(Error::file("syncing", file))?,
            }
        }
        Ok(of_size(size_mib))
    }

    /// Takes a snapshot of a file as a standalone copy.
    async fn snapshot_file(
        &self,
        context: &TaskContext,
        snapshot: StoredSnapshot,
        guest: Option<Instance>,
    ) -> Result<TaskResult, Error> {
        let (name, disk) = (self.setup.disks.snapshot(snapshot.id), snapshot.disk);
        if let Some(result) = context.finished(&name).await? {
            return Ok(result);
        }
        let partial = match (self.server(), guest) {
            (Some(server), _) => context.back_up(server, disk.id, &context.progress).await?,
            (None, Some(guest)) => {
                let guests = self.guests()?;
                let partial = context.blank(self.size_in_use(guest, disk.id).await?).await?;
                let report = |done, total| context.progress.set(done, total);
                partial.fill(guests.back_up(guest, disk.id, partial.path(), &report)).await?;
                partial
            }
            (None, None) => self.copy(context, Original::Disk(disk), context.partial()?).await?,
        };
        context.qemu().check_copy(partial.path()).await?;
        context.commit(partial, &name).await
    }

    async fn copy(
        &self,
        context: &TaskContext,
        original: Original,
        partial: Partial,
    ) -> Result<Partial, Error> {
        let input = self.input(context, original).await?;
        context.copy(&input, &partial, 0, &context.progress).await.map(|()| partial)
    }

    /// Copies a disk or snapshot to the file `name`, unless that file exists.
    async fn copy_once(
        &self,
        context: &TaskContext,
        original: Original,
        (name, partials): (PathBuf, PathBuf),
    ) -> Result<TaskResult, Error> {
        if let Some(result) = context.finished(&name).await? {
            return Ok(result);
        }
        let partial = self.copy(context, original, Partial::create(&partials, context.task)?).await?;
        context.commit(partial, &name).await
    }

    async fn make_template(
        &self,
        context: &TaskContext,
        original: Original,
        template: TemplateId,
    ) -> Result<TaskResult, Error> {
        let WorkerSetup { disks, images, .. } = &self.setup;
        images.wait_until_known(template).await?;
        let result =
            self.copy_once(context, original, (disks.image(template), disks.partial_images())).await?;
        // Another host may ask for the image as soon as the template is ready.
        images.share().await;
        Ok(result)
    }

    /// Returns the file that a `Share` or `Extract` task offers. Data in Ceph is shared through a local copy,
    /// because a pool that hangs would otherwise block the daemon, and with it all disks that the daemon serves.
    fn offered_file(&self, context: &TaskContext, task: &Task) -> PathBuf {
        match *task {
            Task::Share(original) if self.is_here(disk_of(original)) => context.path(original),
            _ => self.setup.disks.extract(context.task),
        }
    }

    /// Exports the file of a `Share` or `Extract` task, unless the cloud has a single host.
    async fn offer(&self, context: &TaskContext, task: &Task) -> Result<Option<SharedExport>, Error> {
        let is_extract = matches!(task, Task::Extract(_));
        let offer = if is_extract { Offer::File } else { Offer::Contents };
        match self.setup.images.exports() {
            Some(exports) => {
                let (peers, file) = (self.setup.images.sources.peers, self.offered_file(context, task));
                peers.offer(exports, (self.owner(), context.task), &file, offer).await.map(Some)
            }
            None if is_extract => Ok(None),
            None => Err(Error::Storage(
                "this host cannot share a disk, because the cloud has no other host".into(),
            )),
        }
    }

    async fn share(
        &self,
        context: &TaskContext,
        task: &Task,
        original: Original,
    ) -> Result<TaskResult, Error> {
        let disks = &self.setup.disks;
        let result = if matches!(task, Task::Share(_)) && self.is_here(disk_of(original)) {
            of_size(context.size_mib(&context.settled(original).await?).await?)
        } else {
            self.copy_once(context, original, (disks.extract(context.task), disks.partial_disks())).await?
        };
        Ok(TaskResult { export: self.offer(context, task).await?, ..result })
    }

    async fn perform(&self, attempt: &Attempt) -> Result<TaskResult, Error> {
        let disks = &self.setup.disks;
        let (context, task) = (&self.context(attempt), &attempt.task);
        let Some(target) = target(task) else {
            return match task {
                Task::Repository(id, task) => {
                    let result = repository::run(context, self.setup.tools.repositories, *id, task).await?;
                    Ok(TaskResult { repository: Some(Box::new(result)), ..TaskResult::default() })
                }
                Task::Capture(task) => {
                    let result = attempt.captures.run(context.clone(), task).await?;
                    Ok(TaskResult { capture: Some(Box::new(result)), ..TaskResult::default() })
                }
                _ => unreachable!("all other tasks should have a target"),
            };
        };
        match (task, self.is_here(target)) {
            (Task::Share(original) | Task::Extract(original), _) => {
                self.share(context, task, *original).await
            }
            (Task::MakeTemplate { original, template }, _) => {
                self.make_template(context, *original, *template).await
            }
            (Task::Create { size_mib, source, .. }, true) => {
                self.create_file(context, target.id, *size_mib, source).await
            }
            (Task::Create { size_mib, source, .. }, false) => {
                self.create_on_ceph(context, task, target, *size_mib, source).await
            }
            (Task::Grow { size_mib, guest: guest @ Some(_), .. }, _)
            | (Task::Grow { size_mib, guest, .. }, true) => {
                self.grow(context, target, *size_mib, *guest).await
            }
            (Task::Snapshot { snapshot, guest }, true) => {
                self.snapshot_file(context, *snapshot, *guest).await
            }
            (Task::Find { snapshot, .. }, true) => find(disks, target.id, *snapshot),
            (Task::Find { snapshot, .. }, false) => context.pool(target).await?.find(target, *snapshot).await,
            (Task::Delete(_) | Task::Discard(_), true) => {
                context.delete(target.id).await.map(|()| TaskResult::default())
            }
            (Task::DeleteSnapshot(snapshot), true) => {
                remove(&disks.snapshot(snapshot.id)).await.map(|()| TaskResult::default())
            }
            (Task::Capture(_) | Task::Repository(..), _) => unreachable!("these tasks should have no target"),
            (Task::Close { .. }, true) => {
                Err(Error::Storage("only a disk in a Ceph pool can be fenced by a task".into()))
            }
            (task, false) => {
                if let Task::Snapshot { guest: Some(guest), .. } = task {
                    // Ceph takes the snapshot through the client that has the disk open, which must be alive.
                    self.size_in_use(*guest, target.id).await?;
                }
                self.run_on_ceph(context, &*context.pool(target).await?, task).await
            }
        }
    }
}

impl Perform for Worker {
    async fn recover(&self, tasks: &Tasks) {
        let (disks, mark) = (&self.setup.disks, self.mark.clone());
        let _ = tokio::task::spawn_blocking(move || orphans::kill(&mark)).await;
        if let Some(guests) = &self.setup.guests {
            guests.end_earlier_tests().await;
        }
        let lasting: Vec<TaskId> =
            tasks.iter().filter(|(_, task)| task.is_lasting()).map(|(&id, _)| id).collect();
        if let Some(exports) = self.setup.images.exports() {
            insist(|| exports.end_leftovers(self.owner(), lasting.clone())).await;
        }
        capture::recover(disks, self.setup.guests.as_ref(), tasks).await;
        remove_where(&disks.partial_disks(), |_| true).await;
        remove_where(&disks.partial_images(), |_| true).await;
        remove_where(&disks.extracts(), |name| !lasting.iter().any(|id| name.starts_with(&id.to_string())))
            .await;
    }

    fn locked_disks(&self, task: &Task) -> Vec<DiskId> {
        // A storage host copies disks in the daemon that also exports them.
        let is_host = self.owner() == Owner::Host;
        let disks = match (task, original(task)) {
            (_, Some(Original::Disk(disk))) | (&Task::Grow { disk, guest: None, .. }, _) => vec![disk],
            (Task::Snapshot { snapshot, guest: None }, _) if is_host => vec![snapshot.disk],
            (Task::Capture(CaptureTask::Stage(capture)), _) if is_host && capture.guest.is_none() => {
                capture.disks.iter().map(|captured| captured.disk).collect()
            }
            // The task opens the files itself if the VM has stopped.
            (Task::Capture(CaptureTask::Settle { disks, .. }), _) if is_host => {
                disks.iter().map(|(disk, _)| *disk).collect()
            }
            _ => Vec::new(),
        };
        disks.into_iter().filter(|disk| self.is_here(*disk)).map(|disk| disk.id).collect()
    }

    async fn run(&self, attempt: &Attempt) -> Result<TaskResult, Error> {
        let disks = &self.setup.disks;
        let subject = match attempt.task {
            Task::Create { disk, .. }
            | Task::Grow { disk, .. }
            | Task::Find { disk, .. }
            | Task::Delete(disk)
            | Task::Discard(disk) => Some(disk),
            Task::Snapshot { snapshot, .. } | Task::DeleteSnapshot(snapshot) => Some(snapshot.disk),
            _ => None,
        };
        if subject.into_iter().chain(original(&attempt.task).map(disk_of)).any(|disk| self.is_here(disk)) {
            disks.check_mounted()?;
        }
        match attempt.task {
            Task::Create { disk, .. } if self.is_here(disk) => {
                disks.check_not_lost(disk.id)?;
                self.perform(attempt).await
            }
            Task::Discard(disk) if self.is_here(disk) && disks.was_used(disk.id)? => {
                tracing::warn!(disk = %disk.id, "keeping the disk of a failed job, because a VM has used it");
                Ok(TaskResult::default())
            }
            Task::Delete(disk) | Task::Discard(disk) if self.is_here(disk) => {
                self.perform(attempt).await.inspect(|_| disks.mark_deleted(disk.id))
            }
            _ => self.perform(attempt).await,
        }
    }

    async fn keep(&self, attempt: &Attempt, result: TaskResult) -> Result<TaskResult, Error> {
        if let Task::Capture(CaptureTask::Stage(capture)) = &attempt.task {
            attempt.captures.check(&self.setup.disks, capture.id)?;
        }
        if matches!(attempt.task, Task::Capture(_)) {
            return Ok(result);
        }
        let context = &self.context(attempt);
        existing(self.offered_file(context, &attempt.task))?;
        match self.offer(context, &attempt.task).await {
            Ok(export) => Ok(TaskResult { export, ..result }),
            Err(error) => {
                tracing::warn!(%error, task = %attempt.id, "cannot export the data of a storage task; retrying");
                Ok(result)
            }
        }
    }

    async fn clean(&self, attempt: &Attempt, is_complete: bool) {
        let (disks, id) = (&self.setup.disks, attempt.id);
        match (&attempt.task, self.setup.images.exports()) {
            (Task::Share(_) | Task::Extract(_), Some(exports)) => {
                insist(|| exports.withdraw(self.owner(), id)).await
            }
            (Task::Snapshot { snapshot, .. }, Some(exports))
                if self.server().is_some() && self.is_here(snapshot.disk) =>
            {
                insist(|| exports.end_backup(snapshot.disk.id)).await;
            }
            (Task::Capture(task), _) => attempt.captures.clean(disks, task).await,
            _ => {}
        }
        if let Task::Repository(_, corral_model::RepositoryTask::Verify { boot: Some(_), .. }) = attempt.task
            && let Some(guests) = &self.setup.guests
        {
            guests.end_test(id).await;
        }
        let prefix = id.to_string();
        for directory in [disks.partial_disks(), disks.partial_images(), disks.extracts()] {
            remove_where(&directory, |name| name.starts_with(&prefix)).await;
        }
        // Only a new disk leaves partial results in Ceph.
        if let Task::Create { disk, .. } = attempt.task
            && !self.is_here(disk)
            && !is_complete
            && let Ok(pool) = self.context(attempt).pool(disk).await
        {
            pool.abandon(disk.id).await;
        }
    }
}

fn of_size(size_mib: u64) -> TaskResult {
    TaskResult { size_mib, ..TaskResult::default() }
}

/// Ends a backup or export in the daemon, with a few retries. If they all fail, the next process tries again.
async fn insist<F: Future<Output = Result<(), Error>>>(end: impl Fn() -> F) {
    for _ in 0..CLEANUP_ATTEMPTS {
        let Err(error) = end().await else { return };
        tracing::warn!(%error, "cannot end the backup or export of a storage task");
        tokio::time::sleep(CLEANUP_RETRY_DELAY).await;
    }
}
