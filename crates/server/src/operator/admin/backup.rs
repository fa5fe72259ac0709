//! The `backup`, `snapshot` and `restore` admin commands.

use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use axum::body::{Body, HttpBody as _};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tokio::task::spawn_blocking;
use tracing::{error, info, warn};
use zabra_config::Mode;
use zabra_storage::{DiskFile, SnapshotInfo, SpooledFile, StorageError};
use zabra_types::{Epoch, Zxid};
use zabra_zab::Role;

use super::json::Fields;
use super::request::Parameters;
use super::{CommandResponse, body};
use crate::disk::backup::{self, BackupError, BackupScope, Extent};
use crate::disk::restore::{MemberData, RestoreError, RestoreRequest};
use crate::disk::restore_kept::NamespaceChoice;
use crate::disk::{restore, restore_ensemble, snapshots};
use crate::operator::authority::{Denial, Download, Permit, Restore};
use crate::operator::namespaces::missing_parts;
use crate::state::Core;
use crate::state::settings::Live;
use crate::state::storage::Storage;

/// The warning that sequence numbers can repeat after an ensemble restore. The leader copies the current
/// sequence counters before it writes the restored snapshot, so any numbers that it assigns to clients during
/// that write can be assigned again.
const LATE_SEQUENCE_NUMBERS: &str =
    " Sequence numbers that were assigned during the restore can be assigned again below any parent znode.";

const NO_LAST_ZXID: &str = "this command is unavailable because serializeLastProcessedZxid.enabled=false: snapshots then do not record their zxid and cannot be restored";

const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The reason a command is rejected.
pub(crate) struct Rejection {
    pub(crate) status: StatusCode,
    pub(crate) why: String,
    /// The time after which the command may be retried.
    wait: Option<Duration>,
}

impl Rejection {
    fn new(status: StatusCode, why: &str) -> Self {
        Self { status, why: why.to_owned(), wait: None }
    }

    fn too_soon(wait: Duration) -> Self {
        let why = format!(
            "this command is rate limited; try again in {:.1?} (admin.rateLimiterIntervalInMS sets the minimum interval, and a reload applies it)",
            wait.max(Duration::from_millis(100))
        );
        Self { status: StatusCode::TOO_MANY_REQUESTS, why, wait: Some(wait) }
    }

    fn into_command_response(self, name: &str) -> CommandResponse {
        warn!(command = name, why = self.why, "an admin command was refused");
        // Round up to whole seconds so that the retry is not too early.
        let seconds = self.wait.map(|wait| wait.as_secs() + u64::from(wait.subsec_nanos() > 0));
        let headers = seconds.map(|seconds| ("retry-after", seconds.to_string())).into_iter().collect();
        CommandResponse { headers, ..CommandResponse::failure(name, self.status, self.why) }
    }
}

fn admit_snapshot(live: &Live, storage: &Storage) -> Result<(), Duration> {
    let interval = live.config().admin.snapshot_interval();
    storage.snapshot_rate.lock().with_interval(interval).admit(Instant::now())
}

/// Applies the rate limit of restores. Returns whether the request was admitted only as an undo, which each
/// restore that waited for its turn allows once.
fn admit_restore(live: &Live, storage: &Storage, may_be_undo: bool) -> Result<bool, Duration> {
    let interval = live.config().admin.rate_limiter_interval;
    match storage.restore_rate.lock().with_interval(interval).admit(Instant::now()) {
        Err(_) if may_be_undo && storage.may_undo_restore.swap(false, Relaxed) => Ok(true),
        admitted => admitted.map(|()| false),
    }
}

/// Copies the database into a temporary file, subject to `admin.snapshot.enabled` and the rate limit.
pub(crate) async fn copy(
    core: &Arc<Core>,
    scope: BackupScope,
    _: &Permit<Download>,
) -> Result<(Extent, SpooledFile), Rejection> {
    if !core.live.config().admin.snapshot_enabled {
        return Err(Rejection::new(StatusCode::SERVICE_UNAVAILABLE, "admin.snapshot.enabled=false"));
    }
    if let Err(wait) = admit_snapshot(&core.live, &core.storage) {
        core.stats.snapshot_rate_limited_count.increment();
        return Err(Rejection::too_soon(wait));
    }
    let job = Arc::clone(core);
    let taken = spawn_blocking(move || backup::exact(&job, scope)).await.map_err(|failure| {
        error!(%failure, "taking a backup failed");
        Rejection::new(StatusCode::INTERNAL_SERVER_ERROR, "the command failed")
    })?;
    taken.map_err(|failure| {
        let status = match failure {
            BackupError::NoLeader | BackupError::LogBehind(_) => StatusCode::SERVICE_UNAVAILABLE,
            BackupError::NoConflict => StatusCode::CONFLICT,
            BackupError::NoRoom => StatusCode::INSUFFICIENT_STORAGE,
            BackupError::Spool(_) | BackupError::Log(_) | BackupError::Damaged(_) => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
        };
        Rejection::new(status, &zabra_system::chain(&failure))
    })
}

