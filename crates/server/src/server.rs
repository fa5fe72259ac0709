//! The handle of a running server. `startup` creates it from the data that `recovery` loads, and `shutdown` stops it.

mod drain;
mod error;
mod ports;
mod recovery;
mod shutdown;
mod startup;
pub(crate) mod trial;

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::Mutex;
use tokio::sync::watch;
use zabra_config::Config;
use zabra_net::port::OpenListeners;
use zabra_storage::DirLock;

pub use self::error::{StartError, Stopped};
pub use self::recovery::Recovery;
pub use self::startup::Pages;
use crate::quorum::founding::{Evidence, Founding};
use crate::reload::{self, Reloader};
use crate::state::Core;
use crate::state::settings::ConfigLoader;
use crate::{background, quorum};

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
}
