//! PrefixConsistency: of any two servers' delivered histories, one is a prefix of the other.

use super::{GroundTruth, Observation, Property};
use crate::messages::TxnId;

/// Checks Zab's PrefixConsistency property.
#[derive(Debug, Default)]
pub(super) struct PrefixConsistency {
    /// The longest history that any server has delivered.
    longest: Vec<TxnId>,
}

impl Property for PrefixConsistency {
    fn name(&self) -> &'static str {
        "prefix_consistency"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &GroundTruth) -> Result<(), String> {
        let &Observation::Delivered { server, position, txn } = seen else { return Ok(()) };
        match self.longest.get(position) {
            Some(other) if *other == txn => Ok(()),
            Some(other) => {
                Err(format!("s{} has {txn:?} at position {position}, another has {other:?}", server + 1))
            }
            None if position == self.longest.len() => {
                self.longest.push(txn);
                Ok(())
            }
            None => Err(format!(
                "s{} has {txn:?} at position {position}, beyond the end of all other histories",
                server + 1
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{delivered, ground_truth, verdicts};
    use super::*;

    #[test]
    fn checker_reports_a_violation_if_servers_have_different_transactions_at_the_same_position() {
        let mut property = PrefixConsistency::default();
        let seen = [delivered(0, 0, 1), delivered(1, 0, 1), delivered(0, 1, 2), delivered(1, 1, 3)];
        assert_eq!(verdicts(&mut property, &ground_truth(), &seen), [true, true, true, false]);
    }
}
