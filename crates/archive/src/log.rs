//! The archived transaction log of one timeline. The log is a sequence of pieces (batches of transactions);
//! this module lists, searches and reads the objects that store them.
//!
//! A server may join or expire objects at any time, so an object that has vanished is not an error until a
//! new listing confirms it.

use std::cmp::Reverse;
use std::collections::VecDeque;

use bytes::Bytes;
use zabra_types::Zxid;

use crate::codec::decimal;
use crate::error::{Error, Result};
use crate::layout::{Place, create_record, parse_record};
use crate::note::{Signer, Verifier};
use crate::piece::{HEAD_LEN_MAX, Head, Header, Piece};
use crate::store::{Object, Prefetch};

/// The maximum number of times that the store is listed before an object is reported as missing.
const LISTINGS_MAX: usize = 3;

/// A stored object that contains the log pieces (batches of transactions) numbered `first..=last`.
#[derive(Clone, Debug)]
pub(crate) struct LogObject {
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) object: Object,
}

/// Returns the key of the object with the pieces `first..=last`. Keys sort by `last`, so the end of the log
/// is at the end of a listing.
pub(crate) fn object_key(place: &Place, first: u64, last: u64) -> String {
    if first == last {
        place.key(&format!("log/{last:012}"))
    } else {
        place.key(&format!("log/{last:012}.from-{first:012}"))
    }
}

/// Lists the stored log objects whose last piece has the number `from` or higher, sorted by that number.
/// Objects whose names do not follow the log's naming scheme are ignored.
pub(crate) fn list_objects(place: &Place, from: u64) -> Result<Vec<LogObject>> {
    let after = from.checked_sub(1).map(|before| object_key(place, before, before));
    let parse = |object: Object| {
        let name = object.key.rsplit('/').next()?;
        let (last, first) = name.split_once(".from-").unwrap_or((name, name));
        let (first, last) = (decimal(first)?, decimal(last)?);
        let is_valid =
            first <= last && last < i64::MAX as u64 && object.key == object_key(place, first, last);
        (is_valid && last >= from).then_some(LogObject { first, last, object })
    };
    Ok(place.store.list(&place.key("log"), after.as_deref())?.into_iter().filter_map(parse).collect())
}

/// Checks that a log piece's header has the expected archive, timeline and piece number.
fn check_position(place: &Place, header: &Header, number: u64, object: &str) -> Result<()> {
    if header.archive != place.archive || header.timeline != place.timeline {
        return Err(Error::damaged(object, "this log object belongs to another archive or timeline"));
    }
    if header.number != number {
        return Err(Error::damaged(
            object,
            format!("it holds piece {} in place of piece {number}", header.number),
        ));
    }
    Ok(())
}

/// Reads the header and checkpoint of log piece `number` from `object`. Returns `None` if the object no
/// longer exists.
pub(crate) fn read_head(place: &Place, object: &LogObject, number: u64) -> Result<Option<Head>> {
    let Object { key, len, .. } = &object.object;
    let name = place.store.name(key);
    let head = if number == object.first {
        let Some(start) = place.store.get_start(key, HEAD_LEN_MAX.min(*len))? else { return Ok(None) };
        Head::parse(&start).map_err(|problem| Error::damaged(&name, problem))?.0
    } else {
        let Some(mut bytes) = place.store.get_each([(key.clone(), *len)]).next().transpose()?.flatten()
        else {
            return Ok(None);
        };
        (object.first..number).try_for_each(|_| Piece::take(&mut bytes, &name).map(drop))?;
        Piece::take(&mut bytes, &name)?.head
    };
    check_position(place, &head.header, number, &name)?;
    Ok(Some(head))
}

/// Writes a signed record which states that the log pieces before `start` have expired and are being deleted.
pub(crate) fn mark_expired(place: &Place, start: u64, signer: &Signer) -> Result<()> {
    let key = place.key(&format!("expired/{start:012}"));
    create_record(place, &key, &serde_json::json!({ "before": start }), signer)
}

