//! The thread that uploads base snapshots, verifies the archive and cleans it up, so that none of these tasks
//! delays the archiving of transactions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tracing::{error, info, warn};
use zabra_system::Clock;

use super::ages::{Expiry, age, is_future};
use super::membership::is_restored;
use super::retention::{expire, join};
use super::schedule::Schedule;
use super::shared::{Phase, Shared, Task};
use super::source::{Origin, State, Verification};
use crate::base::{Base, BaseWriter, Bases};
use crate::encryption::{Identities, key_ids};
use crate::error::{Error, Result};
use crate::layout::Place;
use crate::piece::Header;
use crate::reader::Archive;

/// The maximum delay before a failed snapshot upload is retried, as a multiple of the poll interval. Retries
/// are expensive, because each one traverses the whole tree.
const BACKOFF_POLLS_MAX: u32 = 60;

/// Determines how old a log piece must be before it is merged into a larger object and deleted: the cleanup
/// interval divided by this number. By that age, every other writer has reread the end of the log, so none
/// will reuse the deleted piece's number.
const JOIN_AGE_DIVISOR: u32 = 12;

pub(super) struct Upkeep {
    shared: Arc<Shared>,
    /// The timeline whose bases were listed, and the newest base in it.
    newest: Option<(Place, Option<Base>)>,
    /// The name of the newest base, and when this process first saw it.
    seen: (String, Instant),
    /// The ids of this server's encryption keys.
    key_ids: Vec<String>,
    cleanup: Schedule,
    verification: Schedule,
    /// The name of the newest base at the last verification.
    verified_base: String,
    /// Whether the next base is due at once, because a verification has found damage.
    is_damaged: bool,
    /// When a verification last asked for a new base.
    repaired: Option<Instant>,
}

impl Upkeep {
    pub(super) fn new(shared: &Arc<Shared>) -> Self {
        Self {
            shared: Arc::clone(shared),
            newest: None,
            seen: (String::new(), Instant::now()),
            key_ids: key_ids(&shared.options.recipients),
            cleanup: Schedule::default(),
            verification: Schedule::default(),
            verified_base: String::new(),
            is_damaged: false,
            repaired: None,
        }
    }

