//! Replaces a running standalone server's database with a snapshot (admin command `restore`).
//! [`super::restore_ensemble`] does the same for an ensemble.
//!
//! ZooKeeper replaces only the in-memory state, so the administrator has to move the old files away or the
//! next start brings the old data back. Here the restored database is on disk before it is served:
//!
//! 1. The snapshot is loaded while the current database is still being served, if both fit the memory limit.
//! 2. On the log thread, with no write in progress, the loaded database starts a new timeline
//!    ([`begin_timeline`]) and is written as one snapshot and read back. A crash therefore leaves either the
//!    old data, or the restored data without any session.
//! 3. All clients are disconnected and the loaded database replaces the current one. Clients reconnect and
//!    learn that their sessions have expired.
//! 4. The old database's files are moved into a subdirectory, which recovery ignores.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Instant;

use thiserror::Error;
use tracing::{info, warn};
use zabra_config::Config;
use zabra_proto::{DecodeError, DecodeReason, FieldLimit};
use zabra_storage::{
    Compression, Disk, EpochsExhausted, NamedFile, SnapshotOptions, SnapshotProblem, SpooledFile,
    StorageError, Timeline, TimelineOptions, begin_timeline, list_logs, list_snapshots,
    read_compressed_snapshot, read_epoch_files, write_accepted_epoch, write_current_epoch, write_snapshot,
};
use zabra_system::allocator::{self, Release};
use zabra_system::{Clock, chain};
use zabra_tree::{CONFIG_PATH, Tree};
use zabra_types::{Epoch, ServerId, Zxid};

use super::restore_kept::{NamespaceChoice, NamespaceRefusal, settle_namespaces};
use super::restore_room::{NoMemory, RestoreRoom};
use super::{backup, snapshots};
use crate::options;
use crate::state::storage::{ExclusiveAccess, Storage};
use crate::state::{self, Core};
use crate::stats::millis;

/// The reason a restore failed. The server keeps serving the old database, unless the error is fatal.
#[derive(Debug, Error)]
pub(crate) enum RestoreError {
    /// The sender may not replace the current data.
    #[error("{0}")]
    Denied(String),
    /// The input is not a complete, valid snapshot.
    #[error("the snapshot is damaged at byte {offset} of its uncompressed data: {problem}")]
    Damaged {
        /// Byte offset in the uncompressed data.
        offset: u64,
        /// The problem found at that offset.
        problem: SnapshotProblem,
    },
    /// A value in the snapshot is longer than `jute.maxbuffer` allows.
    #[error(
        "the snapshot has a value of {len} bytes, but jute.maxbuffer lets this server load only {limit}; raise that \
         setting on all servers. If the source had no such znode, the snapshot is damaged"
    )]
    FieldTooLong {
        /// The announced length in bytes.
        len: i32,
        /// The server's limit in bytes.
        limit: usize,
    },
    /// The snapshot exceeds the size limit `admin.restore.maxBytes`. Contains the limit in bytes.
    #[error(
        "the snapshot is larger than {0} bytes, as uploaded or after decompression; if the server has enough memory for it, raise \
         admin.restore.maxBytes"
    )]
    TooLong(u64),
    /// The snapshot does not have the number of znodes that the request announced.
    #[error("the snapshot has {found} znodes, but the request announced {announced}; the data is unchanged")]
    Incomplete {
        /// The number of znodes in the snapshot.
        found: u64,
        /// The value of the parameter `nodes`.
        announced: u64,
    },
    /// The snapshot that was written to the data directory does not load as the restored database.
    #[error(
        "the restored database was not stored correctly: {0}. The data is unchanged; check this server's disk"
    )]
    ReadBack(String),
    /// The restore took effect, but the members with these ids have other data than the leader.
    #[error(
        "the leader has the restored data, but these members have different data: {0}. Check their logs and \
         disks, and restore again"
    )]
    MembersDiffer(String),
    /// The restored snapshot would use the disk reserve. Contains its approximate size in bytes.
    #[error(
        "the data disk has no room above its reserve (diskReserveBytes) for the restored snapshot of about {0} bytes; \
         the data is unchanged, so free some space and try again"
    )]
    NoRoom(u64),
    /// The restored database does not fit beside the current one.
    #[error(transparent)]
    NoMemory(#[from] NoMemory),
    /// The restore would open a namespace.
    #[error(transparent)]
    Namespaces(#[from] NamespaceRefusal),
    /// The restored database cannot be written to the data directory.
    #[error("cannot write the restored database")]
    Disk(#[from] StorageError),
    /// The restored database needs a new epoch, but the epoch counter is exhausted.
    #[error(transparent)]
    NoEpoch(#[from] EpochsExhausted),
    /// The server is shutting down.
    #[error("the server is stopping")]
    Stopping,
    /// The server is an ensemble member, and the request did not ask to restore the whole ensemble.
    #[error(
        "this server is a member of an ensemble, and the other servers would keep their old data; to restore the whole \
         ensemble, use zabra restore, or send this request to the leader with ?ensemble=true"
    )]
    InEnsemble,
    /// Only the leader can restore an ensemble.
    #[error("this server is not the leader; send the request to the leader")]
    NotLeader,
    /// Another restore of the ensemble is in progress.
    #[error("another restore is in progress")]
    Busy,
    /// The ensemble changed before the leader could switch to the restored data.
    #[error(
        "the ensemble held an election or changed its members or namespaces during the restore; the data is unchanged, so try again"
    )]
    Interrupted,
    /// The other servers elected a leader that has the old data.
    #[error(
        "another server won the leader election that was meant to complete the restore; the data is unchanged, so try again"
    )]
    Outvoted,
    /// This server switched to the restored data, but the ensemble did not establish a leader before the
    /// timeout.
    #[error(
        "this server has the restored data, but the ensemble has not confirmed it. The restore takes effect if this \
         server becomes the next leader, and is discarded otherwise; check the data once the ensemble is serving"
    )]
    Undecided,
    /// This server lost the leadership after the epoch was raised, so it is unknown whether the ensemble has
    /// the old or the restored data.
    #[error(
        "this server lost the leadership during the restore, and the new leader has either the old or the restored \
         data. Either way, all servers have the same data. Check it, and restore again if it is the old data"
    )]
    Unconfirmed,
}

