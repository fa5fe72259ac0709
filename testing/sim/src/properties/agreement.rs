//! Zab's Agreement property: if one server delivers (commits and applies) transaction A and another delivers
//! transaction B, then at least one of the two servers delivers both.

use std::collections::{BTreeMap, BTreeSet};

use zabra_types::Zxid;

use super::{GroundTruth, Observation, Property};

/// Checks Zab's Agreement property.
#[derive(Debug, Default)]
pub(super) struct Agreement {
    /// The transactions that each server has delivered (applied as committed) since its process started.
    delivered: BTreeMap<usize, BTreeSet<(Zxid, u64)>>,
}

impl Property for Agreement {
    fn name(&self) -> &'static str {
        "agreement"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &GroundTruth) -> Result<(), String> {
        match *seen {
            Observation::Started { server, .. } => {
                self.delivered.remove(&server);
            }
            Observation::Serving { server, .. } => {
                let own = self.delivered.entry(server).or_default();
                let own = own.clone();
                for (other, theirs) in &self.delivered {
                    if !own.is_subset(theirs) && !theirs.is_subset(&own) {
                        return Err(format!(
                            "s{} and s{} each lack a transaction that the other delivered",
                            server + 1,
                            other + 1
                        ));
                    }
                }
            }
            Observation::Delivered { server, txn, .. } => {
                let id = (txn.zxid, txn.hash);
                self.delivered.entry(server).or_default().insert(id);
                let own = &self.delivered[&server];
                for (other, theirs) in &self.delivered {
                    // If the other server lacks this transaction, its deliveries must be a subset of this
                    // server's.
                    if *other != server && !theirs.contains(&id) && theirs.len() >= own.len() {
                        return Err(format!(
                            "s{} delivered {}, s{} did not but has delivered at least as many transactions",
                            server + 1,
                            txn.zxid,
                            other + 1
                        ));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{delivered, ground_truth, verdicts};
    use super::*;

    #[test]
    fn servers_that_deliver_different_transactions_violate_the_agreement_property() {
        let mut property = Agreement::default();
        let seen = [delivered(0, 0, 1), delivered(0, 1, 2), delivered(1, 0, 1), delivered(1, 1, 3)];
        assert_eq!(verdicts(&mut property, &ground_truth(), &seen), [true, true, true, false]);
    }
}
