//! Starting and stopping a server.

mod drain;
mod ports;
pub(crate) mod trial;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::watch;
use tracing::{error, info, warn};
use zabra_config::{Config, ConsoleMode, Endpoint, Mode, Refusal};
use zabra_net::http::{self, HttpService};
use zabra_net::port::OpenListeners;
use zabra_net::sasl::{Logins, SaslError};
use zabra_net::transport::{PortSecurity, Security};
use zabra_node::{Serving, SessionTracker};
use zabra_storage::{
    ChangeRecorder, DirInUse, DirLock, Disk, EpochError, Epochs, MemberError, RealDisk, RecentHistory,
    RecoverError, Recovered, RecoveredMember, RecoveryOrigin, RecoveryReport, Recreation, TrackedDisk,
    TxnLog,
};
use zabra_system::{Clock, guard, processes};
use zabra_tls::TlsError;
use zabra_types::{Epoch, ServerId, Zxid};
use zabra_zab::{HistoryRecord, LogState};

use crate::conn::listener;
use crate::disk::snapshots::{LogVolume, SnapshotScheduler};
use crate::disk::{completion, deleted, log_thread};
use crate::feed::Feed;
use crate::memory::LoadWatch;
use crate::operator::inspect::{Inspector, answer_members};
use crate::operator::{admin, prometheus};
use crate::quorum::TransferFailure;
use crate::quorum::files::BackUpError;
use crate::quorum::founding::{Evidence, Founding};
use crate::reload::{self, Reloader};
use crate::state::conns::{ClientPortKind, FlushWorker, Flusher};
use crate::state::ensemble::Ensemble;
use crate::state::serving::ServingState;
use crate::state::settings::ConfigLoader;
use crate::state::{self, Core, CoreParts};
use crate::stats::millis;
use crate::{audit, background, options, quorum};

/// The server id embedded in a standalone server's session ids, as in ZooKeeper.
const STANDALONE_ID: ServerId = ServerId::new(1);

/// Idle timeout for connections to the metrics port, as in ZooKeeper's Jetty server.
const METRICS_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a stopping ensemble member waits for its in-flight requests to be committed.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a stopping leader waits for its successor.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(1);

