//! Answers on the API's port while the start waits for a quorum or a migration. The port is open by then, so clients
//! would hang.

use std::cell::OnceCell;
use std::future::pending;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::time::Duration;

use axum::Router;
use corral_store::Store;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use zabra_net::transport::Security;

use crate::bootstrap::format::FormatCheck;
use crate::data_dir::waiting::AwaitedServers;
use crate::ensemble::Ensemble;
use crate::failure::Failure;
use crate::http::server;

/// How long requests wait in the port's backlog. An ordinary start has a quorum sooner, and then serves them.
const GRACE: Duration = Duration::from_secs(3);

/// How often the session is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How often the awaited servers are probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// No request can be authenticated yet, so the text names no host.
const REFUSAL: &str = "this host is starting, and waits for a quorum: a majority of the hosts that store the cluster state \
    must be running. Run `corral voters` on this host to see them";

/// A second handle of the API's port, and the settings for serving it.
pub(super) struct NoQuorum {
    port: std::net::TcpListener,
    security: Security,
    host_connections_max: usize,
}

impl NoQuorum {
    pub(super) fn new(
        listener: &TcpListener,
        security: Security,
        host_connections_max: usize,
    ) -> Result<Self, Failure> {
        let port = listener.as_fd().try_clone_to_owned().map_err(Failure::local)?.into();
        Ok(Self { port, security, host_connections_max })
    }

    /// Refuses requests whenever `store` has been unset or disconnected for a while or `format` holds the start back,
    /// until `started` completes.
    pub(super) async fn explain(
        self,
        data: &Path,
        ensemble: &Ensemble,
        store: &OnceCell<Store>,
        format: &FormatCheck<'_>,
        started: oneshot::Receiver<()>,
    ) -> ! {
        let is_connected = || store.get().is_some_and(|store| store.client().server().is_some());
        let outages = async {
            let mut connected_at = Instant::now();
            loop {
                sleep(CHECK_INTERVAL).await;
                if let Some(text) = format.refusal().filter(|_| is_connected()) {
                    let _serving = self.refuse(server::unavailable(text, false));
                    while format.refusal() == Some(text) && is_connected() {
                        sleep(CHECK_INTERVAL).await;
                    }
                    connected_at = Instant::now();
                } else if is_connected() {
                    connected_at = Instant::now();
                } else if connected_at.elapsed() >= GRACE {
                    self.refuse_until(data, ensemble, is_connected).await;
                    connected_at = Instant::now();
                }
            }
        };
        tokio::select! {
            biased;
            _ = started => {}
            _ = outages => {}
        }
        AwaitedServers::clear(data);
        // The port must close when the API stops.
        drop(self);
        pending().await
    }

    /// Answers all requests with `router` until the result is dropped.
    fn refuse(&self, router: Router) -> Option<oneshot::Sender<()>> {
        let listener = self.port.try_clone().and_then(TcpListener::from_std).ok()?;
        let (stop, stopped) = oneshot::channel::<()>();
        let security = self.security.clone();
        // As a task, the server finishes the requests that it has accepted, even if the caller's future is dropped.
        let stopped = async {
            let _ = stopped.await;
        };
        tokio::spawn(server::serve(listener, security, router, self.host_connections_max, stopped));
        Some(stop)
    }

    async fn refuse_until(&self, data: &Path, ensemble: &Ensemble, is_connected: impl Fn() -> bool) {
        let Some(waiting) = ensemble.awaited_servers().await.filter(|_| !is_connected()) else { return };
        let Some(stop) = self.refuse(server::unavailable(REFUSAL, true)) else { return };
        waiting.save(data);
        let probes = async {
            loop {
                sleep(PROBE_INTERVAL).await;
                ensemble.awaited_servers().await.iter().for_each(|waiting| waiting.save(data));
            }
        };
        let connection = async {
            while !is_connected() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            _ = probes => {}
            () = connection => {}
        }
        drop(stop);
        AwaitedServers::clear(data);
    }
}
