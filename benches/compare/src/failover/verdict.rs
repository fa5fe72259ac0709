//! Compares what the clients of the contenders saw in one episode. The exceptions depend only on the plan.

use std::fmt;

use super::schedule::{Activity, Client, HOLDER_TIMEOUT_MS, Isolation, Plan, TICK_MS};

const RESUME_TARGET_MS: u64 = 2000;
/// The time for TCP to retransmit after a fault has ended, and for a lease to be renewed.
const RECOVERY_MS: u64 = 1000;
/// The Java client waits up to a second before it reconnects, and another second after it has tried all servers.
const RECONNECT_MS: u64 = 2000;

pub(super) const MARGINS: &str = "Noise margins: expired sessions 25 %, dropped connections 25 % + 1, elections none, \
                                  waits 25 % + 1 s, lock 3 s.";

/// The results of one client.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Observed {
    pub(super) expired: u64,
    pub(super) dropped: u64,
    /// The longest time from the first attempt of a request to its success, or the wait for the lock.
    pub(super) wait_ms: u64,
    /// The same, but only after the leader went silent.
    pub(super) wait_after_silence_ms: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Outcome {
    /// In the order of the plan's clients.
    pub(super) clients: Vec<Observed>,
    pub(super) elections: u64,
}

/// The waits of the leader's clients are compared separately, because they would hide those of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Count {
    Expired,
    Dropped,
    Elections,
    Reads { on_leader: bool },
    Writes { on_leader: bool },
    Lock,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    /// The count is worse than the best reference, and only within what the plan allows.
    Exception {
        count: Count,
        value: u64,
        best: u64,
    },
    Worse {
        count: Count,
        value: u64,
        best: u64,
    },
    SlowResume {
        millis: u64,
    },
}

impl Count {
    pub(super) const ALL: [Self; 8] = [
        Self::Expired,
        Self::Dropped,
        Self::Elections,
        Self::Reads { on_leader: true },
        Self::Reads { on_leader: false },
        Self::Writes { on_leader: true },
        Self::Writes { on_leader: false },
        Self::Lock,
    ];

    /// Returns the values that make up the count, each with the value that an exception allows.
    fn parts(self, plan: &Plan, outcome: &Outcome) -> Vec<(u64, u64)> {
        if self == Self::Elections {
            return vec![(outcome.elections, plan.leader_silent_at.is_some().into())];
        }
        let part = |(client, seen): (&Client, &Observed)| {
            let held = allowed_wait(plan, client);
            match (self, client.activity) {
                // A local session cannot move, so it ends with its connection.
                (Self::Expired, _) => Some((seen.expired, (held.is_some() && client.is_local).into())),
                (Self::Dropped, _) => Some((seen.dropped, held.is_some().into())),
                (Self::Reads { on_leader }, Activity::Read)
                | (Self::Writes { on_leader }, Activity::Write | Activity::WriteOnce(_)) => {
                    (client.is_on_leader() == on_leader).then_some((seen.wait_ms, held.unwrap_or(0)))
                }
                (Self::Lock, Activity::AwaitLock) => Some((seen.wait_ms, allowed_lock_time(plan))),
                _ => None,
            }
        };
        plan.clients.iter().zip(&outcome.clients).filter_map(part).collect()
    }

    fn is_sum(self) -> bool {
        matches!(self, Self::Expired | Self::Dropped)
    }

    pub(super) fn value(self, plan: &Plan, outcome: &Outcome) -> u64 {
        let values = self.parts(plan, outcome).into_iter().map(|(value, _)| value);
        if self.is_sum() { values.sum() } else { values.max().unwrap_or(0) }
    }

    fn value_without_exceptions(self, plan: &Plan, outcome: &Outcome) -> u64 {
        let beyond = self.parts(plan, outcome).into_iter().filter(|(value, allowed)| value > allowed);
        if self.is_sum() {
            beyond.map(|(value, allowed)| value - allowed).sum()
        } else {
            beyond.map(|(value, _)| value).max().unwrap_or(0)
        }
    }

    /// Returns the highest value that counts as no worse than `best`. Keep [`MARGINS`] in step.
    fn with_margin(self, best: u64) -> u64 {
        best + match self {
            Self::Expired => best.div_ceil(4),
            Self::Dropped => best / 4 + 1,
            Self::Elections => 0,
            Self::Reads { .. } | Self::Writes { .. } => best / 4 + 1000,
            // Expiry is rounded up to a tick, and followers report activity twice per tick.
            Self::Lock => TICK_MS * 3 / 2,
        }
    }

    pub(super) fn show(self, value: u64) -> String {
        if self.is_sum() || self == Self::Elections { value.to_string() } else { seconds(value) }
    }
}

pub(super) fn name(value: &impl clap::ValueEnum) -> String {
    value.to_possible_value().map_or_default(|value| value.get_name().to_owned())
}

pub(super) fn seconds(millis: u64) -> String {
    format!("{:.2} s", millis as f64 / 1000.0)
}

