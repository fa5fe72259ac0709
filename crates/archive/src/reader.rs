//! Reading an archive: its timelines, bases and transactions.

use std::vec;

use zabra_types::{Epoch, WallTime, Zxid};

use crate::base::{Base, BaseReader, Bases};
use crate::checkpoint::Checkpoint;
use crate::encryption::Identities;
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::layout::{self, Claim, Place};
use crate::log::{Log, Pieces};
use crate::piece::{Head, Piece};
use crate::store::Store;

/// An archive that is open for reading. Servers may write to it at the same time.
///
/// Reading detects damage. Only [`Archive::verify`] with trusted keys detects deliberate changes.
#[derive(Clone, Debug)]
pub struct Archive {
    pub(crate) store: Store,
    pub(crate) identities: Identities,
    id: String,
}

/// A branch of the ensemble's transaction history in the archive. Each restore or recovery ends the current
/// timeline and starts a new one.
#[derive(Clone, Debug)]
pub struct Timeline {
    /// The epoch in which the timeline started, which also serves as the timeline's id.
    pub epoch: Epoch,
    /// The timeline and zxid from which this timeline continues. The zxid is [`Zxid::NONE`] if it is unknown.
    pub parent: Option<(Epoch, Zxid)>,
    /// A human-readable explanation of why the timeline was started.
    pub reason: String,
    /// The time when this timeline of the archive was created.
    pub created: WallTime,
    /// The gap-free ranges of the log, oldest first. Empty if nothing has been archived to the timeline yet,
    /// or if it has expired.
    pub spans: Vec<Span>,
    /// The usable base snapshots, oldest first. A snapshot is usable if the log has every transaction that
    /// was applied while it was written.
    pub bases: Vec<Base>,
    /// Whether the newest piece of the log is encrypted.
    pub encrypted: bool,
    /// The stored size of the log and the bases in bytes.
    pub bytes: u64,
    /// The newest checkpoint.
    pub checkpoint: Option<Checkpoint>,
}

/// The extent to which the data of a timeline is encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    /// Neither the newest log piece nor any base is encrypted.
    None,
    /// Some of the data is encrypted, and some is not.
    Partial,
    /// The bases and the newest part of the log are encrypted. The rest was too long to check, or is damaged.
    Recent,
    /// All data is encrypted.
    Full,
}

/// A part of a timeline's log that holds every transaction after `after`, up to and including `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The zxid before the first transaction.
    pub after: Zxid,
    /// The last zxid.
    pub last: Zxid,
    /// The time when archiving started, or the time of the oldest transaction that has not expired.
    pub first_time: WallTime,
    /// The time of the last transaction.
    pub last_time: WallTime,
}

impl Span {
    /// Returns whether this range of the log has every transaction that was applied while the snapshot `base`
    /// was written.
    pub fn covers(&self, base: &Base) -> bool {
        self.after <= base.zxid && base.last_zxid <= self.last
    }
}

impl Timeline {
    /// Returns the last archived zxid.
    pub fn last_zxid(&self) -> Option<Zxid> {
        self.spans.last().map(|span| span.last)
    }

    /// Returns the newest base snapshot from which `zxid` can be reached by replaying the log without a gap.
    pub fn base_for(&self, zxid: Zxid) -> Option<&Base> {
        let span = self.spans.iter().rfind(|span| (span.after..=span.last).contains(&zxid))?;
        self.bases.iter().rfind(|base| span.covers(base) && base.last_zxid <= zxid)
    }
}

/// Finds the gap-free ranges (spans) of the archived log by walking backwards from the end. The header of
/// each log piece records where that piece's span begins.
pub(crate) fn spans(log: &Log, last: Option<&Head>) -> Result<Vec<Span>> {
    let (mut spans, mut end) = (Vec::new(), last.map(|head| head.header.clone()));
    while let Some(header) = end {
        let (after, first_time) = if header.span.piece < log.start {
            let starts = log.objects.iter().map(|object| object.first.max(log.start));
            let oldest = log.first_intact(starts.take_while(|&number| number < header.number))?;
            let oldest = oldest.as_ref().unwrap_or(&header);
            (oldest.after, oldest.first_time)
        } else {
            (header.span.after, header.span.time)
        };
        spans.push(Span { after, last: header.last, first_time, last_time: header.last_time });
        let earlier =
            log.objects.iter().rev().filter(|object| object.first.max(log.start) < header.span.piece);
        end = log.first_intact(earlier.map(|object| object.last.min(header.span.piece - 1)))?;
    }
    spans.reverse();
    Ok(spans)
}

