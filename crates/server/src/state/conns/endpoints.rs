//! The addresses at which the server accepts clients.

use std::net::SocketAddr;
use std::sync::OnceLock;

use parking_lot::Mutex;
use tokio::sync::watch;
use zabra_config::Endpoint;

use super::ClientPortKind;

/// The state of a client port after the latest reconfig.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum ListedPort {
    /// The port stays as it was at startup.
    #[default]
    Unchanged,
    At(Endpoint),
    Closed,
}

/// The addresses of the server's ports. A reconfig can open, move and close the client ports.
#[derive(Debug, Default)]
pub(crate) struct Endpoints {
    /// The bound address of the plaintext client port.
    plain: Mutex<Option<SocketAddr>>,
    /// The bound address of the TLS client port.
    secure: Mutex<Option<SocketAddr>>,
    /// The plaintext and the TLS client port. They change together, because one may take the other's number.
    pub(crate) listed_ports: watch::Sender<[ListedPort; 2]>,
    /// The bound address of the admin server.
    pub(crate) admin_address: OnceLock<SocketAddr>,
    /// The bound address of the plaintext metrics port.
    pub(crate) metrics_address: OnceLock<SocketAddr>,
    /// The bound address of the TLS metrics port.
    pub(crate) secure_metrics_address: OnceLock<SocketAddr>,
    /// A random id for this running server. A tool can compare the ids it gets from two ports to check that
    /// both belong to the same server.
    pub(crate) instance: OnceLock<u64>,
}

impl Endpoints {
    pub(crate) fn client(&self, kind: ClientPortKind) -> &Mutex<Option<SocketAddr>> {
        match kind {
            ClientPortKind::Plain => &self.plain,
            ClientPortKind::Secure => &self.secure,
        }
    }

    /// Returns the bound address of the plaintext client port.
    pub(crate) fn client_address(&self) -> Option<SocketAddr> {
        *self.plain.lock()
    }

    /// Returns the bound address of the TLS client port.
    pub(crate) fn secure_client_address(&self) -> Option<SocketAddr> {
        *self.secure.lock()
    }

    /// Returns whether the admin port can be reached over loopback, or `None` without an admin port.
    pub(crate) fn is_admin_on_loopback(&self) -> Option<bool> {
        let ip = self.admin_address.get()?.ip().to_canonical();
        Some(ip.is_loopback() || ip.is_unspecified())
    }
}