/// Returns how long a client may wait, if its member is isolated for longer than the session's lease. The
/// guarantee for locks then forbids replies, so the client may also lose its connection once.
fn allowed_wait(plan: &Plan, client: &Client) -> Option<u64> {
    let (isolated, unserved) = match plan.isolation? {
        Isolation::All { millis } => (millis, millis),
        // The client gives up after two thirds of its timeout, and the other members can serve it.
        Isolation::Leader { millis } if client.is_on_leader() => {
            (millis, millis.min(client.timeout_ms * 2 / 3))
        }
        Isolation::Leader { .. } => return None,
    };
    (client.timeout_ms / 4 < isolated + RECOVERY_MS).then_some(unserved + RECOVERY_MS + RECONNECT_MS)
}

/// The holder's timeout starts again when a quorum is back, or when a silent leader has been replaced.
fn allowed_lock_time(plan: &Plan) -> u64 {
    let expiry = HOLDER_TIMEOUT_MS + TICK_MS;
    match (plan.isolation, plan.leader_silent_at) {
        (Some(Isolation::All { millis }), _) => millis + RECOVERY_MS + expiry,
        (_, Some(silent_at)) if silent_at < expiry => silent_at + RESUME_TARGET_MS + expiry,
        _ => 0,
    }
}

/// Returns the counts in which `subject` is worse than the best of `references`.
pub(super) fn compare(plan: &Plan, subject: &Outcome, references: &[&Outcome]) -> Vec<Finding> {
    let finding = |count: Count| {
        let value = count.value(plan, subject);
        let best = references.iter().map(|outcome| count.value(plan, outcome)).min()?;
        if value <= count.with_margin(best) {
            return None;
        }
        // In a sum, a reference's events that the exception covers must not excuse events of other clients.
        let rests = references.iter().map(|outcome| count.value_without_exceptions(plan, outcome));
        let limit = count.with_margin(if count.is_sum() { rests.min()? } else { best });
        Some(if count.value_without_exceptions(plan, subject) <= limit {
            Finding::Exception { count, value, best }
        } else {
            Finding::Worse { count, value, best }
        })
    };
    Count::ALL.into_iter().filter_map(finding).collect()
}

/// Returns the longest wait of the followers' writers with global sessions after the leader went silent.
pub(super) fn resume_time(plan: &Plan, outcome: &Outcome) -> Option<u64> {
    plan.leader_silent_at?;
    let counts =
        |client: &Client| client.activity == Activity::Write && !client.is_on_leader() && !client.is_local;
    let writers = plan.clients.iter().zip(&outcome.clients).filter(|(client, _)| counts(client));
    writers.map(|(_, seen)| seen.wait_after_silence_ms).max()
}

pub(super) fn check_resume(plan: &Plan, outcome: &Outcome) -> Option<Finding> {
    resume_time(plan, outcome)
        .filter(|&millis| millis > RESUME_TARGET_MS)
        .map(|millis| Finding::SlowResume { millis })
}

