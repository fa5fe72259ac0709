//! The HTTP route from which users download extracted volumes. Any API server streams the file, from its own
//! disk or from the host that holds the file.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use corral_agent::{ExtractReader, StorageTools};
use corral_api::{admit_download, is_download_revoked, parse_range};
use corral_model::{AccountId, Extract, JobId, World};
use corral_store::{Sealer, StateCache};
use futures_core::Stream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;

/// The maximum number of downloads that one API server streams for one account at a time.
const PER_ACCOUNT: usize = 8;

/// How long a request waits for this server's cache, which may lag behind the server that issued the URL.
const CACHE_WAIT: Duration = Duration::from_secs(1);

struct Downloads {
    cache: StateCache,
    sealer: Sealer,
    directory: PathBuf,
    tools: StorageTools,
    slots: Mutex<BTreeMap<AccountId, Arc<Semaphore>>>,
}

/// Returns the download route. `directory` is this host's data directory.
pub(crate) fn router(cache: StateCache, sealer: Sealer, directory: PathBuf, tools: StorageTools) -> Router {
    let downloads = Arc::new(Downloads { cache, sealer, directory, tools, slots: Mutex::default() });
    Router::new().route("/download/{job}/{token}/{name}", get(download)).with_state(downloads)
}

async fn download(
    State(downloads): State<Arc<Downloads>>,
    Path((job, token, _)): Path<(String, String, String)>,
    method: Method,
    headers: HeaderMap,
) -> Response {
    let Some(extract) = downloads.find(&job, &token).await else {
        let text = "This download does not exist or has expired. Extract the volume again.\n";
        return (StatusCode::NOT_FOUND, text).into_response();
    };
    let (size, tag) = (extract.file_bytes, format!("\"{}\"", extract.task));
    let is_same_file = headers.get(header::IF_RANGE).is_none_or(|other| *other == *tag);
    let wanted = headers.get(header::RANGE).filter(|_| is_same_file);
    let part = wanted.and_then(|range| parse_range(range.to_str().ok()?, size));
    if part.as_ref().is_some_and(Range::is_empty) {
        return (StatusCode::RANGE_NOT_SATISFIABLE, [(header::CONTENT_RANGE, format!("bytes */{size}"))])
            .into_response();
    }
    let Some(slot) = downloads.slot(extract.account) else {
        let text =
            format!("This account already runs {PER_ACCOUNT} downloads. Wait until one has finished.\n");
        return (StatusCode::TOO_MANY_REQUESTS, text).into_response();
    };
    let range = part.clone().unwrap_or(0..size);
    let reader = match downloads.tools.read_extract(&downloads.directory, &extract, range.clone()).await {
        Ok(reader) => reader,
        Err(error) => {
            tracing::warn!(%error, host = %extract.host, "cannot read an extracted volume");
            let text = "The host that holds the file does not provide it at the moment. Try again later.\n";
            return (StatusCode::SERVICE_UNAVAILABLE, text).into_response();
        }
    };
    let fields = [
        (header::CONTENT_TYPE, "application/octet-stream".into()),
        (header::CONTENT_DISPOSITION, "attachment".into()),
        (header::CONTENT_LENGTH, (range.end - range.start).to_string()),
        (header::ACCEPT_RANGES, "bytes".into()),
        (header::CACHE_CONTROL, "no-store".into()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".into()),
        (header::ETAG, tag),
    ];
    let is_revoked = move || is_download_revoked(&downloads.cache.world(), &extract, &token);
    let body = if method == Method::HEAD { Body::empty() } else { stream(reader, slot, is_revoked) };
    match part {
        Some(Range { start, end }) => {
            let range = [(header::CONTENT_RANGE, format!("bytes {start}-{}/{size}", end - 1))];
            (StatusCode::PARTIAL_CONTENT, fields, range, body).into_response()
        }
        None => (fields, body).into_response(),
    }
}

impl Downloads {
    /// Returns the extract that a URL names, if the URL is valid.
    async fn find(&self, job: &str, token: &str) -> Option<Extract> {
        let job: JobId = job.parse().ok()?;
        let admitted = |world: &World| admit_download(world, &self.sealer, job, token);
        let _ = timeout(CACHE_WAIT, self.cache.until(|world| admitted(world).is_some())).await;
        admitted(&self.cache.world())
    }

    fn slot(&self, account: AccountId) -> Option<OwnedSemaphorePermit> {
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        slots.retain(|_, slots| slots.available_permits() < PER_ACCOUNT);
        slots
            .entry(account)
            .or_insert_with(|| Arc::new(Semaphore::new(PER_ACCOUNT)))
            .clone()
            .try_acquire_owned()
            .ok()
    }
}

/// Returns a body that reads one chunk ahead of the client. A read error or a revocation aborts the connection, so the
/// client cannot mistake a part of the file for all of it.
fn stream(
    mut reader: ExtractReader,
    slot: OwnedSemaphorePermit,
    is_revoked: impl Fn() -> bool + Send + 'static,
) -> Body {
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Ok(room) = sender.reserve().await
            && let Some(chunk) = reader.next().await.transpose()
        {
            let chunk = if is_revoked() { Err(io::ErrorKind::PermissionDenied.into()) } else { chunk };
            let has_failed = chunk.is_err();
            room.send(chunk.map(Bytes::from));
            if has_failed {
                break;
            }
        }
        drop(slot);
    });
    Body::from_stream(Chunks(receiver))
}

struct Chunks(mpsc::Receiver<io::Result<Bytes>>);

impl Stream for Chunks {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(context)
    }
}
