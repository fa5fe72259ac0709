//! Serves the HTTP API with limits on request size, time, connections and memory.

use std::future::poll_fn;
use std::num::NonZeroUsize;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, HttpBody as _, to_bytes};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn_with_state, map_response};
use axum::response::Response;
use corral_api::{BODY_MAX, RequestMemory, STALE, on_connection};
use tokio::net::TcpListener;
use tokio::time::{Instant, timeout};
use zabra_net::budget::{Exhausted, Pool};
use zabra_net::http::HostLimit;
use zabra_net::transport::Security;
use zabra_net::{Peer, serve_http};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// How long a connection may be idle before it is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for receiving the complete body of an HTTP request.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to keep reading and discarding an oversized request body. This is needed because most clients do
/// not read the error response until they have sent the whole body.
const DRAIN_TIME: Duration = Duration::from_secs(1);
/// The maximum size of the request line and headers. hyper itself stops reading at about 400 KiB.
const HEAD_MAX: usize = 80 * KIB;

/// The worst-case memory use of a parsed request, as a multiple of its size. Parsing expands a request
/// because each invalid UTF-8 byte decodes to three bytes, and parameter names are copied.
const PARSED_COST: usize = 12;
/// The size up to which a request needs no reservation from the memory budget. The connection limit already
/// bounds the memory used by such small requests.
const SMALL_REQUEST: usize = 4 * KIB;
/// How long a large request waits for space in the shared memory budget before it is rejected.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// The size up to which a response needs no reservation from the memory budget. Only list responses are
/// larger, so the response to a committed change is never rejected for lack of memory.
const SMALL_RESPONSE: usize = 256 * KIB;

/// The memory budgets for requests and responses, shared by all connections.
#[derive(Debug)]
struct Budget {
    requests: Pool,
    responses: Pool,
}

/// Serves `router` until `stop` completes and the requests in progress have finished.
pub(crate) async fn serve(
    listener: TcpListener,
    security: Security,
    router: Router,
    host_connections_max: usize,
    stop: impl Future<Output = ()> + Send + 'static,
) {
    let budget = Arc::new(Budget { requests: Pool::new(32 * MIB), responses: Pool::new(64 * MIB) });
    let per_host = HostLimit {
        connections_max: NonZeroUsize::new(host_connections_max),
        setting: "corral up --max-connections-per-host",
    };
    let router = if security.has_tls() {
        router.layer(map_response(secure_cookies)).layer(axum::Extension(corral_api::Https))
    } else {
        router
    };
    let router = router.layer(from_fn_with_state(budget, limit));
    serve_http(listener, security, router, IDLE_TIMEOUT, per_host, stop).await;
}

/// Returns a router that refuses each request. If it `lacks_quorum`, the header [`STALE`] tells clients to try again.
pub(crate) fn unavailable(text: &'static str, lacks_quorum: bool) -> Router {
    Router::new().fallback(move |uri: Uri, body: Bytes| async move {
        let mut response = refuse(&uri, &body, StatusCode::SERVICE_UNAVAILABLE, text.to_owned());
        if lacks_quorum {
            response.headers_mut().insert(STALE, HeaderValue::from_static(text));
        }
        response
    })
}

/// Marks all cookies as `Secure`, so that a browser never sends them over plain HTTP.
async fn secure_cookies(mut response: Response) -> Response {
    for (_, cookie) in response.headers_mut().iter_mut().filter(|(name, _)| *name == header::SET_COOKIE) {
        if let Ok(secure) = HeaderValue::from_bytes(&[cookie.as_bytes(), b"; Secure"].concat()) {
            *cookie = secure;
        }
    }
    response
}

