//! An archive as a [`Source`]. Each timeline has higher zxids than the one before it, so the timelines form one
//! history with a gap at each restore.

use zabra_proto::{FieldLimit, Txn, TxnType};
use zabra_storage::{LoadedSnapshot, SnapshotFilter, read_snapshot_part};
use zabra_tree::{Tree, TreeOptions};
use zabra_types::{Epoch, OwnerRules, WallTime, Zxid};

use super::replayer::{Replayed, Replayer};
use super::source::{Base, Entry, ReplayError, Source, Visit};
use crate::{Archive, Error};

/// The assumed maximum clock skew between successive leaders, in milliseconds. A search for a time starts
/// this much earlier, so that it need not read the whole archive.
const CLOCK_SKEW_MAX_MS: i64 = 3_600_000;

/// The snapshots and transactions of all timelines of an archive.
pub struct Archived {
    archive: Archive,
    stored: Vec<crate::Base>,
    bases: Vec<Base>,
}

impl Archived {
    /// Lists the archive's snapshots.
    ///
    /// # Errors
    /// Fails if the archive cannot be read.
    pub fn open(archive: Archive) -> Result<Self, ReplayError> {
        let timelines = archive.timelines().map_err(unreadable)?;
        let stored: Vec<_> = timelines.into_iter().flat_map(|timeline| timeline.bases).collect();
        let bases = stored.iter().map(|base| Base { zxid: base.zxid, time: Some(base.time) }).collect();
        Ok(Self { archive, stored, bases })
    }

    /// Returns the archive.
    pub fn archive(&self) -> &Archive {
        &self.archive
    }

    /// Returns the timeline that contains `zxid`.
    pub fn timeline_of(&self, zxid: Zxid) -> Option<Epoch> {
        self.base_at(zxid).map(|base| base.timeline)
    }

    /// Returns the `server.N` lines as of the last snapshot before `zxid`.
    pub fn members_at(&self, zxid: Zxid) -> Option<&str> {
        self.base_at(zxid)?.members.as_deref()
    }

    /// Returns the `server.N` lines of the last reconfiguration after the zxid `after` in the newest timeline, if
    /// there is one. Calls `progress` for each transaction.
    ///
    /// # Errors
    /// Fails if those transactions cannot be read, for example without the key.
    pub fn last_reconfiguration(
        &self,
        after: Zxid,
        progress: &dyn Fn(),
    ) -> Result<Option<String>, ReplayError> {
        let mut members = None;
        for entry in self.archive.entries(self.newest_timeline()?, after, None).map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            progress();
            let entry = Entry { zxid: entry.zxid, payload: &entry.payload, actor: None };
            if let (header, Txn::SetData { data, .. }, _) = entry.decode()?
                && header.kind == TxnType::Reconfig.code()
            {
                members = Some(String::from_utf8_lossy(data.unwrap_or_default()).into_owned());
            }
        }
        Ok(members)
    }

    /// Returns the rules with which the servers interpreted `ephemeralOwner` at `zxid`.
    pub fn owner_rules_at(&self, zxid: Zxid) -> Option<OwnerRules> {
        self.base_at(zxid).map(|base| base.owner_rules)
    }

    /// Brings `tree`, which was loaded from a server's disk, up to date by applying the later transactions
    /// from the archive. No archived snapshot is needed.
    ///
    /// # Errors
    /// Fails if the archive does not contain the tree's last transaction, which may then be uncommitted.
    pub fn extend(&self, tree: Tree) -> Result<Replayed, ReplayError> {
        let zxid = tree.last_zxid();
        let timeline = self.newest_timeline()?;
        let base = LoadedSnapshot { tree, zxid, last_zxid: Some(zxid), digest: None, nodes: 0, len: 0 };
        let mut replayer = Replayer::new(base);
        let mut adjoins = false;
        for entry in self.archive.entries(timeline, zxid, None).map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            adjoins |= zxid.next() == Some(entry.zxid);
            if !adjoins {
                let reason = format!("the archive continues in another epoch, at {}", entry.zxid);
                return Err(ReplayError::Interrupted { last: zxid, reason });
            }
            replayer.apply(Entry { zxid: entry.zxid, payload: &entry.payload, actor: None })?;
        }
        replayer.finish()
    }

    fn newest_timeline(&self) -> Result<Epoch, ReplayError> {
        let timelines = self.archive.timelines().map_err(unreadable)?;
        let newest = timelines.iter().rfind(|timeline| timeline.last_zxid().is_some());
        newest.map(|timeline| timeline.epoch).ok_or(ReplayError::NoBase)
    }

    fn base_at(&self, zxid: Zxid) -> Option<&crate::Base> {
        self.stored.iter().rfind(|base| base.zxid <= zxid)
    }
}

impl Source for Archived {
    fn bases(&self) -> &[Base] {
        &self.bases
    }

    fn load_part(
        &self,
        index: usize,
        filter: &mut dyn SnapshotFilter,
    ) -> Result<LoadedSnapshot, ReplayError> {
        let base = self.stored.get(index).ok_or(ReplayError::NoBase)?;
        let reader = self.archive.read_base(base).map_err(unreadable)?;
        let options = TreeOptions { owner_rules: base.owner_rules, ..TreeOptions::default() };
        let limit = FieldLimit(i32::MAX as usize);
        let mut loaded = read_snapshot_part(reader, Some(base.zxid), options, limit, filter).map_err(
            |(offset, problem)| {
                let zxid = base.zxid;
                ReplayError::Unreadable(format!(
                    "cannot read the snapshot at {zxid}, at byte {offset}: {problem}"
                ))
            },
        )?;
        loaded.last_zxid = loaded.last_zxid.max(Some(base.last_zxid));
        Ok(loaded)
    }

    fn read(&self, after: Zxid, visit: &mut Visit<'_>) -> Result<(), ReplayError> {
        let timeline = self.timeline_of(after).ok_or(ReplayError::NoBase)?;
        let mut last = after;
        for entry in self.archive.entries(timeline, after, None).map_err(unreadable)? {
            let entry = entry.map_err(|error| match error {
                Error::Gap { .. } | Error::Damaged { .. } => {
                    ReplayError::Interrupted { last, reason: error.to_string() }
                }
                error => unreadable(error),
            })?;
            last = entry.zxid;
            if visit(Entry { zxid: last, payload: &entry.payload, actor: entry.actor.as_deref() })?.is_break()
            {
                return Ok(());
            }
        }
        match self.stored.iter().find(|base| base.timeline > timeline) {
            Some(next) => Err(ReplayError::Interrupted {
                last,
                reason: format!("the data was restored, and the history continues at zxid {}", next.zxid),
            }),
            None => Ok(()),
        }
    }

    fn base_before(&self, time: WallTime) -> usize {
        let latest = time.millis().saturating_sub(CLOCK_SKEW_MAX_MS);
        self.stored.iter().take_while(|base| base.time.millis() <= latest).count().saturating_sub(1)
    }
}

fn unreadable(error: Error) -> ReplayError {
    ReplayError::Unreadable(error.to_string())
}