impl Archive {
    /// Opens the archive in `store`. `identities` may be empty unless encrypted data is read.
    ///
    /// # Errors
    /// Fails if the store is unreachable, holds no archive, or holds one of a later format.
    pub fn open(store: Store, identities: Identities) -> Result<Self> {
        let id = layout::read_id(&store)?.map_or_else(|| layout::recover_id(&store), |id| Ok(Some(id)))?;
        let id = id.ok_or_else(|| Error::NotAnArchive { location: store.to_string() })?;
        Ok(Self { store, identities, id })
    }

    /// Returns the random id that the archive got when it was created.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the archive's store.
    pub fn store(&self) -> &Store {
        &self.store
    }

    pub(crate) fn place(&self, timeline: Epoch) -> Place {
        Place { store: self.store.clone(), archive: self.id.clone(), timeline }
    }

    /// Describes all timelines, oldest first. This needs no private key.
    ///
    /// # Errors
    /// Fails if the store is unreachable or a header that is needed is damaged.
    pub fn timelines(&self) -> Result<Vec<Timeline>> {
        let epochs = layout::timelines(&self.store)?;
        epochs.into_iter().filter_map(|epoch| self.timeline(epoch).transpose()).collect()
    }

    fn timeline(&self, epoch: Epoch) -> Result<Option<Timeline>> {
        let Some(claim) = Claim::read(&self.store, epoch)? else { return Ok(None) };
        let place = self.place(epoch);
        let Bases { mut bases, objects, .. } = Bases::list(&place)?;
        let log = Log::list(&place)?;
        let last = log.last_head()?;
        let spans = spans(&log, last.as_ref())?;
        bases.retain(|base| spans.iter().any(|span| span.covers(base)));
        let log_objects = log.objects.iter().chain(&log.redundant).map(|object| &object.object);
        Ok(Some(Timeline {
            epoch,
            parent: claim.parent(),
            reason: claim.reason,
            created: WallTime::from_millis(claim.created),
            spans,
            bases,
            encrypted: last.as_ref().is_some_and(|head| head.header.encrypted),
            bytes: log_objects.chain(&objects).map(|object| object.len).sum(),
            checkpoint: last.map(|head| head.checkpoint),
        }))
    }

    /// Finds out how much of a timeline is encrypted. Only the pieces themselves record that, so this reads up
    /// to 256 MiB from the end of an encrypted log.
    ///
    /// # Errors
    /// Fails if the store is unreachable.
    pub fn encryption(&self, timeline: &Timeline) -> Result<Encryption> {
        const READ_LEN_MAX: u64 = 256 << 20;
        /// The length that a request counts for at least.
        const REQUEST_LEN: u64 = 64 << 10;
        let place = self.place(timeline.epoch);
        if Bases::list(&place)?.bases.iter().any(|base| base.encrypted != timeline.encrypted) {
            return Ok(Encryption::Partial);
        }
        if !timeline.encrypted {
            return Ok(Encryption::None);
        }
        let (log, mut len) = (Log::list(&place)?, 0);
        let unread = log.objects.iter().rev().find(|object| {
            len += object.object.len.max(REQUEST_LEN);
            len > READ_LEN_MAX
        });
        for piece in log.pieces(unread.map_or(log.start, |object| object.last + 1)) {
            match piece.map(|piece| piece.head.header) {
                Ok(header) if header.count > 0 && !header.encrypted => return Ok(Encryption::Partial),
                Ok(_) => {}
                Err(error @ Error::Store { .. }) => return Err(error),
                Err(_) => return Ok(Encryption::Recent),
            }
        }
        Ok(if unread.is_some() { Encryption::Recent } else { Encryption::Full })
    }

    /// Returns the newest checkpoint of the newest timeline that has one.
    ///
    /// # Errors
    /// Fails if the store is unreachable, the newest piece is damaged, or nothing has been archived.
    pub fn checkpoint(&self) -> Result<Checkpoint> {
        for epoch in layout::timelines(&self.store)?.into_iter().rev() {
            if let Some(head) = Log::list(&self.place(epoch))?.last_head()? {
                return Ok(head.checkpoint);
            }
        }
        Err(Error::Unavailable(format!("{} has no checkpoint yet", self.store)))
    }

