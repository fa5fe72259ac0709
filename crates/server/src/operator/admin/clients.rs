//! The admin commands for administrators: closing a session, setting temporary limits and changing the leader.

use std::time::Duration;

use axum::http::StatusCode;
use serde_json::{Value, json};
use tracing::info;
use zabra_admin_api::Limit;
use zabra_admin_api::peers::Operator;
use zabra_node::SessionKind;
use zabra_system::Clock;
use zabra_types::{LimitRule, ServerId, SessionId};
use zabra_zab::Role;

use super::json::{Fields, fields};
use super::request::Parameters;
use crate::operator::authority::{Operate, Permit};
use crate::state::Core;
use crate::state::admission::TemporaryRule;
use crate::{audit, quorum, submit};

/// The lifetime of a temporary rule in seconds, unless the request gives one.
const LIFETIME_DEFAULT: u32 = 3600;
const TEMPORARY_RULES_MAX: usize = 1000;
/// How long to wait for the transaction that closes a session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(5);

const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

/// A command that acts on clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientCommand {
    CloseSession,
    ListLimits,
    SetLimit,
    RemoveLimit,
    TransferLeader,
}

type Outcome = Result<Fields, (StatusCode, String)>;

fn invalid(why: impl ToString) -> (StatusCode, String) {
    (StatusCode::BAD_REQUEST, why.to_string())
}

/// Runs a command, and logs and audits it if it asks for a change.
pub(crate) async fn run(
    core: &Core,
    command: ClientCommand,
    caller: &Operator,
    parameters: &Parameters,
    _: &Permit<Operate>,
) -> Outcome {
    let get = |name| parameters.get(name).map_or("", String::as_str);
    let outcome = match command {
        ClientCommand::CloseSession => close_session(core, get("session")).await,
        ClientCommand::ListLimits => Ok(list(core)),
        ClientCommand::SetLimit => set(core, get("name"), get("rule"), get("seconds")),
        ClientCommand::RemoveLimit => remove(core, get("name")),
        ClientCommand::TransferLeader => transfer_leader(core, get("to")).await,
    };
    record(core, command, caller, parameters, outcome.is_ok());
    outcome
}

/// Logs and audits a command that asks for a change.
pub(super) fn record(
    core: &Core,
    command: ClientCommand,
    caller: &Operator,
    parameters: &Parameters,
    is_done: bool,
) {
    let get = |name| parameters.get(name).map_or("", String::as_str);
    let (operation, target) = match command {
        ClientCommand::ListLimits => return,
        ClientCommand::CloseSession => ("closeSession", get("session").to_owned()),
        ClientCommand::SetLimit => ("setLimit", format!("{}={}", get("name"), get("rule"))),
        ClientCommand::RemoveLimit => ("removeLimit", get("name").to_owned()),
        ClientCommand::TransferLeader => ("transferLeader", get("to").to_owned()),
    };
    let user = caller.user.as_deref().unwrap_or_default();
    if is_done {
        info!(client = %caller.address, user, operation, subject = target, "an operator acted on clients");
    }
    if core.live.audits() {
        audit::operator_action(user, caller.address, operation, &target, is_done).write();
    }
}