/// How long connections get to send their last replies during shutdown.
const LAST_REPLIES_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stopping server waits for a snapshot in progress, which speeds up the next start.
const SNAPSHOT_WAIT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long shutdown waits for the ports to close. Only a hung DNS lookup of the server's own name takes this long.
const PORTS_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often shutdown checks whether the snapshot has finished.
const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The reason a server failed to start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The configuration uses features that this version does not support.
    #[error("{}", refusal_list(.0))]
    Refused(Vec<Refusal>),
    /// The data cannot be recovered, or the data directory is unusable.
    #[error("cannot start with the data in {}", .data_dir.display())]
    Data {
        /// The data directory.
        data_dir: PathBuf,
        /// The recovery error.
        source: RecoverError,
    },
    /// There is no database, and `db.autocreate=false` forbids starting with an empty one.
    #[error(
        "{} has no database, and db.autocreate=false requires one; \
         restore it, or create an empty file named initialize in dataLogDir to start with an empty database",
        .data_dir.display()
    )]
    NoDatabase {
        /// The data directory.
        data_dir: PathBuf,
    },
    /// An ensemble member's `acceptedEpoch` or `currentEpoch` file is unusable.
    #[error("cannot start with the data in {}", .data_dir.display())]
    Epochs {
        /// The data directory.
        data_dir: PathBuf,
        /// The problem with the epoch files.
        source: EpochError,
    },
    /// A key store or trust store cannot be used.
    #[error("cannot start with TLS")]
    Tls(#[source] TlsError),
    /// Reconfiguration is enabled, but the server cannot write its dynamic configuration files.
    #[error(
        "reconfigEnabled=true needs to write files next to {}: give the server's user write access to that directory, or \
         remove reconfigEnabled",
        .path.display()
    )]
    Members {
        /// The configuration file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The SASL configuration is invalid.
    #[error("cannot set up SASL authentication")]
    Sasl(#[source] SaslError),
    /// A thread cannot be started.
    #[error("cannot start a thread")]
    Thread(#[source] io::Error),
    /// The data directory is in use by another server or by a tool that modifies data.
    #[error("{in_use}; two servers on one directory would lose acknowledged writes")]
    InUse {
        /// The directory and the process that uses it.
        in_use: DirInUse,
    },
    /// The admin server cannot start.
    #[error(
        "cannot start the admin server on {endpoint}{}; set admin.serverPort to use another port, or admin.enableServer=false \
         to disable it",
        processes::bind_hint(source, endpoint.port)
    )]
    Admin {
        /// The address that could not be bound.
        endpoint: Endpoint,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A port cannot be bound.
    #[error("cannot listen on {endpoint} ({key}){}", processes::bind_hint(source, endpoint.port))]
    Bind {
        /// The configuration key that sets the port.
        key: &'static str,
        /// The address that could not be bound.
        endpoint: Endpoint,
        /// The underlying I/O error.
        source: io::Error,
    },
}

fn refusal_list(refusals: &[Refusal]) -> String {
    refusals.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

/// The error with which a running server stopped.
#[derive(Debug, Error)]
pub enum Stopped {
    /// The server hit a fatal error. Every write that it acknowledged is on disk.
    #[error("{0}")]
    Failed(String),
    /// Another program has deleted data files, or unmounted their volume, and the server could not write them again.
    #[error("{0}")]
    FilesMissing(String),
}

/// A summary of the data recovered at startup.
#[derive(Clone, Debug)]
pub struct Recovery {
    /// The zxid of the last recovered transaction.
    pub last_zxid: Zxid,
    /// The snapshot that recovery started from, if any.
    pub snapshot: Option<PathBuf>,
    /// Whether this server has no database and may not start with an empty one, so it must wait for a leader
    /// to send one.
    pub is_missing: bool,
    /// Number of transactions replayed after the snapshot, or from the first log if there was none.
    pub txns_replayed: u64,
    /// Number of znodes, as `srvr` counts them.
    pub node_count: u64,
    /// Number of recovered sessions, whose clients may reconnect.
    pub session_count: usize,
    /// How long recovery took.
    pub took: Duration,
}

/// Builds extra routes for the admin server from an inspector of the running server. The routes must not
/// overlap with the admin commands' paths, and must not include a fallback.
pub type Pages = Box<dyn FnOnce(Inspector) -> axum::Router + Send>;

/// A running server.
#[derive(Debug)]
pub struct Server {
    core: Arc<Core>,
    /// The information from other servers' votes about whether an ensemble already exists, used by
    /// [`Server::founding`].
    evidence: Arc<Evidence>,
    recovery: Recovery,
    admin_address: Option<SocketAddr>,
    stop: watch::Sender<bool>,
    /// The client, admin and metrics ports.
    listeners: OpenListeners,
    log_thread: Option<JoinHandle<()>>,
    /// The data directory lock. Dropped last, after all writes have finished.
    _guard: Arc<Mutex<DirLock>>,
}

impl Server {
    /// Recovers the data, binds the ports and starts serving. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is left running after an error.
    pub async fn start(config: Config) -> Result<Self, StartError> {
        Self::start_on(config, Arc::new(RealDisk)).await
    }

    /// Like [`Server::start`], but adds `pages` to the admin server if that is enabled.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is left running after an error.
    pub async fn start_with_pages(config: Config, pages: Pages) -> Result<Self, StartError> {
        Self::start_audited(config, Arc::new(RealDisk), Some(pages), false).await
    }

    /// Starts a server like [`Server::start_with_pages`], with support for continuous archiving. If
    /// `archive.url` is set, also returns the feed from which the caller's archiver reads transactions. The
    /// other start methods fail if `archive.url` is set.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is left running after an error.
    pub async fn start_with_feed(
        config: Config,
        pages: Option<Pages>,
    ) -> Result<(Self, Option<Feed>), StartError> {
        let server = Self::start_audited(config, Arc::new(RealDisk), pages, true).await?;
        let feed = Feed::of(&server.core);
        Ok((server, feed))
    }

    /// Like [`Server::start`], but uses the given disk. Tests use this to inject disk failures.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is left running after an error.
    pub async fn start_on(config: Config, disk: Arc<dyn Disk>) -> Result<Self, StartError> {
        Self::start_audited(config, disk, None, false).await
    }

    async fn start_audited(
        config: Config,
        disk: Arc<dyn Disk>,
        pages: Option<Pages>,
        has_archiver: bool,
    ) -> Result<Self, StartError> {
        if config.archive.url.is_some() && !has_archiver {
            let text = "an embedded server cannot archive its data; remove the setting, or run zabra server"
                .to_owned();
            return Err(StartError::Refused(vec![Refusal { key: "archive.url", text }]));
        }
        let audited = config.audit.enabled;
        let started = Self::begin(config, disk, pages).await;
        if audited {
            audit::log_start(started.is_ok());
        }
        started
    }

    async fn begin(config: Config, disk: Arc<dyn Disk>, pages: Option<Pages>) -> Result<Self, StartError> {
        let refusals = config.refusals();
        if !refusals.is_empty() {
            return Err(StartError::Refused(refusals));
        }
        let security = PortSecurity::load(&config).map_err(StartError::Tls)?;
        let logins = Logins::load(&config).map_err(StartError::Sasl)?;
        // Bind the ports first, so that a second server with the same configuration fails before touching the
        // first one's data. An ensemble member may have no client port and can still vote and lead.
        let clients = ports::bind_clients(&config, ClientPortKind::Plain)?;
        let secure_clients = ports::bind_clients(&config, ClientPortKind::Secure)?;
        let client_address = clients.as_ref().map(|(_, address)| *address);
        let secure_client_address = secure_clients.as_ref().map(|(_, address)| *address);

        let admin = match &security.admin {
            Some(security) => ports::bind_admin(&config.admin)?.zip(Some(security.clone())),
            None => None,
        };
        let metrics = ports::bind_metrics(&config.metrics)?;
        let secure_metrics = ports::bind_secure_metrics(&config.metrics)?;

        let dirs = options::recover(&config).dirs;
        let by = match client_address.or(secure_client_address) {
            Some(address) => format!("{}, clients on {address}", config.source),
            None => format!("{}, no clients", config.source),
        };
        let guard = guard(&*disk, &dirs, config.storage.data_dir_autocreate, &by)
            .map_err(|in_use| StartError::InUse { in_use })?;
        quorum::files::sync(&config);
        quorum::files::back_up(&config)
            .map_err(|BackUpError { path, source }| StartError::Members { path, source })?;
        let RecoveredParts { core, flush_worker: wakes, recovery, log, replayed } =
            recover(config, disk, logins, security)?;
        let (core, guard) = (Arc::new(core), Arc::new(Mutex::new(guard)));
        core.storage.rewrite.dir_lock.get_or_init(|| Arc::downgrade(&guard));
        let client_ports = [(ClientPortKind::Plain, clients), (ClientPortKind::Secure, secure_clients)]
            .map(|(kind, bound)| listener::ClientPort::new(&core.endpoints, kind, bound));
        let (stop, stopped) = watch::channel(false);
        let log_thread = std::thread::Builder::new()
            .name("log".to_owned())
            .spawn({
                let core = Arc::clone(&core);
                let snapshots = SnapshotScheduler::new(&core.config, replayed);
                let tasks = completion::spawn_tasks(&core);
                move || {
                    log_thread::run(&core, log, snapshots);
                    drop(tasks);
                }
            })
            .map_err(StartError::Thread)?;
        tokio::spawn(wakes.run());
        background::start(&core, &stopped);
        let evidence = Arc::new(Evidence::default());
        quorum::begin(&core, Arc::clone(&evidence), &stopped);
        // A member shares its data with the other members' consoles even if it has no admin server itself.
        let is_shared = core.is_member() && core.config.admin.console != ConsoleMode::Off;
        let inspector = (is_shared || admin.is_some() && pages.is_some())
            .then(|| Inspector::start(&core, listener::admit_console, &stopped));
        let console = inspector.clone().filter(|_| is_shared);
        background::spawn_until_stopped(&stopped, answer_members(Arc::clone(&core), console));
        let listeners = OpenListeners::default();
        let admin_address = admin.map(|(listener, security)| {
            let mut router = admin::router(Arc::clone(&core));
            if let Some((pages, inspector)) = pages.zip(inspector) {
                router = router.merge(pages(inspector));
            }
            let service = HttpService {
                name: "admin.serverPort",
                router: admin::sasl::accept_logins(router, Arc::clone(&core)),
                security,
                idle_timeout: core.config.admin.idle_timeout,
                host_connections_max: core.config.admin.host_connections_max,
            };
            http::start(listener, service, &listeners, &stopped)
        });
        if let Some(address) = admin_address {
            // This is the only place that sets it, so it cannot fail.
            let _ = core.endpoints.admin_address.set(address);
        }
        let metrics_service = |name, security| HttpService {
            name,
            router: prometheus::router(Arc::clone(&core)),
            security,
            idle_timeout: METRICS_IDLE_TIMEOUT,
            host_connections_max: core.config.admin.host_connections_max,
        };
        if let Some(listener) = metrics {
            let service = metrics_service("metricsProvider.httpPort", Security::Plain);
            core.endpoints
                .metrics_address
                .get_or_init(|| http::start(listener, service, &listeners, &stopped));
        }
        if let Some(listener) = secure_metrics {
            let service = metrics_service("metricsProvider.httpsPort", core.security.ports.metrics.clone());
            core.endpoints
                .secure_metrics_address
                .get_or_init(|| http::start(listener, service, &listeners, &stopped));
        }
        let (accept, open) =
            (listener::accept(Arc::clone(&core), client_ports, stopped.clone()), listeners.guard());
        tokio::spawn(async move {
            accept.await;
            drop(open);
        });
        Ok(Self {
            core,
            evidence,
            recovery,
            admin_address,
            stop,
            listeners,
            log_thread: Some(log_thread),
            _guard: guard,
        })
    }

    /// Returns a summary of the data recovered at startup.
    pub fn recovery(&self) -> &Recovery {
        &self.recovery
    }

    /// Returns the client port's address, with the port chosen by the OS if 0 was configured. Returns `None`
    /// if there is no client port, as on an ensemble member that only votes.
    pub fn client_address(&self) -> Option<SocketAddr> {
        self.core.endpoints.client_address()
    }

    /// Returns the address of the TLS client port (`secureClientPort`), if configured.
    pub fn secure_client_address(&self) -> Option<SocketAddr> {
        self.core.endpoints.secure_client_address()
    }

    /// Returns the admin server's address, if it is running.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin_address
    }

    /// Returns the address of the metrics port, if configured.
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.core.endpoints.metrics_address.get().copied()
    }

    /// Describes the server's ports, and what a caller without credentials can do on each.
    pub fn ports(&self) -> Vec<zabra_admin_api::OpenPort> {
        crate::operator::exposure::open_ports(&self.core)
    }

    /// Returns the [`Founding`](crate::Founding) handle, which reports when a server that started on an empty
    /// volume must be restarted. Returns `None` unless the server is an ensemble member and `guards_founding`
    /// is set.
    pub fn founding(&self) -> Option<Founding> {
        let is_guarded = self.core.is_member() && self.core.config.quorum.guards_founding;
        is_guarded.then(|| Founding { core: Arc::clone(&self.core), evidence: Arc::clone(&self.evidence) })
    }

    /// Returns this member's view of the histories in its ensemble, or `None` if the server is standalone.
    pub fn history(&self) -> Option<zabra_zab::HistoryStatus> {
        quorum::history_status(&self.core)
    }

    /// Returns a handle through which other tasks can read [`Self::history`].
    pub fn history_handle(&self) -> quorum::lineage::HistoryHandle {
        quorum::lineage::HistoryHandle(Arc::downgrade(&self.core))
    }

    pub(crate) fn core(&self) -> &Core {
        &self.core
    }

    /// Lets the server reload its configuration file, which `loader` parses and validates. From then on the
    /// server accepts the `reload` admin command and follows changes to the file. Later calls keep the first
    /// loader.
    pub fn enable_reload(&self, loader: ConfigLoader) -> Reloader {
        if self.core.live.loader.set(loader).is_ok() && self.core.config.source.text().is_some() {
            background::spawn_until_stopped(
                &self.stop.subscribe(),
                reload::watch::run(Arc::clone(&self.core)),
            );
        }
        Reloader(Arc::clone(&self.core))
    }

    /// Returns the configuration that the server was started with.
    pub fn config(&self) -> &Config {
        &self.core.config
    }

    /// Serves until `shutdown` completes or the server fails.
    ///
    /// # Errors
    /// See [`Stopped`].
    pub async fn run_until(self, shutdown: impl Future<Output = ()>) -> Result<(), Stopped> {
        let mut failure = self.core.lifecycle.failure();
        tokio::select! {
            () = shutdown => {}
            _ = failure.wait_for(Option::is_some) => {}
        }
        self.stop().await
    }

    /// Stops accepting requests, completes those in flight, and shuts down. All ports are closed when this returns.
    ///
    /// # Errors
    /// See [`Stopped`].
    pub async fn stop(mut self) -> Result<(), Stopped> {
        if self.core.live.audits() {
            audit::log_stop();
        }
        if let Some(ensemble) = &self.core.ensemble {
            if let Some(election) = ensemble.election().filter(|_| !self.core.lifecycle.has_failed()) {
                election.announce_stop();
            }
            self.hand_over().await;
            // In-flight requests need the quorum, so finish them before closing the links to other servers.
            self.core.lifecycle.drain();
            let _ = tokio::time::timeout(IN_FLIGHT_TIMEOUT, drain::wait_for_requests(&self.core.stats)).await;
            quorum::pass_on_log(&self.core).await;
            if let Some(election) = ensemble.election() {
                election.flush_signals().await;
            }
        }
        self.stop.send_replace(true);
        self.core.lifecycle.drain();
        let drain_max = self.core.config.requests.shutdown_timeout;
        let drained = tokio::time::timeout(drain_max, self.core.admission.throttler.idle()).await;
        state::close(&self.core);
        if drained.is_err() {
            warn!(
                "dropping requests that are still queued in the throttler (request_throttler.shutdownTimeout)"
            );
        }
        if let Some(thread) = self.log_thread.take() {
            let joined = tokio::task::spawn_blocking(move || thread.join()).await;
            // The outer error only means that the runtime is shutting down.
            if matches!(joined, Ok(Err(_))) {
                warn!("the log thread ended unexpectedly");
            }
        }
        // Do not wait indefinitely for clients that are not reading.
        let _ = tokio::time::timeout(LAST_REPLIES_TIMEOUT, drain::close_connections(&self.core.conns)).await;
        state::end(&self.core);
        if self.core.is_member() {
            quorum::lineage::close(&self.core).await;
        }
        self.wait_for_snapshot().await;
        // Giving up a slower snapshot is safe, because the log has every transaction.
        self.core.storage.snapshotting.cancel();
        self.wait_for_snapshot().await;
        let core = Arc::clone(&self.core);
        let checked = tokio::task::spawn_blocking(move || deleted::finish(&core)).await;
        let checked = checked.unwrap_or_else(|error| Err(format!("cannot check the data files: {error}")));
        self.core.storage.files.release();
        if checked.is_ok() {
            quorum::addresses::save(&self.core.config, self.core.ensemble.as_ref()).await;
        }
        if tokio::time::timeout(PORTS_CLOSE_TIMEOUT, self.close_ports()).await.is_err() {
            warn!("stopping without waiting for all ports to close");
        }
        checked.map_err(Stopped::FilesMissing)?;
        match self.core.lifecycle.failure().borrow().clone() {
            Some(why) => Err(Stopped::Failed(why)),
            None => Ok(()),
        }
    }
}