impl Finding {
    pub(super) fn is_miss(&self) -> bool {
        !matches!(self, Self::Exception { .. })
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "expired sessions",
            Self::Dropped => "dropped connections",
            Self::Elections => "elections",
            Self::Reads { on_leader: true } => "time without reads on the leader",
            Self::Reads { on_leader: false } => "time without reads on the followers",
            Self::Writes { on_leader: true } => "time without writes on the leader",
            Self::Writes { on_leader: false } => "time without writes on the followers",
            Self::Lock => "time until the lock is free",
        })
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Exception { count, value, best } => {
                let reason = match count {
                    Count::Elections => "the leader went silent",
                    Count::Lock => "timeouts start again after a time without a lease",
                    _ => "the session's lease ended without a quorum",
                };
                write!(f, "exception: {count}: {} against {} ({reason})", count.show(value), count.show(best))
            }
            Self::Worse { count, value, best } => {
                write!(f, "MISSED: {count}: {} against {}", count.show(value), count.show(best))
            }
            Self::SlowResume { millis } => {
                write!(
                    f,
                    "MISSED: writes resume after {}, not within {}",
                    seconds(millis),
                    seconds(RESUME_TARGET_MS)
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::schedule::{Episode, schedule};
    use super::*;

    fn plan(episode: Episode) -> Plan {
        schedule(1, &[episode], false).remove(0)
    }

    fn outcome(plan: &Plan, observe: impl Fn(&Client) -> Observed) -> Outcome {
        Outcome { clients: plan.clients.iter().map(observe).collect(), elections: 0 }
    }

    fn calm(plan: &Plan) -> Outcome {
        outcome(plan, |_| Observed::default())
    }

    fn waiting(plan: &Plan, millis: u64, waits: impl Fn(&Client) -> bool) -> Outcome {
        outcome(plan, |client| {
            let wait_ms = if waits(client) { millis } else { 0 };
            Observed { wait_ms, wait_after_silence_ms: wait_ms, ..Observed::default() }
        })
    }

    fn dropping(plan: &Plan, drops: impl Fn(&Client) -> u64) -> Outcome {
        outcome(plan, |client| Observed { dropped: drops(client), ..Observed::default() })
    }

    /// Returns whether each finding is a miss.
    fn misses(plan: &Plan, subject: &Outcome, references: &[&Outcome]) -> Vec<bool> {
        compare(plan, subject, references).iter().map(Finding::is_miss).collect()
    }

    #[test]
    fn wait_is_compared_with_the_better_reference_plus_the_margin() {
        let plan = plan(Episode::BulkWrites);
        let reads = |millis| waiting(&plan, millis, |it| it.activity == Activity::Read && it.is_on_leader());
        let references = [&reads(9000), &reads(2000)];
        assert_eq!(compare(&plan, &reads(3500), &references), []);
        let count = Count::Reads { on_leader: true };
        assert_eq!(
            compare(&plan, &reads(3501), &references),
            [Finding::Worse { count, value: 3501, best: 2000 }]
        );
    }

    #[test]
    fn waits_on_a_lost_leader_do_not_hide_waits_on_the_followers() {
        let plan = plan(Episode::PowerLoss);
        let reference = waiting(&plan, 20_000, Client::is_on_leader);
        let subject = waiting(&plan, 5000, |client| client.activity == Activity::Read);
        assert_eq!(misses(&plan, &subject, &[&reference]), [true]);
    }

    #[test]
    fn only_one_election_is_excused_and_only_for_a_silent_leader() {
        for (episode, elections, is_miss) in [
            (Episode::FrozenLeader, 1, false),
            (Episode::FrozenLeader, 2, true),
            (Episode::FrozenFollowers, 1, true),
            (Episode::Interruption, 1, true),
            (Episode::LargeWrite, 1, true),
        ] {
            let plan = plan(episode);
            assert_eq!(misses(&plan, &Outcome { elections, ..calm(&plan) }, &[&calm(&plan)]), [is_miss]);
        }
    }

    #[test]
    fn one_disconnection_is_excused_only_if_the_lease_ends() {
        let plan = plan(Episode::Interruption);
        let short = |times| dropping(&plan, |client| if client.timeout_ms <= 10_000 { times } else { 0 });
        assert_eq!(misses(&plan, &short(1), &[&calm(&plan)]), [false]);
        assert_eq!(misses(&plan, &short(2), &[&calm(&plan)]), [true]);
        assert_eq!(misses(&plan, &dropping(&plan, |_| 1), &[&calm(&plan)]), [true]);
    }

    #[test]
    fn isolated_leader_excuses_no_disconnection_on_the_followers() {
        let plan = plan(Episode::FrozenLeader);
        let on_leader = dropping(&plan, |client| client.is_on_leader().into());
        assert_eq!(misses(&plan, &on_leader, &[&calm(&plan)]), [false]);
        let more = dropping(&plan, |client| (client.is_on_leader() || client.timeout_ms == 10_000).into());
        assert_eq!(misses(&plan, &more, &[&on_leader]), [true]);
    }

    #[test]
    fn held_replies_are_excused_only_for_the_time_of_the_isolation() {
        let plan = plan(Episode::FrozenFollowers);
        let reads = |millis| waiting(&plan, millis, |it| it.activity == Activity::Read && it.is_on_leader());
        assert_eq!(misses(&plan, &reads(11_500), &[&calm(&plan)]), [false]);
        assert_eq!(misses(&plan, &reads(11_501), &[&calm(&plan)]), [true]);
    }

    #[test]
    fn expiry_of_a_live_session_is_excused_only_if_it_is_local() {
        for (has_local_sessions, is_miss) in [(false, true), (true, false)] {
            let plan = schedule(1, &[Episode::FrozenFollowers], has_local_sessions).remove(0);
            let expire = |client: &Client| Observed {
                expired: (client.activity == Activity::Idle).into(),
                ..Observed::default()
            };
            assert_eq!(misses(&plan, &outcome(&plan, expire), &[&calm(&plan)]), [is_miss]);
        }
    }

    #[test]
    fn late_release_of_the_lock_is_excused_only_after_a_time_without_a_lease() {
        for (episode, millis, is_miss) in [
            (Episode::FrozenFollowers, 16_000, false),
            (Episode::FrozenFollowers, 19_000, true),
            (Episode::FlappingLink, 16_000, true),
            (Episode::Hiccups, 16_000, true),
        ] {
            let plan = plan(episode);
            let lock = |millis| waiting(&plan, millis, |client| client.activity == Activity::AwaitLock);
            assert_eq!(misses(&plan, &lock(millis), &[&lock(8000)]), [is_miss]);
        }
    }

    #[test]
    fn writes_must_resume_in_time_if_the_followers_can_replace_the_leader() {
        let check =
            |episode, millis| check_resume(&plan(episode), &waiting(&plan(episode), millis, |_| true));
        assert_eq!(check(Episode::DeadElectionLink, 2000), None);
        assert_eq!(check(Episode::DeadElectionLink, 2001), Some(Finding::SlowResume { millis: 2001 }));
        assert_eq!(check(Episode::Interruption, 3000), None);
        let plan = plan(Episode::PowerLoss);
        assert_eq!(check_resume(&plan, &waiting(&plan, 20_000, Client::is_on_leader)), None);
    }
}
