//! The Tokio task that takes one agent's part of a capture from its preparation to the finished files. The storage tasks
//! `Stage`, `PointInTime` and `Copy` only give it orders and wait for it, so a copy is watched even if the controller is gone.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use corral_model::{Capture, CopiedDisk, Disk, Manifest};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

use super::order;
use super::part::{Marks, Part};
use super::scratch::{self, Copies, Record};
use super::source::{Source, split};
use crate::error::Error;
use crate::shared::process::task::TaskPrograms;
use crate::storage::backends::local::disks::create_directory;
use crate::storage::work::context::TaskContext;
use crate::storage::work::files::remove;
use crate::storage::work::partial::{BACKUP_RESERVE_BYTES, Partial, remove_where, sync};
use crate::storage::work::progress::Progress;

/// How long a staged capture keeps its slot without a point-in-time copy. Two captures that each have a slot on one agent, and wait for
/// one on the other, would otherwise wait forever.
const SLOT_TIMEOUT: Duration = Duration::from_secs(60);

/// How often the targets are synced during a copy. QEMU syncs a target when it closes it, and stops the guest meanwhile.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// How often a waiting task reads the copy's progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    #[default]
    Preparing,
    Staged,
    Copying,
    /// The capture is complete or has failed, and no longer uses the disks.
    Ended,
}

#[derive(Clone, Debug, Default)]
struct State {
    phase: Phase,
    /// The estimates until the capture is complete.
    copies: Copies,
    failure: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Order {
    Prepare,
    PointInTime,
    Cancel,
}

/// A handle to a capture in progress.
#[derive(Clone, Debug)]
pub(super) struct CaptureSession {
    state: watch::Receiver<State>,
    order: watch::Sender<Order>,
    progress: Progress,
}

impl CaptureSession {
    /// Begins to prepare a capture once it has one of `slots`.
    pub(super) fn start(mut context: TaskContext, capture: Capture, slots: Arc<Semaphore>) -> Self {
        let ((publish, state), (order, orders)) =
            (watch::channel(State::default()), watch::channel(Order::Prepare));
        let progress = Progress::default();
        context.progress = progress.clone();
        // The runner waits for the programs of a task before it cleans up, but these end only during the cleanup.
        context.programs = TaskPrograms::default().with_mark(&context.programs.mark);
        let driver = Driver { context, capture, groups: Vec::new(), publish };
        tokio::spawn(driver.run(orders, slots));
        Self { state, order, progress }
    }

    pub(super) fn order(&self, order: Order) {
        self.order.send_modify(|current| *current = order.max(*current));
    }

    pub(super) fn awaits_point_in_time(&self) -> bool {
        *self.order.borrow() == Order::Prepare
    }

    /// Waits until the capture has reached `phase`. Fails if the capture has failed.
    pub(super) async fn reach(mut self, phase: Phase, progress: &Progress) -> Result<Copies, Error> {
        loop {
            progress.set(self.progress.percent().into(), 100);
            let reached =
                async { self.state.wait_for(|state| state.phase >= phase).await.map(|state| state.clone()) };
            match timeout(PROGRESS_INTERVAL, reached).await {
                Ok(Ok(State { failure: Some(reason), .. })) => return Err(Error::Storage(reason)),
                Ok(Ok(state)) => return Ok(state.copies),
                Ok(Err(_)) => return Err(Error::Storage("the copy of the disks ended unexpectedly".into())),
                Err(_) => {}
            }
        }
    }
}

/// The disks that one source captures.
#[derive(Debug)]
struct Group {
    source: Source,
    disks: Vec<Disk>,
    parts: Vec<Part>,
}

struct Driver {
    context: TaskContext,
    capture: Capture,
    groups: Vec<Group>,
    publish: watch::Sender<State>,
}

/// Awaits `work`, unless the capture is cancelled first.
async fn unless_cancelled<T>(
    orders: &watch::Receiver<Order>,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let mut orders = orders.clone();
    let cancelled = async { drop(orders.wait_for(|order| *order == Order::Cancel).await) };
    tokio::select! {
        biased;
        () = cancelled => Err(Error::Storage("the copy of the disks was cancelled".into())),
        result = work => result,
    }
}

impl Driver {
    async fn run(mut self, orders: watch::Receiver<Order>, slots: Arc<Semaphore>) {
        let result = self.capture(&orders, &slots).await;
        if result.is_err() {
            self.abandon().await;
        }
        // This ends a private daemon, which has closed its files.
        self.groups.clear();
        self.context.programs.ended().await;
        self.publish.send_modify(|state| {
            state.phase = Phase::Ended;
            match result {
                Ok(copies) => state.copies = copies,
                Err(error) => state.failure = Some(error.to_string()),
            }
        });
    }

