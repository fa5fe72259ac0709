//! The server's interface for continuous archiving. It provides committed transactions, the client that
//! requested each one, and snapshots.
//!
//! The archiver lives in another crate and pulls from a [`Feed`] on its own threads. The commit path only
//! appends to a bounded queue, so serving never waits for the archiver. Transactions that have left the queue
//! are read from the log.

mod log;
mod origin;

use std::io::{self, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zabra_storage::{EPOCH_STEP, is_restored_zxid};
use zabra_system::chain;
use zabra_types::Zxid;
use zabra_zab::Role;

use self::log::LogFallback;
pub use self::origin::FeedOrigin;
use crate::disk::backup;
use crate::disk::lookup::{self, Lookup};
use crate::state::Core;
use crate::state::feed::{Actor, ActorCache, ArchiveProgress, Excerpt, FeedState};

/// The minimum interval between cleanups of the recorded client identities. A cleanup discards those that
/// belong to already archived transactions.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// A server's role, as far as it matters for archiving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FeedRole {
    /// The server is the leader or standalone.
    Leader,
    /// The server is a follower or an observer.
    Follower,
    /// The server has no leader, so its tree may contain uncommitted transactions.
    Inactive,
}

/// A committed transaction.
#[derive(Clone, Copy, Debug)]
pub struct FeedEntry<'a> {
    /// The transaction's zxid.
    pub zxid: Zxid,
    /// The header, record and digest, as in the transaction log.
    pub payload: &'a [u8],
    /// The client that requested the transaction. It is known only to the server that prepared the
    /// transaction, and only until that server restarts.
    pub actor: Option<&'a Actor>,
}

/// A description of the snapshot that [`Feed::snapshot`] wrote.
#[derive(Clone, Debug)]
pub struct FeedSnapshot {
    /// The snapshot contains all transactions up to this zxid.
    pub zxid: Zxid,
    /// The snapshot contains no transaction after this zxid.
    pub last_zxid: Zxid,
    /// The ensemble's members, or `None` for a standalone server.
    pub members: Option<String>,
}

/// The source from which an archiver reads a running server. All methods may block.
#[derive(Debug)]
pub struct Feed {
    core: Arc<Core>,
    state: Arc<FeedState>,
    log: Mutex<LogFallback>,
    /// This server's role just before shutdown began. It lets a leader that is shutting down still archive
    /// its last transactions.
    last_role: Mutex<FeedRole>,
    last_sweep: Mutex<Instant>,
}

impl Feed {
    /// Returns the feed of a server, or `None` if archiving is off.
    pub(crate) fn of(core: &Arc<Core>) -> Option<Self> {
        let state = Arc::clone(core.feed.as_ref()?);
        if !core.is_member() {
            state.queue.lock().mark_committed();
        }
        Some(Self {
            core: Arc::clone(core),
            state,
            log: Mutex::default(),
            last_role: Mutex::new(FeedRole::Inactive),
            last_sweep: Mutex::new(Instant::now()),
        })
    }

    /// Returns the server's role and the last committed zxid that it has applied.
    pub fn position(&self) -> (FeedRole, Zxid) {
        let current = match self.core.ensemble.as_ref().map(|ensemble| ensemble.role()) {
            None | Some(Role::Leading(_)) => FeedRole::Leader,
            Some(Role::Following { .. } | Role::Observing { .. }) => FeedRole::Follower,
            Some(_) => FeedRole::Inactive,
        };
        let mut role = self.last_role.lock();
        if current != FeedRole::Inactive || !self.core.lifecycle.is_stopping() {
            *role = current;
        }
        let committed = self.state.queue.lock().committed();
        // A restored database has a zxid of the old timeline until the new epoch's first transaction.
        if committed == Zxid::NONE || is_restored_zxid(committed) {
            return (FeedRole::Inactive, self.core.db.tree.read().last_zxid());
        }
        (*role, committed)
    }

