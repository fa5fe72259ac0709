//! State shared by all parts of a running server.
//!
//! Locks are held briefly and always taken in this order: `serving_state` (the "serving lock"), the tree, the
//! watches, a connection's output buffer. Readers hold a shared lock on the tree for one batch of requests.
//! The tree is locked exclusively only to apply transactions ([`crate::apply::commit`]) or to replace the
//! whole tree. `docs/internals/request-path.md` places the other locks in this order.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use parking_lot::Mutex;
use zabra_config::{Config, Mode};
use zabra_net::sasl::Logins;
use zabra_net::transport::PortSecurity;
use zabra_storage::TrackedDisk;
use zabra_system::Clock;
use zabra_tree::Tree;
use zabra_types::Zxid;
use zabra_zab::{IntegrityStatus, Trouble};

use super::admission::{AdmissionControl, Limits};
use super::conns::{Connections, Endpoints, Flusher};
use super::database::{Database, ListingBuffer, StaleWatches};
use super::ensemble::Ensemble;
use super::feed::FeedState;
use super::journal::Journal;
use super::lifecycle::Lifecycle;
use super::memory::MemoryGuard;
use super::scheduling::Fairness;
use super::security::ServerSecurity;
use super::serving::ServingState;
use super::settings::{Live, Rules};
use super::storage::Storage;
use crate::options;
use crate::stats::ServerStats;

/// The default trace mask (`ZooTrace`): requests, sessions, events and leader packets, but not pings.
const TRACE_MASK_DEFAULT: i64 = 0b1_0011_0010;

/// State shared by all parts of a running server.
///
/// A function that needs only one or two of these fields takes those fields instead of the whole `Core`.
#[derive(Debug)]
pub(crate) struct Core {
    /// The configuration at startup. Read the keys that a reload can change from `live` instead.
    pub(crate) config: Config,
    /// The configuration in effect.
    pub(crate) live: Live,
    /// The rules for decoding, authorizing and preparing requests.
    pub(crate) rules: Rules,
    pub(crate) clock: Clock,
    /// The state machines for sessions and replication. This mutex is the first in the lock order.
    pub(crate) serving_state: Mutex<ServingState>,
    /// The tree and its watches.
    pub(crate) db: Database,
    /// The data directory, the log queue and the state of snapshots.
    pub(crate) storage: Storage,
    /// The queue of applied transactions that have yet to be archived. `None` if archiving is disabled.
    pub(crate) feed: Option<Arc<FeedState>>,
    /// The open client connections.
    pub(crate) conns: Connections,
    /// The closed connections whose watches have yet to be removed.
    pub(crate) stale_watches: StaleWatches,
    /// Sends replies and watch events to clients after each batch of transactions is applied.
    pub(crate) waker: Flusher,
    /// The shared state of an ensemble member. `None` on a standalone server.
    pub(crate) ensemble: Option<Ensemble>,
    pub(crate) stats: ServerStats,
    /// The limits on connections and outstanding requests.
    pub(crate) admission: AdmissionControl,
    /// The limit rules and the disk reserve.
    pub(crate) limits: Limits,
    /// Whether the tree is too large to grow.
    pub(crate) memory: MemoryGuard,
    /// The queues in which greedy connections take turns.
    pub(crate) fairness: Fairness,
    /// The spare buffer for long listings.
    pub(crate) listing_buffer: ListingBuffer,
    /// TLS settings and credentials.
    pub(crate) security: ServerSecurity,
    /// The addresses of the client ports.
    pub(crate) endpoints: Endpoints,
    /// Whether the server is serving, shutting down or has failed.
    pub(crate) lifecycle: Lifecycle,
    /// The recent role changes and lost connections, kept for the console.
    pub(crate) journal: Journal,
    /// The trace mask. It is stored for the commands that get and set it, but has no effect on logging.
    pub(crate) trace_mask: AtomicI64,
}

