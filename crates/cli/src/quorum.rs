//! Derives an ensemble's health and failure tolerance from its servers' responses.

use std::sync::Arc;

use zabra_client::Dial;
use zabra_probe::{self as probe, ProbeResult};

use crate::target::hosts;

/// A summary of an ensemble's voting servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// The number of voters.
    pub voters: usize,
    /// The number of voters that are serving clients.
    pub serving: usize,
    /// The number of voters that are not down, whether or not they are serving clients.
    pub answering: usize,
    /// The number of voters that report that they are not serving.
    pub waiting: usize,
    /// The number of voters that may be healthy, but could not be queried with these connection settings.
    pub unknown: usize,
    /// Whether one of the voters is the leader.
    pub has_leader: bool,
    /// Whether any server, including an observer, is serving clients. If so, the ensemble must have a leader,
    /// even if none of the queried servers is the leader.
    pub works: bool,
}

impl Quorum {
    /// Summarizes the responses of servers that are assumed to form one ensemble. Returns `None` if the
    /// responses contradict that assumption: a server is standalone, two are leaders, or there are fewer than
    /// two voters.
    pub fn from_answers(answers: &[ProbeResult]) -> Option<Self> {
        let count = |mode: &str| answers.iter().filter(|answer| answer.mode() == Some(mode)).count();
        let observers = count("observer");
        let voters = answers.len() - observers;
        if voters < 2 || count("standalone") > 0 || count("leader") > 1 {
            return None;
        }
        let is_silent =
            |answer: &&ProbeResult| matches!(answer, ProbeResult::Unreachable(..)) && !answer.is_unknown();
        let silent = answers.iter().filter(is_silent).count();
        Some(Self {
            voters,
            serving: count("leader") + count("follower"),
            answering: voters - silent,
            waiting: answers.iter().filter(|answer| answer.refuses_clients()).count(),
            unknown: answers.iter().filter(|answer| answer.is_unknown()).count(),
            has_leader: count("leader") > 0,
            works: count("leader") + count("follower") + observers > 0,
        })
    }

    /// Returns an explanation of the outage if some servers in the connect string are running but none is
    /// serving clients. Returns `None` otherwise.
    pub async fn explain_outage(dial: &Arc<dyn Dial>, connect: &str) -> Option<String> {
        let servers = hosts(connect);
        let answers = probe::query_srvr_all(dial, &servers).await;
        if !answers.contains(&ProbeResult::NotServing) || answers.iter().any(|answer| answer.mode().is_some())
        {
            return None;
        }
        Some(Self::from_answers(&answers).map_or_else(
            || {
                "the server is running, but is not serving clients because it has no leader with a quorum"
                    .to_owned()
            },
            |quorum| quorum.summary(),
        ))
    }

    /// Summarizes the servers' responses like [`Self::from_answers`], then corrects the voter counts with the
    /// leader's `mntr` output, if `mntr` is whitelisted. This accounts for voters that are missing from
    /// `servers`.
    pub async fn query(dial: &dyn Dial, servers: &[String], answers: &[ProbeResult]) -> Option<Self> {
        let found = Self::from_answers(answers)?;
        let leader = servers.iter().zip(answers).find(|(_, answer)| answer.mode() == Some("leader"));
        let Some((leader, _)) = leader else { return Some(found) };
        let told = probe::send_four_letter_word(dial, leader, "mntr").await.unwrap_or_default();
        Some(found.with_monitor(&told))
    }

    fn with_monitor(self, mntr_output: &str) -> Self {
        let value = |name: &str| {
            let lines = mntr_output.lines().filter_map(|line| line.split_once('\t'));
            lines.into_iter().find(|(key, _)| *key == name).and_then(|(_, value)| value.parse::<usize>().ok())
        };
        let followers = value("zk_synced_followers").zip(value("zk_synced_non_voting_followers"));
        match (value("zk_quorum_size"), followers) {
            (Some(voters), Some((followers, non_voting))) => {
                // The leader's count includes followers that are still receiving its snapshot.
                let followed = 1 + followers.saturating_sub(non_voting);
                let serving = followed.min(voters.saturating_sub(self.waiting)).max(self.serving);
                Self { voters, serving, ..self }
            }
            _ => self,
        }
    }

    /// Caps each server count at `voters`, the number of voters in the ensemble's configuration. The counts
    /// can be too high because an observer that is not serving clients looks the same as a voter.
    #[must_use]
    pub fn with_at_most(self, voters: usize) -> Self {
        Self {
            voters: self.voters.min(voters),
            serving: self.serving.min(voters),
            answering: self.answering.min(voters),
            ..self
        }
    }

    /// Returns the quorum size.
    fn majority(&self) -> usize {
        self.voters / 2 + 1
    }

