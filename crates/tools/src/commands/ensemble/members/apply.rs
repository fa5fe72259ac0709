//! Applies a membership change, one reconfiguration request at a time.
//!
//! Each step depends only on the ensemble's current state, so an interrupted command can simply be run again.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tokio::time::sleep;
use zabra_cli::exit::{Code, Failure};
use zabra_client::Error;
use zabra_types::{KeeperError, Members, ServerId};

use super::plan::{Goal, PlanError, PlanStep, SyncStatus};
use super::view::{EnsembleSession, EnsembleView};

/// Interval between polls of the ensemble's state.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long to wait for members to resynchronize after a reconfiguration or leader change before treating
/// them as down.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);

/// The outcome of [`apply_change`], with the last observed state of the ensemble.
pub(crate) enum ApplyOutcome {
    /// The ensemble has the requested membership.
    Reached(EnsembleView),
    /// The membership change stopped early, because the caller's `allows` callback rejected a step or another
    /// client removed the joining server.
    Forbidden(EnsembleView),
}

/// Detects whether an operator has removed a server from the ensemble while it was joining. Such a removal
/// cancels the join.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Removal {
    pub(crate) id: ServerId,
    /// The number of times that this server id had been removed from the ensemble when the join started. If
    /// the count increases, the joining server has been removed.
    pub(crate) before: i32,
}

impl Removal {
    /// Returns whether the joining server has been removed from the ensemble since its join started. Call
    /// this after reading the member list and before sending a `reconfig` request based on that list.
    pub(crate) async fn has_happened(self, ensemble: &EnsembleSession) -> Result<bool, Failure> {
        let removals = ensemble.ids().removals(self.id).await;
        Ok(removals.map_err(|error| reconfig_failure(&error, ensemble))? > self.before)
    }
}