impl Server {
    /// Waits a limited time for the background snapshot to end.
    async fn wait_for_snapshot(&self) {
        let finished = async {
            while self.core.storage.snapshotting.has_begun() {
                tokio::time::sleep(SNAPSHOT_POLL_INTERVAL).await;
            }
        };
        let _ = tokio::time::timeout(SNAPSHOT_WAIT_TIMEOUT, finished).await;
    }

    /// Lets another voter lead before this one stops, so that the requests of this server's clients complete.
    async fn hand_over(&self) {
        if let Some(member) = &mut self.core.serving_state.lock().member {
            member.peer.mark_as_stopping();
        }
        if !self.core.lifecycle.has_failed() {
            match quorum::transfer_leadership(&self.core, None, HAND_OVER_TIMEOUT).await {
                Ok(_) | Err(TransferFailure::Refused(_)) => {}
                Err(error) => warn!(%error, "stopping without a leader transfer"),
            }
        }
    }

    /// Waits for the tasks that own the listening sockets, so that the caller can bind the same ports at once.
    async fn close_ports(&self) {
        // A reconfiguration that was applied during shutdown may have opened a port again.
        self.disconnect();
        self.listeners.closed().await;
        if let Some(ports) = self.core.ensemble.as_ref().and_then(|ensemble| ensemble.ports.get()) {
            ports.election.closed().await;
            ports.links.closed().await;
        }
    }