/// Makes a download count as this server's newest backup once all of it has been sent.
pub(crate) fn counted(core: &Arc<Core>, download: Body) -> Body {
    let core = Arc::clone(core);
    Body::new(body::watched(download, move || {
        drop(spawn_blocking(move || core.storage.last_backup.record()))
    }))
}

/// Returns whether a POST request for `backup` reports that the caller has stored its download.
pub(super) fn is_confirmation(parameters: &Parameters) -> bool {
    is_true(parameters, "stored")
}

/// Records a backup that the caller has confirmed.
pub(super) async fn confirm(core: &Arc<Core>, name: &str, _: &Permit<Download>) -> CommandResponse {
    let core = Arc::clone(core);
    match spawn_blocking(move || core.storage.last_backup.record()).await {
        Ok(()) => CommandResponse::success(name),
        Err(_) => CommandResponse::failure(name, StatusCode::INTERNAL_SERVER_ERROR, "the command failed"),
    }
}

/// Waits until a follower or observer has applied `zxid`, so that its lag does not look like a loss of data. The wait
/// ends after `syncLimit`, because the leader drops a member that lags further.
async fn catch_up(core: &Core, zxid: Zxid) {
    let (Some(ensemble), Mode::Ensemble(settings)) = (&core.ensemble, &core.config.mode) else { return };
    let deadline = Instant::now() + core.config.sessions.tick_time * settings.sync_limit_ticks;
    while matches!(ensemble.role(), Role::Following { .. } | Role::Observing { .. })
        && core.db.tree.read().last_zxid() < zxid
        && Instant::now() < deadline
    {
        tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
    }
}

/// Runs the `backup` admin command. The response contains a fuzzy snapshot, followed by the transactions
/// needed to bring it to a consistent state.
pub(super) async fn backup(
    core: &Arc<Core>,
    name: &str,
    scope: BackupScope,
    parameters: &Parameters,
    permit: &Permit<Download>,
) -> Response {
    match number(parameters, "await_zxid") {
        Ok(zxid) => catch_up(core, zxid.map_or(Zxid::ZERO, Zxid::from_raw)).await,
        Err(why) => return CommandResponse::failure(name, StatusCode::BAD_REQUEST, why).into_response(),
    }
    let (extent, spooled) = match copy(core, scope, permit).await {
        Ok(taken) => taken,
        Err(refused) => return refused.into_command_response(name).into_response(),
    };
    info!(zxid = %extent.last, bytes = spooled.len, "sending a backup");
    let headers = vec![
        ("first_zxid", extent.first.to_string()),
        ("last_zxid", extent.last.to_string()),
        ("snapshot_size", extent.len.to_string()),
        ("node_count", extent.nodes.to_string()),
        ("extended_types", core.config.tree.extended_types.to_string()),
        ("ttl_353", core.config.tree.emulate_353_ttl.to_string()),
    ];
    let body = Body::new(body::file(spooled.file, spooled.len));
    let counts_when_sent = matches!(scope, BackupScope::Committed) && !is_true(parameters, "confirm");
    let body = if counts_when_sent { counted(core, body) } else { body };
    CommandResponse { headers, ..CommandResponse::success(name) }.with_body("application/octet-stream", body)
}

