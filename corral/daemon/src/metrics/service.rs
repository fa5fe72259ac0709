//! Opens the metrics port, and runs monitoring for `corral up`.

use std::future::pending;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use axum::Router;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use corral_agent::Monitor;
use corral_api::Api;
use corral_model::{HostId, MetricsAddress};
use corral_store::{StateCache, Store};
use tokio::net::TcpListener;
use tokio_rustls::TlsConnector;
use zabra_net::transport::Security;
use zabra_tls::{ClientAuth, TlsContext, TlsOptions};

use super::peers::{PeerToken, Peers};
use super::routes::{self, Exporter};
use crate::failure::Failure;
use crate::files::{make_private, write_private};
use crate::http::server;
use crate::output::print_notice;
use crate::tls::keys::{CloudKey, pem_store};

/// The offset from a host's base port to its metrics port.
const PORT_OFFSET: u16 = 6;

/// The maximum number of connections to the metrics port from one address.
const CONNECTIONS_PER_HOST: usize = 100;

/// The HTTPS port of a host in a cloud of several hosts.
pub(crate) struct MetricsPort {
    /// `None` if the port could not be opened.
    listener: Option<(TcpListener, MetricsAddress)>,
    tls: Arc<TlsContext>,
    authority: String,
}

impl MetricsPort {
    /// Opens the port of the host with the base address `own`. A port in use only causes a warning, because
    /// the host's VMs matter more than its metrics.
    pub(crate) async fn open(
        own: SocketAddr,
        data: &Path,
        key: &CloudKey,
        sees_cloud: bool,
    ) -> Result<Self, Failure> {
        let (directory, credentials) = (data.join("tls"), key.metrics_credentials(own.ip())?);
        let (identity, authority) = (directory.join("metrics.pem"), directory.join("metrics-ca.pem"));
        make_private(&directory)?;
        write_private(&identity, &credentials.identity)?;
        write_private(&authority, &credentials.authority)?;
        let options = TlsOptions {
            key_store: pem_store(&identity),
            trust_store: pem_store(&authority),
            client_auth: ClientAuth::None,
            allow_reverse_dns: false,
            ..TlsOptions::client()
        };
        let tls = Arc::new(TlsContext::load(options).map_err(Failure::local)?);

        // Hosts that share a machine may have base ports that are only five apart.
        let port = if own.ip().is_loopback() { 0 } else { own.port().saturating_add(PORT_OFFSET) };
        let bound = TcpListener::bind((own.ip(), port)).await.and_then(|listener| {
            let address = listener.local_addr()?;
            Ok((listener, MetricsAddress { address, has_discovery: sees_cloud }))
        });
        let listener = bound.inspect_err(|error| {
            print_notice(format_args!(
                "WARNING: this host serves no metrics, because it cannot listen on TCP port {port}: {error}. \
                 Free the port, then restart Corral"
            ));
        });
        Ok(Self { listener: listener.ok(), tls, authority: credentials.authority })
    }

    pub(crate) fn address(&self) -> Option<MetricsAddress> {
        self.listener.as_ref().map(|(_, address)| *address)
    }
}

/// The monitoring of one `corral up` process.
pub(crate) struct Monitoring {
    exporter: Arc<Exporter>,
    port: Option<MetricsPort>,
}

impl Monitoring {
    /// Gives `api` access to the usage of all hosts. `sees_cloud` says whether `cache` holds the whole cluster
    /// state.
    pub(crate) fn new(
        api: Api,
        (store, cache): (&Store, &StateCache),
        (host, monitor): (HostId, Monitor),
        port: Option<MetricsPort>,
        sees_cloud: bool,
    ) -> Self {
        let secret = URL_SAFE_NO_PAD.encode(store.sealer().derive_key("usage queries"));
        let token = PeerToken(format!("Bearer {secret}").into());
        let tls = port.as_ref().map(|port| TlsConnector::from(port.tls.client_config()));
        let peers = Peers::new((host, monitor.clone()), cache.clone(), tls, token.clone());
        let exporter = Exporter {
            api: api.with_usage_source(Arc::new(peers)),
            store: store.clone(),
            cache: cache.clone(),
            host,
            monitor,
            sees_cloud,
            authority: port.as_ref().map(|port| port.authority.clone()).unwrap_or_default(),
            token,
        };
        Self { exporter: Arc::new(exporter), port }
    }

    /// Returns the API that can measure hosts.
    pub(crate) fn api(&self) -> Api {
        self.exporter.api.clone()
    }

    /// Returns the routes for the API's port.
    pub(crate) fn router(&self) -> Router {
        routes::for_prometheus(&self.exporter)
    }

    /// Keeps the history and serves the metrics port. Never returns.
    pub(crate) async fn run(self) {
        let router = self.router().merge(routes::for_hosts(&self.exporter));
        let serve = async {
            if let Some(MetricsPort { listener: Some((listener, _)), tls, .. }) = self.port {
                server::serve(listener, Security::Tls(tls), router, CONNECTIONS_PER_HOST, pending()).await;
            }
        };
        tokio::join!(self.exporter.monitor.keep_history(), serve);
    }
}
