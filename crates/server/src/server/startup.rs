//! Starts a server: binds its ports, locks and recovers its data, and spawns its threads and tasks.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use zabra_config::{Config, ConsoleMode, Refusal};
use zabra_net::http::{self, HttpService};
use zabra_net::port::OpenListeners;
use zabra_net::sasl::Logins;
use zabra_net::transport::{PortSecurity, Security};
use zabra_storage::{Disk, RealDisk};
use zabra_system::guard;

use super::recovery::{RecoveredParts, recover};
use super::{Server, StartError, ports};
use crate::conn::listener;
use crate::disk::snapshots::SnapshotScheduler;
use crate::disk::{completion, log_thread};
use crate::feed::Feed;
use crate::operator::inspect::{Inspector, answer_members};
use crate::operator::{admin, prometheus};
use crate::quorum::files::BackUpError;
use crate::quorum::founding::Evidence;
use crate::state::conns::ClientPortKind;
use crate::{audit, background, options, quorum};

/// Idle timeout for connections to the metrics port, as in ZooKeeper's Jetty server.
const METRICS_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Builds extra routes for the admin server from an inspector of the running server. The routes must not
/// overlap with the admin commands' paths, and must not include a fallback.
pub type Pages = Box<dyn FnOnce(Inspector) -> axum::Router + Send>;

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
}
