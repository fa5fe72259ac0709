//! Decides whether a learner that receives the log is catching up.
//!
//! Each transfer holds the writes made during the previous one, so the transfers to a slow learner do not get
//! shorter. The leader then sends the rest from memory as soon as it can, instead of waiting for a small rest.

use zabra_types::Zxid;

use super::next_in_epoch;

const SETBACKS_MAX: i64 = 4;
/// The most that one transfer counts, so that a single burst of writes is not taken for a slow learner.
const WEIGHT_MAX: i64 = 3;

/// Lengths are numbers of transactions, and count only a transfer's last epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogTransfers {
    latest_len: i64,
    /// The length below which a transfer shows progress, and clears the setbacks.
    goal_len: i64,
    /// The transfers that were no shorter than the previous one, weighted by their growth.
    setbacks: i64,
}

impl Default for LogTransfers {
    fn default() -> Self {
        Self { latest_len: i64::MAX, goal_len: i64::MAX, setbacks: 0 }
    }
}

impl LogTransfers {
    pub(super) fn record(&mut self, after: Zxid, last: Zxid) {
        let len = transfer_len(after, last);
        if len < self.goal_len {
            (self.goal_len, self.setbacks) = (len - len / 8, 0);
        } else if len >= self.latest_len {
            self.setbacks += ((len + self.latest_len / 2) / self.latest_len).min(WEIGHT_MAX);
        }
        self.latest_len = len;
    }

    pub(super) fn is_falling_behind(self) -> bool {
        self.setbacks > SETBACKS_MAX
    }

    /// Returns whether a transfer of this range would be no shorter than the latest one.
    pub(super) fn is_setback(self, after: Zxid, last: Zxid) -> bool {
        transfer_len(after, last) >= self.latest_len
    }
}

fn transfer_len(after: Zxid, last: Zxid) -> i64 {
    let first = next_in_epoch(after, last.epoch()).filter(|first| *first <= last);
    first.map_or(1, |first| i64::from(last.counter() - first.counter()) + 1)
}

#[cfg(test)]
mod tests {
    use zabra_types::Epoch;

    use super::*;

    /// Returns the length of the first transfer at which the learner counts as falling behind.
    fn detected_at(lens: &[i64]) -> Option<i64> {
        let mut transfers = LogTransfers::default();
        lens.iter().copied().find(|&len| {
            transfers.record(Zxid::ZERO, Zxid::from_raw(len));
            transfers.is_falling_behind()
        })
    }

    #[test]
    fn faster_growth_is_detected_sooner() {
        assert_eq!(detected_at(&[100, 101, 102, 103, 104, 105, 106]), Some(105));
        assert_eq!(detected_at(&[100, 200, 400, 800, 1600]), Some(800));
        assert_eq!(detected_at(&[100, 400, 1600, 6400]), Some(1600));
    }

    #[test]
    fn length_counts_only_the_last_epoch_and_is_at_least_one() {
        let zxid = |(epoch, counter)| Zxid::new(Epoch::new(epoch), counter);
        for (after, last, len) in [
            ((2, 3), (2, 10), 7),
            ((1, 500), (2, 10), 10),
            ((1, 500), (2, 0), 1),
            ((2, 10), (2, 10), 1),
            ((2, u32::MAX), (2, u32::MAX), 1),
        ] {
            let mut transfers = LogTransfers::default();
            transfers.record(zxid(after), zxid(last));
            assert_eq!(transfers.latest_len, len, "{after:?} to {last:?}");
        }
    }

    #[test]
    fn uneven_progress_and_a_single_burst_are_accepted() {
        assert_eq!(detected_at(&[1000, 1050, 700, 720, 450, 470, 280, 290, 150, 155]), None);
        assert_eq!(detected_at(&[0, 9000, 5000, 2000, 900, 400, 200, 100]), None);
    }
}
