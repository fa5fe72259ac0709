//! Condenses this server's role changes into one event per election.

use zabra_admin_api::{Election, ElectionReason};
use zabra_system::Clock;
use zabra_types::ServerId;
use zabra_zab::{Role, StepDownCause};

use super::Inspector;
use crate::state::journal::{RoleChangeRecord, RoleEnd};
use crate::stats::millis;

/// The maximum number of elections returned.
const ELECTIONS_MAX: usize = 30;

impl Inspector {
    /// Returns the elections whose result this server has seen, newest first.
    pub(super) fn elections(&self) -> Vec<Election> {
        let Some(ensemble) = &self.core.ensemble else { return Vec::new() };
        let all = elections(ensemble.id(), self.core.journal.roles().into_iter().rev());
        all.into_iter().rev().take(ELECTIONS_MAX).collect()
    }

    /// Returns since when this server has had no leader, in milliseconds since the Unix epoch.
    pub fn leaderless_since(&self) -> Option<i64> {
        let since = self.core.ensemble.as_ref()?.role_since().leaderless_since?;
        Some(Clock::wall().millis().saturating_sub_unsigned(millis(self.core.clock.now().since(since))))
    }

    /// Returns since when this server has had no election connection to a member, in milliseconds since the
    /// Unix epoch.
    pub fn absent_since(&self, member: i64) -> Option<i64> {
        self.core.journal.absent.lock().get(&ServerId::new(member)).map(|time| time.millis())
    }
}

/// Returns the leader and the epoch of an established role.
fn term(own: ServerId, role: Role) -> Option<(i64, u32)> {
    match role {
        Role::Leading(epoch) => Some((own.get(), epoch.get())),
        Role::Following { leader, epoch, .. } | Role::Observing { leader, epoch, .. } => {
            Some((leader.get(), epoch.get()))
        }
        Role::Looking | Role::PreparingToLead | Role::Synchronizing(_) => None,
    }
}

fn reason_of(end: &RoleEnd) -> ElectionReason {
    match end {
        end if end.is_reconfiguration() => ElectionReason::Reconfiguration,
        RoleEnd::HandOver { .. } => ElectionReason::HandOver,
        RoleEnd::LeaderStopped(_) => ElectionReason::LeaderStopped,
        RoleEnd::LinkLost(_) | RoleEnd::LinkClosed(..) => ElectionReason::ConnectionLost,
        RoleEnd::SteppedDown(StepDownCause::Deposed | StepDownCause::QuorumLost) => {
            ElectionReason::QuorumLost
        }
        RoleEnd::SteppedDown(_) => ElectionReason::SteppedDown,
    }
}

/// Converts role changes to elections, both oldest first. Rejoining the same epoch is not an election.
fn elections(own: ServerId, changes: impl Iterator<Item = RoleChangeRecord>) -> Vec<Election> {
    let mut found = Vec::new();
    // The previous leader and epoch, and when and why they ended.
    let mut lost = None;
    for RoleChangeRecord { time, before, role, end } in changes {
        let now = time.millis();
        lost = term(own, before).zip(end).map(|(term, end)| (term, now, reason_of(&end))).or(lost);
        let Some((to, epoch)) = term(own, role) else { continue };
        match lost.take() {
            Some(((_, previous), ..)) if previous == epoch => {}
            Some(((from, _), time, reason)) => {
                let unavailable_ms = u64::try_from(now - time).ok();
                found.push(Election { time, epoch, from: Some(from), to, reason, unavailable_ms });
            }
            None => {
                let reason = ElectionReason::Startup;
                found.push(Election { time: now, epoch, from: None, to, reason, unavailable_ms: None });
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use zabra_types::{Epoch, WallTime};

    use super::*;

    #[test]
    fn failed_attempts_belong_to_the_election_that_finally_succeeds() {
        let leading = |epoch| Role::Leading(Epoch::new(epoch));
        let roles =
            [Role::Looking, leading(1), Role::Looking, Role::PreparingToLead, Role::Looking, leading(2)];
        let changes = roles.windows(2).zip(1..).map(|(pair, second)| RoleChangeRecord {
            time: WallTime::from_millis(second * 1000),
            before: pair[0],
            role: pair[1],
            end: (pair[0] == leading(1)).then_some(RoleEnd::SteppedDown(StepDownCause::QuorumLost)),
        });
        let found = elections(ServerId::new(7), changes);
        let found: Vec<_> =
            found.iter().map(|one| (one.time, one.from, one.reason, one.unavailable_ms)).collect();
        let expected = [
            (1000, None, ElectionReason::Startup, None),
            (2000, Some(7), ElectionReason::QuorumLost, Some(3000)),
        ];
        assert_eq!(found, expected);
    }
}