    /// Leaves the ensemble for good, without waiting for the disk or for requests. The connections to the other
    /// members are closed as soon as the runtime has dropped their tasks.
    pub fn disconnect(&self) {
        self.stop.send_replace(true);
        if let Some(ports) = self.core.ensemble.as_ref().and_then(|ensemble| ensemble.ports.get()) {
            ports.election.shutdown();
            ports.links.shutdown();
            // A send queue that awaits a flush would keep its socket open.
            ports.links.flush();
        }
    }

    /// Stops as abruptly as a crash, without notifying clients or finishing requests, and waits for the log thread.
    /// The server's runtime must already be shut down.
    pub fn abandon(mut self) {
        self.stop.send_replace(true);
        self.core.storage.snapshotting.cancel();
        state::end(&self.core);
        if let Some(thread) = self.log_thread.take() {
            // The thread has already reported any failure.
            let _ = thread.join();
        }
        self.core.storage.files.release();
    }
}

/// The state that recovery produces for starting the server.
struct RecoveredParts {
    core: Core,
    flush_worker: FlushWorker,
    recovery: Recovery,
    log: TxnLog,
    replayed: LogVolume,
}

fn recover(
    config: Config,
    disk: Arc<dyn Disk>,
    logins: Logins,
    security: PortSecurity,
) -> Result<RecoveredParts, StartError> {
    let start = Instant::now();
    let _watch = LoadWatch::start(&config, "this server's data");
    // A file that the server wrote past the wrapper would look like another program's, so the name is shadowed.
    let files = Arc::new(TrackedDisk::new(disk));
    let disk: Arc<dyn Disk> = Arc::<TrackedDisk>::clone(&files);
    let failed = |source| StartError::Data { data_dir: config.storage.data_dir.clone(), source };
    let mut replayed = LogVolume::default();
    let mut replay_begun = None;
    let settings = match &config.mode {
        Mode::Ensemble(settings) => Some(settings.as_ref().clone()),
        Mode::Standalone => None,
    };
    let mut last_change = None;
    let on_replay = |zxid, payload: &[u8]| {
        if zabra_storage::changes_znodes(payload) {
            last_change = Some(zxid);
        }
        replay_begun.get_or_insert_with(Instant::now);
        replayed.entries += 1;
        replayed.bytes += payload.len() as u64;
    };
    let recover = options::recover(&config);
    let (recovered, found) = load_data(&config, &disk, on_replay)?;
    let restored = Instant::now();
    let replay_begun = replay_begun.unwrap_or(restored);
    let fails_digest = recovered.fails_digest();
    let report = recovered.report;
    let has_mismatch = report.ends_with_mismatch();
    let mut tree = recovered.tree;
    crate::ttl::warn_if_unrecognized(&tree);
    // In an ensemble only transactions may change the tree, because servers compare digests.
    let orphans = if settings.is_some() { 0 } else { tree.remove_orphan_ephemerals() };
    if orphans > 0 {
        info!(nodes = orphans, "removed ephemeral nodes of sessions that no longer exist");
        // No transaction records the removal, so write a snapshot before logging anything that depends on it.
        zabra_storage::write_snapshot(&*disk, &recover.dirs.snapshots, &tree, options::snapshot(&config))
            .map_err(|error| failed(error.into()))?;
    }
    if settings.is_none() && orphans == 0 {
        crate::disk::extra_snapshots::take_if_overdue(&*disk, &config, &tree, &report);
    }
    let last = tree.last_zxid();
    let log = TxnLog::open(Arc::clone(&disk), options::log(&config), last);
    let change_recorder = settings.is_none().then(|| {
        ChangeRecorder::start(Arc::clone(&disk), &recover, config.storage.force_sync, last, last_change)
    });
    let change_recorder = change_recorder.transpose().map_err(|error| failed(error.into()))?;
    let clock = Clock::start();
    let id = settings.as_ref().map_or(STANDALONE_ID, |settings| settings.id);
    let local_sessions = settings.is_some() && config.sessions.local_enabled;
    let sessions = SessionTracker::new(id, Clock::id_seed(), config.sessions.tick_time)
        .with_local_sessions(local_sessions);
    let recovery = Recovery {
        last_zxid: last,
        snapshot: match &report.origin {
            RecoveryOrigin::Snapshot { file, .. } => Some(file.clone()),
            RecoveryOrigin::Logs | RecoveryOrigin::Empty | RecoveryOrigin::Missing => None,
        },
        is_missing: report.origin == RecoveryOrigin::Missing,
        txns_replayed: report.replayed,
        node_count: tree.node_count(),
        session_count: tree.sessions().len(),
        took: start.elapsed(),
    };
    let (member, ensemble) = match (settings, found) {
        (Some(settings), Some((epochs, recent, base, history, log_state))) => {
            let is_empty = epochs.current == Epoch::default() && last <= Zxid::ZERO;
            quorum::host_names::decide_at_start(&config, &*disk, &security, is_empty);
            let mut member = quorum::member(&config, &settings, epochs, recovered.last_zxid, recent, history);
            member.peer.set_log_state(log_state);
            if has_mismatch {
                member.peer.mark_as_mismatched();
            }
            if report.may_have_data_at_zero {
                member.peer.mark_data_at_zero();
            }
            if zabra_storage::is_restored_zxid(last) {
                // This server stopped during the restore of its ensemble.
                let above =
                    zabra_storage::restore_epoch(&*disk, &recover.dirs.snapshots).map_err(|source| {
                        StartError::Epochs { data_dir: config.storage.data_dir.clone(), source }
                    })?;
                member.peer.lead_above(above.unwrap_or_default());
            }
            let ensemble = Ensemble::new(id, &member.peer, base, clock.now());
            ensemble.update_config_znode(&mut tree);
            (Some(member), Some(ensemble))
        }
        _ => (None, None),
    };
    let (waker, wakes) = Flusher::new();
    let (options, now) = (options::serving(&config), clock.now());
    let serving = match member {
        Some(_) => Serving::member(options, sessions, now),
        None => Serving::standalone(options, sessions, &tree, now),
    };
    let serving_state = ServingState { serving, member };
    let unusable_snapshots = report.rejected.into_iter().map(|snapshot| snapshot.file).collect();
    let parts = CoreParts {
        clock,
        disk: files,
        flusher: waker,
        serving_state,
        tree,
        ensemble,
        unusable_snapshots,
        logins,
        security,
    };
    let mut core = Core::new(config, parts);
    core.storage.change_recorder = change_recorder;
    track_files(&core)?;
    if !core.is_member() && recovery.txns_replayed > 0 {
        core.storage.snapshot_requests.add_for_role(last);
    }
    core.stats.dbinittime.record(millis(recovery.took));
    core.stats.startup_snap_load_time.record(millis(replay_begun.duration_since(start)));
    core.stats.startup_txns_load_time.record(millis(restored.duration_since(replay_begun)));
    core.stats.startup_txns_loaded.record(recovery.txns_replayed);
    core.stats.digest_mismatches_count.add(report.mismatches);
    core.storage.integrity.started_with_mismatch.store(has_mismatch, Relaxed);
    core.storage.integrity.fails_digest.store(fails_digest, Relaxed);
    Ok(RecoveredParts { core, flush_worker: wakes, recovery, log, replayed })
}