async fn limit(
    State(budget): State<Arc<Budget>>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let (mut head, body) = request.into_parts();
    let uri = head.uri.clone();
    let body = match read_body(&head, body).await {
        Ok(body) => body,
        Err((status, text, excerpt)) => return refuse(&uri, &excerpt, status, text),
    };
    let head_len = head_len(&head);
    if head_len > HEAD_MAX {
        let text =
            format!("the URL and the headers are longer than {} KiB; shorten the request", HEAD_MAX / KIB);
        return refuse(&uri, &body, StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, text);
    }
    corral_api::set_client_address(&mut head.headers, peer.address().ip());
    // Mark the connection as busy only now, because waiting for the body counts as idle time.
    let _working = peer.working();
    let len = body.len() + head_len;
    let answer = async {
        let reservation = match len {
            ..=SMALL_REQUEST => None,
            _ => Some(budget.requests.reserve_by(len * PARSED_COST, Instant::now() + WAIT_MAX).await?),
        };
        let memory = reservation.map(RequestMemory::new);
        if let Some(memory) = &memory {
            head.extensions.insert(memory.clone());
        }
        let response =
            on_connection(peer.clone(), next.run(Request::from_parts(head, body.clone().into()))).await;
        hold(response, &budget.responses).await
    };
    answer.await.unwrap_or_else(|Exhausted| {
        let text =
            "other large requests are using all the memory that the API may use; try again later, or ask for smaller pages";
        refuse(&uri, &body, StatusCode::SERVICE_UNAVAILABLE, text.to_owned())
    })
}

fn head_len(head: &Parts) -> usize {
    let headers = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len());
    head.uri.path_and_query().map_or(0, |path| path.as_str().len()) + headers.sum::<usize>()
}

/// Reads a request body. On failure, the error includes the part of the body that was kept, because its
/// parameters may select the format of the error response.
async fn read_body(head: &Parts, mut body: Body) -> Result<Bytes, (StatusCode, String, Vec<u8>)> {
    let is_announced_too_long = body.size_hint().lower() > BODY_MAX as u64;
    let mut bytes = Vec::new();
    let read = async {
        while !is_announced_too_long && bytes.len() <= BODY_MAX {
            let Some(chunk) = next_chunk(&mut body).await? else { return Ok(true) };
            bytes.extend_from_slice(&chunk);
        }
        Ok::<_, axum::Error>(false)
    };
    let (status, text) = match timeout(BODY_TIMEOUT, read).await {
        Ok(Ok(true)) => return Ok(bytes.into_boxed_slice().into()),
        Ok(Ok(false)) => {
            // Reading would prompt a client that is waiting for `100 Continue` to send its body.
            if !(is_announced_too_long && head.headers.contains_key(header::EXPECT)) {
                let _ = timeout(DRAIN_TIME, drain(&mut body, &mut bytes)).await;
            }
            let text = format!("the request body is longer than {} KiB; send a smaller body", BODY_MAX / KIB);
            (StatusCode::PAYLOAD_TOO_LARGE, text)
        }
        Ok(Err(error)) => (StatusCode::BAD_REQUEST, format!("the request body cannot be read: {error}")),
        Err(_) => {
            (StatusCode::REQUEST_TIMEOUT, format!("the request body did not arrive within {BODY_TIMEOUT:?}"))
        }
    };
    Err((status, text, bytes))
}

/// Reads and discards the rest of an oversized request body. Only the first and last few kilobytes of the
/// body are kept, in `ends`.
async fn drain(body: &mut Body, ends: &mut Vec<u8>) {
    loop {
        if ends.len() > 2 * SMALL_REQUEST {
            ends.drain(SMALL_REQUEST..ends.len() - SMALL_REQUEST);
            ends.shrink_to_fit();
        }
        let Ok(Some(chunk)) = next_chunk(body).await else { return };
        ends.extend_from_slice(&chunk);
    }
}

/// Returns the next chunk of a body: empty for trailers, and `None` at the end.
async fn next_chunk(body: &mut Body) -> Result<Option<Bytes>, axum::Error> {
    let frame = poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await.transpose()?;
    Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
}

/// Reserves memory for a large response from the shared budget, and releases it once the response has been
/// sent. Fails immediately if the budget is exhausted, because the response is already in memory and waiting
/// would not help.
async fn hold(response: Response, pool: &Pool) -> Result<Response, Exhausted> {
    if response.body().size_hint().lower() <= SMALL_RESPONSE as u64 {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    // Every route builds its whole response in memory, so collecting the body neither fails nor copies it.
    let bytes = to_bytes(body, usize::MAX).await.map_err(|_| Exhausted)?;
    Ok(Response::from_parts(head, pool.hold(bytes, Instant::now()).await?.into()))
}

fn refuse(uri: &Uri, body: &[u8], status: StatusCode, text: String) -> Response {
    let mut response = corral_api::refusal(uri, body, status.as_u16(), text);
    // Close the connection to free its buffer, which a large request may have grown.
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}
