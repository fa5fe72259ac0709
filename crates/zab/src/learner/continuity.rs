//! Checks that the transactions from the leader are contiguous.

use zabra_types::{Epoch, Zxid};

use crate::CloseReason;

/// The position of an incoming transaction relative to those already received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Continuity {
    /// The next transaction in sequence.
    Next,
    /// The learner has already received this zxid or a later one. This is normal around the end of
    /// synchronization. It also happens when a ZooKeeper leader cannot parse a request, because that leader
    /// then reuses its last zxid (which can have counter 0).
    Duplicate,
}

/// Checks whether zxid `next`, received from the leader of `epoch`, directly follows the previous zxid `last`
/// or is a duplicate. Returns an error if zxids were skipped within an epoch or at its start, because that
/// means data loss (ZOOKEEPER-4925).
pub(super) fn check_continuity(epoch: Epoch, last: Zxid, next: Zxid) -> Result<Continuity, CloseReason> {
    if next <= last || next.counter() == 0 {
        return Ok(Continuity::Duplicate);
    }
    if next.epoch() > epoch {
        return Err(CloseReason::Malformed(
            "the leader sent a transaction from an epoch later than the leader's epoch",
        ));
    }
    let first_of_epoch = next.epoch() > last.epoch() && next.counter() == 1;
    if last.next() == Some(next) || first_of_epoch {
        Ok(Continuity::Next)
    } else {
        Err(CloseReason::Gap { last, next })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn z(epoch: u32, counter: u32) -> Zxid {
        Zxid::new(Epoch::new(epoch), counter)
    }

    #[test]
    fn learner_detects_duplicate_and_skipped_zxids() {
        for (last, next, expected) in [
            (z(3, 7), z(3, 8), Ok(Continuity::Next)),
            (z(3, 7), z(4, 1), Ok(Continuity::Next)),
            (z(1, 7), z(4, 1), Ok(Continuity::Next)),
            (z(4, 0), z(4, 1), Ok(Continuity::Next)),
            (z(0, 0), z(0, 1), Ok(Continuity::Next)),
            (z(3, 7), z(3, 7), Ok(Continuity::Duplicate)),
            (z(3, 7), z(2, 9), Ok(Continuity::Duplicate)),
            (z(3, 7), z(4, 0), Ok(Continuity::Duplicate)),
            (z(3, 7), z(3, 9), Err(CloseReason::Gap { last: z(3, 7), next: z(3, 9) })),
            (z(3, 7), z(4, 2), Err(CloseReason::Gap { last: z(3, 7), next: z(4, 2) })),
            (
                z(3, 7),
                z(5, 1),
                Err(CloseReason::Malformed(
                    "the leader sent a transaction from an epoch later than the leader's epoch",
                )),
            ),
            (z(3, u32::MAX), z(4, 1), Ok(Continuity::Next)),
            (z(3, 7), Zxid::from_raw(i64::MIN + 1), Ok(Continuity::Duplicate)),
        ] {
            assert_eq!(check_continuity(Epoch::new(4), last, next), expected, "{next} after {last}");
        }
    }
}
