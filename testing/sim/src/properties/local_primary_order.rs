//! Zab's LocalPrimaryOrder property: servers deliver a leader's transactions in the order in which that
//! leader broadcast them, without gaps.

use std::collections::BTreeMap;

use zabra_types::{Epoch, Zxid};

use super::{GroundTruth, Observation, Property};

/// Checks Zab's LocalPrimaryOrder property.
#[derive(Debug, Default)]
pub(super) struct LocalPrimaryOrder {
    /// The zxids broadcast in each epoch, in order.
    broadcast: BTreeMap<Epoch, Vec<Zxid>>,
    /// For each server, the epoch of the last transaction that it delivered, and how many transactions it has
    /// delivered from that epoch.
    delivered: BTreeMap<usize, (Epoch, usize)>,
}

impl Property for LocalPrimaryOrder {
    fn name(&self) -> &'static str {
        "local_primary_order"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &GroundTruth) -> Result<(), String> {
        match *seen {
            Observation::Broadcast { epoch, txn, .. } => {
                self.broadcast.entry(epoch).or_default().push(txn.zxid);
            }
            Observation::Delivered { server, txn, .. } => {
                let epoch = txn.zxid.epoch();
                let count = match self.delivered.get(&server) {
                    Some(&(last, count)) if last == epoch && txn.zxid.counter() != 1 => count,
                    _ => 0,
                };
                self.delivered.insert(server, (epoch, count + 1));
                let expected = self.broadcast.get(&epoch).and_then(|zxids| zxids.get(count));
                if expected != Some(&txn.zxid) {
                    let number = count + 1;
                    return Err(format!(
                        "s{} delivered {} as number {number} of its epoch, expected {expected:?}",
                        server + 1,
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
    use super::super::testing::{broadcast, delivered, ground_truth, verdicts};
    use super::*;

    #[test]
    fn checker_reports_a_violation_if_a_broadcast_transaction_is_skipped() {
        let mut property = LocalPrimaryOrder::default();
        let seen = [
            broadcast(0, 0, 1),
            broadcast(0, 0, 2),
            broadcast(0, 0, 3),
            delivered(0, 0, 1),
            delivered(0, 1, 2),
            delivered(1, 0, 1),
            delivered(1, 1, 3),
        ];
        assert_eq!(
            verdicts(&mut property, &ground_truth(), &seen),
            [true, true, true, true, true, true, false]
        );
    }
}