impl Core {
    /// Creates the server's shared state from its configuration and `parts`, which include the data tree
    /// recovered from disk.
    pub(crate) fn new(config: Config, parts: CoreParts) -> Self {
        let CoreParts { clock, serving_state, tree, ensemble, .. } = parts;
        let voters = ensemble.as_ref().map_or(0, |ensemble| ensemble.members().voters().count());
        Self {
            live: Live::new(&config),
            rules: Rules::new(&config),
            lifecycle: Lifecycle::new(serving_state.serving.role(), &config),
            admission: AdmissionControl::new(&config, voters, clock.now()),
            limits: Limits::new(&config.limits),
            memory: MemoryGuard::default(),
            fairness: Fairness::default(),
            listing_buffer: ListingBuffer::default(),
            storage: Storage::new(&config, parts.disk, parts.unusable_snapshots),
            feed: config
                .archive
                .url
                .is_some()
                .then(|| Arc::new(FeedState::new(tree.last_zxid(), options::recent_len(&config)))),
            security: ServerSecurity::new(parts.security, parts.logins),
            conns: Connections::new(
                clock,
                options::failover(&config).heartbeat_interval(config.sessions.tick_time),
            ),
            stale_watches: StaleWatches::default(),
            config,
            clock,
            serving_state: Mutex::new(serving_state),
            db: Database::new(tree),
            waker: parts.flusher,
            ensemble,
            stats: ServerStats::default(),
            endpoints: Endpoints::default(),
            journal: Journal::default(),
            trace_mask: AtomicI64::new(TRACE_MASK_DEFAULT),
        }
    }

    /// Estimates the memory of this server's connections and of the ensemble's sessions, in bytes.
    pub(crate) fn session_bytes(&self, tree: &Tree) -> u64 {
        /// An idle connection with its task and buffers.
        const CONNECTION_LEN: usize = 4096;
        /// A session's entries in the tree and in the session tracker.
        const SESSION_LEN: usize = 128;
        (self.conns.len() * CONNECTION_LEN + tree.sessions().len() * SESSION_LEN) as u64
    }

    /// Estimates the memory of sessions and watches in bytes.
    pub(crate) fn client_bytes(&self, tree: &Tree) -> u64 {
        self.session_bytes(tree) + self.db.watches.lock().memory_bytes()
    }

    /// Returns whether new sessions start as local sessions (`localSessionsEnabled`).
    pub(crate) fn has_local_sessions(&self) -> bool {
        self.is_member() && self.config.sessions.local_enabled
    }

    /// Returns whether every transaction applied to the data tree is known to be committed. This may be false
    /// until an ensemble member finds a leader, because the log replayed at startup can contain uncommitted
    /// transactions.
    pub(crate) fn is_established(&self) -> bool {
        self.ensemble.as_ref().is_none_or(Ensemble::is_established)
    }

    /// Returns the last zxid written to this server's disk. In an ensemble, the data tree can be ahead of
    /// this zxid, because other servers may have made a transaction durable first. The caller must hold no
    /// lock.
    pub(crate) fn flushed_zxid(&self) -> Zxid {
        match &self.serving_state.lock().member {
            Some(member) => member.peer.flushed(),
            None => self.db.tree.read().last_zxid(),
        }
    }

    /// Returns the result of comparing this member's data with the others', or `None` on a standalone server.
    /// Takes the `serving_state` lock.
    pub(crate) fn integrity(&self) -> Option<IntegrityStatus> {
        self.ensemble.as_ref()?;
        self.serving_state.lock().member.as_ref().map(|member| member.peer.integrity())
    }

    /// Returns the reason why this server sends its clients to other members.
    pub(crate) fn trouble(&self) -> Option<Trouble> {
        *self.ensemble.as_ref()?.trouble.lock()
    }

    /// Returns whether this server is an ensemble member.
    pub(crate) const fn is_member(&self) -> bool {
        matches!(self.config.mode, Mode::Ensemble(_))
    }
}

/// The inputs to [`Core::new`] other than the configuration.
#[derive(Debug)]
pub(crate) struct CoreParts {
    /// The clock used for session tracking.
    pub(crate) clock: Clock,
    pub(crate) disk: Arc<TrackedDisk>,
    /// Sends replies and watch events to clients after each batch of transactions is applied.
    pub(crate) flusher: Flusher,
    /// The session and replication state machines.
    pub(crate) serving_state: ServingState,
    /// The data tree recovered from disk.
    pub(crate) tree: Tree,
    /// Snapshots that recovery found to be corrupt.
    pub(crate) unusable_snapshots: Vec<PathBuf>,
    /// The shared state of an ensemble member.
    pub(crate) ensemble: Option<Ensemble>,
    /// The SASL configuration: the accepted users, and this server's own credentials.
    pub(crate) logins: Logins,
    /// The TLS configuration of each port.
    pub(crate) security: PortSecurity,
}
