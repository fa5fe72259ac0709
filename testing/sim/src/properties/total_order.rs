//! TotalOrder: two servers that deliver the same two transactions deliver them in the same order.

use std::collections::BTreeMap;

use zabra_types::Zxid;

use super::{GroundTruth, Observation, Property};

/// Checks Zab's TotalOrder property.
#[derive(Debug, Default)]
pub(super) struct TotalOrder {
    /// For each transaction, its position in the global delivery order. A transaction gets its position when
    /// the first server delivers it.
    ranks: BTreeMap<(Zxid, u64), usize>,
    /// For each server, the position in the global delivery order of the last transaction that it delivered.
    last: BTreeMap<usize, usize>,
}

impl Property for TotalOrder {
    fn name(&self) -> &'static str {
        "total_order"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &GroundTruth) -> Result<(), String> {
        let &Observation::Delivered { server, position, txn } = seen else { return Ok(()) };
        let next = self.ranks.len();
        let rank = *self.ranks.entry((txn.zxid, txn.hash)).or_insert(next);
        // A server reports its whole history again, from position 0, when it starts serving.
        let before = if position == 0 { None } else { self.last.get(&server).copied() };
        self.last.insert(server, rank);
        match before {
            Some(before) if before >= rank => {
                Err(format!("s{} delivered {} later than others did", server + 1, txn.zxid))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{delivered, ground_truth, verdicts};
    use super::*;

    #[test]
    fn checker_reports_a_violation_if_servers_deliver_transactions_in_different_orders() {
        let mut property = TotalOrder::default();
        let seen = [delivered(0, 0, 1), delivered(0, 1, 2), delivered(1, 0, 2), delivered(1, 1, 1)];
        assert_eq!(verdicts(&mut property, &ground_truth(), &seen), [true, true, true, false]);
    }
}
