//! Decides which server can be replaced next.

use zabra_probe::Release;
use zabra_types::{Members, ServerId};

/// A member that is serving clients.
#[derive(Clone, Copy, Debug)]
pub(super) struct Serving<'a> {
    pub(super) id: ServerId,
    /// `leader`, `follower` or `observer`.
    pub(super) mode: &'a str,
    /// The ZooKeeper release, or `None` for Zabra.
    pub(super) release: Option<Release>,
}

/// The facts on which the decision rests.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts<'a> {
    pub(super) serving: &'a [Serving<'a>],
    /// The addresses that gave no session, with the reasons.
    pub(super) unreachable: &'a [(String, String)],
    pub(super) list: Option<&'a Members>,
    pub(super) has_differences: bool,
    /// Whether Zabra is being replaced with ZooKeeper.
    pub(super) is_rollback: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Any one of these servers can be replaced. The list is not empty.
    Replace(Vec<ServerId>),
    /// No server is left to replace.
    Done,
    /// No server may be replaced, for these reasons.
    Blocked(Vec<String>),
}

pub(super) fn decide(facts: &Facts<'_>) -> Verdict {
    let Facts { serving, unreachable, list, has_differences, is_rollback } = *facts;
    let mut blockers = Vec::from_iter(has_differences.then(|| "the members' data differs".to_owned()));
    blockers
        .extend(unreachable.iter().map(|(address, reason)| format!("{address} was not compared ({reason})")));
    let is_serving = |id: ServerId| serving.iter().any(|member| member.id == id);
    let lacking: Vec<_> =
        list.iter().flat_map(|list| list.servers.keys()).filter(|id| !is_serving(**id)).collect();
    if lacking.len() > unreachable.len() {
        let names: Vec<_> = lacking.iter().map(|id| format!("server {id}")).collect();
        blockers.push(format!(
            "there is no working address for {}; pass all members' addresses",
            names.join(", ")
        ));
    } else if unreachable.is_empty() && !serving.iter().any(|member| member.mode == "leader") {
        blockers.push("none of the servers is the leader; pass all members' addresses".to_owned());
    } else if unreachable.is_empty() && list.is_none() && serving.len() == 1 {
        blockers.push("the member list is unknown; pass all members' addresses".to_owned());
    }
    let remaining: Vec<_> = serving.iter().filter(|member| member.release.is_some() != is_rollback).collect();
    if !is_rollback {
        blockers.extend(remaining.iter().find_map(|member| {
            let release = member.release?;
            let reason = release.stop_reason()?;
            Some(format!("ZooKeeper {release} must not run beside Zabra ({reason}); run `zabra migrate check` for the steps"))
        }));
    }
    if !blockers.is_empty() {
        return Verdict::Blocked(blockers);
    }
    if remaining.is_empty() {
        return Verdict::Done;
    }

    let keeps_quorum = |stopped: &Serving<'_>| match list {
        Some(list) => list.is_quorum_of(|id| id != stopped.id),
        None => stopped.mode == "observer" || serving.iter().filter(|it| it.mode != "observer").count() > 2,
    };
    // The leader comes last, so that the clients see only one election.
    let candidates = remaining.iter().filter(|member| member.mode != "leader" || remaining.len() == 1);
    let safe: Vec<_> = candidates.filter(|member| keeps_quorum(member)).map(|member| member.id).collect();
    if safe.is_empty() {
        let text =
            "the ensemble would lose its quorum; add a voter, or accept an outage while the server restarts";
        return Verdict::Blocked(vec![text.to_owned()]);
    }
    Verdict::Replace(safe)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ZOOKEEPER: Option<Release> = Some(Release(3, 9, 5));
    const THREE: &str = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\n";

    /// Server 1 is the leader, and the others follow.
    fn verdict(releases: &[Option<Release>], list: Option<&str>, is_rollback: bool) -> Verdict {
        let member = |(id, release): (i64, &Option<Release>)| Serving {
            id: ServerId::new(id),
            mode: if id == 1 { "leader" } else { "follower" },
            release: *release,
        };
        let serving: Vec<_> = (1..).zip(releases).map(member).collect();
        let list = list.map(|text| Members::parse(text).unwrap());
        decide(&Facts {
            serving: &serving,
            unreachable: &[],
            list: list.as_ref(),
            has_differences: false,
            is_rollback,
        })
    }

    fn replace(ids: &[i64]) -> Verdict {
        Verdict::Replace(ids.iter().copied().map(ServerId::new).collect())
    }

    #[track_caller]
    fn assert_blocked(verdict: &Verdict, text: &str) {
        assert!(
            matches!(verdict, Verdict::Blocked(reasons) if reasons.concat().contains(text)),
            "{verdict:?}"
        );
    }

    #[test]
    fn leader_is_replaced_last() {
        for list in [None, Some(THREE)] {
            assert_eq!(verdict(&[ZOOKEEPER; 3], list, false), replace(&[2, 3]));
            assert_eq!(verdict(&[ZOOKEEPER, None, ZOOKEEPER], list, false), replace(&[3]));
            assert_eq!(verdict(&[ZOOKEEPER, None, None], list, false), replace(&[1]));
            assert_eq!(verdict(&[None; 3], list, false), Verdict::Done);
            assert_eq!(verdict(&[None, None, ZOOKEEPER], list, true), replace(&[2]));
        }
    }

    #[test]
    fn server_that_the_quorum_needs_is_not_replaced() {
        for list in [None, Some("server.1=a:1:2\nserver.2=b:1:2\n")] {
            assert_blocked(&verdict(&[ZOOKEEPER; 2], list, false), "lose its quorum");
        }
        let weighted = format!("{THREE}group.1=1:2:3\nweight.1=1\nweight.2=5\nweight.3=1\n");
        assert_eq!(verdict(&[ZOOKEEPER; 3], Some(&weighted), false), replace(&[3]));
    }

    #[test]
    fn member_that_was_not_compared_blocks_the_replacement() {
        assert_blocked(&verdict(&[ZOOKEEPER; 2], Some(THREE), false), "server 3");
        assert_blocked(&verdict(&[ZOOKEEPER], None, false), "member list is unknown");
    }

    #[test]
    fn release_that_needs_a_stop_is_not_replaced_live() {
        assert_blocked(&verdict(&[ZOOKEEPER, Some(Release(3, 9, 3)), ZOOKEEPER], None, false), "3.9.3");
    }
}