/// Writes a snapshot to the data directory and streams it to the client, unless `streaming` is false.
pub(super) async fn snapshot(
    core: &Arc<Core>,
    name: &str,
    parameters: &Parameters,
    _: &Permit<Download>,
) -> Response {
    let refused = if !core.live.config().admin.snapshot_enabled {
        Some(Rejection::new(StatusCode::SERVICE_UNAVAILABLE, "admin.snapshot.enabled=false"))
    } else if !core.config.storage.serialize_last_zxid {
        Some(Rejection::new(StatusCode::INTERNAL_SERVER_ERROR, NO_LAST_ZXID))
    } else if let Err(wait) = admit_snapshot(&core.live, &core.storage) {
        core.stats.snapshot_rate_limited_count.increment();
        Some(Rejection::too_soon(wait))
    } else {
        None
    };
    if let Some(refused) = refused {
        return refused.into_command_response(name).into_response();
    }
    let taken = spawn_blocking({
        let core = Arc::clone(core);
        move || take_and_open_snapshot(&core)
    })
    .await;
    let (info, file) = match taken {
        Ok(Ok(taken)) => taken,
        Ok(Err(why)) => {
            return CommandResponse::failure(name, StatusCode::INTERNAL_SERVER_ERROR, why).into_response();
        }
        Err(failure) => {
            error!(%failure, "taking a snapshot failed");
            return CommandResponse::failure(name, StatusCode::INTERNAL_SERVER_ERROR, "the command failed")
                .into_response();
        }
    };
    let headers = vec![("last_zxid", info.zxid.to_string()), ("snapshot_size", info.len.to_string())];
    let answer = CommandResponse { headers, ..CommandResponse::success(name) };
    // As in Java's `Boolean.parseBoolean`, anything other than "true" is false.
    let streaming = parameters.get("streaming").is_none_or(|text| text.eq_ignore_ascii_case("true"));
    if streaming {
        answer.with_body("application/octet-stream", counted(core, Body::new(body::file(file, info.len))))
    } else {
        answer.into_response()
    }
}

/// Takes a snapshot and immediately opens its file. The open handle keeps the snapshot readable even if a
/// purge deletes the file.
fn take_and_open_snapshot(core: &Core) -> Result<(SnapshotInfo, Box<dyn DiskFile>), String> {
    let describe = |error: StorageError| zabra_system::chain(&error);
    let info = snapshots::take_snapshot_now(core).map_err(describe)?;
    let file = core
        .storage
        .disk
        .open(&info.path)
        .map_err(|error| format!("cannot open {}: {error}", info.path.display()))?;
    Ok((info, file))
}

/// Returns whether a `restore` request asks to replace the data of all servers in the ensemble.
pub(super) fn is_for_ensemble(parameters: &Parameters) -> bool {
    is_true(parameters, "ensemble")
}

fn is_true(parameters: &Parameters, name: &str) -> bool {
    parameters.get(name).is_some_and(|text| text.eq_ignore_ascii_case("true"))
}

fn number<T: FromStr>(parameters: &Parameters, name: &str) -> Result<Option<T>, String> {
    let parsed = parameters.get(name).map(|text| text.parse()).transpose();
    parsed.map_err(|_| format!("{name} must be a decimal number"))
}

fn restore_request(parameters: &Parameters) -> Result<RestoreRequest, String> {
    Ok(RestoreRequest {
        known_epoch: Epoch::new(number(parameters, "known_epoch")?.unwrap_or(0)),
        nodes: number(parameters, "nodes")?,
        memory: number(parameters, "memory")?,
        namespaces: match parameters.get("namespaces").map(|text| &**text) {
            None => None,
            Some("current") => Some(NamespaceChoice::Current),
            Some("source") => Some(NamespaceChoice::Source),
            Some(_) => return Err("namespaces must be current or source".to_owned()),
        },
    })
}

