//! Holds requests back while the credentials of a restored ensemble have not been suspended.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use corral_store::{StateCache, Store};
use tokio::time::timeout;

const WAIT_MAX: Duration = Duration::from_secs(10);

const REFUSAL: &str =
    "the cluster state was restored, and Corral is still replacing its credentials; try again";

/// Puts the gate before all routes of `router`.
pub(crate) fn guard(router: Router, store: &Store, cache: &StateCache) -> Router {
    router.layer(from_fn_with_state(Arc::new((store.clone(), cache.clone())), hold))
}

async fn hold(State(state): State<Arc<(Store, StateCache)>>, request: Request, next: Next) -> Response {
    let (store, cache) = &*state;
    let is_held = store.awaits_revocation(&cache.world());
    if is_held
        && !matches!(timeout(WAIT_MAX, cache.until(|it| !store.awaits_revocation(it))).await, Ok(Ok(())))
    {
        return corral_api::refusal(request.uri(), &[], 503, REFUSAL.into());
    }
    next.run(request).await
}
