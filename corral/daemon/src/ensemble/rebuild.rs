//! Turns one voter's data, or a backup, into a new ensemble of one voter.
//!
//! The data moves to an epoch far above the old ones, as after a restore. All sessions end, and the log records the fork.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use corral_model::{Member, Resource as _, Roster, Write};
use serde::{Deserialize, Serialize};
use zabra_proto::FieldLimit;
use zabra_storage::{
    DataDirs, Disk, HISTORY_NAME, RealDisk, RecoverOptions, SnapshotOptions, TimelineOptions, VERSION_DIR,
    begin_timeline, inspect_epochs, list_logs, list_snapshots, read_epoch_files, read_lineage, restore,
    write_accepted_epoch, write_current_epoch, write_snapshot,
};
use zabra_system::Clock;
use zabra_system::file::{rename, sync_dir_of};
use zabra_tree::{Tree, TreeOptions};
use zabra_types::{Epoch, Zxid};

use super::lineage::Position;
use super::records::{Records, read_if_present, remove};
use super::{ROOT, restored_access};
use crate::failure::Failure;
use crate::files::{make_private, write_private};

const STAGING: &str = "recovering";
const COMPLETE: &str = "recovered";
const ROSTER: &str = "roster.json";
const RESTORED: &str = "restored.json";

/// The note that a restore leaves for the next start, because only a starting host knows its own address.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Restored {
    /// The epoch of the restored data.
    pub(super) epoch: u32,
    /// The version for the list that names this host as the only voter.
    pub(super) version: i64,
}

impl Restored {
    /// Returns the note, unless the data has been replaced or served since the restore.
    pub(super) fn load(records: &Records) -> Result<Option<Self>, Failure> {
        let file = records.path().join(RESTORED);
        let Some(text) = read_if_present(&file)? else { return Ok(None) };
        let note: Self = serde_json::from_str(&text).map_err(|error| {
            Failure::Local(format!("cannot read {}: {error}. Repeat the restore", file.display()))
        })?;
        let is_current =
            records.stored().may_have_data() && last_zxid(records.path())?.epoch().get() == note.epoch;
        Ok(is_current.then_some(note))
    }

    pub(super) fn remove(records: &Records) -> Result<(), Failure> {
        let file = records.path().join(RESTORED);
        if !file.exists() {
            return Ok(());
        }
        remove(&file)?;
        sync_dir_of(&file).map_err(Failure::file("write", records.path()))
    }
}

/// Returns the last transaction of the data in `directory`.
pub(super) fn last_zxid(directory: &Path) -> Result<Zxid, Failure> {
    Ok(load(directory)?.last_zxid())
}

/// Returns the last transaction of the data in `directory`, and the latest `mtime` of its znodes.
pub(super) fn last_change(directory: &Path) -> Result<(Zxid, i64), Failure> {
    let tree = load(directory)?;
    Ok((tree.last_zxid(), changed_ms(&tree)))
}

/// Returns the latest `mtime` of the cluster state's znodes.
pub(super) fn changed_ms(tree: &Tree) -> i64 {
    let (mut pending, mut latest) = (Vec::from_iter(tree.get(ROOT)), 0);
    while let Some(node) = pending.pop() {
        latest = latest.max(node.stat().mtime);
        pending.extend(node.child_nodes());
    }
    latest
}

/// Returns the position of the data in `directory`.
pub(super) fn position(directory: &Path) -> Result<Position, Failure> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    read_lineage(&disk, &read_options(directory)).map(Position::of).map_err(Failure::local)
}

/// Returns the addresses of the hosts that the data in `directory` lists.
pub(super) fn listed_hosts(directory: &Path) -> Result<BTreeSet<SocketAddr>, Failure> {
    let tree = load(directory)?;
    let zones =
        tree.get(ROOT).into_iter().flat_map(|root| root.children()).filter_map(|name| name.parse().ok());
    let lists = zones.filter_map(|zone| tree.get(&format!("{ROOT}{}", Member::DIRECTORY.path(zone))));
    let members = lists.flat_map(|list| list.child_nodes());
    Ok(members.filter_map(|node| serde_json::from_slice::<Member>(node.data()?).ok()?.address).collect())
}

