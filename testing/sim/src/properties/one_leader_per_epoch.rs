//! Invariant: each epoch has at most one leader, a leader establishes its epoch only once, and epochs only
//! increase.

use std::collections::BTreeMap;

use zabra_types::Epoch;

use super::{GroundTruth, Observation, Property};

/// Checks that each epoch has at most one leader, and that the leader is a voter.
#[derive(Debug, Default)]
pub(super) struct OneLeaderPerEpoch {
    leaders: BTreeMap<Epoch, usize>,
}

impl Property for OneLeaderPerEpoch {
    fn name(&self) -> &'static str {
        "one_leader_per_epoch"
    }

    fn observe(&mut self, seen: &Observation<'_>, facts: &GroundTruth) -> Result<(), String> {
        let &Observation::Serving { server, epoch, leads: true, .. } = seen else { return Ok(()) };
        if !facts.ever_voted(server) {
            return Err(format!("s{} leads {epoch} and is an observer", server + 1));
        }
        match self.leaders.insert(epoch, server) {
            None => Ok(()),
            Some(other) => Err(format!("s{} leads {epoch}, as did s{}", server + 1, other + 1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{ground_truth, leads, verdicts};
    use super::*;

    #[test]
    fn checker_reports_a_violation_if_an_epoch_has_two_leaders_or_an_observer_leads() {
        let mut property = OneLeaderPerEpoch::default();
        let seen = [leads(0, 1, &[]), leads(1, 2, &[]), leads(1, 1, &[]), leads(3, 3, &[])];
        assert_eq!(verdicts(&mut property, &ground_truth(), &seen), [true, true, false, false]);
    }
}
