//! Tracks which transaction caused each change, and that transaction's zxid and time.

/// The zxid and time of a transaction, where known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TxnStamp {
    pub(crate) zxid: Option<i64>,
    pub(crate) time: Option<i64>,
}

/// The transaction that created or last changed a znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// A transaction from an earlier kill-and-restart round. It has already been verified, and this variant
    /// stores its zxid and time.
    Settled(TxnStamp),
    /// A request sent since the last server start, identified by its index among the test client's requests.
    Request(usize),
}

/// The known zxid and time of each request that one test client sent during a kill-and-restart round. Every
/// later observation of a request must agree with the recorded values. This verifies that all znodes changed
/// by a multi have the same zxid, and that a znode's zxid matches the one in the reply.
#[derive(Clone, Debug)]
pub(crate) struct Ledger {
    moments: Vec<TxnStamp>,
}

impl Ledger {
    /// Creates an empty table of zxids and times for a test client that sent `requests` requests.
    pub(crate) fn new(requests: usize) -> Self {
        Self { moments: vec![TxnStamp::default(); requests] }
    }

    /// Records that the transaction `cause` was observed with the zxid `seen`. If the transaction was earlier
    /// observed with a different zxid, returns `Err` with that earlier zxid.
    pub(crate) fn see_zxid(&mut self, cause: Cause, seen: i64) -> Result<(), i64> {
        match cause {
            Cause::Settled(moment) => agree(&mut { moment.zxid }, seen),
            Cause::Request(request) => agree(&mut self.moments[request].zxid, seen),
        }
    }

    /// Records that the transaction `cause` was observed with the timestamp `seen`. If the transaction was
    /// earlier observed with a different timestamp, returns `Err` with that earlier timestamp.
    pub(crate) fn see_time(&mut self, cause: Cause, seen: i64) -> Result<(), i64> {
        match cause {
            Cause::Settled(moment) => agree(&mut { moment.time }, seen),
            Cause::Request(request) => agree(&mut self.moments[request].time, seen),
        }
    }

    /// Returns the known zxids with their request indexes.
    pub(crate) fn zxids(&self) -> impl Iterator<Item = (usize, i64)> + '_ {
        self.moments.iter().enumerate().filter_map(|(request, moment)| Some((request, moment.zxid?)))
    }

    /// Returns the zxid and timestamp of the transaction `cause`, as far as they have been observed.
    pub(crate) fn stamp(&self, cause: Cause) -> TxnStamp {
        match cause {
            Cause::Settled(moment) => moment,
            Cause::Request(request) => self.moments[request],
        }
    }
}

fn agree(known: &mut Option<i64>, seen: i64) -> Result<(), i64> {
    match *known {
        Some(value) if value != seen => Err(value),
        _ => {
            *known = Some(seen);
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn observing_two_different_zxids_for_the_same_transaction_is_an_error() {
        let mut ledger = Ledger::new(2);
        assert_eq!(ledger.see_zxid(Cause::Request(1), 7), Ok(()));
        assert_eq!(ledger.see_zxid(Cause::Request(1), 7), Ok(()));
        assert_eq!(ledger.see_zxid(Cause::Request(1), 8), Err(7));
        assert_eq!(ledger.zxids().collect::<Vec<_>>(), [(1, 7)]);
        let settled = Cause::Settled(TxnStamp { zxid: Some(3), time: None });
        assert_eq!(ledger.see_zxid(settled, 4), Err(3));
        assert_eq!(ledger.see_time(settled, 4), Ok(()));
    }
}
