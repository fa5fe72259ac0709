//! Zab's PrimaryIntegrity property: before a new leader broadcasts its own transactions, it must deliver
//! every transaction from earlier epochs that any server ever delivers.

use std::collections::{BTreeMap, BTreeSet};

use zabra_types::{Epoch, Zxid};

use super::{GroundTruth, Observation, Property};

/// Checks Zab's PrimaryIntegrity property.
#[derive(Debug, Default)]
pub(super) struct PrimaryIntegrity {
    /// For each epoch in which a transaction was proposed, the transactions that the epoch's leader had
    /// delivered when it became leader.
    began_with: BTreeMap<Epoch, BTreeSet<(Zxid, u64)>>,
    leaders: BTreeMap<usize, (Epoch, BTreeSet<(Zxid, u64)>)>,
    delivered: BTreeSet<(Zxid, u64)>,
}

impl Property for PrimaryIntegrity {
    fn name(&self) -> &'static str {
        "primary_integrity"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &GroundTruth) -> Result<(), String> {
        match *seen {
            Observation::Serving { server, epoch, leads: true, history } => {
                let own = history.iter().map(|txn| (txn.zxid, txn.hash)).collect();
                self.leaders.insert(server, (epoch, own));
            }
            Observation::Broadcast { server, epoch, txn, .. } => {
                if self.began_with.contains_key(&epoch) {
                    return Ok(());
                }
                let Some((_, own)) = self.leaders.remove(&server).filter(|(leads, _)| *leads == epoch) else {
                    return Err(format!("s{} broadcasts {} but is not the leader", server + 1, txn.zxid));
                };
                let mut earlier = self.delivered.iter().filter(|(zxid, _)| zxid.epoch() < epoch);
                if let Some((zxid, _)) = earlier.find(|id| !own.contains(id)) {
                    return Err(format!("s{} leads {epoch} without {zxid}, which was delivered", server + 1));
                }
                self.began_with.insert(epoch, own);
            }
            Observation::Delivered { txn, .. } => {
                let id = (txn.zxid, txn.hash);
                if !self.delivered.insert(id) {
                    return Ok(());
                }
                let later = self.began_with.range(Epoch::new(txn.zxid.epoch().get() + 1)..);
                if let Some((epoch, _)) = later.into_iter().find(|(_, own)| !own.contains(&id)) {
                    return Err(format!(
                        "{} is delivered, but the leader of {epoch} started without it",
                        txn.zxid
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{broadcast, delivered, ground_truth, leads, txn, verdicts};
    use super::*;

    const SECOND: i64 = (2 << 32) | 1;

    #[test]
    fn new_leader_must_have_all_delivered_transactions() {
        let known = [txn(1)];
        for (history, right) in [(&known[..], true), (&[][..], false)] {
            let mut property = PrimaryIntegrity::default();
            let seen = [delivered(0, 0, 1), leads(1, 2, history), broadcast(1, 2, SECOND)];
            assert_eq!(verdicts(&mut property, &ground_truth(), &seen), [true, true, right]);
        }
    }

    #[test]
    fn checker_reports_delivery_of_an_old_transaction_that_the_new_leader_does_not_have() {
        let mut property = PrimaryIntegrity::default();
        let seen = [leads(1, 2, &[]), broadcast(1, 2, SECOND), delivered(0, 0, SECOND), delivered(2, 0, 1)];
        assert_eq!(verdicts(&mut property, &ground_truth(), &seen), [true, true, true, false]);
    }
}
