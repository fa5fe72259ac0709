//! The identity of a history. See `docs/internals/histories.md`.
//!
//! Two ensembles use the same zxids for different transactions. An epoch is therefore identified by a hash of its
//! first transaction's header, which contains a session id and a time. One leader wrote the whole epoch, so two
//! histories that agree on an identifier are equal up to the end of the shorter copy of that epoch.

mod codec;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;

use zabra_proto::TxnType;
use zabra_types::{Epoch, WallTime, Zxid};

use crate::restore::{is_restored, may_skip_restore};

/// The maximum number of epochs in a lineage.
const SPANS_MAX: usize = 256;

/// The assumed limit on the difference between two leaders' wall clocks.
const CLOCK_SKEW_MAX_MS: i64 = 5 * 60 * 1000;

/// The epochs of a history, and the last transaction that is known to be committed.
///
/// A lineage can have gaps, because a snapshot does not say which epochs led to it. Comparisons draw no conclusion
/// from a gap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// Ascending, and only for epochs that have transactions.
    spans: Vec<Span>,
    /// The last zxid. After a snapshot, this can be the start of an epoch instead of a transaction.
    last: Zxid,
    /// A transaction in `spans`, or zero.
    committed: Zxid,
    /// The transaction at `last`.
    pub(crate) tip: Option<Fingerprint>,
    pub(crate) branch: Option<Branch>,
}

/// The transactions of one epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Span {
    last: Zxid,
    /// The zxid before the epoch's first transaction.
    previous: Option<Zxid>,
    id: Option<u64>,
    is_fork: bool,
}

/// The point from which a standalone server continued an ensemble's epoch. The ensemble may have used the same zxids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Branch {
    pub(crate) first: Zxid,
    pub(crate) id: u64,
}

/// Distinguishes transactions that have the same zxid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    hash: u64,
    time: WallTime,
}

/// A restore or recovery that was made outside a running ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fork {
    /// The epoch in which the data continues.
    pub epoch: Epoch,
    /// The last zxid of the data from which the fork was made.
    pub from: Option<Zxid>,
}

enum Location<'a> {
    In(&'a Span),
    Absent,
    Unknown,
}

/// A transaction's session (8 bytes), cxid (4), zxid (8), time (8) and type (4). Unlike the rest of a transaction,
/// these bytes are the same in the logs of all ZooKeeper and Zabra releases.
pub(crate) fn header(payload: &[u8]) -> &[u8] {
    payload.get(..32).unwrap_or(payload)
}

impl Fingerprint {
    pub(crate) fn of(payload: &[u8]) -> Self {
        let time =
            payload.get(20..).and_then(<[u8]>::first_chunk).map_or(0, |time| i64::from_be_bytes(*time));
        Self { hash: fnv1a(header(payload)), time: WallTime::from_millis(time) }
    }
}

