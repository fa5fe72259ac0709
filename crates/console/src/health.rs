//! Sums up an ensemble: its health in one sentence, and one event per election.

use std::cmp::Reverse;

use zabra_admin_api::{
    Election, Health, HealthState, Member, MemberState, Problem, Role, ServerStatus, Severity,
};

/// Returns the health as this server sees it. `problems` are those of the ensemble and of this server.
pub(crate) fn health(
    server: &ServerStatus,
    members: &[Member],
    problems: &[Problem],
    may_fail: Option<u32>,
    leaderless_since: Option<i64>,
) -> Health {
    let up = members.iter().filter(|member| member.state == MemberState::Up).count();
    let mut problems = problems.iter().chain(members.iter().flat_map(|member| &member.problems));
    let (state, word) = if leaderless_since.is_some() {
        (HealthState::NoQuorum, "No quorum")
    } else if problems.any(|problem| problem.severity != Severity::Notice) {
        (HealthState::Degraded, "Degraded")
    } else {
        (HealthState::Healthy, "Healthy")
    };
    let mut summary = match (server.role, members.len()) {
        (Role::Standalone, _) => format!("{word}: the standalone server is up."),
        (_, all) => format!("{word}: {up} of {all} servers {} up.", if up == 1 { "is" } else { "are" }),
    };
    match members.iter().filter(|member| member.state == MemberState::Unknown).count() {
        0 => {}
        unknown => summary += &format!(" {unknown} cannot be queried."),
    }
    match may_fail {
        _ if state == HealthState::NoQuorum => summary += " This server has no leader.",
        None => {}
        Some(0) => summary += " Cannot tolerate a failure.",
        Some(1) => summary += " Tolerates 1 failure.",
        Some(more) => summary += &format!(" Tolerates {more} failures."),
    }
    Health { state, summary, stale_since: leaderless_since }
}

/// Merges the members' accounts of the elections into one event each, newest first. Each account comes with
/// the id of the member that gave it.
pub(crate) fn merge_elections(mut accounts: Vec<(i64, &Election)>) -> Vec<Election> {
    // A member that started later does not know the previous leader, and one that was cut off was
    // unavailable for longer than the ensemble. One that missed a handover takes it for a failure.
    accounts.sort_by_key(|(witness, election)| {
        let Election { epoch, from, to, unavailable_ms, time, reason } = **election;
        (Reverse(epoch), from.is_none(), !reason.is_deliberate(), *witness != to, unavailable_ms, time)
    });
    accounts.dedup_by_key(|(_, election)| election.epoch);
    accounts.into_iter().map(|(_, election)| election.clone()).collect()
}

#[cfg(test)]
mod tests {
    use zabra_admin_api::ElectionReason;

    use super::*;

    #[test]
    fn best_informed_account_of_each_election_is_kept() {
        let account = |epoch, from, unavailable_ms| Election {
            time: 0,
            epoch,
            from,
            to: 2,
            reason: ElectionReason::ConnectionLost,
            unavailable_ms,
        };
        let (first, restarted) = (account(1, None, None), account(2, None, None));
        let (leader, cut_off) = (account(2, Some(3), Some(50)), account(2, Some(3), Some(9000)));
        let merged =
            merge_elections(vec![(1, &first), (3, &restarted), (1, &cut_off), (2, &first), (2, &leader)]);
        assert_eq!(merged, [leader, first]);
    }
}