    /// Returns a one-line summary of the ensemble's health.
    pub fn summary(&self) -> String {
        let Self { voters, serving, answering, unknown, has_leader, works, .. } = *self;
        let majority = self.majority();
        if has_leader && serving >= majority {
            let spare = match serving - majority {
                0 => "one more failure stops the ensemble".to_owned(),
                1 => "1 can fail without losing the quorum".to_owned(),
                more => format!("{more} can fail without losing the quorum"),
            };
            return match unknown.min(voters.saturating_sub(serving)) {
                0 => format!("the ensemble is serving: {serving} of {voters} voters are up; {spare}"),
                more => format!(
                    "the ensemble is serving: {serving} of {voters} voters are up, and the state of {more} is unknown"
                ),
            };
        }
        if works {
            return "the ensemble is serving, but too few servers responded to determine how many failures it tolerates".to_owned();
        }
        if unknown >= majority {
            return format!(
                "the state of the ensemble is unknown: {unknown} of {voters} servers could not be queried"
            );
        }
        let answer = if answering == 1 { "responds" } else { "respond" };
        if answering < majority {
            format!(
                "the ensemble is down: {answering} of {voters} servers {answer}, but a quorum needs {majority}; start {} more",
                majority - answering
            )
        } else {
            format!(
                "the ensemble is down: {answering} of {voters} servers {answer}, but no leader has been elected yet"
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabra_probe::SrvrFields;

    fn answers(states: &[&str]) -> Vec<ProbeResult> {
        let answer = |state: &&str| match *state {
            "gone" => ProbeResult::Unreachable("nobody listens".to_owned(), probe::Cause::Refused),
            "tls" => ProbeResult::Unreachable(probe::NEEDS_TLS.to_owned(), probe::Cause::NeedsTls),
            "looking" => ProbeResult::NotServing,
            mode => ProbeResult::Serving(SrvrFields { mode: mode.to_owned(), ..SrvrFields::default() }),
        };
        states.iter().map(answer).collect()
    }

    #[test]
    fn quorum_summary_reports_health_and_the_number_of_tolerated_failures() {
        for (states, expected) in [
            (
                &["leader", "follower", "follower", "gone", "gone"][..],
                "the ensemble is serving: 3 of 5 voters are up; one more failure stops the ensemble",
            ),
            (
                &["follower", "leader", "observer", "follower", "follower", "follower"],
                "the ensemble is serving: 5 of 5 voters are up; 2 can fail without losing the quorum",
            ),
            (
                &["looking", "looking", "gone", "gone", "gone"],
                "the ensemble is down: 2 of 5 servers respond, but a quorum needs 3; start 1 more",
            ),
            (
                &["gone", "looking", "gone"],
                "the ensemble is down: 1 of 3 servers responds, but a quorum needs 2; start 1 more",
            ),
            (
                &["looking", "looking", "gone"],
                "the ensemble is down: 2 of 3 servers respond, but no leader has been elected yet",
            ),
            (
                &["tls", "tls", "gone"],
                "the state of the ensemble is unknown: 2 of 3 servers could not be queried",
            ),
            (
                &["tls", "gone", "gone"],
                "the ensemble is down: 1 of 3 servers responds, but a quorum needs 2; start 1 more",
            ),
            (
                &["leader", "follower", "tls"],
                "the ensemble is serving: 2 of 3 voters are up, and the state of 1 is unknown",
            ),
        ] {
            assert_eq!(Quorum::from_answers(&answers(states)).unwrap().summary(), expected, "{states:?}");
        }
        // The leader has no client port, or the queried servers do not match the real members.
        for states in
            [&["follower", "follower"][..], &["leader", "gone", "gone"], &["observer", "gone", "gone"]]
        {
            let verdict = Quorum::from_answers(&answers(states)).unwrap().summary();
            assert!(verdict.starts_with("the ensemble is serving, but too few"), "{states:?}: {verdict}");
        }
        for states in [&["leader"][..], &["standalone", "standalone"], &["leader", "leader"], &["gone"]] {
            assert_eq!(Quorum::from_answers(&answers(states)), None, "{states:?}");
        }
    }

    #[test]
    fn total_and_serving_voter_counts_are_taken_from_leaders_mntr_output() {
        let named = Quorum::from_answers(&answers(&["leader", "follower"])).unwrap();
        let told = "zk_version\t3.9.5\nzk_quorum_size\t5\nzk_synced_followers\t4\nzk_synced_non_voting_followers\t1\n";
        let known = named.with_monitor(told);
        assert_eq!(
            known.summary(),
            "the ensemble is serving: 4 of 5 voters are up; 1 can fail without losing the quorum"
        );
        let told = "zk_quorum_size\t3\nzk_synced_followers\t2\nzk_synced_non_voting_followers\t0\n";
        let copying =
            Quorum::from_answers(&answers(&["leader", "follower", "looking"])).unwrap().with_monitor(told);
        assert_eq!(
            copying.summary(),
            "the ensemble is serving: 2 of 3 voters are up; one more failure stops the ensemble"
        );
        assert_eq!(named.with_monitor("mntr is not executed because it is not in the whitelist.\n"), named);
    }
}