/// The parameters of a restore.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RestoreRequest {
    /// The restored data gets an epoch far above this one.
    pub(crate) known_epoch: Epoch,
    /// The number of znodes that the snapshot must have, if the sender knows it.
    pub(crate) nodes: Option<u64>,
    /// The memory of the snapshot's znodes in bytes, if the sender knows it.
    pub(crate) memory: Option<u64>,
    /// Which namespaces the restored database has, if the sender has decided that.
    pub(crate) namespaces: Option<NamespaceChoice>,
}

/// The result of the leader's check of a member's data after a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberData {
    /// The member has the leader's checksums.
    Same,
    Different,
    /// The member has synchronized with the leader, but there are no checksums to compare.
    Unchecked,
    /// The member is still synchronizing, or has not answered a comparison yet.
    Pending,
    /// The member is not connected to the leader.
    Absent,
}

/// The result of a restore.
#[derive(Debug)]
pub(crate) struct Restored {
    /// The zxid of the restored database.
    pub(crate) zxid: Zxid,
    /// The changes made to separate the restored database from the old one: the new epoch, and the sessions
    /// and ephemeral znodes that were dropped.
    pub(crate) timeline: Timeline,
    /// A sentence that says what became of the namespaces, unless there were none.
    pub(crate) namespaces: Option<String>,
    /// The state of each member. Empty for a standalone server.
    pub(crate) members: BTreeMap<ServerId, MemberData>,
    /// The directory with the leader's previous snapshots. `None` for a standalone server.
    pub(crate) old_files: Option<PathBuf>,
}

/// Replaces this standalone server's database with an uploaded snapshot. The restored data gets a new epoch,
/// which is far higher than both the known epoch and the server's current epoch. May block for a long time.
///
/// # Errors
/// See [`RestoreError`].
pub(crate) fn restore(
    core: &Arc<Core>,
    input: impl Read + 'static,
    request: RestoreRequest,
    authorize: impl FnOnce() -> Result<(), RestoreError>,
) -> Result<Restored, RestoreError> {
    let start = Instant::now();
    let tree = load(core, input, request)?;
    // The sender decides how long the upload takes, and may have lost its right meanwhile.
    authorize()?;
    let stored_epoch = highest_stored_epoch(&core.storage);

    // Block snapshots, so that none is written while the database is swapped.
    let no_snapshot = core.storage.snapshotting.lock();
    let (sender, outcome) = mpsc::sync_channel(1);
    let job_core = Arc::clone(core);
    core.storage.log_queue.run_exclusively(Box::new(move |access| {
        // The receiver may be gone.
        let _ = sender.send(replace(
            &job_core,
            access,
            tree,
            stored_epoch.max(request.known_epoch),
            request.namespaces,
        ));
    }));
    let restored = outcome.recv().map_err(|_| RestoreError::Stopping)??;
    drop(no_snapshot);
    move_old_files_aside(&core.config, &core.storage, restored.zxid);
    if stored_epoch > Epoch::default() {
        update_epoch_files(&core.storage, restored.timeline.epoch);
    }
    core.stats.restore_time.record(millis(start.elapsed()));
    Ok(restored)
}

