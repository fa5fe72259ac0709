//! Joins small pieces into larger objects, and deletes data that has passed the retention time.
//!
//! Both create before they delete, so an interrupted pass loses nothing and the next pass completes it.

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use tracing::info;

use super::ages::{Expiry, age};
use crate::base::{Base, Bases, Chunks, prefix_of};
use crate::error::{Error, Result};
use crate::layout::{self, MANIFEST_SUFFIX, Place};
use crate::log::{Log, LogObject, expiry_records, mark_expired, object_key};
use crate::note::Signer;
use crate::piece::Piece;
use crate::reader::spans;
use crate::store::Object;

const JOINED_LEN_MAX: u64 = 16 << 20;
/// The maximum size of a log piece that is combined with others. Larger pieces are not worth copying.
const JOINABLE_LEN_MAX: u64 = 1 << 20;
/// The age at which snapshot chunks without a manifest are deleted. Younger chunks may belong to an upload
/// that is still in progress.
const UNFINISHED_BASE_AGE: Duration = Duration::from_secs(24 * 3600);

fn keys<'a>(objects: impl IntoIterator<Item = &'a LogObject>) -> Vec<String> {
    objects.into_iter().map(|object| object.object.key.clone()).collect()
}

/// Combines consecutive small log pieces that are older than `min_age` into larger objects. The last piece
/// stays separate, so that a writer can find the end of the log by reading one small object.
pub(super) fn join(place: &Place, min_age: Duration) -> Result<()> {
    let log = Log::list(place)?;
    let is_joinable = |object: &&LogObject| {
        object.first == object.last
            && object.object.len <= JOINABLE_LEN_MAX
            && age(object.object.modified) >= min_age
    };
    let (mut runs, mut len) = (Vec::<Vec<&LogObject>>::new(), 0);
    for object in log.objects[..log.objects.len().saturating_sub(1)].iter().filter(is_joinable) {
        len += object.object.len;
        match runs.last_mut() {
            Some(run) if len <= JOINED_LEN_MAX && run[run.len() - 1].last + 1 == object.first => {
                run.push(object)
            }
            _ => {
                runs.push(vec![object]);
                len = object.object.len;
            }
        }
    }
    // One damaged piece must not keep the others from being joined.
    let results: Vec<_> = runs.iter().filter(|run| run.len() > 1).map(|run| join_run(place, run)).collect();
    results.into_iter().collect::<Result<()>>()?;
    remove_duplicates(&log)
}

fn join_run(place: &Place, run: &[&LogObject]) -> Result<()> {
    let contents =
        place.store.get_each(run.iter().map(|object| (object.object.key.clone(), object.object.len)));
    let mut joined = Vec::new();
    for (object, contents) in run.iter().zip(contents) {
        // Another server has joined this piece.
        let Some(bytes) = contents? else { return Ok(()) };
        // Inside a joined object, a damaged piece would also hide the pieces after it.
        let (mut rest, name) = (Bytes::clone(&bytes), place.store.name(&object.object.key));
        let piece = Piece::take(&mut rest, &name)?;
        piece.check_body()?;
        if !rest.is_empty() || piece.head.header.number != object.first {
            return Err(Error::damaged(
                name,
                format!("it should contain exactly log piece {}, but contains other data", object.first),
            ));
        }
        joined.extend_from_slice(&bytes);
    }
    let key = object_key(place, run[0].first, run[run.len() - 1].last);
    if !place.store.create(&key, joined.into())? {
        return Err(Error::damaged(
            place.store.name(&key),
            "this combined log object differs from the log pieces that it should contain",
        ));
    }
    place.store.delete(&keys(run.iter().copied()))
}

/// Deletes the duplicate log objects left behind by an interrupted or concurrent [`join`]. Before deleting
/// them, verifies that the merged object that replaces them is intact.
fn remove_duplicates(log: &Log) -> Result<()> {
    let duplicates: Vec<_> = log.redundant.iter().filter(|object| object.last >= log.start).collect();
    for joined in &log.objects {
        let covered =
            duplicates.iter().copied().filter(|object| (joined.first..=joined.last).contains(&object.last));
        let covered: Vec<_> = covered.collect();
        if let Some(first) = covered.iter().map(|object| object.first.max(log.start)).min() {
            let count = (joined.last + 1 - first) as usize;
            log.pieces(first).take(count).try_for_each(|piece| piece?.check_body())?;
            log.place.store.delete(&keys(covered))?;
        }
    }
    Ok(())
}

