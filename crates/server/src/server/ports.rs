//! Binds the client, admin and metrics ports at startup.

use std::net::SocketAddr;

use tracing::warn;
use zabra_config::{Admin, BusyPort, Config, Endpoint, Metrics};
use zabra_net::http::BoundListener;
use zabra_net::port::{self, ListeningPort};
use zabra_system::processes;

use super::StartError;
use crate::state::conns::ClientPortKind;

/// Binds a client port, if it is configured.
pub(super) fn bind_clients(
    config: &Config,
    kind: ClientPortKind,
) -> Result<Option<(ListeningPort, SocketAddr)>, StartError> {
    let endpoint = match kind {
        ClientPortKind::Plain => &config.listen.client,
        ClientPortKind::Secure => &config.listen.secure_client,
    };
    let Some(endpoint) = endpoint else { return Ok(None) };
    let bound = port::bind(endpoint, config.listen.backlog).and_then(|listener| {
        let address = listener.local_addr()?;
        Ok((listener, address))
    });
    bound.map(Some).map_err(|source| StartError::Bind { key: kind.key(), endpoint: endpoint.clone(), source })
}

/// Binds the admin port. Returns `None` if the admin server is disabled, or if binding fails and the server
/// may run without it.
///
/// # Errors
/// Fails if the port cannot be bound and the server must not run without it.
pub(super) fn bind_admin(admin: &Admin) -> Result<Option<BoundListener>, StartError> {
    if !admin.enabled {
        return Ok(None);
    }
    match BoundListener::bind(&admin.listen) {
        Ok(listener) => Ok(Some(listener)),
        Err(error) if admin.busy_port == BusyPort::DisableAdminServer => {
            warn!(
                address = %admin.listen, %error,
                "continuing without the admin server, which cannot bind its port{}; set admin.serverPort to another port, \
                 or set admin.enableServer=false",
                processes::bind_hint(&error, admin.listen.port)
            );
            Ok(None)
        }
        Err(source) => Err(StartError::Admin { endpoint: admin.listen.clone(), source }),
    }
}

/// Binds the plaintext metrics port, if one is configured apart from the TLS port.
///
/// # Errors
/// Fails if the port cannot be bound.
pub(super) fn bind_metrics(metrics: &Metrics) -> Result<Option<BoundListener>, StartError> {
    bind("metricsProvider.httpPort", metrics.http.as_ref().filter(|_| !metrics.is_unified()))
}

/// Binds the TLS metrics port, if one is configured.
///
/// # Errors
/// Fails if the port cannot be bound.
pub(super) fn bind_secure_metrics(metrics: &Metrics) -> Result<Option<BoundListener>, StartError> {
    bind("metricsProvider.httpsPort", metrics.https.as_ref())
}

fn bind(key: &'static str, endpoint: Option<&Endpoint>) -> Result<Option<BoundListener>, StartError> {
    let bind = |endpoint: &Endpoint| {
        BoundListener::bind(endpoint).map_err(|source| StartError::Bind {
            key,
            endpoint: endpoint.clone(),
            source,
        })
    };
    endpoint.map(bind).transpose()
}
