//! Runs monitoring for `corral up`.

use std::sync::Arc;

use axum::Router;
use corral_agent::Monitor;
use corral_api::Api;
use corral_model::HostId;
use corral_store::{StateCache, Store};

use super::clocks;
use super::peers::Peers;
use super::routes::{self, Exporter};
use crate::http::host_port::HostPort;

/// The monitoring of one `corral up` process.
pub(crate) struct Monitoring {
    exporter: Arc<Exporter>,
    /// `None` in a cloud of one host.
    peers: Option<Arc<Peers>>,
}

impl Monitoring {
    /// Gives `api` access to the usage of all hosts. `sees_cloud` says whether `cache` holds the whole cluster
    /// state.
    pub(crate) fn new(
        api: Api,
        (store, cache): (&Store, &StateCache),
        (host, monitor): (HostId, Monitor),
        port: Option<&HostPort>,
        sees_cloud: bool,
    ) -> Self {
        let peers = Peers::new((host, monitor.clone()), cache.clone(), port.map(|port| port.client.clone()));
        let peers = Arc::new(peers);
        let exporter = Exporter {
            api: api.with_usage_source(peers.clone()),
            store: store.clone(),
            cache: cache.clone(),
            host,
            monitor,
            sees_cloud,
            authority: port.map_or_default(|port| port.authority.clone()),
        };
        let exporter = Arc::new(exporter);
        if let Some(port) = port {
            port.add_routes(routes::for_hosts(&exporter), routes::for_prometheus(&exporter));
        }
        Self { exporter, peers: port.map(|_| peers) }
    }

    /// Returns the API that can measure hosts.
    pub(crate) fn api(&self) -> Api {
        self.exporter.api.clone()
    }

    /// Returns the routes for the API's port.
    pub(crate) fn router(&self) -> Router {
        routes::for_prometheus(&self.exporter)
    }

    /// Keeps the history, and compares the clocks of the hosts. Never returns.
    pub(crate) async fn run(self) {
        let Exporter { store, cache, host, monitor, .. } = &*self.exporter;
        let comparing = async {
            if let Some(peers) = &self.peers {
                clocks::watch(store, cache, *host, peers).await;
            }
        };
        tokio::join!(monitor.keep_history(), comparing);
    }
}
