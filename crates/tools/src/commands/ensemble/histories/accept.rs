//! Lets an ensemble continue with the data that is left.

use std::time::{Duration, Instant};

use serde::Serialize;
use zabra_admin_api::problems::problems_of_lineage;
use zabra_cli::exit::{Code, Failure};
use zabra_cli::stdio::print_stderr;

use crate::shared::confirm::confirm;
use crate::shared::progress;
use crate::shared::remote::{MemberHistory, Remote};

/// How long the election may take, including the copy of the data to the empty members.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a member may take to learn of the decision.
const CONSENT_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Serialize)]
pub(super) struct Outcome {
    /// Whether a waiting election has continued without the missing voters.
    elected: bool,
    /// Whether a report of missing transactions has ended.
    acknowledged: bool,
}

impl Outcome {
    pub(super) fn text(&self) -> &'static str {
        match self {
            Self { elected: true, .. } => "The ensemble has a leader, and serves the data that is left.",
            Self { acknowledged: true, .. } => "The ensemble no longer reports the missing transactions.",
            _ => "None of these members reports a loss, or waits for a voter.",
        }
    }
}

pub(super) fn run(
    remote: &Remote,
    members: &[MemberHistory],
    is_confirmed: bool,
) -> Result<Outcome, Failure> {
    let can_continue =
        |member: &&MemberHistory| member.report.status.waiting.as_ref().is_some_and(|it| it.can_accept_loss);
    let has_loss = |member: &&MemberHistory| member.report.status.loss.is_some();
    let (waiting, with_loss) = (members.iter().find(can_continue), members.iter().find(has_loss));
    if let Some((waiting, leader)) = waiting.zip(members.iter().find(|it| it.server.survey.state == "leader"))
        && waiting.report.status.conflicts.is_empty()
    {
        let text = format!(
            "nothing was changed: server {} leads, so no election waits. Server {} cannot join until it reaches the other \
             members; check its log, the network and the certificates",
            leader.id, waiting.id
        );
        return Err(Failure::new(Code::Unexpected, text));
    }
    if waiting.is_none()
        && let Some(member) = members.iter().find(|member| member.report.status.waiting.is_some())
    {
        return Err(Failure::new(Code::Unexpected, format!("nothing was changed. {}", problems(member))));
    }
    // Waiting for the election here would give up a voter that is merely slow to start.
    if waiting.or(with_loss).is_none() && !members.iter().any(|it| it.server.survey.is_serving()) {
        let text = "nothing was changed: none of these members serves clients, and no election waits for a decision. \
                    Start all voters that you have, and run this command when `zabra status` advises it";
        return Err(Failure::new(Code::Unexpected, text));
    }
    let outcome = Outcome { elected: waiting.is_some(), acknowledged: with_loss.is_some() };
    let Some(first) = waiting.or(with_loss) else { return Ok(outcome) };
    problems_of_lineage(&first.report.status).iter().for_each(|problem| print_stderr(&problem.what));
    print_stderr(if outcome.elected {
        "This elects a leader with the data that is left. The ensemble will lack the writes that only the missing voters or volumes have."
    } else {
        "This ends the report. It changes no data."
    });
    if !is_confirmed {
        confirm()?;
    }
    // Every member learns of the decision from a voter, but not from an observer.
    let ends_wait = |member: &&MemberHistory| can_continue(member) && is_voter(member);
    let (voters, others): (Vec<_>, Vec<_>) =
        members.iter().filter(|member| has_loss(member) || can_continue(member)).partition(ends_wait);
    let missing = first.report.status.waiting.as_ref().map_or(&[][..], |waiting| &waiting.missing);
    let ask = |member: &MemberHistory| (member.id, remote.accept_loss(member, missing));
    let mut results: Vec<_> = others.into_iter().map(ask).collect();
    for voter in voters {
        results.push(ask(voter));
        // The election begins at once. A further request would end the report that it causes, before the operator has seen it.
        if matches!(results.last(), Some((_, Ok(())))) {
            break;
        }
    }
    if let Some((id, Err(why))) = results.first().filter(|_| results.iter().all(|(_, it)| it.is_err())) {
        return Err(Failure::new(Code::Unexpected, format!("nothing was changed: server {id}: {why}")));
    }
    if outcome.elected {
        wait_for_leader(remote, first).map_err(|why| Failure::new(Code::Unexpected, why))?;
        print_stderr(
            "If `zabra status` now names missing transactions, note their zxids, and run this command again to end that report.",
        );
    }
    Ok(outcome)
}

fn is_voter(member: &MemberHistory) -> bool {
    member
        .server
        .survey
        .members()
        .is_none_or(|members| members.voters().any(|voter| voter.get() == member.id))
}

fn problems(member: &MemberHistory) -> String {
    let problems = problems_of_lineage(&member.report.status);
    problems
        .iter()
        .map(|problem| format!("{} {}", problem.what, problem.advice))
        .collect::<Vec<_>>()
        .join("\n")
}

pub(super) fn wait_for_leader(remote: &Remote, member: &MemberHistory) -> Result<(), String> {
    let _waiting = progress::spinner("waiting for the election");
    let start = Instant::now();
    loop {
        let now =
            remote.refresh(member).map_err(|why| format!("server {} does not answer: {why}", member.id))?;
        if now.server.survey.is_serving() {
            return Ok(());
        } else if now.report.status.waiting.is_some() && start.elapsed() > CONSENT_TIMEOUT {
            return Err(format!("the election waits again. {}", problems(&now)));
        } else if start.elapsed() > ELECTION_TIMEOUT {
            return Err(format!(
                "server {} still has no leader; run `zabra status`, and read its log",
                member.id
            ));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