/// A member's epochs, recent transactions, snapshot zxid, history with whether it has lost data, and log state.
type MemberState = (Epochs, RecentHistory, Zxid, (HistoryRecord, bool), LogState);

/// Recovers the data, and fails if the server must not start with it.
fn load_data(
    config: &Config,
    disk: &Arc<dyn Disk>,
    on_replay: impl FnMut(Zxid, &[u8]) + Send,
) -> Result<(Recovered, Option<MemberState>), StartError> {
    let (recover, data_dir) = (options::recover(config), || config.storage.data_dir.clone());
    let failed = |source| StartError::Data { data_dir: data_dir(), source };
    if config.mode == Mode::Standalone {
        let recovered = zabra_storage::recover_standalone(disk, &recover, options::random(), on_replay)
            .map_err(failed)?;
        log_recovery(&recovered.report);
        // An ensemble member without a database waits to receive one from the leader.
        if recovered.report.origin == RecoveryOrigin::Missing {
            return Err(StartError::NoDatabase { data_dir: data_dir() });
        }
        return Ok((recovered, None));
    }
    let found = zabra_storage::recover_member(disk, &recover, quorum::recent_limits(config), on_replay);
    let RecoveredMember { recovered, epochs, recent, base, history, has_lost_data, log } =
        found.map_err(|error| match error {
            MemberError::Recover(source) => failed(source),
            MemberError::Epochs(source) => StartError::Epochs { data_dir: data_dir(), source },
        })?;
    log_recovery(&recovered.report);
    Ok((recovered, Some((epochs, recent, base, (history, has_lost_data), log))))
}