    async fn capture(&mut self, orders: &watch::Receiver<Order>, slots: &Semaphore) -> Result<Copies, Error> {
        let mut slot = unless_cancelled(orders, async { Ok(slots.acquire().await.ok()) }).await?;
        let copies = unless_cancelled(orders, self.prepare()).await?;
        self.publish.send_replace(State { phase: Phase::Staged, copies, failure: None });
        let ordered = || async {
            drop(orders.clone().wait_for(|order| *order == Order::PointInTime).await);
            Ok(())
        };
        if timeout(SLOT_TIMEOUT, unless_cancelled(orders, ordered())).await.is_err() {
            slot.take();
        }
        unless_cancelled(orders, ordered()).await?;
        // A point-in-time copy is never interrupted, because its jobs could then begin after the cleanup.
        self.fix_point_in_time(&self.groups).await?;
        self.publish.send_modify(|state| state.phase = Phase::Copying);
        unless_cancelled(orders, self.copy()).await?;
        let copies = self.commit().await?;
        drop(slot);
        Ok(copies)
    }

    async fn prepare(&mut self) -> Result<Copies, Error> {
        let (context, capture) = (&self.context, &self.capture);
        scratch::remove(&context.disks, capture.id).await;
        Record { guest: capture.guest, copies: None }.write(&context.disks, capture.id).await?;
        let mut copies = Copies::new();
        for members in split(context, &capture.disks, |captured| captured.disk) {
            let disks: Vec<_> = members.iter().map(|captured| captured.disk).collect();
            let source = Source::open(context, &disks, capture.guest, disks.len()).await?;
            let group = Group { source, disks, parts: Vec::new() };
            // This comes first, because a failure removes the snapshots of all groups that have been added.
            group.check_no_snapshots(context, capture).await?;
            self.groups.push(group);
            let group = self.groups.last_mut().expect("a group should have just been added");
            // A killed agent or an earlier attempt may have left jobs and marks of another moment.
            if let (Source::Guest(_), Some(guest)) = (&group.source, capture.guest) {
                context.guests()?.abort_backup(guest).await?;
            }
            group.remove_results(context, capture).await?;
            for captured in members {
                let part = group.source.stage(context, captured).await?;
                copies.insert(captured.device, copied(&part, part.estimate));
                group.parts.push(part);
            }
        }
        Ok(copies)
    }