/// Replaces the database with the snapshot in the request body.
pub(super) async fn restore(
    core: &Arc<Core>,
    name: &str,
    parameters: &Parameters,
    snapshot: Body,
    _: &Permit<Restore>,
    confirm: impl FnOnce(&Core) -> Result<Permit<Restore>, Denial> + Send + 'static,
) -> CommandResponse {
    let request = match restore_request(parameters) {
        Ok(request) => request,
        Err(why) => return CommandResponse::failure(name, StatusCode::BAD_REQUEST, why),
    };
    let is_for_ensemble = is_for_ensemble(parameters);
    let is_leader = core.ensemble.as_ref().is_none_or(|ensemble| matches!(ensemble.role(), Role::Leading(_)));
    let len_max = core.config.admin.restore_len_max;
    let refused = if !core.live.config().admin.restore_enabled {
        Some(Rejection::new(StatusCode::SERVICE_UNAVAILABLE, "admin.restore.enabled=false"))
    } else if !core.config.storage.serialize_last_zxid {
        Some(Rejection::new(StatusCode::INTERNAL_SERVER_ERROR, NO_LAST_ZXID))
    } else if snapshot.size_hint().lower() > len_max {
        Some(Rejection::new(StatusCode::PAYLOAD_TOO_LARGE, &RestoreError::TooLong(len_max).to_string()))
    } else if core.is_member() && !is_for_ensemble {
        Some(Rejection::new(StatusCode::INTERNAL_SERVER_ERROR, &RestoreError::InEnsemble.to_string()))
    } else if !is_leader {
        Some(Rejection::new(StatusCode::CONFLICT, &RestoreError::NotLeader.to_string()))
    } else {
        None
    };
    if let Some(refused) = refused {
        return refused.into_command_response(name);
    }
    let is_undo = match admit_restore(&core.live, &core.storage, is_true(parameters, "undo")) {
        Ok(is_undo) => is_undo,
        Err(wait) => {
            core.stats.restore_rate_limited_count.increment();
            return Rejection::too_soon(wait).into_command_response(name);
        }
    };
    let input = body::reader(snapshot, core.config.admin.idle_timeout);
    let restored = spawn_blocking({
        let core = Arc::clone(core);
        move || {
            let authorize = || confirm(&core).map(drop).map_err(|why| RestoreError::Denied(why.to_string()));
            match &core.ensemble {
                Some(ensemble) => restore_ensemble::restore(&core, ensemble, input, request, authorize),
                None => restore::restore(&core, input, request, authorize),
            }
        }
    })
    .await;
    let took_effect = matches!(restored, Ok(Ok(_) | Err(RestoreError::MembersDiffer(_))));
    // A failed undo may be repeated.
    if took_effect != is_undo {
        core.storage.may_undo_restore.store(true, Relaxed);
    }
    match restored {
        Ok(Ok(restore::Restored { zxid, timeline, namespaces, members, old_files })) => {
            let warning = format!("{timeline}{}", if core.is_member() { LATE_SEQUENCE_NUMBERS } else { "" });
            let warning = [warning].into_iter().chain(namespaces).chain(missing_parts(core, None));
            let warning = warning.collect::<Vec<_>>().join(" ");
            warn!(%zxid, "the database was restored from a snapshot. {warning}");
            let members = members.iter().map(|(id, data)| json!({ "id": id.get(), "data": word(*data) }));
            let fields = Fields::from_iter([
                ("last_zxid".to_owned(), zxid.raw().into()),
                ("sessions_ended".to_owned(), timeline.sessions_ended.into()),
                ("ephemerals_removed".to_owned(), timeline.ephemerals_removed.into()),
                ("warning".to_owned(), warning.into()),
                ("members".to_owned(), members.collect()),
                ("old_files".to_owned(), old_files.map(|dir| dir.display().to_string()).into()),
            ]);
            CommandResponse { fields, ..CommandResponse::success(name) }
        }
        Ok(Err(failure)) => {
            core.stats.restore_error_count.increment();
            let why = zabra_system::chain(&failure);
            error!(why, "the database could not be restored");
            let status = match failure {
                RestoreError::Denied(_) => StatusCode::FORBIDDEN,
                RestoreError::TooLong(_) => StatusCode::PAYLOAD_TOO_LARGE,
                RestoreError::NoRoom(_) | RestoreError::NoMemory(_) => {
                    core.storage.restore_rate.lock().reset();
                    StatusCode::INSUFFICIENT_STORAGE
                }
                RestoreError::Namespaces(_) => {
                    core.storage.restore_rate.lock().reset();
                    StatusCode::PRECONDITION_FAILED
                }
                RestoreError::Interrupted | RestoreError::Outvoted => {
                    // The operator is asked to try again, which the rate limit would refuse.
                    core.storage.restore_rate.lock().reset();
                    StatusCode::SERVICE_UNAVAILABLE
                }
                RestoreError::Busy | RestoreError::Undecided | RestoreError::Unconfirmed => {
                    StatusCode::SERVICE_UNAVAILABLE
                }
                _ => StatusCode::INTERNAL_SERVER_ERROR,
            };
            CommandResponse::failure(name, status, why)
        }
        Err(failure) => {
            core.stats.restore_error_count.increment();
            error!(%failure, "restoring failed");
            CommandResponse::failure(name, StatusCode::INTERNAL_SERVER_ERROR, "the command failed")
        }
    }
}

fn word(data: MemberData) -> &'static str {
    match data {
        MemberData::Same => "same",
        MemberData::Different => "different",
        MemberData::Unchecked => "unchecked",
        MemberData::Pending => "pending",
        MemberData::Absent => "absent",
    }
}
