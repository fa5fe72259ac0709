//! Checks a stored record against the log. ZooKeeper changes the log without updating the record,
//! and an operator can delete or replace either.

use alloc::vec::Vec;

use bytes::Bytes;
use zabra_types::{Epoch, Zxid};

use super::HistoryRecord;
use super::last_voters::LastVoters;
use super::loss::LostCommit;
use crate::lineage::{Fingerprint, Lineage, header};

/// Builds a member's record from the stored one and from the transactions that are replayed at startup.
#[derive(Debug)]
pub struct LogScan {
    stored: Option<HistoryRecord>,
    /// For the first transaction of each epoch: the replayed zxid before it, its own zxid and its header.
    beginnings: Vec<(Option<Zxid>, Zxid, Vec<u8>)>,
    last: Option<Zxid>,
    before_snapshot: Lineage,
    /// Whether the log has another transaction at the end of the stored lineage.
    has_other_tip: bool,
}

impl LogScan {
    /// Starts with the stored record, if there is one.
    pub fn new(stored: Option<HistoryRecord>) -> Self {
        Self {
            stored,
            beginnings: Vec::new(),
            last: None,
            before_snapshot: Lineage::default(),
            has_other_tip: false,
        }
    }

    /// Notes the next transaction after the snapshot.
    pub fn replay(&mut self, zxid: Zxid, payload: &[u8]) {
        if zxid.counter() == 1 {
            self.beginnings.push((self.last, zxid, header(payload).into()));
        }
        self.check_tip(zxid, payload);
        self.last = Some(zxid);
    }

    /// Returns the first zxid of the epoch of the snapshot at `base`, unless the stored record identifies that epoch.
    /// The caller should pass that transaction to [`Self::identify`] if an older log still has it.
    pub fn unidentified(&self, base: Zxid) -> Option<Zxid> {
        let first = Zxid::new(base.max(Zxid::ZERO).epoch(), 1);
        let is_known = self.stored.as_ref().is_some_and(|stored| stored.lineage.id_of(first).is_some());
        (first <= base && !is_known).then_some(first)
    }

    /// Notes the transaction that [`Self::unidentified`] has asked for.
    pub fn identify(&mut self, first: Zxid, payload: &[u8]) {
        self.before_snapshot.begin_epoch(None, first, payload);
    }

    fn check_tip(&mut self, zxid: Zxid, payload: &[u8]) {
        if let Some(stored) = self.stored.as_ref().filter(|stored| stored.lineage.last() == zxid) {
            self.has_other_tip |= stored.lineage.tip.is_some_and(|tip| tip != Fingerprint::of(payload));
        }
    }

    /// Returns the zxids before and after transactions that the stored record lists, and that the replay has skipped.
    /// The zxids alone do not reveal a missing file at the end of an epoch. Unless `is_suspected`, the record must
    /// also know the next epoch, because another release may have given the member a shorter history.
    pub fn gap(&self, base: Zxid, is_suspected: bool) -> Option<(Zxid, Zxid)> {
        let stored = &self.stored.as_ref()?.lineage;
        self.beginnings.iter().find_map(|(previous, first, header)| {
            let previous = previous.unwrap_or(base);
            let is_gap = stored.known_upto(Zxid::new(first.epoch(), 0)) > previous;
            (is_gap && (is_suspected || stored.has_epoch(*first, header))).then_some((previous, *first))
        })
    }

    /// Returns the member's record, and whether the member has lost data since it stored a record.
    ///
    /// `base` is the zxid of the snapshot, or [`Zxid::NONE`] without one. `recent` is the end of the log, which may
    /// begin before the snapshot. `current_epoch` is `None` if an epoch file is missing.
    pub fn finish(
        mut self,
        base: Zxid,
        recent: &[(Zxid, Bytes)],
        current_epoch: Option<Epoch>,
    ) -> (HistoryRecord, bool) {
        recent.iter().for_each(|(zxid, payload)| self.check_tip(*zxid, payload));
        let has_joined = current_epoch > Some(Epoch::default());
        // Every member has a snapshot before it joins a leader.
        let is_wiped = has_joined && base == Zxid::NONE;
        let base = base.max(Zxid::ZERO);
        let logged = self.logged(base, recent);
        let (mut record, has_lost_data) = match self.stored {
            None => (HistoryRecord::without_file(logged, current_epoch), false),
            Some(stored) => {
                let is_replaced = self.has_other_tip || base.epoch() > stored.current_epoch;
                stored.checked_against(logged, current_epoch, is_replaced)
            }
        };
        if is_wiped && !record.is_abandoned {
            (record.is_empty, record.is_founding) = (true, false);
        }
        (record, has_lost_data || is_wiped)
    }

