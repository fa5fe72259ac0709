//! Computes the age of a transaction, which ZooKeeper's replication latency metrics are based on.

use zabra_types::WallTime;

/// The offset of the timestamp in a transaction header, after the session id, cxid and zxid.
const TIME_OFFSET: usize = 20;

/// Returns the number of milliseconds since the leader created a transaction. Returns `None` if the
/// transaction's timestamp is in the future because of clock skew, or if the payload is too short.
pub(crate) fn age_ms(payload: &[u8], now: WallTime) -> Option<u64> {
    let made = i64::from_be_bytes(*payload.get(TIME_OFFSET..)?.first_chunk()?);
    u64::try_from(now.millis().checked_sub(made)?).ok()
}

#[cfg(test)]
mod tests {
    use zabra_proto::{Txn, TxnHeader, encode_txn};
    use zabra_types::{SessionId, Xid, Zxid};

    use super::*;

    #[test]
    fn transaction_age_is_computed_from_its_header_timestamp() {
        let header = TxnHeader {
            session: SessionId::from_raw(-1),
            cxid: Xid::default(),
            zxid: Zxid::from_raw(-1),
            time: WallTime::from_millis(1000),
            kind: -10,
        };
        let mut payload = Vec::new();
        encode_txn(&mut payload, &header, &Txn::CreateSession { timeout_ms: -1 }, None);
        let age = |now| age_ms(&payload, WallTime::from_millis(now));
        assert_eq!((age(1000), age(1007), age(999)), (Some(0), Some(7), None));
        assert_eq!(age_ms(&payload[..27], WallTime::from_millis(0)), None);
    }
}