/// Reconfigures the ensemble until it reaches `goal`. A new server has `catch_up_timeout` to catch up.
///
/// Progress is reported through `say`. `allows` is called before each step with the member list that the step
/// was planned for. If it returns `false`, or once `removal` has happened, no further change is made. The
/// last step is not repeated if another client reverts it.
pub(crate) async fn apply_change(
    ensemble: &EnsembleSession,
    goal: &Goal,
    catch_up_timeout: Duration,
    say: &(dyn Fn(&str) + Sync),
    removal: Option<Removal>,
    mut allows: impl FnMut(&Members, &PlanStep) -> bool,
) -> Result<ApplyOutcome, Failure> {
    let mut is_reached = false;
    let mut were_there = BTreeSet::new();
    let mut last_progress = Instant::now();
    let mut awaited: Option<(ServerId, Instant)> = None;
    let mut unlisted = None;
    loop {
        let view = match ensemble.query(&goal.wanted).await {
            Ok(view) => view,
            Err(_) if last_progress.elapsed() < SETTLE_TIMEOUT => {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            Err(failure) => return Err(failure),
        };
        were_there.extend(view.state.members.voters().filter(|id| view.state.is_in_sync(*id)));
        if let Some(removal) = removal.filter(|_| !is_reached)
            && removal.has_happened(ensemble).await?
        {
            return Ok(ApplyOutcome::Forbidden(view));
        }
        match if is_reached { Ok(None) } else { view.state.next(goal) } {
            Ok(None) => {
                return Ok(ApplyOutcome::Reached(settle(ensemble, goal, &were_there, view, say).await));
            }
            Ok(Some(step)) if !allows(&view.state.members, &step) => {
                return Ok(ApplyOutcome::Forbidden(view));
            }
            Ok(Some(PlanStep::Await(id))) => {
                if awaited.is_none_or(|(before, _)| before != id) {
                    say(&format!("waiting until server {id} has caught up with the leader"));
                    awaited = Some((id, Instant::now()));
                }
                if awaited.is_some_and(|(_, since)| since.elapsed() > catch_up_timeout) {
                    return Err(catch_up_failure(&view, id, catch_up_timeout));
                }
                last_progress = Instant::now();
                sleep(POLL_INTERVAL).await;
            }
            Ok(Some(step)) => {
                // After `Unlist`, the server is not in the member list at all, so print the command needed to
                // resume if this run is interrupted.
                if let PlanStep::Unlist(id) = step
                    && unlisted.replace(id) != Some(id)
                    && let Some(server) = goal.wanted.iter().find(|server| server.id == id)
                {
                    say(&format!("if this is interrupted, resume with: zabra ensemble add '{id}={server}'"));
                }
                match ensemble.reconfigure(&step.change(), &view.state.members).await {
                    Ok(()) => {
                        say(&step.to_string());
                        last_progress = Instant::now();
                        is_reached = view.state.is_last(&step, goal);
                    }
                    Err(error) if is_retryable(&error) && last_progress.elapsed() < SETTLE_TIMEOUT => {
                        sleep(POLL_INTERVAL).await
                    }
                    Err(error) => return Err(reconfig_failure(&error, ensemble)),
                }
            }
            // Members are briefly unavailable after a role or leader change.
            Err(PlanError::WouldLoseQuorum { .. }) if last_progress.elapsed() < SETTLE_TIMEOUT => {
                sleep(POLL_INTERVAL).await
            }
            Err(refusal) => return Err(Failure::new(Code::Unexpected, refusal.to_string())),
        }
    }
}

/// Waits up to `SETTLE_TIMEOUT` after a membership change for the servers in `goal` to have their new roles
/// and for `live_voters` to serve clients again. Those voters may be reconnecting to a new leader, and a
/// following command would need them for a quorum.
async fn settle(
    ensemble: &EnsembleSession,
    goal: &Goal,
    live_voters: &BTreeSet<ServerId>,
    mut view: EnsembleView,
    say: &(dyn Fn(&str) + Sync),
) -> EnsembleView {
    let begun = Instant::now();
    let is_gone = |view: &EnsembleView, id: ServerId| !view.state.members.contains(id);
    let is_away = |view: &EnsembleView, id: ServerId| {
        !is_gone(view, id) && view.state.statuses.get(&id) == Some(&SyncStatus::Down)
    };
    let is_settled = |view: &EnsembleView| {
        goal.wanted.iter().all(|server| is_gone(view, server.id) || view.has_role(server))
            && !live_voters.iter().any(|id| is_away(view, *id))
    };
    while !is_settled(&view) && begun.elapsed() < SETTLE_TIMEOUT {
        sleep(POLL_INTERVAL).await;
        view = ensemble.query(&goal.wanted).await.unwrap_or(view);
    }
    for server in goal.wanted.iter().filter(|server| is_away(&view, server.id)) {
        say(&format!(
            "server {} is now a member, but is not serving yet: {}",
            server.id,
            view.state(server.id)
        ));
    }
    view
}

/// Returns whether the error is transient, so that a retry against the current membership may succeed.
pub(crate) fn is_retryable(error: &Error) -> bool {
    const TRANSIENT: [KeeperError; 3] =
        [KeeperError::BadVersion, KeeperError::ReconfigInProgress, KeeperError::NewConfigNoQuorum];
    error.is_passing()
        || error.is_session_over()
        || error.keeper().is_some_and(|error| TRANSIENT.contains(&error))
}

/// Converts a reconfiguration error into a failure that explains the cause and the fix.
pub(crate) fn reconfig_failure(error: &Error, ensemble: &EnsembleSession) -> Failure {
    let text = match error.keeper() {
        Some(KeeperError::ReconfigDisabled) => reconfig_disabled_message(&ensemble.servers),
        Some(KeeperError::NoAuth) => not_authorized_message(ensemble),
        Some(KeeperError::NewConfigNoQuorum) => {
            "the leader rejected the change: too few of the new voters are in sync with it. `zabra ensemble plan` shows which are down"
                .to_owned()
        }
        Some(KeeperError::BadArguments | KeeperError::MarshallingError) => {
            "the leader rejected the new membership. Having fewer than two voters requires standaloneEnabled=false \
             in the zoo.cfg of all servers, and no two servers can have the same address. The first secure client port in a line \
             requires that all voters are up and run Zabra"
                .to_owned()
        }
        _ => error.to_string(),
    };
    Failure::new(Code::Unexpected, text)
}

/// The `zoo.cfg` line that configures the super user, with a hint on computing its value. Used in error
/// messages.
const SUPER_DIGEST: &str =
    "DigestAuthenticationProvider.superDigest=super:HASH (`zabra digest super:PASSWORD` prints the value)";

/// Explains why this session may not change the members.
pub(super) fn not_authorized_message(ensemble: &EnsembleSession) -> String {
    let rule =
        "changing members needs the super user's credentials, or write permission on /zookeeper/config";
    if ensemble.has_credentials {
        format!(
            "{rule}. The server at {} did not accept the credentials as the super user's. Either the password is wrong, or that server \
             has no superDigest. Every member needs this line in its zoo.cfg, where it takes effect without a restart: \
             {SUPER_DIGEST}",
            ensemble.servers
        )
    } else {
        format!(
            "{rule}. Set ZABRA_AUTH=digest:super:PASSWORD in the environment. If there is no super user yet, add this line to \
             the zoo.cfg of every member: {SUPER_DIGEST}"
        )
    }
}

/// Returns the error message for an ensemble that has dynamic reconfiguration disabled. The message lists all
/// the settings to change, so that the operator needs only one rolling restart.
pub(crate) fn reconfig_disabled_message(servers: &str) -> String {
    format!(
        "{servers}: this ensemble does not allow changing its members while it runs. Add these lines to the zoo.cfg of every \
         server, and restart the servers one by one:\n  reconfigEnabled=true\n  {SUPER_DIGEST}\n\
         Then repeat this command with ZABRA_AUTH=digest:super:PASSWORD in the environment.\n\
         To change the members with a rolling restart instead, pass the change to `zabra ensemble plan`, which prints the steps"
    )
}

fn catch_up_failure(view: &EnsembleView, id: ServerId, patience: Duration) -> Failure {
    let text = format!(
        "server {id} has not caught up within {} s. Its status at {}: {}. Start that server with a zoo.cfg that lists both the current members and the server itself, as \
         `zabra server --join` does, then run this command again to resume",
        patience.as_secs(),
        view.client_address(id),
        view.state(id)
    );
    Failure::new(Code::Unexpected, text)
}