/// Deletes expired data from the archive. Finds the newest base snapshot that has passed `expiry`,
/// keeps that snapshot and the log after it, and deletes everything earlier. `current` is the timeline being
/// written.
pub(super) fn expire(current: &Place, mut expiry: Expiry, signer: &Signer) -> Result<()> {
    let epochs =
        layout::timelines(&current.store)?.into_iter().rev().filter(|&epoch| epoch <= current.timeline);
    let mut successor: Option<(Place, Base)> = None;
    for timeline in epochs {
        let place = Place { timeline, ..current.clone() };
        let (bases, log) = (Bases::list(&place)?, Log::list(&place)?);
        if let Some((kept_place, kept)) = &successor {
            if !bases.bases.is_empty() || !log.objects.is_empty() {
                check_base(kept_place, kept)?;
            }
            let end = log.objects.last().map_or(log.start, |object| object.last + 1);
            remove_bases(&place, &bases, |_| true)?;
            remove_log(&log, end, signer)?;
            continue;
        }
        let spans = spans(&log, log.last_head()?.as_ref())?;
        let is_candidate =
            |base: &&Base| expiry.has_passed(base.time) && spans.iter().any(|span| span.covers(base));
        let Some(kept) = bases.bases.iter().rfind(is_candidate) else {
            remove_bases(&place, &bases, |_| false)?;
            continue;
        };
        // Keep one piece before the base. Its header has the Merkle edge from which proofs start.
        let start = log.seek(|header| header.last <= kept.zxid)?;
        let is_older = |base: &Base| base.zxid < kept.zxid;
        if start > log.start || bases.bases.iter().any(is_older) {
            check_base(&place, kept)?;
        }
        remove_bases(&place, &bases, is_older)?;
        remove_log(&log, start, signer)?;
        successor = Some((place, kept.clone()));
    }
    Ok(())
}

/// Verifies that a base snapshot's chunks are intact. Called before the snapshot becomes the oldest point
/// from which a restore can start.
fn check_base(place: &Place, base: &Base) -> Result<()> {
    Chunks::new(place, base).try_for_each(|chunk| chunk.map(drop))
}

/// Deletes the expired bases, and the chunks of bases that were never finished.
fn remove_bases(place: &Place, bases: &Bases, is_expired: impl Fn(&Base) -> bool) -> Result<()> {
    let expired: Vec<_> = bases.bases.iter().filter(|base| is_expired(base)).collect();
    let manifests: Vec<_> = expired.iter().map(|base| base.manifest_key()).collect();
    place.store.delete(&manifests)?;

    let is_live = |object: &&Object| {
        object.key.ends_with(MANIFEST_SUFFIX) || age(object.modified) < UNFINISHED_BASE_AGE
    };
    let mut live: HashSet<_> =
        bases.objects.iter().filter(is_live).map(|object| prefix_of(&object.key)).collect();
    for base in expired {
        live.remove(base.prefix.as_str());
    }
    let chunks = bases.objects.iter().filter(|object| !live.contains(prefix_of(&object.key)));
    place.store.delete(&chunks.map(|object| object.key.clone()).collect::<Vec<_>>())
}

/// Deletes the pieces before `start`.
fn remove_log(log: &Log, start: u64, signer: &Signer) -> Result<()> {
    let place = &log.place;
    if start > log.start {
        mark_expired(place, start, signer)?;
        info!("the archived log pieces before {start} of timeline {} have expired", place.timeline);
    }
    place
        .store
        .delete(&keys(log.objects.iter().chain(&log.redundant).filter(|object| object.last < start)))?;
    let records = expiry_records(place)?.into_iter().filter(|(before, _)| *before < start);
    place.store.delete(&records.map(|(_, key)| key).collect::<Vec<_>>())
}
