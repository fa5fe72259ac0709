//! Zab's Integrity property: every transaction that a server delivers was broadcast by a leader.

use std::collections::BTreeSet;

use zabra_types::Zxid;

use super::{GroundTruth, Observation, Property};

/// Checks Zab's Integrity property.
#[derive(Debug, Default)]
pub(super) struct Integrity {
    broadcast: BTreeSet<(Zxid, u64)>,
}

impl Property for Integrity {
    fn name(&self) -> &'static str {
        "integrity"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &GroundTruth) -> Result<(), String> {
        match *seen {
            Observation::Broadcast { txn, .. } => {
                self.broadcast.insert((txn.zxid, txn.hash));
                Ok(())
            }
            Observation::Delivered { server, txn, .. } if !self.broadcast.contains(&(txn.zxid, txn.hash)) => {
                Err(format!("s{} delivered {}, which was never broadcast", server + 1, txn.zxid))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{broadcast, delivered, ground_truth, verdicts};
    use super::*;

    #[test]
    fn checker_reports_a_violation_if_a_transaction_is_delivered_without_being_broadcast() {
        let mut property = Integrity::default();
        let seen = [broadcast(0, 1, 1), delivered(1, 0, 1), delivered(1, 1, 2)];
        assert_eq!(verdicts(&mut property, &ground_truth(), &seen), [true, true, false]);
    }
}