/// Loads the data in `directory`, without changing any file.
pub(super) fn load(directory: &Path) -> Result<Tree, Failure> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    Ok(restore(&disk, &read_options(directory), |_, _| {}).map_err(Failure::local)?.tree)
}

fn read_options(directory: &Path) -> RecoverOptions {
    RecoverOptions {
        dirs: DataDirs::new(directory, directory),
        dir_autocreate: false,
        db_autocreate: false,
        trust_empty_snapshot: false,
        tree: TreeOptions::default(),
        limit: FieldLimit::default(),
        snapshot: SnapshotOptions::default(),
    }
}

/// Makes the server `id` at `address` the only voter, with the data in the directory `source`. The server must be
/// stopped. `version` is the highest zxid that this host knows. Unless `source` is the server's own data, this is a
/// restore, which suspends access.
///
/// The work is done on a copy. A crash leaves either the old ensemble's data, or a result that [`finish`] installs.
pub(super) fn rebuild(
    records: &Records,
    source: &Path,
    (id, address): (u8, SocketAddr),
    version: i64,
) -> Result<Roster, Failure> {
    let (old, staging) = (source.join(VERSION_DIR), begin_staging(records)?);
    let new = staging.join(VERSION_DIR);
    let mut files = Vec::from_iter(Some(old.join(HISTORY_NAME)).filter(|file| file.exists()));
    for listed in [list_snapshots(&RealDisk, &old), list_logs(&RealDisk, &old)] {
        files.extend(listed.map_err(Failure::local)?.into_iter().map(|file| file.path));
    }
    for file in files {
        let copy = new.join(file.file_name().unwrap_or_default());
        let copied = fs::copy(&file, &copy).and_then(|_| File::open(&copy)?.sync_all());
        copied.map_err(Failure::file("write", &copy))?;
    }
    let mut tree = load(&staging)?;
    let epochs = inspect_epochs(&RealDisk, &old, tree.last_zxid()).map_err(Failure::local)?;
    let writes = if source == records.path() {
        restored_access::keep_access(&tree)
    } else {
        plan_suspension(records, &tree)
    };
    let epoch = fork(&mut tree, &new, epochs.accepted.max(Zxid::from_raw(version).epoch()), &writes)?;
    let roster = Roster { version: Zxid::new(epoch, 1).raw(), servers: [(id, address)].into() };
    write_private(&staging.join(ROSTER), &serde_json::json!(roster).to_string())?;
    commit(records, &staging).map(|()| roster)
}

/// Replaces the data of a stopped host with `tree`, in an epoch above `known_epoch`, and leaves a [`Restored`] note.
/// `knows_voters` says whether the host remembers a cloud with voters. A crash has the same effect as in [`rebuild`].
pub(super) fn install(
    records: &Records,
    mut tree: Tree,
    known_epoch: Epoch,
    knows_voters: bool,
) -> Result<(), Failure> {
    let staging = begin_staging(records)?;
    let new = staging.join(VERSION_DIR);
    // The voters in a backup may be long gone.
    tree.set_config(b"", 0, Clock::wall());
    write_snapshot(&RealDisk, &new, &tree, SnapshotOptions::default()).map_err(Failure::local)?;
    let written = tree.fingerprint();
    let mut tree = load(&staging)?;
    if tree.fingerprint() != written {
        return Err(Failure::Local(format!(
            "nothing was changed: {} has other contents than were written. Check the disk",
            new.display()
        )));
    }
    let writes = plan_suspension(records, &tree);
    let epoch = fork(&mut tree, &new, known_epoch, &writes)?;
    // Hosts trust a restore on a new host that their command line names only if its voters are those of a founder.
    let version = if knows_voters { Zxid::new(epoch, 1).raw() } else { 0 };
    let note = Restored { epoch: epoch.get(), version };
    write_private(&staging.join(RESTORED), &serde_json::json!(note).to_string())?;
    commit(records, &staging)
}