    /// Streams a timeline's transactions after the zxid `after`, up to `through` or the end of the log.
    ///
    /// # Errors
    /// Fails if the store is unreachable or a header that is needed is damaged.
    pub fn entries(&self, timeline: Epoch, after: Zxid, through: Option<Zxid>) -> Result<Entries> {
        let log = Log::list(&self.place(timeline))?;
        Ok(Entries {
            pieces: Some(log.pieces(log.seek_zxid(after)?)),
            identities: self.identities.clone(),
            after_gap: None,
            ready: Vec::new().into_iter(),
            position: after,
            through: through.unwrap_or(Zxid::from_raw(i64::MAX)),
        })
    }

    /// Streams a base as an uncompressed snapshot in ZooKeeper's format.
    ///
    /// # Errors
    /// Fails if the first chunk cannot be read or decrypted.
    pub fn read_base(&self, base: &Base) -> Result<BaseReader> {
        BaseReader::open(&self.place(base.timeline), base, &self.identities)
    }

    /// Returns the highest epoch in any timeline. Restored data must continue in an epoch far above this one.
    ///
    /// # Errors
    /// Fails if the store is unreachable.
    pub fn highest_epoch(&self) -> Result<Epoch> {
        let mut highest = Epoch::default();
        for epoch in layout::timelines(&self.store)? {
            let log = Log::list(&self.place(epoch))?;
            let last = log.first_intact(log.objects.iter().rev().map(|object| object.last))?;
            highest = highest.max(epoch).max(last.map_or(epoch, |header| header.last.epoch()));
        }
        Ok(highest)
    }

    /// Starts a new timeline in the archive after a restore. `epoch` is the restored data's new epoch.
    /// Servers with the restored data continue archiving, and servers in an earlier epoch stop.
    ///
    /// # Errors
    /// Fails if the store is unreachable, or if the archive has already reached `epoch`.
    pub fn claim_timeline(&self, epoch: Epoch, parent: Option<(Epoch, Zxid)>, reason: &str) -> Result<()> {
        if layout::read_id(&self.store)?.is_none() {
            layout::create_archive(&self.store)?;
        }
        layout::check_store(&self.store)?;
        let highest = self.highest_epoch()?;
        if epoch > highest && Claim::create(&self.store, epoch, parent, reason)? {
            return Ok(());
        }
        Err(Error::Superseded { timeline: highest.max(epoch), epoch })
    }
}

/// An iterator over archived transactions; see [`Archive::entries`].
///
/// If transactions are missing from the archive, the iterator yields [`Error::Gap`] and then continues with
/// the next archived transaction. After any other error, iteration stops.
pub struct Entries {
    pieces: Option<Pieces>,
    identities: Identities,
    /// The first log piece after a gap, held back until the gap has been reported to the caller.
    after_gap: Option<Piece>,
    ready: vec::IntoIter<Entry>,
    /// The zxid up to which pieces have been read.
    position: Zxid,
    through: Zxid,
}

impl Entries {
    fn load(&mut self, piece: Piece) -> Result<()> {
        let header = &piece.head.header;
        // No transaction has a zxid below 1.
        if header.after > self.position.max(Zxid::ZERO) {
            let gap = Error::Gap { after: self.position, resumes: header.after };
            self.position = header.after;
            self.after_gap = Some(piece);
            return Err(gap);
        }
        if header.last > self.position {
            let mut entries = Vec::new();
            piece.read(&self.identities, |entry, _| {
                if entry.zxid > self.position && entry.zxid <= self.through {
                    entries.push(entry);
                }
            })?;
            self.position = header.last;
            self.ready = entries.into_iter();
        }
        Ok(())
    }
}

impl Iterator for Entries {
    type Item = Result<Entry>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(entry) = self.ready.next() {
                return Some(Ok(entry));
            }
            if self.position >= self.through {
                return None;
            }
            let piece = self.after_gap.take().map(Ok).or_else(|| self.pieces.as_mut()?.next())?;
            if let Err(error) = piece.and_then(|piece| self.load(piece)) {
                if !matches!(error, Error::Gap { .. }) {
                    self.pieces = None;
                }
                return Some(Err(error));
            }
        }
    }
}