    /// Calls `each` for about `bytes_max` bytes of the committed transactions that directly follow `after`.
    /// Returns `false` if the server does not have them, or if a restore or recovery has replaced them. No lock
    /// is held while `each` runs.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    pub fn read(
        &self,
        after: Zxid,
        bytes_max: usize,
        mut each: impl FnMut(FeedEntry<'_>),
    ) -> io::Result<bool> {
        let (queued, committed) = {
            let queue = self.state.queue.lock();
            (queue.excerpt(after, bytes_max), queue.committed())
        };
        let excerpt = match queued {
            Some(excerpt) => excerpt,
            None => {
                let logged = self.log.lock().read(&self.core, &self.state, after, bytes_max);
                let Some(chunk) = logged.map_err(io::Error::other)? else { return Ok(false) };
                Excerpt { chunks: vec![Arc::new(chunk)], after, committed }
            }
        };
        let (mut actors, mut last, mut bytes) = (ActorCache::new(&self.state.actors), after, 0);
        for (header, payload) in excerpt.txns() {
            let zxid = header.zxid;
            if zxid.epoch().get().saturating_sub(last.epoch().get()) >= EPOCH_STEP {
                // This transaction starts a new timeline.
                return Ok(last != after);
            }
            each(FeedEntry { zxid, payload, actor: actors.of(header.session, zxid) });
            (last, bytes) = (zxid, bytes + payload.len());
            if bytes >= bytes_max {
                break;
            }
        }
        Ok(true)
    }

    /// Looks for the committed transaction `zxid`.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    pub fn lookup(&self, zxid: Zxid) -> io::Result<Lookup> {
        let queue = self.state.queue.lock();
        let committed = queue.committed();
        if zxid > committed {
            return Ok(Lookup::Unavailable);
        }
        if zxid > queue.floor() {
            // A restored tree's zxid belongs to this history without being a transaction.
            let missing = if zxid == queue.loaded() { Lookup::Unavailable } else { Lookup::Absent };
            let found =
                queue.first_after(Zxid::from_raw(zxid.raw() - 1)).filter(|header| header.zxid == zxid);
            return Ok(found.map_or(missing, |header| Lookup::Found(*header)));
        }
        drop(queue);
        if origin::begins_empty_after(&self.core.storage, zxid).map_err(io::Error::other)? {
            return Ok(Lookup::Absent);
        }
        lookup::in_log(&self.core, zxid, committed.min(self.core.flushed_zxid())).map_err(io::Error::other)
    }

    /// Writes a new uncompressed snapshot to `out`. No lock is held while `out` is written.
    ///
    /// # Errors
    /// Fails on a disk error, if `out` fails, or if the server has no leader.
    pub fn snapshot(&self, out: &mut dyn Write) -> io::Result<FeedSnapshot> {
        let (extent, spool) = backup::snapshot(&self.core, backup::BackupScope::Committed)
            .map_err(|error| io::Error::other(chain(&error)))?;
        let members = self.members();
        io::copy(&mut spool.finish()?.into_reader(), out)?;
        Ok(FeedSnapshot { zxid: extent.first, last_zxid: extent.last, members })
    }

    fn members(&self) -> Option<String> {
        self.core.ensemble.as_ref().map(|ensemble| ensemble.members().to_string())
    }

    /// Returns the point at which a restore or recovery started the current timeline, if the server still has
    /// the restored data.
    ///
    /// # Errors
    /// Fails if the data directory cannot be read.
    pub fn origin(&self) -> io::Result<Option<FeedOrigin>> {
        origin::find(&self.core, self.position().1).map_err(io::Error::other)
    }

    /// Writes the data at `origin` to `out`, as an uncompressed snapshot.
    ///
    /// # Errors
    /// Fails if the stored snapshot is missing or damaged, or if `out` fails.
    pub fn origin_snapshot(&self, origin: &FeedOrigin, out: &mut dyn Write) -> io::Result<FeedSnapshot> {
        let last_zxid = origin::copy(&self.core, origin, out)?;
        Ok(FeedSnapshot { zxid: origin.zxid, last_zxid, members: self.members() })
    }

    /// Returns the last committed zxid of the data that this process replaced in its latest restore.
    pub fn replaced(&self) -> Option<Zxid> {
        self.state.queue.lock().replaced()
    }

    /// Records the archiver's progress in the metrics. Transactions that are now archived are dropped from
    /// memory, and their log files may be purged.
    pub fn report(&self, progress: ArchiveProgress) {
        let archived = progress.archived;
        self.state.record(progress);
        let mut last_sweep = self.last_sweep.lock();
        if let Some(archived) = archived
            && last_sweep.elapsed() >= SWEEP_INTERVAL
        {
            *last_sweep = Instant::now();
            let tree = self.core.db.tree.read();
            self.state.actors.lock().forget(archived, |session| tree.session_timeout(session).is_some());
        }
    }
}
