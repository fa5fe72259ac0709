//! Tracks the transactions that each server has reported as durable. The `durable_majority` property checks
//! whether they really are on disk.

use std::collections::BTreeMap;

use zabra_types::Zxid;

use crate::messages::TxnId;

/// The transactions that a server has reported as durable.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ledger {
    /// All transactions up to this zxid are covered by a snapshot.
    base: Zxid,
    /// Hashes of the transactions logged after `base`, by zxid.
    entries: BTreeMap<Zxid, u64>,
    /// Whether the server's disk was replaced by an empty one. If so, this record of durable transactions
    /// still describes the old disk.
    replaced: bool,
}

impl Ledger {
    /// Records that `txns` were flushed to disk.
    pub(crate) fn flushed(&mut self, txns: &[TxnId]) {
        self.entries.extend(txns.iter().map(|txn| (txn.zxid, txn.hash)));
    }

    /// Records that the log was truncated after `last` by a TRUNC from the leader.
    pub(crate) fn truncated(&mut self, last: Zxid) {
        self.entries.retain(|&zxid, _| zxid <= last);
        self.base = self.base.min(last);
    }

    /// Records that a snapshot from the leader replaced all data.
    pub(crate) fn adopted(&mut self, zxid: Zxid) {
        *self = Self { base: zxid, ..Self::default() };
    }

    /// Records that the server's disk was replaced by an empty one. The list of durable transactions is kept,
    /// because the acknowledgements that the server sent before the replacement were valid.
    pub(crate) fn replaced(&mut self) {
        self.replaced = true;
    }

    /// Returns whether the server's disk was replaced by an empty one and has not yet received a snapshot
    /// from a leader.
    pub(crate) fn is_replaced(&self) -> bool {
        self.replaced
    }

    /// Records the state that a restarted server recovered from disk. If the server had reported a
    /// transaction as durable and no longer has it, returns that transaction's zxid.
    pub(crate) fn recovered(&mut self, snapshot: Zxid, replayed: &[TxnId], last: Zxid) -> Option<Zxid> {
        if self.replaced {
            return None;
        }
        let found: BTreeMap<Zxid, u64> = replayed.iter().map(|txn| (txn.zxid, txn.hash)).collect();
        let lost = self
            .entries
            .iter()
            .find(|&(zxid, hash)| *zxid > snapshot && found.get(zxid) != Some(hash))
            .map(|(&zxid, _)| zxid);
        let lost = lost.or_else(|| (self.base > last).then_some(self.base));
        // Transactions that were written but not yet reported are on disk too.
        *self = Self { base: snapshot.max(Zxid::ZERO), entries: found, replaced: false };
        lost
    }

    pub(crate) fn has(&self, txn: TxnId) -> bool {
        txn.zxid <= self.base || self.entries.get(&txn.zxid) == Some(&txn.hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn txn(number: i64) -> TxnId {
        TxnId { zxid: Zxid::from_raw(number), hash: number as u64 * 7 }
    }

    #[test]
    fn simulator_detects_durable_transactions_lost_during_recovery() {
        let mut ledger = Ledger::default();
        ledger.flushed(&[txn(1), txn(2), txn(3)]);
        assert!(ledger.has(txn(3)) && !ledger.has(TxnId { hash: 1, ..txn(3) }) && !ledger.has(txn(4)));
        let z = Zxid::from_raw;
        assert_eq!(ledger.clone().recovered(z(0), &[txn(1), txn(2)], z(2)), Some(z(3)));
        assert_eq!(ledger.clone().recovered(z(2), &[txn(3), txn(4)], z(4)), None);
        ledger.truncated(z(2));
        assert_eq!(ledger.clone().recovered(z(0), &[txn(1), txn(2)], z(2)), None);
        ledger.adopted(z(9));
        assert!(ledger.has(txn(8)));
        assert_eq!(ledger.recovered(z(5), &[], z(5)), Some(z(9)));
        assert!(ledger.has(txn(5)) && !ledger.has(txn(8)), "the ledger should now match the recovered state");
    }
}