/// Lists the records of [`mark_expired`] with their piece numbers, in ascending order.
pub(crate) fn expiry_records(place: &Place) -> Result<Vec<(u64, String)>> {
    let objects = place.store.list(&place.key("expired"), None)?.into_iter();
    Ok(objects.filter_map(|object| Some((decimal(object.key.rsplit('/').next()?)?, object.key))).collect())
}

/// A listing of a timeline's log.
#[derive(Clone, Debug)]
pub(crate) struct Log {
    pub(crate) place: Place,
    /// The number of the first log piece (batch of transactions) that has not expired.
    pub(crate) start: u64,
    /// The stored objects to read, in order. An object that combines several pieces is preferred to the
    /// separate pieces.
    pub(crate) objects: Vec<LogObject>,
    /// Stored objects that are no longer needed, because their log pieces have expired or are duplicated in
    /// `objects`.
    pub(crate) redundant: Vec<LogObject>,
}

impl Log {
    pub(crate) fn list(place: &Place) -> Result<Self> {
        let mut log = Self::list_once(place)?;
        for _ in 1..LISTINGS_MAX {
            if !log.has_hole() {
                break;
            }
            log = Self::list_once(place)?;
        }
        Ok(log)
    }

    fn list_once(place: &Place) -> Result<Self> {
        // Expiry is recorded before objects are deleted, so this order never misses the record.
        let mut listed = list_objects(place, 0)?;
        let start = expiry_records(place)?.last().map_or(0, |(start, _)| *start);
        listed.sort_by_key(|object| (object.first, Reverse(object.last)));
        let (mut objects, mut redundant, mut next) = (Vec::new(), Vec::new(), start);
        for object in listed {
            if object.last < next {
                redundant.push(object);
            } else {
                next = object.last + 1;
                objects.push(object);
            }
        }
        Ok(Self { place: place.clone(), start, objects, redundant })
    }

    fn has_hole(&self) -> bool {
        let expected = [self.start].into_iter().chain(self.objects.iter().map(|object| object.last + 1));
        self.objects.iter().zip(expected).any(|(object, next)| object.first > next)
    }

    /// Returns the public key that signed the record declaring the log pieces before `start` expired. Returns
    /// `None` if no pieces have expired.
    pub(crate) fn expiry_signer(&self) -> Result<Option<Verifier>> {
        let Some((_, key)) = expiry_records(&self.place)?.pop() else { return Ok(None) };
        let contents = self.place.store.get(&key)?.unwrap_or_default();
        parse_record::<serde_json::Value>(&self.place, &key, &contents).map(|(_, signer)| Some(signer))
    }

    fn missing(&self, number: u64) -> Error {
        Error::damaged(self.place.store.name(&self.place.key("log")), format!("piece {number} is missing"))
    }

    pub(crate) fn head(&self, number: u64) -> Result<Head> {
        let find = |log: &Self| match log
            .objects
            .iter()
            .find(|object| (object.first..=object.last).contains(&number))
        {
            Some(object) => read_head(&self.place, object, number),
            None => Ok(None),
        };
        match find(self)? {
            Some(head) => Ok(head),
            None => find(&Self::list(&self.place)?)?.ok_or_else(|| self.missing(number)),
        }
    }

    /// Returns the header of the first undamaged log piece among `numbers`. Damaged pieces are skipped, so
    /// that they do not prevent a restore from another part of the log.
    pub(crate) fn first_intact(&self, numbers: impl Iterator<Item = u64>) -> Result<Option<Header>> {
        let mut headers = numbers.map(|number| self.head(number).map(|head| head.header));
        headers.find(|header| !matches!(header, Err(Error::Damaged { .. }))).transpose()
    }

    pub(crate) fn last_head(&self) -> Result<Option<Head>> {
        self.objects.last().map(|object| self.head(object.last)).transpose()
    }