/// Records the recovered files, so that the server notices their deletion.
fn track_files(core: &Core) -> Result<(), StartError> {
    let (config, storage) = (&core.config, &core.storage);
    let recreation = if config.owns_process { Recreation::DataDir } else { Recreation::VersionDir };
    storage.files.track(&storage.dirs, &storage.unusable_snapshots, recreation).map_err(|error| {
        StartError::Data { data_dir: config.storage.data_dir.clone(), source: error.into() }
    })?;
    storage.files.track_configuration(&quorum::files::current(config));
    Ok(())
}

/// Logs the problems found during recovery.
fn log_recovery(report: &RecoveryReport) {
    for snapshot in &report.rejected {
        warn!(
            file = %snapshot.file.display(), reason = snapshot.reason,
            "a snapshot cannot be used; recovering from an older snapshot and the logs after it"
        );
    }
    for notice in &report.log_notices {
        warn!("{notice}");
    }
    for mismatch in &report.first_mismatches {
        error!(
            zxid = %mismatch.zxid, expected = mismatch.expected, actual = mismatch.actual,
            "digest mismatch: the tree differs from the state that was recorded when this transaction was logged"
        );
    }
    if let Some(zxid) = report.uncovered {
        warn!(%zxid, "the snapshot contains changes from transactions that are missing from the logs");
    }
}
