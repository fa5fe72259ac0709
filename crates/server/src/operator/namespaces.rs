//! Creates, changes, deletes and lists namespaces for an administrator, on any member.
//!
//! Only the leader can propose a change, so the other members forward it. The member that received the request waits
//! until it has applied the transaction itself, and then collects the figures that each member keeps alone.

mod edit;
mod locked_out;
mod obstacles;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use axum::http::StatusCode;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep};
use tracing::info;
use zabra_admin_api::peers::{
    Answer, NamespaceQuestion, NamespaceReport, NamespaceVerb, Operator, Question, Refusal,
};
use zabra_admin_api::{HASH_ELLIPSIS, Namespace, NamespaceListing, NamespaceOutcome};
use zabra_net::quorum::queries::QueryError;
use zabra_node::{NamespaceChange, NamespaceError};
use zabra_tree::NamespaceDefinition;
use zabra_types::{Identity, ServerId, Zxid};

use super::authority::{ManageNamespaces, Permit};
use super::observe::namespaces::select;
use super::peers;
use crate::state::Core;
use crate::state::ensemble::Ensemble;
use crate::{audit, quorum, submit};
use edit::Edit;
pub(crate) use obstacles::missing_parts;

/// The parameters of an admin command.
pub(crate) type Parameters = BTreeMap<String, String>;

/// How long a member waits for an earlier change or for a transaction before it answers. A query between members has
/// four seconds.
const MEMBER_PATIENCE: Duration = Duration::from_secs(2);
/// How long the member that received a change waits for its transaction.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The characters of a password's hash that a listing shows, which tell the entries of a rotation apart.
const HASH_SHOWN_LEN: usize = 6;
/// The maximum number of locked-out clients that each member lists.
const LOCKED_OUT_MAX: usize = 1000;

const UNCERTAIN: &str = "run `zabra namespace ls` to see whether the change has taken effect";

fn refusal(status: StatusCode, why: impl Into<String>) -> Refusal {
    Refusal { status: status.as_u16(), why: why.into() }
}

fn no_leader() -> Refusal {
    let why = "this server has no leader; check that a majority of the members runs, or ask another member";
    refusal(StatusCode::SERVICE_UNAVAILABLE, why)
}

fn explain(error: &NamespaceError) -> Refusal {
    let status = match error {
        NamespaceError::Invalid(_)
        | NamespaceError::UnknownScheme(_)
        | NamespaceError::InvalidIdentity(_) => StatusCode::BAD_REQUEST,
        NamespaceError::Unknown(_) => StatusCode::NOT_FOUND,
        NamespaceError::Busy | NamespaceError::NotLeader => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::CONFLICT,
    };
    refusal(status, error.to_string())
}

/// Lists all namespaces, or the one that the parameter `name` gives.
pub(crate) async fn list(
    core: &Arc<Core>,
    parameters: &Parameters,
    _: &Permit<ManageNamespaces>,
) -> Result<NamespaceListing, Refusal> {
    edit::check_names(parameters, &["name"]).map_err(|why| refusal(StatusCode::BAD_REQUEST, why))?;
    wait_for_leader(core).await?;
    let name = parameters.get("name");
    let mut namespaces = select(&core.db, |it| name.is_none_or(|name| it.name == *name), shorten);
    if let Some(name) = name.filter(|_| namespaces.is_empty()) {
        return Err(explain(&NamespaceError::Unknown(name.clone())));
    }
    let mut warnings = missing_parts(core, name.map(String::as_str));
    if !namespaces.is_empty() {
        let question = NamespaceQuestion::Report { after: 0, name: name.cloned(), newcomer: None };
        sum_refusals(
            &mut namespaces,
            &gather(core, &question, "Its refusals are not included", &mut warnings).await,
        );
    }
    Ok(NamespaceListing { namespaces, warnings })
}

/// Makes or checks a change, and logs and audits it.
pub(crate) async fn change(
    core: &Arc<Core>,
    verb: NamespaceVerb,
    parameters: &Parameters,
    caller: &Operator,
    permit: &Permit<ManageNamespaces>,
) -> Result<NamespaceOutcome, Refusal> {
    let done = async {
        let edit = Edit::parse(core, verb, parameters)?;
        wait_for_leader(core).await?;
        let zxid = submit(core, &edit, parameters, permit).await?;
        if let Some(zxid) = zxid {
            confirm(core, zxid).await?;
        }
        Ok::<_, Refusal>((edit, zxid))
    };
    let done = done.await;
    record(core, verb, parameters, caller, done.is_ok());
    let (edit, zxid) = done?;
    describe(core, &edit, zxid).await
}

