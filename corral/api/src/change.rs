//! Commits the transactions of commands that change the cluster state.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use corral_model::{JobId, Receipt, Transaction, World, path};
use md5::{Digest as _, Md5};
use serde::Serialize;
use tokio::sync::MutexGuard;
use tokio::time::timeout;
use uuid::{Builder, Uuid};

use crate::answer::Answer;
use crate::api::Api;
use crate::error::ApiError;
use crate::request::Request;

/// Timeout for each step of a write: reaching the ensemble, committing, and seeing the write in the state
/// cache.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a synchronous command waits for its job.
const JOB_TIMEOUT: Duration = Duration::from_secs(50);

/// How long to wait for a conflicting write to reach the state cache before retrying.
const CONFLICT_WAIT: Duration = Duration::from_millis(200);

/// Maximum number of attempts for a command that conflicts with concurrent writes.
const ATTEMPTS: u32 = 10;

/// The error text for an unreachable ensemble.
pub(crate) const ENSEMBLE_UNREACHABLE: &str =
    "the cluster state cannot be reached; a majority of the hosts that store it must be running";

/// A command's transaction, and the response to send once it is committed.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) transaction: Transaction,
    pub(crate) answer: Answer,
}

#[derive(Serialize)]
struct WithId {
    #[serde(flatten)]
    job: Answer,
    id: Uuid,
}

impl Change {
    /// Builds the transaction and response for a command that is asynchronous in CloudStack but completes
    /// immediately in Corral. The response contains a new job ID. The transaction stores `result` in a znode,
    /// so that clients that poll the job receive it.
    pub(crate) fn with_receipt(
        request: &Request<'_>,
        command: &str,
        transaction: Transaction,
        result: Answer,
    ) -> Result<Self, ApiError> {
        let (zone, _) = request.zone()?;
        let (id, command, account): (JobId, _, _) =
            (Uuid::new_v4().into(), command.into(), request.caller.account);
        let receipt = Receipt {
            command,
            account,
            at_ms: now_ms(),
            result: result.into_fields().into(),
            has_job: false,
            event: None,
        };
        let transaction = transaction.create(path::receipt(zone, id), &receipt);
        Ok(Self { transaction, answer: Answer::named("jobid", &id) })
    }

    /// Adds the ID of the created resource to the response, next to the job ID.
    pub(crate) fn with_id(mut self, id: impl Into<Uuid>) -> Self {
        self.answer = Answer::new(&WithId { job: self.answer, id: id.into() });
        self
    }
}

/// Returns the current Unix time in milliseconds.
pub(crate) fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

/// Derives an ID from `content`, so that every server computes the same one.
pub(crate) fn derived_id(content: &str) -> Uuid {
    Builder::from_md5_bytes(Md5::digest(content).into()).into_uuid()
}

impl Api {
    /// Acquires the lock that makes this server run commands marked as serialized one at a time.
    pub(crate) async fn wait_for_turn(&self) -> Result<MutexGuard<'_, ()>, ApiError> {
        timeout(WRITE_TIMEOUT, self.serial.lock()).await.map_err(|_| {
            let reason = if self.cache.is_disconnected() {
                ENSEMBLE_UNREACHABLE
            } else {
                "the server is busy; try again"
            };
            ApiError::internal(format_args!("nothing was changed: {reason}"))
        })
    }

    /// Commits a change that queues a job, and waits for the job. Used for commands that are synchronous in
    /// CloudStack.
    pub(crate) async fn run_job(
        &self,
        plan: impl FnMut(&World) -> Result<Change, ApiError>,
    ) -> Result<(), ApiError> {
        let queued = self.change(plan).await?;
        let id: Option<JobId> = queued.field("jobid").as_str().and_then(|id| id.parse().ok());
        let id = id.expect("the response should contain a job ID");
        let outcome = |world: &World| world.jobs.get(&id).and_then(|job| job.outcome.clone());
        timeout(JOB_TIMEOUT, self.cache.until(|world| outcome(world).is_some())).await.map_err(|_| {
            ApiError::internal(format_args!(
                "the command is still running as job {id}; call queryAsyncJobResult for its result"
            ))
        })??;
        outcome(&self.cache.world())
            .and_then(|outcome| outcome.failure)
            .map_or(Ok(()), |failure| Err((&failure).into()))
    }

    /// Builds a transaction by calling `plan` on the cached cluster state, commits it, and retries on
    /// conflict. Waits for the write to reach the state cache, so that later commands to this server see it.
    pub(crate) async fn change(
        &self,
        mut plan: impl FnMut(&World) -> Result<Change, ApiError>,
    ) -> Result<Answer, ApiError> {
        let mut cache = self.cache.clone();
        for _ in 0..ATTEMPTS {
            if timeout(WRITE_TIMEOUT, cache.wait_until_connected()).await.is_err() {
                return Err(ApiError::internal(format_args!("nothing was changed: {ENSEMBLE_UNREACHABLE}")));
            }
            let Change { transaction, answer } = plan(&cache.world_and_mark_seen())?;
            let is_written = match timeout(WRITE_TIMEOUT, self.store.commit(&transaction)).await {
                Ok(Ok(())) => true,
                Ok(Err(corral_store::Error::Changed(_))) => {
                    // Wait for the conflicting write to reach the cache, unless it already has.
                    let _ = timeout(CONFLICT_WAIT, cache.changed()).await;
                    continue;
                }
                // The outcome is unknown. The cache will show whether the write was committed.
                Err(_) => false,
                Ok(Err(error)) if error.may_have_happened() => false,
                Ok(Err(error)) => return Err(error.into()),
            };
            return match timeout(WRITE_TIMEOUT, self.cache.until(|world| world.reflects(&transaction))).await
            {
                Ok(known) => known.map(|()| answer).map_err(ApiError::from),
                Err(_) if is_written => Ok(answer),
                Err(_) => Err(ApiError::internal(
                    "the ensemble does not respond; before you retry, check whether the change was applied",
                )),
            };
        }
        Err(ApiError::internal("the change repeatedly conflicted with concurrent changes; try again"))
    }
}
