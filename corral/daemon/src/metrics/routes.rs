//! The HTTP routes of monitoring. All of them need authentication.

use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use corral_agent::Monitor;
use corral_api::Api;
use corral_model::HostId;
use corral_store::{StateCache, Store};
use serde::Serialize;

use super::exposition::Exposition;
use super::peers::{CLOCK, CURRENT, HISTORY};
use super::{catalog, cloud, discovery, host};

/// The route of the metrics in Prometheus's text format.
pub const METRICS: &str = "/metrics";

/// The route of Prometheus's HTTP service discovery.
pub const TARGETS: &str = "/metrics/targets";

/// The route of the certificate of the CA that certifies the metrics ports.
pub const AUTHORITY: &str = "/metrics/ca.pem";

/// The sources of one process's metrics.
pub(super) struct Exporter {
    pub(super) api: Api,
    pub(super) store: Store,
    pub(super) cache: StateCache,
    pub(super) host: HostId,
    pub(super) monitor: Monitor,
    /// Whether `cache` holds the whole cluster state.
    pub(super) sees_cloud: bool,
    /// The CA's certificate as PEM, or nothing in a cloud of one host.
    pub(super) authority: String,
}

type Shared = State<Arc<Exporter>>;

/// Returns the routes for Prometheus.
pub(super) fn for_prometheus(exporter: &Arc<Exporter>) -> Router {
    Router::new()
        .route(METRICS, get(metrics))
        .route(TARGETS, get(targets))
        .route(AUTHORITY, get(async |State(exporter): Shared| exporter.authority.clone()))
        .route_layer(from_fn_with_state(Arc::clone(exporter), admit_administrator))
        .with_state(Arc::clone(exporter))
}

/// Returns the routes for the API servers on other hosts.
pub(super) fn for_hosts(exporter: &Arc<Exporter>) -> Router {
    Router::new()
        .route(CURRENT, post(async |State(exporter): Shared| json(&exporter.monitor.current().await)))
        .route(HISTORY, post(history))
        .route(CLOCK, post(async || json(&corral_store::now_ms())))
        .with_state(Arc::clone(exporter))
}

async fn admit_administrator(State(exporter): Shared, request: Request, next: Next) -> Response {
    match exporter.api.is_root_administrator(request.headers()) {
        Some(true) => next.run(request).await,
        Some(false) => {
            (StatusCode::FORBIDDEN, "Only root administrators may read the metrics.\n").into_response()
        }
        None => {
            let text = "Pass a root administrator's API key and secret key as the user name and password.\n";
            (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Basic realm=\"Corral\"")], text)
                .into_response()
        }
    }
}

async fn metrics(State(exporter): Shared) -> Response {
    let Exporter { api, store, cache, monitor, .. } = &*exporter;
    let (reading, balancers) = tokio::join!(monitor.reading(), monitor.balancers());
    let (mut out, is_connected) = (Exposition::default(), !cache.is_disconnected());
    // Without a connection, this process cannot know whether another one has taken over.
    let is_leading = is_connected && store.controller().is_leading();
    out.add(catalog::ENSEMBLE_CONNECTED, &[], u8::from(is_connected));
    out.add(catalog::CONTROLLER_LEADER, &[], u8::from(is_leading));
    host::add_process(&mut out, store.controller(), &api.request_counts());
    host::add_reading(&mut out, &reading, monitor.has_agent());
    balancers.iter().for_each(|balancer| host::add_balancer(&mut out, balancer));
    if is_leading {
        cloud::add(&mut out, &cache.world(), corral_store::now_ms());
    }
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], out.finish()).into_response()
}

async fn targets(State(exporter): Shared, headers: HeaderMap) -> Response {
    if !exporter.sees_cloud {
        return (StatusCode::NOT_FOUND, "Ask a host with the api or controller role.\n").into_response();
    }
    let authority = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    json(&discovery::targets(&exporter.cache.world(), exporter.host, authority))
}

async fn history(State(exporter): Shared, body: Bytes) -> Response {
    match serde_json::from_slice(&body) {
        Ok(query) => json(&exporter.monitor.history(&query)),
        Err(error) => (StatusCode::BAD_REQUEST, format!("The query is invalid: {error}\n")).into_response(),
    }
}

fn json(value: &impl Serialize) -> Response {
    let body = serde_json::to_vec(value).expect("an answer should have only string keys");
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}