    pub(super) fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let (options, mut backoff) = (&shared.options, Duration::ZERO);
        while shared.sleep(backoff.max(options.tick())) == Phase::Running {
            let Some(end) = shared.written() else {
                // Another server may send the next base.
                self.newest = None;
                if shared.status().state == State::Standby {
                    [Task::Base, Task::Verify, Task::Cleanup]
                        .into_iter()
                        .for_each(|task| shared.record(task, None));
                    shared.update(|status| status.is_base_missing = false);
                }
                continue;
            };
            let place =
                Place { store: shared.store.clone(), archive: end.archive.clone(), timeline: end.timeline };
            let result = self.keep_base_fresh(&place, &end);
            if shared.phase() != Phase::Running {
                return;
            }
            shared.record(Task::Base, result.as_ref().err());
            if result.is_err() {
                self.newest = None;
                backoff =
                    (backoff * 2).max(options.interval).min(options.poll.saturating_mul(BACKOFF_POLLS_MAX));
                continue;
            }
            backoff = Duration::ZERO;
            self.verify(&place, &end);
            if !self.is_damaged {
                self.clean_up(&place);
            }
        }
    }

    /// Checks that the latest state can be restored, if the newest base or the interval calls for it.
    fn verify(&mut self, place: &Place, end: &Header) {
        let options = &self.shared.options;
        let (Some(interval), Some((_, Some(base)))) = (options.verify_interval, &self.newest) else { return };
        // A base can be used only once the log has caught up with it.
        let is_ahead = base.last_zxid > end.last;
        if is_ahead || (base.prefix == self.verified_base && !self.verification.is_due(interval)) {
            return;
        }
        self.verified_base.clone_from(&base.prefix);
        let result = Archive::open(place.store.clone(), Identities::default())
            .and_then(|archive| archive.verify_latest(place.timeline, end.last, options.replay_len_max));
        self.verification.record(result.is_ok(), options.poll);
        match &result {
            Ok(method) => {
                let verified = Verification {
                    timeline: place.timeline,
                    zxid: end.last,
                    time: Clock::wall(),
                    method: *method,
                };
                self.shared.update(|status| status.verified = Some(verified));
            }
            Err(Error::Store { .. }) => {}
            // A store that damages everything must not cause an endless series of snapshots.
            Err(_) if self.repaired.is_some_and(|repaired| repaired.elapsed() < interval) => {}
            Err(cause) => {
                error!(
                    "the archive cannot be restored to {}: {cause}; uploading a new base snapshot",
                    end.last
                );
                (self.is_damaged, self.repaired) = (true, Some(Instant::now()));
                self.shared.update(|status| status.damages += 1);
            }
        }
        self.shared.record(Task::Verify, result.as_ref().err());
    }

    /// Combines small log pieces and deletes expired data, if a cleanup is due.
    fn clean_up(&mut self, place: &Place) {
        let options = &self.shared.options;
        if !self.cleanup.is_due(options.join_interval) {
            return;
        }
        // Listing the bases again replaces one that somebody has deleted.
        self.newest = None;
        let joined = join(place, options.join_interval / JOIN_AGE_DIVISOR);
        let expiry = Expiry::new(options.retention, Clock::wall(), self.seen.1.elapsed());
        let result = joined.and(expire(place, expiry, &options.signer));
        self.cleanup.record(result.is_ok(), options.poll);
        self.shared.record(Task::Cleanup, result.as_ref().err());
    }

    fn keep_base_fresh(&mut self, place: &Place, end: &Header) -> Result<()> {
        let is_same = |old: &Place| old.archive == place.archive && old.timeline == place.timeline;
        let mut newest = match self.newest.take() {
            Some((old, newest)) if is_same(&old) => newest,
            _ => Bases::list(place)?
                .bases
                .into_iter()
                .max_by_key(|base| (base.zxid, base.last_zxid, !is_future(base.time))),
        };
        self.publish(newest.as_ref(), end);
        if newest.is_none() {
            newest = self.send_origin(place, end)?;
        }
        if self.is_damaged || newest.as_ref().is_none_or(|base| self.is_outdated(base, end)) {
            newest = Some(self.send_base(place, end, None)?);
        }
        self.is_damaged = false;
        if let Some(base) = newest.as_ref().filter(|base| base.prefix != self.seen.0) {
            self.seen = (base.prefix.clone(), Instant::now());
        }
        self.publish(newest.as_ref(), end);
        self.newest = Some((place.clone(), newest));
        Ok(())
    }

    fn publish(&self, newest: Option<&Base>, end: &Header) {
        self.shared.update(|status| {
            status.last_base = newest.map(|base| (base.zxid, base.time));
            status.is_base_missing = newest.is_none_or(|base| base.zxid < end.span.after);
        });
    }

    fn is_outdated(&self, base: &Base, end: &Header) -> bool {
        let options = &self.shared.options;
        let (age, log_len) = (age(base.time), end.log_len.saturating_sub(base.log_len));
        let is_before_gap = base.zxid < end.span.after;
        let is_old = age >= options.base_interval && base.zxid < end.last;
        let is_outgrown = age >= options.base_spacing && log_len > base.len.max(options.base_log_len);
        // The current keys alone must suffice to restore the latest state.
        let needs_other_keys = !self.has_own_keys(base) || Some(base.zxid) < self.shared.other_keys_until();
        is_before_gap || is_old || is_outgrown || needs_other_keys || is_future(base.time)
    }

    fn has_own_keys(&self, base: &Base) -> bool {
        base.encrypted != self.key_ids.is_empty() && base.key_ids == self.key_ids
    }

    /// Uploads the restored data as the timeline's first base, if the log starts there and this server has it.
    fn send_origin(&self, place: &Place, end: &Header) -> Result<Option<Base>> {
        let origin = self.shared.source.origin().map_err(Error::Source)?;
        let origin = origin.filter(|origin| origin.zxid == end.span.after);
        match origin.map(|origin| self.send_base(place, end, Some(origin))).transpose() {
            Err(error @ Error::Source(_)) => {
                warn!("cannot archive the restored data, so the archive starts from a new snapshot: {error}");
                Ok(None)
            }
            result => result,
        }
    }

    /// Uploads the data at `origin`, or else the current data.
    fn send_base(&self, place: &Place, end: &Header, origin: Option<Origin>) -> Result<Base> {
        let source = &self.shared.source;
        let name = origin.map_or(end.last, |origin| origin.zxid);
        let mut writer = BaseWriter::new(place, name, self.shared.options.keys());
        let (meta, time, log_len) = match origin {
            Some(origin) => (source.origin_snapshot(&mut writer), origin.time, 0),
            None => (source.snapshot(&mut writer), Clock::wall(), end.log_len),
        };
        let meta = meta.and_then(|meta| {
            let fits = end.span.after <= meta.zxid && !is_restored(end.last.epoch(), meta.last_zxid.epoch());
            if fits {
                Ok(meta)
            } else {
                Err(std::io::Error::other(
                    "the server's database was replaced while the snapshot for the archive was being written",
                ))
            }
        });
        let meta = match (writer.failure.take(), meta) {
            (None, Ok(meta)) => meta,
            (Some(error), _) => return Err(error),
            (None, Err(error)) => {
                writer.abandon();
                return Err(Error::Source(error));
            }
        };
        let base = writer.finish(meta, time, log_len)?;
        info!("archived a base snapshot at zxid {} ({} bytes stored)", base.zxid, writer.stored);
        self.shared
            .update(|status| (status.bases, status.bytes) = (status.bases + 1, status.bytes + writer.stored));
        Ok(base)
    }
}