async fn close_session(core: &Core, text: &str) -> Outcome {
    let session = LimitRule::parse_session(text)
        .ok_or_else(|| invalid("the parameter session must be a session id, such as 0x1000a2b0001"))?;
    if !core.lifecycle.is_running() {
        let why =
            "this server is not serving clients; check that the ensemble has a leader, or ask another member";
        return Err((StatusCode::SERVICE_UNAVAILABLE, why.to_owned()));
    }
    if !exists(core, session) {
        let hint = if core.is_member() { "; a local session is known only to its own server" } else { "" };
        return Err((StatusCode::NOT_FOUND, format!("there is no session {session}{hint}")));
    }
    let asked_at = Clock::wall();
    {
        let mut serving_state = core.serving_state.lock();
        let local = serving_state.serving.evict(&core.rules.context(&core.db.tree.read()), session);
        if let Some(conn) = local.and_then(|conn| core.conns.get(conn)) {
            conn.abort();
        }
        submit::release_and_notify(core, serving_state);
    }
    let closed = async {
        while exists(core, session) {
            tokio::time::sleep(CLOSE_POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(CLOSE_TIMEOUT, closed).await.map_err(|_| {
        let why = format!("the ensemble has not confirmed the end of session {session}; check that it has a leader, and try again");
        (StatusCode::SERVICE_UNAVAILABLE, why)
    })?;
    core.journal.note_closed(session, asked_at);
    Ok(fields([("session", session.to_string().into())]))
}

async fn transfer_leader(core: &Core, to: &str) -> Outcome {
    let ensemble = core.ensemble.as_ref().ok_or_else(|| invalid("a standalone server has no leader"))?;
    let to = (!to.is_empty()).then(|| to.parse().map(ServerId::new)).transpose();
    let to = to.map_err(|_| invalid("the parameter to must be the id of a server, such as 2"))?;
    let leader = match to.filter(|to| *to == ensemble.id()) {
        Some(own) if matches!(ensemble.role(), Role::Leading(_)) => own,
        _ => quorum::transfer_leadership(core, to, TRANSFER_TIMEOUT).await.map_err(|failure| {
            let is_refused = matches!(failure, quorum::TransferFailure::Refused(_));
            (
                if is_refused { StatusCode::CONFLICT } else { StatusCode::SERVICE_UNAVAILABLE },
                failure.to_string(),
            )
        })?,
    };
    Ok(fields([("leader_id", leader.get().into())]))
}

fn exists(core: &Core, session: SessionId) -> bool {
    let serving_state = core.serving_state.lock();
    serving_state.serving.sessions().kind(session) == Some(SessionKind::Local)
        || core.db.tree.read().session_timeout(session).is_some()
}

/// Returns the rules in force.
pub(crate) fn rules(core: &Core) -> Vec<Limit> {
    let (settings, now) = (core.limits.settings.lock(), core.clock.now());
    let limiter = core.limits.limiter.lock();
    let rules = limiter.rules().iter().map(|active| Limit {
        server: core.ensemble.as_ref().map_or(0, |ensemble| ensemble.id().get()),
        name: active.name.clone(),
        rule: active.rule.to_string(),
        expires_in_seconds: settings
            .temporary
            .get(&active.name)
            .map(|rule| rule.expires.since(now).as_secs()),
        connections: active.connections(),
        delayed_requests: active.delayed,
    });
    rules.collect()
}

fn list(core: &Core) -> Fields {
    let rules = rules(core).into_iter().map(|limit| {
        json!({
            "name": limit.name,
            "rule": limit.rule,
            "expires_in_seconds": limit.expires_in_seconds,
            "connections": limit.connections,
            "delayed_requests": limit.delayed_requests,
        })
    });
    fields([
        ("limits", rules.collect::<Value>()),
        ("disk_reserve_reached", core.limits.is_disk_low().into()),
        ("memory_limit_reached", core.memory.is_full().into()),
    ])
}

fn set(core: &Core, name: &str, rule: &str, seconds: &str) -> Outcome {
    let rule: LimitRule = LimitRule::check_name(name).and_then(|()| rule.parse()).map_err(invalid)?;
    let seconds = if seconds.is_empty() { Some(LIFETIME_DEFAULT) } else { seconds.parse().ok() };
    let seconds = seconds
        .filter(|&seconds| seconds > 0)
        .ok_or_else(|| invalid("the parameter seconds must be a whole number of at least 1"))?;
    let expires = core.clock.now() + Duration::from_secs(seconds.into());
    core.limits.change(&core.conns, |settings| {
        if settings.temporary.len() >= TEMPORARY_RULES_MAX && !settings.temporary.contains_key(name) {
            return Err(invalid(format!(
                "there are already {TEMPORARY_RULES_MAX} temporary rules; remove one"
            )));
        }
        settings.temporary.insert(name.to_owned(), TemporaryRule { rule, expires });
        Ok(())
    })?;
    Ok(list(core))
}

fn remove(core: &Core, name: &str) -> Outcome {
    core.limits.change(&core.conns, |settings| match settings.temporary.remove(name) {
        Some(_) => Ok(()),
        None if settings.configured.rules.contains_key(name) => Err(invalid(format!(
            "the rule {name} is configured; remove limit.{name} from the configuration file"
        ))),
        None => Err((StatusCode::NOT_FOUND, format!("there is no temporary rule named {name:?}"))),
    })?;
    Ok(list(core))
}