    /// Returns the record that a standalone server must store before it writes a snapshot, or `None` if it needs none.
    /// A snapshot hides the first transactions of the epochs, which identify the history. `id` must be random.
    pub fn finish_standalone(
        self,
        base: Zxid,
        current_epoch: Option<Epoch>,
        id: u64,
    ) -> Option<HistoryRecord> {
        let stored = self.stored.clone();
        let (checked, has_lost_data) = self.finish(base, &[], current_epoch);
        let last = checked.lineage.last();
        // No ensemble continues the epoch of data that has never been a member's.
        let is_members = current_epoch.is_some()
            || stored
                .as_ref()
                .is_some_and(|it| !it.is_standalone || !it.is_founding || it.lineage.branch.is_some());
        let mut record = if checked.is_founding && !checked.is_empty && !has_lost_data && last > Zxid::ZERO {
            HistoryRecord {
                current_epoch: checked.current_epoch.max(last.epoch()),
                is_standalone: !is_members || stored.is_some_and(|stored| stored.is_standalone),
                ..checked.for_disk(|_| None)
            }
        } else {
            stored.or(is_members.then(HistoryRecord::default))?
        };
        if let Some(first) = last.next().filter(|_| is_members) {
            record.continue_standalone(first, id);
        }
        Some(record)
    }

    /// Returns the lineage that the log alone proves.
    fn logged(&self, base: Zxid, recent: &[(Zxid, Bytes)]) -> Lineage {
        let mut lineage = self.before_snapshot.clone();
        if let Some((zxid, payload)) = recent.first().filter(|(zxid, _)| zxid.counter() == 1 && *zxid <= base)
        {
            lineage.begin_epoch(None, *zxid, payload);
        }
        lineage.end_at(base);
        for (previous, zxid, header) in &self.beginnings {
            let previous = previous.unwrap_or(base);
            lineage.begin_epoch(Some(previous), *zxid, header);
            // A leader proposes nothing before a quorum has its history.
            lineage.commit(previous);
        }
        lineage.end_at(self.last.unwrap_or(base));
        let newest = recent.last().filter(|(zxid, _)| *zxid == lineage.last());
        lineage.tip = newest.map(|(_, payload)| Fingerprint::of(payload));
        lineage
    }
}

impl HistoryRecord {
    /// Returns the record of standalone or freshly restored data, from which an ensemble can grow.
    fn seed(mut lineage: Lineage) -> Self {
        lineage.commit(lineage.last());
        Self { lineage, is_founding: true, ..Self::default() }
    }

    /// Returns the record of a member that has no `history` file: a new one, or one that ran other software.
    fn without_file(lineage: Lineage, current_epoch: Option<Epoch>) -> Self {
        let last = lineage.last();
        if last == Zxid::ZERO {
            let is_empty = current_epoch <= Some(Epoch::default());
            Self { lineage, is_empty, is_founding: true, ..Self::default() }
        } else if current_epoch.is_none() || last.epoch() == Epoch::default() || ends_in_fork(&lineage) {
            Self::seed(lineage)
        } else {
            Self { lineage, ..Self::default() }
        }
    }

    /// Corrects a stored record with the `lineage` that the log proves. `is_replaced` says that the files are already
    /// known to hold other data. Also returns whether the member has lost data.
    fn checked_against(
        mut self,
        mut lineage: Lineage,
        current_epoch: Option<Epoch>,
        is_replaced: bool,
    ) -> (Self, bool) {
        // These flags are never written, but a file can come from anywhere.
        (self.is_established, self.has_consent) = (false, false);
        if current_epoch > Some(self.empty_until) {
            (self.is_empty, self.is_abandoned) = (false, false);
        }
        let (last, committed) = (lineage.last(), self.lineage.committed());
        let is_outdated = last.epoch() > self.current_epoch;
        let was_standalone = core::mem::take(&mut self.is_standalone);
        let has_branch = self.lineage.branch_at(last).is_some();
        let is_seed =
            ends_in_fork(&lineage) && is_outdated && !self.is_abandoned || was_standalone && has_branch;
        lineage.branch = self.lineage.branch.filter(|_| !was_standalone || has_branch);

        let is_shorter = last < committed;
        let was_never_member = was_standalone && self.is_founding && current_epoch.is_none();
        let is_replaced = is_replaced
            || self.lineage.contradicts(&lineage)
            || !is_shorter && self.lineage.is_within(&lineage) == Some(false);
        if !is_replaced {
            lineage.learn(&self.lineage);
            lineage.commit(committed);
        }
        if is_seed {
            return (Self::seed(lineage), false);
        } else if was_never_member {
            return (Self::without_file(lineage, None), false);
        }
        if is_replaced || is_shorter {
            self.reached.values_mut().for_each(|zxid| *zxid = Zxid::ZERO);
            self.excluded.clear();
        }
        if is_shorter {
            self.lost_commit = self.lost_commit.max(Some(LostCommit::last_of(&self.lineage)));
        }
        if is_outdated && !self.is_empty {
            (self.is_founding, self.last_voters) = (false, LastVoters::default());
        }
        let has_lost_data = is_shorter || current_epoch < Some(self.current_epoch);
        (Self { lineage, ..self }, has_lost_data)
    }
}

fn ends_in_fork(lineage: &Lineage) -> bool {
    lineage.forks().any(|fork| fork.epoch == lineage.last().epoch())
}