/// Loads the snapshot to restore.
pub(super) fn load(
    core: &Core,
    mut input: impl Read + 'static,
    request: RestoreRequest,
) -> Result<Tree, RestoreError> {
    let limit = FieldLimit(core.rules.limits.field_len_max);
    let len_max = core.config.admin.restore_len_max;
    let mut room = RestoreRoom::new(core.memory.limit(), request.memory).inspect_err(|_| {
        // A sender that is interrupted would not read the reason. If this fails, the sender is gone.
        let _ = io::copy(&mut input.by_ref().take(len_max), &mut io::sink());
    })?;
    let loaded = read_compressed_snapshot(input, options::tree(&core.config), limit, len_max, &mut room);
    room.finish()?;
    let loaded = loaded.map_err(|(offset, problem)| match problem {
        SnapshotProblem::TooLong => RestoreError::TooLong(len_max),
        SnapshotProblem::Record(DecodeError {
            reason: DecodeReason::UnreasonableLength(len @ 0..), ..
        }) => RestoreError::FieldTooLong { len, limit: limit.0 },
        problem => RestoreError::Damaged { offset, problem },
    })?;
    info!(zxid = %loaded.zxid, nodes = loaded.nodes, "loaded the snapshot that will be restored");
    // The size of a compressed snapshot cannot be predicted.
    let len = snapshots::estimated_len_of(&loaded.tree);
    if options::snapshot(&core.config).compression == Compression::None
        && !backup::has_room(&core.storage, &core.limits, len)
    {
        return Err(RestoreError::NoRoom(len));
    }
    let found = loaded.tree.node_count();
    match request.nodes {
        Some(announced) if announced != found => Err(RestoreError::Incomplete { found, announced }),
        _ => Ok(loaded.tree),
    }
}

/// Loads the snapshot at `path`, which was written from `tree`, and checks that it has the same contents. The
/// server then serves the returned tree, which is exactly what it would load after a restart.
pub(super) fn read_back(core: &Core, path: &Path, tree: Tree) -> Result<Tree, RestoreError> {
    let written = tree.fingerprint();
    drop(tree);
    allocator::release(Release::All);
    let failed = |problem: String| RestoreError::ReadBack(format!("{} {problem}", path.display()));
    let opened = core.storage.disk.open(path).and_then(|file| Ok(SpooledFile { len: file.size()?, file }));
    let input = opened.map_err(|error| failed(format!("cannot be opened: {error}")))?.into_reader();
    let loaded = read_compressed_snapshot(
        input,
        options::tree(&core.config),
        core.rules.field_limit(),
        u64::MAX,
        &mut (),
    );
    let mut tree =
        loaded.map_err(|(offset, problem)| failed(format!("is damaged at byte {offset}: {problem}")))?.tree;
    if tree.fingerprint() != written {
        let (found, wanted) = (tree.node_count(), written.0);
        return Err(failed(format!("has other contents than were written ({found} of {wanted} znodes)")));
    }
    // Later snapshots record a digest only if the tree has one for its last zxid.
    tree.renumber(tree.last_zxid());
    Ok(tree)
}

/// Returns the name of the subdirectory to which a restore moves the old database's files. `restored` is the
/// zxid of the restored database.
pub(crate) fn old_files_folder(restored: Zxid) -> String {
    format!("before-restore-{:x}", restored.raw())
}

/// Returns the highest epoch in the epoch files, which exist if this data directory once belonged to an
/// ensemble member. Damaged files are skipped, because a standalone server does not need them.
fn highest_stored_epoch(storage: &Storage) -> Epoch {
    let mut highest = Epoch::default();
    for file in read_epoch_files(&*storage.disk, &storage.dirs.snapshots) {
        match file {
            Ok(epoch) => highest = highest.max(epoch.unwrap_or_default()),
            Err(error) => warn!(
                error = chain(&error),
                "the restore ignores an unreadable epoch file; if clients have seen a higher zxid than the new one, restart them"
            ),
        }
    }
    highest
}