/// Returns the highest epoch in the names and epoch files of this host's data, which may be damaged.
pub(super) fn highest_epoch(records: &Records) -> Epoch {
    let directory = records.path().join(VERSION_DIR);
    let listed = [list_snapshots(&RealDisk, &directory), list_logs(&RealDisk, &directory)];
    let named = listed.into_iter().flatten().flatten().map(|file| file.zxid.max(Zxid::ZERO).epoch());
    let stored = read_epoch_files(&RealDisk, &directory).into_iter().flatten().flatten();
    named.chain(stored).max().unwrap_or_default()
}

fn begin_staging(records: &Records) -> Result<PathBuf, Failure> {
    let staging = records.path().join(STAGING);
    remove(&staging)?;
    make_private(&staging.join(VERSION_DIR)).map(|()| staging)
}

/// Returns the writes that keep `restored` from reviving access that the data in `records` may have revoked.
fn plan_suspension(records: &Records, restored: &Tree) -> Vec<Write> {
    let replaced = records.stored().may_have_data().then(|| load(records.path()).ok()).flatten();
    restored_access::plan(restored, replaced.as_ref())
}

/// Moves `tree`, whose files are in `directory`, to a new epoch. The files get `writes` too.
fn fork(tree: &mut Tree, directory: &Path, known_epoch: Epoch, writes: &[Write]) -> Result<Epoch, Failure> {
    let options = TimelineOptions {
        known_epoch,
        jitter: uuid::Uuid::new_v4().as_u128() as u16,
        time: Clock::wall(),
        replaced: None,
        keep_sessions: false,
    };
    let timeline = begin_timeline(tree, options).map_err(Failure::local)?;
    timeline.write_log(Arc::new(RealDisk), directory).map_err(Failure::local)?;
    restored_access::append(tree, directory, writes)?;
    write_accepted_epoch(&RealDisk, directory, timeline.epoch).map_err(Failure::local)?;
    write_current_epoch(&RealDisk, directory, timeline.epoch).map_err(Failure::local)?;
    Ok(timeline.epoch)
}

fn commit(records: &Records, staging: &Path) -> Result<(), Failure> {
    rename(staging, records.path().join(COMPLETE)).map_err(Failure::file("move", staging))?;
    finish(records)
}

/// Makes the next election choose an epoch above that of `roster`. Data from a backup can be of an earlier epoch, and the
/// ensemble refuses to replace a configuration with one of a lower version.
pub(super) fn catch_up_with(records: &Records, roster: &Roster) -> Result<(), Failure> {
    let (directory, epoch) = (records.path().join(VERSION_DIR), Zxid::from_raw(roster.version).epoch());
    if !roster.is_reconfigured() || !records.stored().may_have_data() {
        return Ok(());
    }
    let accepted = match read_epoch_files(&RealDisk, &directory) {
        [Ok(Some(accepted)), _] => accepted,
        [Ok(None), _] => last_zxid(records.path())?.epoch(),
        // The server reports the damaged file.
        [Err(_), _] => return Ok(()),
    };
    if accepted < epoch {
        write_accepted_epoch(&RealDisk, &directory, epoch).map_err(Failure::local)?;
    }
    Ok(())
}

/// Installs the result of a [`rebuild`] or an [`install`], if there is one. Each step can be repeated.
pub(super) fn finish(records: &Records) -> Result<(), Failure> {
    let complete = records.path().join(COMPLETE);
    let roster = read_if_present(&complete.join(ROSTER))?.map(|text| serde_json::from_str::<Roster>(&text));
    let (roster, note) = (roster.transpose().map_err(Failure::local)?, complete.join(RESTORED));
    if roster.is_none() && !note.exists() {
        return remove(&complete);
    }
    let new = complete.join(VERSION_DIR);
    if new.exists() {
        records.set_data_aside()?;
        rename(&new, records.path().join(VERSION_DIR)).map_err(Failure::file("move", &new))?;
    }
    match roster {
        Some(roster) => roster.servers.keys().try_for_each(|&id| records.save(id, &roster))?,
        None => rename(&note, records.path().join(RESTORED)).map_err(Failure::file("move", &note))?,
    }
    remove(&complete)?;
    // A result that came back after a crash would undo later changes of the voters.
    sync_dir_of(&complete).map_err(Failure::file("write", records.path()))
}