    /// Finds the last stored log object whose first header satisfies `is_early`, and returns the number of
    /// the first log piece in that object. Returns the start of the log if no object matches. `is_early` must
    /// be true up to some point in the log and false afterwards.
    pub(crate) fn seek(&self, is_early: impl Fn(&Header) -> bool) -> Result<u64> {
        let (mut low, mut high) = (0, self.objects.len());
        while high - low > 1 {
            let middle = low + (high - low) / 2;
            let probe = self.first_intact(self.objects[middle..high].iter().map(|object| object.first))?;
            match probe.filter(&is_early) {
                Some(header) => low = self.objects.partition_point(|object| object.first < header.number),
                None => high = middle,
            }
        }
        Ok(if low == 0 { self.start } else { self.objects[low].first.max(self.start) })
    }

    /// Returns the number of the log piece at which to start reading in order to get all archived
    /// transactions after `zxid`.
    pub(crate) fn seek_zxid(&self, zxid: Zxid) -> Result<u64> {
        self.seek(|header| header.after <= zxid)
    }

    /// Returns an iterator over the log pieces (batches of transactions) from piece `number` to the last one
    /// listed.
    pub(crate) fn pieces(&self, number: u64) -> Pieces {
        let objects: VecDeque<_> =
            self.objects.iter().filter(|object| object.last >= number).cloned().collect();
        let keys = objects.iter().map(|object| (object.object.key.clone(), object.object.len));
        Pieces {
            contents: self.place.store.get_each(keys),
            end: objects.back().map_or(number, |object| object.last + 1),
            objects,
            log: self.clone(),
            current: None,
            next: number,
            previous: None,
        }
    }
}

/// The unread part of an object.
struct Remainder {
    name: String,
    bytes: Bytes,
    /// The number of the piece at the start of `bytes`.
    number: u64,
    last: u64,
}

/// An iterator over archived log pieces that verifies their signatures, order and hash chain. Iteration stops
/// after the first error.
pub(crate) struct Pieces {
    log: Log,
    objects: VecDeque<LogObject>,
    contents: Prefetch,
    current: Option<Remainder>,
    next: u64,
    end: u64,
    previous: Option<Head>,
}

impl Pieces {
    /// Loads the object that holds the next piece.
    fn load(&mut self) -> Result<Remainder> {
        for _ in 0..LISTINGS_MAX {
            let object = self.objects.pop_front().filter(|object| object.first <= self.next);
            let LogObject { first, last, object } = object.ok_or_else(|| self.log.missing(self.next))?;
            if let Some(bytes) = self.contents.next().transpose()?.flatten() {
                return Ok(Remainder {
                    name: self.log.place.store.name(&object.key),
                    bytes,
                    number: first,
                    last,
                });
            }
            let log = Log::list(&self.log.place)?;
            if log.start > self.next {
                return Err(Error::Unavailable(
                    "this part of the archive expired while it was being read".into(),
                ));
            }
            *self = Self { end: self.end, previous: self.previous.take(), ..log.pieces(self.next) };
        }
        Err(self.log.missing(self.next))
    }

    fn advance(&mut self) -> Result<Piece> {
        let mut object = match self.current.take() {
            Some(object) => object,
            None => self.load()?,
        };
        // Objects overlap if two servers joined pieces at the same time.
        (object.number..self.next)
            .try_for_each(|_| Piece::take(&mut object.bytes, &object.name).map(drop))?;
        let piece = Piece::take(&mut object.bytes, &object.name)?;
        check_position(&self.log.place, &piece.head.header, self.next, &object.name)?;
        if self.previous.as_ref().is_some_and(|previous| !piece.head.follows(previous)) {
            return Err(Error::damaged(
                &object.name,
                format!("piece {} does not continue the piece before it", self.next),
            ));
        }
        if self.next == object.last && !object.bytes.is_empty() {
            return Err(Error::damaged(
                &object.name,
                "the log object has unexpected data after its last piece",
            ));
        }
        self.previous = Some(piece.head.clone());
        self.next += 1;
        self.current = (self.next <= object.last).then_some(Remainder { number: self.next, ..object });
        Ok(piece)
    }
}

impl Iterator for Pieces {
    type Item = Result<Piece>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.next >= self.end {
            return None;
        }
        Some(self.advance().inspect_err(|_| self.end = 0))
    }
}