/// Writes the restored `tree` to disk as a snapshot in a new epoch, disconnects all clients, and swaps it in
/// for the live database. Runs on the log thread.
fn replace(
    core: &Core,
    access: &mut ExclusiveAccess<'_>,
    mut tree: Tree,
    stored_epoch: Epoch,
    choice: Option<NamespaceChoice>,
) -> Result<Restored, RestoreError> {
    let timeline = begin_timeline(
        &mut tree,
        TimelineOptions {
            // The new epoch is later than everything in the logs, so recovery replays none of it.
            known_epoch: access.serving_state.serving.last_zxid().epoch().max(stored_epoch),
            jitter: options::random() as u16,
            time: Clock::wall(),
            replaced: Some(&core.db.tree.read()),
            keep_sessions: false,
        },
    )?;
    let namespaces = settle_namespaces(&mut tree, &core.db.tree.read(), choice, Ok(()))?;
    // Clients that track `/zookeeper/config` must not be sent to the members of the source.
    if tree.get(CONFIG_PATH).and_then(|node| node.data()).is_some_and(|members| !members.is_empty()) {
        tree.set_config(b"", 0, Clock::wall());
    }
    let zxid = tree.last_zxid();
    let dirs = &core.storage.dirs;
    let options = SnapshotOptions { sync: true, ..options::snapshot(&core.config) };
    let path = dirs.snapshots.join(zabra_storage::snapshot_name(zxid, options.compression));
    let written = write_snapshot(&*core.storage.disk, &dirs.snapshots, &tree, options);
    let tree =
        written.map_err(RestoreError::from).and_then(|_| read_back(core, &path, tree)).inspect_err(|_| {
            // The snapshot file may already exist under its final name. Remove it durably: otherwise the next
            // start would load it and ignore every transaction logged from now on.
            if let Err(error) = remove_durably(&*core.storage.disk, &path, &dirs.snapshots) {
                state::fail(
                    core,
                    format!(
                        "cannot remove {}, which may hold the data of a failed restore: {error}",
                        path.display()
                    ),
                );
            }
        })?;
    if let Err(failure) = access.log.roll() {
        state::fail(core, format!("cannot roll the transaction log over to a new file: {}", chain(&failure)));
        return Err(RestoreError::Stopping);
    }
    core.storage.change_recorder.iter().for_each(|recorder| recorder.note_snapshot(zxid));

    access.serving_state.serving.database_replaced(&tree, core.clock.now());
    // Disconnect all clients first, so that no session from before the restore reads restored data.
    for conn in core.conns.all() {
        conn.abort();
    }
    if let Some(feed) = &core.feed {
        feed.continue_after_restore(zxid);
        feed.queue.lock().mark_committed();
    }
    let before = std::mem::replace(&mut *core.db.tree.write(), tree);
    // Dropping a large tree is slow, so do it after the write lock is released.
    drop(before);
    Ok(Restored { zxid, timeline, namespaces, members: BTreeMap::new(), old_files: None })
}

/// Removes a file if it exists, and fsyncs the directory so that a crash cannot bring it back.
fn remove_durably(disk: &dyn Disk, file: &Path, dir: &Path) -> io::Result<()> {
    match disk.remove(file) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => disk.sync_dir(dir),
    }
}

/// Writes `epoch` to the `acceptedEpoch` and `currentEpoch` files. ZooKeeper refuses to start as an ensemble
/// member if the epoch in those files is lower than that of the data.
fn update_epoch_files(storage: &Storage, epoch: Epoch) {
    let (disk, dir) = (&*storage.disk, &storage.dirs.snapshots);
    let written = write_accepted_epoch(disk, dir, epoch)
        .and_then(|()| write_current_epoch(disk, dir, epoch))
        .and_then(|()| {
            let mut recorder = storage.change_recorder.iter();
            recorder.try_for_each(|recorder| recorder.note_branch(Zxid::new(epoch, 1), options::random()))
        });
    if let Err(error) = written {
        warn!(
            error = chain(&error),
            "cannot update acceptedEpoch and currentEpoch; remove both files before this server joins an ensemble"
        );
    }
}

/// Moves the old database's files into a subdirectory. Otherwise recovery would mix them with the new files
/// if the restored snapshot were lost.
fn move_old_files_aside(config: &Config, storage: &Storage, restored: Zxid) {
    let dirs = &storage.dirs;
    let folder = old_files_folder(restored);
    let older = |files: Result<Vec<NamedFile>, StorageError>| -> Vec<PathBuf> {
        let files = files.unwrap_or_default();
        files.into_iter().filter(|file| file.zxid <= restored).map(|file| file.path).collect()
    };
    let kept = zabra_storage::snapshot_name(restored, options::snapshot(config).compression);
    let mut snapshots = older(list_snapshots(&*storage.disk, &dirs.snapshots));
    snapshots.retain(|path| path.file_name() != Some(kept.as_ref()));
    for (files, dir) in
        [(snapshots, &dirs.snapshots), (older(list_logs(&*storage.disk, &dirs.logs)), &dirs.logs)]
    {
        move_into(&*storage.disk, &files, &dir.join(&folder));
    }
}

fn move_into(disk: &dyn Disk, files: &[PathBuf], folder: &Path) {
    if files.is_empty() {
        return;
    }
    let moved = disk.create_dir_all(folder).and_then(|()| {
        files
            .iter()
            .try_for_each(|file| disk.rename(file, &folder.join(file.file_name().unwrap_or_default())))
    });
    match moved {
        Ok(()) => {
            info!(folder = %folder.display(), "moved the files of the pre-restore database to this directory")
        }
        Err(error) => warn!(
            folder = %folder.display(), %error,
            "cannot move the files of the pre-restore database to this directory; move them manually"
        ),
    }
}
