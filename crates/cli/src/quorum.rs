//! Derives an ensemble's health and failure tolerance from its servers' responses.

use std::sync::Arc;

use zabra_client::Dial;
use zabra_probe::{self as probe, ProbeResult};
use zabra_types::{Members, ServerId};

use crate::target::hosts;

/// The voters in an ensemble's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voters {
    /// The voters' ids.
    pub ids: Vec<ServerId>,
    /// Whether the voters form a hierarchical quorum (`group.N`).
    pub has_groups: bool,
}

impl Voters {
    /// Reads the voters from a response to `srvr+`. ZooKeeper does not report them.
    pub fn from_report(report: &str) -> Option<Self> {
        let ids = report.lines().find_map(|line| line.strip_prefix("Voters: "))?.split(' ');
        Some(Self {
            ids: ids.map(|id| id.parse().ok().map(ServerId::new)).collect::<Option<_>>()?,
            has_groups: report.lines().any(|line| line.starts_with("Voter groups: ")),
        })
    }
}

impl From<&Members> for Voters {
    fn from(members: &Members) -> Self {
        Self { ids: members.voters().collect(), has_groups: !members.groups.is_empty() }
    }
}

/// The rule by which voters form a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QuorumRule {
    /// The configuration is unknown, so the ensemble may have more voters than those that were queried.
    Unknown,
    Majority,
    Hierarchical,
}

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
    /// The number of configured voters that were not queried.
    unlisted: usize,
    rule: QuorumRule,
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
            unlisted: 0,
            rule: QuorumRule::Unknown,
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
        let Some(quorum) = Self::from_answers(&answers) else {
            let text =
                "the server is running, but is not serving clients because it has no leader with a quorum";
            return Some(text.to_owned());
        };
        let (running, _) =
            servers.iter().zip(&answers).find(|(_, answer)| **answer == ProbeResult::NotServing)?;
        let report = probe::send_four_letter_word(&**dial, running, "srvr+").await.unwrap_or_default();
        Some(Voters::from_report(&report).map_or(quorum, |voters| quorum.with_voters(&voters)).summary())
    }

    /// Corrects the voter counts with the `mntr` output of the `leader`, if `mntr` is whitelisted. This accounts for
    /// voters that were not queried.
    pub async fn ask_leader(self, dial: &dyn Dial, leader: &str) -> Self {
        self.with_monitor(&probe::send_four_letter_word(dial, leader, "mntr").await.unwrap_or_default())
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
                let rule = if self.rule == QuorumRule::Unknown { QuorumRule::Majority } else { self.rule };
                Self { voters, serving, unlisted: 0, rule, ..self }
            }
            _ => self,
        }
    }

    /// Counts the `configured` voters instead of the queried servers. The other counts are capped, because an
    /// observer that is not serving clients looks the same as a voter.
    #[must_use]
    pub fn with_voters(self, configured: &Voters) -> Self {
        let voters = configured.ids.len();
        Self {
            voters,
            serving: self.serving.min(voters),
            answering: self.answering.min(voters),
            unlisted: voters.saturating_sub(self.voters),
            rule: if configured.has_groups { QuorumRule::Hierarchical } else { QuorumRule::Majority },
            ..self
        }
    }

    /// Returns the quorum size.
    fn majority(&self) -> usize {
        self.voters / 2 + 1
    }

    /// Returns a one-line summary of the ensemble's health. It names a failure tolerance or a quorum size only if the
    /// configured voters are known, and a majority of them is a quorum.
    pub fn summary(&self) -> String {
        if self.works { self.describe_service() } else { self.describe_outage() }
    }

    fn describe_service(&self) -> String {
        let Self { voters, serving, unknown, unlisted, has_leader, rule, .. } = *self;
        let up = format!("the ensemble is serving: {serving} of {voters} voters are up");
        let unknown = (unknown + unlisted).min(voters.saturating_sub(serving));
        match (rule, serving.checked_sub(self.majority()).filter(|_| has_leader)) {
            (QuorumRule::Unknown, _) => format!(
                "the ensemble is serving: {serving} of the {voters} listed servers are up; the number of voters is unknown"
            ),
            (QuorumRule::Majority, None) => {
                "the ensemble is serving, but too few servers responded to determine how many failures it tolerates"
                    .to_owned()
            }
            _ if unknown > 0 => format!("{up}, and the state of {unknown} is unknown"),
            (QuorumRule::Hierarchical, _) => up,
            (QuorumRule::Majority, Some(0)) => format!("{up}; one more failure stops the ensemble"),
            (QuorumRule::Majority, Some(spare)) => format!("{up}; {spare} can fail without losing the quorum"),
        }
    }

    fn describe_outage(&self) -> String {
        let Self { voters, answering, unknown, unlisted, rule, .. } = *self;
        let (majority, listed) = (self.majority(), voters - unlisted);
        if unknown + unlisted >= majority {
            return format!(
                "the state of the ensemble is unknown: {} of {voters} servers could not be queried",
                unknown + unlisted
            );
        }
        let respond = if answering == 1 { "responds" } else { "respond" };
        let down = format!("the ensemble is down: {answering} of {listed} servers {respond}");
        match rule {
            QuorumRule::Majority if unlisted > 0 => {
                format!(
                    "{down}, and a quorum needs {majority} of the {voters} voters; check those that are not listed too"
                )
            }
            QuorumRule::Majority if answering < majority => {
                format!("{down}, but a quorum needs {majority}; start {} more", majority - answering)
            }
            _ if answering < majority => format!("{down}; start the others"),
            _ => format!("{down}, but no leader has been elected yet"),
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

    /// Summarizes an ensemble whose voters were all queried.
    fn summary(states: &[&str]) -> String {
        let quorum = Quorum::from_answers(&answers(states)).unwrap();
        let ids = (1..).take(quorum.voters).map(ServerId::new).collect();
        quorum.with_voters(&Voters { ids, has_groups: false }).summary()
    }

    #[test]
    fn quorum_summary_counts_the_configured_voters_or_claims_no_tolerance() {
        let (up, down) = (["leader", "follower", "follower"], ["looking", "gone", "gone"]);
        for (states, report, expected) in [
            (up, "", "3 of the 3 listed servers are up; the number of voters is unknown"),
            (up, "Voters: 1 2 3 4 5\n", "3 of 5 voters are up, and the state of 2 is unknown"),
            (up, "Voters: 1 2 3\nVoter groups: 1\n", "3 of 3 voters are up"),
            (down, "", "1 of 3 servers responds; start the others"),
            (
                down,
                "Voters: 1 2 3 4 5\n",
                "a quorum needs 3 of the 5 voters; check those that are not listed too",
            ),
        ] {
            let listed = Quorum::from_answers(&answers(&states)).unwrap();
            let summary =
                Voters::from_report(report).map_or(listed, |voters| listed.with_voters(&voters)).summary();
            assert!(summary.ends_with(expected), "{summary}");
        }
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
            assert_eq!(summary(states), expected, "{states:?}");
        }
        // The leader has no client port, or the queried servers do not match the real members.
        for states in
            [&["follower", "follower"][..], &["leader", "gone", "gone"], &["observer", "gone", "gone"]]
        {
            let verdict = summary(states);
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