    /// Captures all groups at once, and waits for each even if another fails.
    fn fix_point_in_time<'a>(
        &'a self,
        groups: &'a [Group],
    ) -> Pin<Box<dyn Future<Output = Result<(), Error>> + Send + 'a>> {
        Box::pin(async move {
            let Some((group, others)) = groups.split_first() else { return Ok(()) };
            let (own, others) = tokio::join!(
                group.source.fix_point_in_time(&self.context, &self.capture, &group.parts),
                self.fix_point_in_time(others)
            );
            own.and(others)
        })
    }

    async fn copy(&self) -> Result<(), Error> {
        let Self { context, capture, groups, .. } = self;
        let targets: Vec<&Partial> =
            groups.iter().flat_map(|group| &group.parts).filter_map(|part| part.target.as_ref()).collect();
        let copy = async {
            if capture.saves_vm_files {
                scratch::save_vm_files(context, capture.id, capture.vm).await?;
            }
            for (index, group) in groups.iter().enumerate() {
                let [from, to] = [index, index + 1].map(|done| (100 * done / groups.len()) as u8);
                group.source.copy(context, capture, &group.parts, &context.progress.part(from, to)).await?;
                group.source.end(&group.disks).await?;
            }
            Ok(())
        };
        let Some(first) = targets.first() else { return copy.await };
        tokio::select! {
            result = first.fill_leaving(BACKUP_RESERVE_BYTES, copy) => result,
            error = keep_synced(&targets) => error.map(|never| match never {}),
        }
    }

    /// Gives the targets their final names, and records that the capture is complete.
    async fn commit(&mut self) -> Result<Copies, Error> {
        let (context, capture, mut copies) = (&self.context, &self.capture, Copies::new());
        let directory = context.disks.capture(capture.id);
        create_directory(&directory).map_err(Error::file("creating", &directory))?;
        for part in self.groups.iter_mut().flat_map(|group| &mut group.parts) {
            let (device, mut bytes) = (part.captured.device, 0);
            if let Some(target) = part.target.take() {
                bytes = target.release_unused().await?;
                context.qemu().check_copy(target.path()).await?;
                if part.captured.snapshot.is_none() && part.since.is_none() {
                    order::sort_clusters(target.path()).await?;
                    context.qemu().check_copy(target.path()).await?;
                }
                let for_backup = || directory.join(Manifest::disk_file(device));
                target
                    .commit(&part.captured.snapshot.map_or_else(for_backup, |id| context.disks.snapshot(id)))
                    .await?;
            }
            copies.insert(device, copied(part, bytes));
        }
        Record { guest: None, copies: Some(copies.clone()) }.write(&context.disks, capture.id).await?;
        Ok(copies)
    }

    /// Removes everything that the capture has created. The next attempt removes what cannot be removed now.
    async fn abandon(&self) {
        let Self { context, capture, groups, .. } = self;
        let warn = |error| tracing::warn!(capture = %capture.id, %error, "cannot clean up after a failed copy of disks");
        for group in groups {
            group.source.end(&group.disks).await.unwrap_or_else(warn);
        }
        // The space comes first, because guests may need it.
        let prefix = context.task.to_string();
        remove_where(&context.disks.partial_disks(), |name| name.starts_with(&prefix)).await;
        scratch::remove(&context.disks, capture.id).await;
        for group in groups {
            group.remove_results(context, capture).await.unwrap_or_else(warn);
        }
    }
}

impl Group {
    /// Fails if an earlier attempt has completed a snapshot. After a restore of the cluster state, that snapshot may be
    /// the only copy of its data, so the controller decides about it.
    async fn check_no_snapshots(&self, context: &TaskContext, capture: &Capture) -> Result<(), Error> {
        for captured in capture.disks.iter().filter(|it| self.disks.contains(&it.disk)) {
            let Some(id) = captured.snapshot else { continue };
            let exists = if let Source::Ceph(pool, _) = &self.source {
                pool.snapshots(captured.disk.id).await?.contains(&id.to_string())
            } else {
                let file = context.disks.snapshot(id);
                file.try_exists().map_err(Error::file("reading", &file))?
            };
            if exists {
                return Err(Error::Storage(format!(
                    "an earlier attempt has already taken the snapshot {id}; take a new snapshot"
                )));
            }
        }
        Ok(())
    }

    /// Removes the marks of any attempt at the capture, and the snapshots of this attempt, for these disks.
    async fn remove_results(&self, context: &TaskContext, capture: &Capture) -> Result<(), Error> {
        if let Some(backup) = capture.backup {
            let marks: Vec<_> = self.disks.iter().map(|&disk| (disk, Marks::Of(backup))).collect();
            self.source.remove_marks(context, &marks).await?;
        }
        for captured in &capture.disks {
            let Some(id) = captured.snapshot.filter(|_| self.disks.contains(&captured.disk)) else {
                continue;
            };
            match &self.source {
                Source::Ceph(pool, _) => {
                    if pool.snapshots(captured.disk.id).await?.contains(&id.to_string()) {
                        pool.remove_backup_snapshot(captured.disk.id, &id.to_string()).await?;
                    }
                }
                _ => remove(&context.disks.snapshot(id)).await?,
            }
        }
        Ok(())
    }
}

fn copied(part: &Part, bytes: u64) -> CopiedDisk {
    CopiedDisk {
        size_mib: part.size_mib,
        bytes,
        parent: part.captured.parent.filter(|_| part.since.is_some()),
    }
}

/// Syncs the targets periodically. Returns only an error, which a later sync would not report again.
async fn keep_synced(targets: &[&Partial]) -> Result<Infallible, Error> {
    loop {
        sleep(SYNC_INTERVAL).await;
        for target in targets {
            match sync(target.path()).await {
                // Without ACLs, only the hypervisor has access during the copy.
                Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {}
                synced => synced.map_err(Error::file("syncing", target.path()))?,
            }
        }
    }
}