/// Logs and audits a request for a change, unless it is a dry run.
pub(crate) fn record(
    core: &Core,
    verb: NamespaceVerb,
    parameters: &Parameters,
    caller: &Operator,
    is_done: bool,
) {
    let operation = match verb {
        NamespaceVerb::Create => "createNamespace",
        NamespaceVerb::Set => "setNamespace",
        NamespaceVerb::Delete => "deleteNamespace",
    };
    let target = match Edit::parse(core, verb, parameters) {
        Ok(edit) if edit.is_dry_run => return,
        Ok(edit) => edit.summary(&core.rules.schemes),
        // The other parameters could have a password.
        Err(_) => parameters.get("name").cloned().unwrap_or_default(),
    };
    let user = caller.user.as_deref().unwrap_or_default();
    if is_done {
        info!(client = %caller.address, user, operation, subject = target, "an operator changed a namespace");
    }
    if core.live.audits() {
        audit::operator_action(user, caller.address, operation, &target, is_done).write();
    }
}

/// Answers another member.
pub(super) async fn answer(
    core: &Arc<Core>,
    question: NamespaceQuestion,
    permit: &Permit<ManageNamespaces>,
) -> Result<Answer, Refusal> {
    match question {
        NamespaceQuestion::Change(verb, parameters) => {
            let zxid = propose(core, &Edit::parse(core, verb, &parameters)?, permit).await?;
            Ok(Answer::Proposed(zxid.map(Zxid::raw)))
        }
        NamespaceQuestion::Report { after, name, newcomer } => {
            if applied(core, Zxid::from_raw(after), MEMBER_PATIENCE).await.is_none() {
                return Err(refusal(StatusCode::SERVICE_UNAVAILABLE, "it has no leader, or lags behind"));
            }
            let core = Arc::clone(core);
            blocking(move || Answer::NamespaceReport(report(&core, name.as_deref(), newcomer.as_deref())))
                .await
        }
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Refusal> {
    spawn_blocking(work).await.map_err(|error| refusal(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
}

/// Has the leader propose a change. Returns its zxid, or `None` after a dry run.
async fn submit(
    core: &Core,
    edit: &Edit,
    parameters: &Parameters,
    permit: &Permit<ManageNamespaces>,
) -> Result<Option<Zxid>, Refusal> {
    let leader = match &core.ensemble {
        Some(ensemble) => Some(ensemble.leader().ok_or_else(no_leader)?).filter(|it| *it != ensemble.id()),
        None => None,
    };
    let Some(leader) = leader else { return propose(core, edit, permit).await };
    let why = match ask(core, leader, NamespaceQuestion::Change(edit.verb, parameters.clone())).await {
        Ok(Ok(Answer::Proposed(zxid))) => return Ok(zxid.map(Zxid::from_raw)),
        Ok(Err(refusal)) if refusal.status != StatusCode::NOT_IMPLEMENTED => return Err(refusal),
        Ok(_) | Err(QueryError::Unsupported) => {
            format!(
                "the leader, server {leader}, does not support namespaces; upgrade all members to Zabra 0.2.0 or later"
            )
        }
        Err(QueryError::Refused(why)) => {
            format!(
                "the leader, server {leader}, accepts no request from this member: {why}; send the command to the leader"
            )
        }
        Err(QueryError::Unreachable(why)) => {
            format!("the election port of the leader, server {leader}, does not answer: {why}; {UNCERTAIN}")
        }
    };
    Err(refusal(StatusCode::SERVICE_UNAVAILABLE, why))
}

/// Like [`submit`], on the leader or a standalone server.
async fn propose(core: &Core, edit: &Edit, _: &Permit<ManageNamespaces>) -> Result<Option<Zxid>, Refusal> {
    let deadline = Instant::now() + MEMBER_PATIENCE;
    loop {
        match try_propose(core, edit)? {
            Err(NamespaceError::Busy) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            result => return result.map_err(|error| explain(&error)),
        }
    }
}

/// The serving lock is held from reading the definition to proposing its successor, so no concurrent edit is lost.
fn try_propose(core: &Core, edit: &Edit) -> Result<Result<Option<Zxid>, NamespaceError>, Refusal> {
    let mut serving_state = core.serving_state.lock();
    if !serving_state.serving.prepares_writes() {
        return Ok(Err(NamespaceError::NotLeader));
    }
    let change = edit.to_change(core.db.tree.read().namespaces())?;
    if matches!(change, NamespaceChange::Create(_)) {
        let checked =
            serving_state.serving.check_namespace(&core.rules.context(&core.db.tree.read()), change.clone());
        if let Err(error) = checked {
            return Ok(Err(error));
        }
        quorum::namespaces::check_members(core, &serving_state)
            .map_err(|why| refusal(StatusCode::CONFLICT, why))?;
    }
    if edit.is_dry_run {
        return Ok(Ok(None));
    }
    let proposed = serving_state.serving.change_namespace(&core.rules.context(&core.db.tree.read()), change);
    // A refused write has a zxid too.
    submit::release_and_notify(core, serving_state);
    Ok(proposed.map(Some))
}

/// Waits until this server has applied the committed transactions up to `zxid`. Returns its last zxid by then.
async fn applied(core: &Core, zxid: Zxid, patience: Duration) -> Option<Zxid> {
    let deadline = Instant::now() + patience;
    loop {
        let last = {
            let tree = core.db.tree.read();
            // Without a leader, the tree can have transactions that will be taken back.
            Some(tree.last_zxid()).filter(|last| *last >= zxid && core.is_established())
        };
        if last.is_some() || Instant::now() >= deadline {
            return last;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// A member knows its leader a moment before it can serve.
async fn wait_for_leader(core: &Core) -> Result<(), Refusal> {
    applied(core, Zxid::ZERO, MEMBER_PATIENCE).await.map(drop).ok_or_else(no_leader)
}

async fn confirm(core: &Core, zxid: Zxid) -> Result<(), Refusal> {
    let why = match applied(core, zxid, COMMIT_TIMEOUT).await {
        Some(last) if last.epoch() == zxid.epoch() => return Ok(()),
        Some(_) => "the leader changed before this server saw the change",
        None => "the ensemble has not confirmed the change",
    };
    Err(refusal(StatusCode::SERVICE_UNAVAILABLE, format!("{why}; {UNCERTAIN}")))
}

/// Describes the result of a change, once all members that answer have applied it.
async fn describe(core: &Arc<Core>, edit: &Edit, zxid: Option<Zxid>) -> Result<NamespaceOutcome, Refusal> {
    let newcomer = (edit.verb == NamespaceVerb::Create).then(|| edit.new_definition()).transpose()?;
    let question = NamespaceQuestion::Report {
        after: zxid.map_or(0, Zxid::raw),
        name: Some(edit.name.clone()),
        newcomer: newcomer.as_ref().map(ToString::to_string),
    };
    let mut warnings = Vec::new();
    let consequence = match (edit.is_dry_run, edit.verb) {
        (true, _) => "Its clients are not checked",
        (false, NamespaceVerb::Create) => {
            "Its clients are not checked, and it gets the change when it returns"
        }
        (false, _) => "It gets the change when it returns",
    };
    let reports = gather(core, &question, consequence, &mut warnings).await;
    let current = core.db.tree.read().namespaces().named(&edit.name).map(|it| it.definition.clone());
    let planned = newcomer.filter(|_| edit.is_dry_run);
    warnings.extend(missing_parts(core, Some(&edit.name)));
    warnings.extend(planned.as_ref().or(current.as_ref()).and_then(|it| denial(core, it)));
    let mut namespace = match planned {
        Some(definition) => {
            let core = Arc::clone(core);
            Some(blocking(move || preview(&core, definition)).await?)
        }
        None => select(&core.db, |it| it.name == edit.name, shorten).pop(),
    };
    sum_refusals(namespace.as_mut_slice(), &reports);
    warnings.extend(namespace.iter().flat_map(|namespace| surprises(core, namespace)));
    let unlisted: u64 = reports.iter().map(|report| report.unlisted_clients).sum();
    if unlisted > 0 {
        warnings.push(format!("{unlisted} more clients use the path without the right to."));
    }
    let locked_out = reports.into_iter().flat_map(|report| report.locked_out).collect();
    Ok(NamespaceOutcome { dry_run: edit.is_dry_run, namespace, locked_out, warnings })
}

/// Describes a namespace that does not exist yet, with the size that its path has now.
fn preview(core: &Core, definition: NamespaceDefinition) -> Namespace {
    let size = core.db.tree.read().measure(&definition.path);
    Namespace {
        members: definition.members.iter().map(shorten).collect(),
        readers: definition.readers.iter().map(shorten).collect(),
        name: definition.name,
        path: definition.path,
        znodes: size.znodes.cast_unsigned(),
        znodes_max: definition.znodes_max,
        bytes: size.bytes.cast_unsigned(),
        bytes_max: definition.bytes_max,
        refused_access: 0,
        refused_size: 0,
    }
}

fn surprises(core: &Core, namespace: &Namespace) -> Vec<String> {
    let Namespace { path, .. } = namespace;
    let sizes =
        [("znodes", namespace.znodes, namespace.znodes_max), ("bytes", namespace.bytes, namespace.bytes_max)];
    let excesses = sizes.into_iter().filter_map(|(unit, used, max)| {
        let max = max.filter(|max| used > *max)?;
        Some(format!("{path} has {used} {unit}, which is above the limit of {max}. It can only shrink."))
    });
    let mut found: Vec<_> = excesses.collect();
    if namespace.members.is_empty() {
        found.push(format!("The namespace has no member, so only the super user can write in {path}."));
    }
    if core.rules.options.skip_acl {
        found.push("This server has skipACL=yes, so the namespace keeps no client out.".to_owned());
    }
    found
}

fn denial(core: &Core, definition: &NamespaceDefinition) -> Option<String> {
    let denied: Vec<_> = obstacles::denied_members(core, definition).into_iter().map(shorten).collect();
    (!denied.is_empty()).then(|| {
        let (path, denied) = (&definition.path, denied.join(", "));
        format!("The ACL of {path} grants nothing to {denied}. It applies to members too, so change it with setAcl.")
    })
}

/// Formats an identity with only the start of a password's hash.
fn shorten(identity: &Identity) -> String {
    match identity.id.split_once(':').filter(|_| identity.scheme == "digest") {
        Some((user, hash)) => {
            let start: String = hash.chars().take(HASH_SHOWN_LEN).collect();
            format!("digest:{user}:{start}{HASH_ELLIPSIS}")
        }
        None => identity.to_string(),
    }
}

/// Collects this server's part of a response. `newcomer` is the stored form of a new namespace. May block.
fn report(core: &Core, name: Option<&str>, newcomer: Option<&str>) -> NamespaceReport {
    let namespaces = core.db.tree.read().namespaces().clone();
    let refusals = namespaces
        .iter()
        .filter(|it| name.is_none_or(|name| it.definition.name == name))
        .map(|it| {
            (it.definition.name.clone(), it.refusals.access.load(Relaxed), it.refusals.size.load(Relaxed))
        })
        .filter(|(_, access, size)| *access > 0 || *size > 0)
        .collect();
    let newcomer = newcomer.and_then(|text| NamespaceDefinition::parse("", text.as_bytes()));
    let mut locked_out = newcomer.map_or_default(|definition| locked_out::find(core, &definition));
    let unlisted_clients = locked_out.len().saturating_sub(LOCKED_OUT_MAX) as u64;
    locked_out.truncate(LOCKED_OUT_MAX);
    NamespaceReport { refusals, locked_out, unlisted_clients }
}

/// Returns the reports of all members, in the order of their ids, and adds a warning for each that sends none.
async fn gather(
    core: &Arc<Core>,
    question: &NamespaceQuestion,
    consequence: &str,
    warnings: &mut Vec<String>,
) -> Vec<NamespaceReport> {
    let own = core.ensemble.as_ref().map_or(ServerId::new(0), Ensemble::id);
    let mut members = BTreeSet::from([own]);
    if let Some(ensemble) = &core.ensemble {
        members.extend(ensemble.members().servers.keys());
    }
    let mut asked = JoinSet::new();
    for id in members {
        let (core, question) = (Arc::clone(core), question.clone());
        asked.spawn(async move {
            let response = if id == own {
                Ok(answer(&core, question, &Permit::of_forwarded()).await)
            } else {
                ask(&core, id, question).await
            };
            (id, response)
        });
    }
    let mut reports = Vec::new();
    for (id, response) in asked.join_all().await.into_iter().collect::<BTreeMap<_, _>>() {
        let why = match response {
            Ok(Ok(Answer::NamespaceReport(report))) => {
                reports.push(report);
                continue;
            }
            Ok(Ok(_)) => "unexpected response".to_owned(),
            Ok(Err(refusal)) => refusal.why,
            Err(error) => error.to_string(),
        };
        warnings.push(format!("Server {id} has not answered: {why}. {consequence}."));
    }
    reports
}

fn sum_refusals(namespaces: &mut [Namespace], reports: &[NamespaceReport]) {
    let mut sums = HashMap::<&str, (u64, u64)>::new();
    for (name, access, size) in reports.iter().flat_map(|report| &report.refusals) {
        let sum = sums.entry(name).or_default();
        *sum = (sum.0 + access, sum.1 + size);
    }
    for namespace in namespaces {
        (namespace.refused_access, namespace.refused_size) =
            sums.get(namespace.name.as_str()).copied().unwrap_or_default();
    }
}

async fn ask(
    core: &Core,
    member: ServerId,
    question: NamespaceQuestion,
) -> Result<Result<Answer, Refusal>, QueryError> {
    peers::ask(core, member, &Question::Namespaces(question)).await
}