pub(crate) fn fnv1a(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

/// Returns whether a transaction is the error without a session with which a restore starts its epoch. A leader
/// proposes the same transaction after its own restore, which `previous` reveals.
fn is_fork_marker(previous: Option<Zxid>, zxid: Zxid, payload: &[u8]) -> bool {
    previous.is_some_and(|previous| may_skip_restore(previous, zxid))
        && payload.starts_with(&[0; 8])
        && header(payload).ends_with(&TxnType::Error.code().to_be_bytes())
}

impl Span {
    fn first(&self) -> Zxid {
        Zxid::new(self.last.epoch(), 1)
    }
}

impl Lineage {
    /// Returns the last zxid.
    pub fn last(&self) -> Zxid {
        self.last
    }

    /// Returns the last transaction that is known to be committed, or zero.
    pub fn committed(&self) -> Zxid {
        self.committed
    }

    /// Returns the time of the last transaction, if it is known.
    pub fn last_write(&self) -> Option<WallTime> {
        self.tip.map(|tip| tip.time)
    }

    /// Returns the restores and recoveries in this history, oldest first. A restore by the ensemble's own leader is
    /// not a fork, because it continues the leader's epoch.
    pub fn forks(&self) -> impl Iterator<Item = Fork> {
        let forks = self.spans.iter().filter(|span| span.is_fork);
        forks.map(|span| Fork { epoch: span.last.epoch(), from: span.previous })
    }

    /// Returns whether `other` has this history's committed transactions, or `None` if nothing can be compared.
    pub fn is_within(&self, other: &Self) -> Option<bool> {
        self.is_prefix(self.committed, other)
    }

    /// Returns whether the two histories have provably gone different ways. This never holds for two views of one
    /// history, however old either is.
    pub fn has_diverged_from(&self, other: &Self) -> bool {
        self.contradicts(other) || self.is_cut_off_by(other) || other.is_cut_off_by(self)
    }

    /// Returns the last transaction that both histories have, unless they are clones of a standalone server.
    pub fn common_point(&self, other: &Self) -> Option<Zxid> {
        let (end, _) = self.comparable_epochs(other).find(|(_, is_same)| *is_same)?;
        let branches = [self.branch_at(end), other.branch_at(end)];
        let first_apart = branches.iter().flatten().map(|branch| branch.first).min();
        let first_apart = first_apart.filter(|_| branches[0] != branches[1]);
        Some(first_apart.map_or(end, |first| Zxid::from_raw(first.raw() - 1)))
    }

    /// Returns the last transaction that both histories provably have. Clones can have parted anywhere in the writes
    /// of a standalone server.
    pub(crate) fn proven_common_point(&self, other: &Self) -> Option<Zxid> {
        let point = self.common_point(other)?;
        let point = self.branch_at(point).map_or(point, |branch| Zxid::from_raw(branch.first.raw() - 1));
        (!self.is_standalone_at(point)).then_some(point)
    }

    /// Returns whether a restore that is no fork follows `zxid`. It can have brought the data of any history.
    pub fn is_restored_after(&self, zxid: Zxid) -> bool {
        let later = || self.spans.iter().filter(|span| span.last > zxid);
        later().any(|span| is_restored(span.last))
            || may_skip_restore(zxid, self.last) && !later().any(|span| span.is_fork)
    }

    /// Returns whether one zxid names different transactions, or each history lacks a commit of the other.
    pub(crate) fn contradicts(&self, other: &Self) -> bool {
        let newest = self.comparable_epochs(other).next();
        newest.is_some_and(|(end, is_same)| !is_same || self.branch_at(end) != other.branch_at(end))
            || self.is_within(other) == Some(false) && other.is_within(self) == Some(false)
    }

    /// Returns whether `other` has a fork that was not provably made from all of this history. No quorum decided the
    /// fork, so even a transaction that is not known to be committed may have been acknowledged.
    fn is_cut_off_by(&self, other: &Self) -> bool {
        let is_missing = |span: &Span| span.is_fork && self.lacks(span.first());
        other.spans.iter().any(is_missing) && self.is_prefix(self.known_upto(self.last), other) != Some(true)
    }

    /// Returns whether `other` lacks one of this history's commits. If the lineages cannot be compared, that is assumed
    /// of a history whose last write is much older.
    pub(crate) fn is_lost_in(&self, other: &Self) -> bool {
        let times = self.last_write().filter(|_| self.committed == self.last).zip(other.last_write());
        let is_newer = times
            .is_some_and(|(own, theirs)| own.millis().saturating_sub(theirs.millis()) > CLOCK_SKEW_MAX_MS);
        self.is_within(other).map_or(is_newer, |is_within| !is_within)
    }

    /// Returns whether `other` provably continues this whole history, without a restore.
    pub(crate) fn is_ancestor_of(&self, other: &Self) -> bool {
        let mut later = other.spans.iter().filter(|span| span.last > self.last);
        self.last == Zxid::ZERO
            || self.is_prefix(self.last, other) == Some(true)
                && !self.is_standalone_at(self.last)
                && later.all(|span| !span.is_fork && !is_restored(span.last))
    }

    /// Returns, newest first, the epochs for which both sides have an identifier: the last zxid that both have, and
    /// whether the identifiers are equal.
    fn comparable_epochs(&self, other: &Self) -> impl Iterator<Item = (Zxid, bool)> {
        self.spans.iter().rev().filter_map(|own| {
            let Location::In(theirs) = other.locate(own.first()) else { return None };
            Some((own.last.min(theirs.last), own.id? == theirs.id?))
        })
    }

    fn is_prefix(&self, upto: Zxid, other: &Self) -> Option<bool> {
        if upto == Zxid::ZERO {
            return Some(true);
        }
        for own in self.spans.iter().rev().filter(|span| span.first() <= upto) {
            let end = own.last.min(upto);
            match other.locate(end) {
                Location::Absent => return Some(false),
                Location::In(theirs) if own.id.is_some() && theirs.id.is_some() => {
                    let is_same = own.id == theirs.id && self.branch_at(end) == other.branch_at(end);
                    return (!is_same || end == upto).then_some(is_same);
                }
                Location::In(_) | Location::Unknown => {}
            }
        }
        None
    }

    fn locate(&self, zxid: Zxid) -> Location<'_> {
        match self.spans.get(self.spans.partition_point(|span| span.last < zxid)) {
            Some(span) if span.first() <= zxid => Location::In(span),
            Some(span) if span.previous.is_some_and(|previous| previous < zxid) => Location::Absent,
            None if self.last < zxid => Location::Absent,
            _ => Location::Unknown,
        }
    }

    /// Returns whether this history has the epoch that begins with the given transaction.
    pub(crate) fn has_epoch(&self, first: Zxid, payload: &[u8]) -> bool {
        self.id_of(first) == Some(Fingerprint::of(payload).hash)
    }

    /// Returns the identifier of a transaction's epoch.
    pub fn id_of(&self, zxid: Zxid) -> Option<u64> {
        if let Location::In(span) = self.locate(zxid) { span.id } else { None }
    }

    pub(crate) fn branch_at(&self, zxid: Zxid) -> Option<Branch> {
        self.branch.filter(|branch| branch.first.epoch() == zxid.epoch() && branch.first <= zxid)
    }

    /// Returns whether a standalone server wrote `zxid`. No election makes its epoch unique, so a clone of the server
    /// continues the same epoch with other transactions, and equal identifiers prove nothing.
    pub(crate) fn is_standalone_at(&self, zxid: Zxid) -> bool {
        zxid > Zxid::ZERO && (zxid.epoch() == Epoch::default() || self.branch_at(zxid).is_some())
    }

    /// Returns the first zxid and the identifier of the oldest epoch, if that is known.
    pub(crate) fn origin(&self) -> Option<(Zxid, u64)> {
        self.spans.first().and_then(|span| Some((span.first(), span.id?)))
    }

    /// Returns whether this history provably has no transaction with `zxid`.
    pub fn lacks(&self, zxid: Zxid) -> bool {
        matches!(self.locate(zxid), Location::Absent)
    }

    /// Returns the last known transaction that is not after `zxid`, or zero.
    pub fn known_upto(&self, zxid: Zxid) -> Zxid {
        self.spans.iter().rfind(|span| span.first() <= zxid).map_or(Zxid::ZERO, |span| span.last.min(zxid))
    }

    /// Records that the history up to `zxid` is committed.
    pub(crate) fn commit(&mut self, zxid: Zxid) {
        self.committed = self.committed.max(self.known_upto(zxid));
    }

    /// Extends or truncates the history to `last`.
    pub(crate) fn end_at(&mut self, last: Zxid) {
        if last == self.last {
            return;
        }
        (self.last, self.tip) = (last, None);
        self.spans.truncate(self.spans.partition_point(|span| span.first() <= last));
        match self.spans.last_mut() {
            Some(span) if span.last.epoch() == last.epoch() => span.last = last,
            _ if last.counter() == 0 => {}
            _ => self.spans.push(Span { last, previous: None, id: None, is_fork: false }),
        }
        self.committed = self.known_upto(self.committed);
        self.trim(SPANS_MAX);
    }

    /// Appends the first transaction of an epoch.
    pub(crate) fn begin_epoch(&mut self, previous: Option<Zxid>, zxid: Zxid, payload: &[u8]) {
        self.end_at(previous.unwrap_or(self.last));
        self.end_at(zxid);
        if let Some(span) = self.spans.last_mut() {
            let id = Some(Fingerprint::of(payload).hash);
            *span = Span { last: zxid, previous, id, is_fork: is_fork_marker(previous, zxid, payload) };
        }
    }

    /// Appends a restore by the leader. If it is the epoch's first transaction, it also records where the previous
    /// epoch ended, so that a member with later commits from that epoch still has a conflict.
    pub(crate) fn append_restore(&mut self, zxid: Zxid) {
        let previous = self.last;
        self.end_at(zxid);
        if let Some(span) = self.spans.last_mut().filter(|span| previous < span.first()) {
            span.previous = Some(previous);
        }
    }

    /// Fills gaps from another view of the same history.
    pub(crate) fn learn(&mut self, other: &Self) {
        for theirs in other.spans.iter().filter(|span| span.first() <= self.last) {
            let last = theirs.last.min(self.last);
            match self.spans.binary_search_by_key(&theirs.first(), Span::first) {
                Ok(index) => {
                    let own = &mut self.spans[index];
                    own.last = own.last.max(last);
                    // A transaction is more exact than the start of a later epoch.
                    own.previous = own.previous.into_iter().chain(theirs.previous).min();
                    own.id = own.id.or(theirs.id);
                    own.is_fork |= theirs.is_fork;
                }
                Err(index) => self.spans.insert(index, Span { last, ..*theirs }),
            }
        }
        self.trim(SPANS_MAX);
    }

    /// Forgets old epochs. The first one stays, because it tells unrelated ensembles apart, and forks go last.
    fn trim(&mut self, len_max: usize) {
        while self.spans.len() > len_max.max(2) {
            let ordinary = self.spans[1..self.spans.len() - 1].iter().position(|span| !span.is_fork);
            self.spans.remove(1 + ordinary.unwrap_or(0));
        }
        self.committed = self.known_upto(self.committed);
    }
}
