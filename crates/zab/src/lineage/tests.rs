use alloc::vec::Vec;

use bytes::Bytes;
use proptest::prelude::*;
use zabra_types::{Epoch, Zxid};

use super::{Lineage, SPANS_MAX};
use crate::{HistoryRecord, LogScan};

type Log = Vec<(Zxid, Bytes)>;

fn zxid(epoch: u32, counter: u32) -> Zxid {
    Zxid::new(Epoch::new(epoch), counter)
}

/// Builds a log from the number, length and author of each epoch. Author 0 is a recovery.
fn log(epochs: &[(u32, u32, u8)]) -> Log {
    let payload = |author| Bytes::from([[author; 28].as_slice(), &[0xff; 4]].concat());
    let txns = |&(epoch, len, author)| (1..=len).map(move |counter| (zxid(epoch, counter), payload(author)));
    epochs.iter().flat_map(txns).collect()
}

/// Starts a member whose snapshot covers the first `skipped` transactions.
fn start(stored: Option<&HistoryRecord>, log: &[(Zxid, Bytes)], skipped: usize) -> (HistoryRecord, bool) {
    let mut scan = LogScan::new(stored.cloned());
    log[skipped..].iter().for_each(|(zxid, payload)| scan.replay(*zxid, payload));
    let end = |log: &[(Zxid, Bytes)]| log.last().map_or(Zxid::ZERO, |(zxid, _)| *zxid);
    let (mut record, has_lost_data) =
        scan.finish(end(&log[..skipped]), &log[skipped..], Some(end(log).epoch()));
    record.update(record.lineage().clone(), end(log).epoch());
    (record, has_lost_data)
}

fn committed(epochs: &[(u32, u32, u8)]) -> HistoryRecord {
    let (mut record, _) = start(None, &log(epochs), 0);
    let last = record.lineage().last();
    commit(&mut record, last);
    record
}

fn commit(record: &mut HistoryRecord, zxid: Zxid) {
    let mut lineage = record.lineage().clone();
    lineage.commit(zxid);
    record.update(lineage, record.current_epoch());
}

#[test]
fn unrelated_histories_differ_after_any_number_of_epochs() {
    let long = committed(&(1..1000).map(|epoch| (epoch, 1, 1)).collect::<Vec<_>>());
    assert_eq!(long.lineage().spans.len(), SPANS_MAX);
    let packet = long.encode(1024, None);
    assert!(packet.len() <= 1024);
    let (sent, other) = (HistoryRecord::from_bytes(&packet).unwrap(), committed(&[(1, 1, 2), (2, 1, 2)]));
    assert!(sent.lineage().has_diverged_from(other.lineage()));
    assert_eq!(sent.lineage().common_point(other.lineage()), None);
}

#[test]
fn only_an_election_may_discard_an_uncommitted_tail() {
    let (tail, _) = start(None, &log(&[(1, 5, 1)]), 0);
    let (elected, recovered) = (committed(&[(1, 3, 1), (2, 1, 1)]), committed(&[(1, 3, 1), (70_000, 1, 0)]));
    assert!(!tail.lineage().has_diverged_from(elected.lineage()));
    assert!(tail.lineage().has_diverged_from(recovered.lineage()));
    assert!(recovered.is_founding() && !elected.is_founding());
    assert!(!committed(&[(1, 3, 1)]).lineage().has_diverged_from(recovered.lineage()));
}

#[test]
fn restore_by_the_leader_is_no_fork() {
    let restored = (zxid(1, crate::restore::RESTORED_COUNTER), Bytes::new());
    let log = [[restored].into(), log(&[(70_000, 2, 0)])].concat();
    let (record, _) = start(None, &log, 1);
    assert!(!record.is_founding() && record.lineage().forks().next().is_none());
}

#[test]
fn only_a_restore_that_is_no_fork_can_bring_other_data() {
    assert!(!committed(&[(1, 3, 1), (70_000, 1, 0)]).lineage().is_restored_after(zxid(1, 4)));
    let mut restored = committed(&[(1, 3, 1), (3, 1, 1)]).lineage().clone();
    assert!(!restored.is_restored_after(zxid(2, 1)));
    let mut installed = restored.clone();
    restored.append_restore(zxid(3, crate::restore::RESTORED_COUNTER));
    installed.end_at(zxid(70_000, 1));
    assert!(restored.is_restored_after(zxid(2, 1)) && installed.is_restored_after(zxid(2, 1)));
}

#[test]
fn forgotten_epochs_are_not_lacking() {
    let long = committed(&(1..1000).map(|epoch| (epoch, 2, 1)).collect::<Vec<_>>());
    assert!((1..1000).all(|epoch| !long.lineage().lacks(zxid(epoch, 2))));
}

#[test]
fn incomparable_history_must_not_be_much_older() {
    // The author also determines the time.
    let (migrated, _) = start(None, &log(&[(40, 3, 2)]), 1);
    assert!(committed(&[(1, 3, 3)]).lineage().is_lost_in(migrated.lineage()));
    assert!(!committed(&[(1, 3, 1)]).lineage().is_lost_in(migrated.lineage()));
}

#[test]
fn later_epoch_under_another_release_ends_the_empty_state() {
    let mut stored = HistoryRecord::default();
    stored.distrust(Epoch::new(2));
    assert!(start(Some(&stored), &log(&[(2, 3, 1)]), 0).0.is_empty());
    assert!(!start(Some(&stored), &log(&[(3, 3, 1)]), 0).0.is_empty());
}

#[test]
fn clones_of_a_standalone_server_provably_share_none_of_its_writes() {
    let (short, long) = (committed(&[(0, 5, 1)]), committed(&[(0, 9, 1)]));
    assert_eq!(short.lineage().proven_common_point(long.lineage()), None);

    let mut member = committed(&[(1, 3, 1)]);
    member.continue_standalone(zxid(1, 4), 7);
    let [short, long] = [5, 9].map(|len| start(Some(&member), &log(&[(1, len, 1)]), len as usize).0);
    assert_eq!(short.lineage().common_point(long.lineage()), Some(zxid(1, 5)));
    assert_eq!(short.lineage().proven_common_point(long.lineage()), Some(zxid(1, 3)));
}

#[test]
fn standalone_writes_differ_from_the_ensembles() {
    let mut stored = committed(&[(1, 3, 1)]);
    stored.continue_standalone(zxid(1, 4), 7);
    let ensemble = committed(&[(1, 9, 1)]).lineage().clone();
    let (written, _) = start(Some(&stored), &log(&[(1, 5, 1)]), 5);
    assert!(written.is_founding() && written.lineage().has_diverged_from(&ensemble));
    assert_eq!(written.lineage().common_point(&ensemble), Some(zxid(1, 3)));
    let (unchanged, _) = start(Some(&stored), &log(&[(1, 3, 1)]), 0);
    assert_eq!(unchanged, committed(&[(1, 3, 1)]));
}

#[test]
fn log_corrects_the_stored_record() {
    let stored = committed(&[(1, 3, 1), (2, 3, 1)]);
    let longer = [(1, 3, 1), (2, 5, 1), (3, 2, 1)];
    let (advanced, has_lost_data) = start(Some(&stored), &log(&longer), 7);
    assert!(!has_lost_data && advanced.lineage().spans == committed(&longer).lineage().spans);
    let (replaced, _) = start(Some(&stored), &log(&[(2, 5, 9)]), 2);
    assert!(!replaced.lineage().has_diverged_from(committed(&[(2, 5, 9)]).lineage()));
    assert!(start(Some(&stored), &log(&[(1, 3, 1), (2, 2, 1)]), 0).1);
}

#[test]
fn missing_log_at_the_end_of_an_epoch_is_a_gap() {
    for (len, author, gap) in [(3, 1, None), (2, 1, Some((zxid(1, 2), zxid(2, 1)))), (2, 9, None)] {
        let mut scan = LogScan::new(Some(committed(&[(1, 3, 1), (2, 3, 1)])));
        log(&[(1, len, 1), (2, 3, author)]).iter().for_each(|(zxid, payload)| scan.replay(*zxid, payload));
        assert_eq!(scan.gap(Zxid::ZERO, false), gap);
    }
}

proptest! {
    #[test]
    fn views_of_one_history_never_diverge(
        lens in proptest::collection::vec(0..4u32, 0..8),
        cuts in any::<[[usize; 3]; 2]>(),
    ) {
        let log = log(&(1..).zip(lens).map(|(epoch, len)| (epoch, len, 1)).collect::<Vec<_>>());
        let [first, second] = cuts.map(|[end, snapshot, committed]| {
            let log = &log[..end % (log.len() + 1)];
            let (mut record, _) = start(None, log, snapshot % (log.len() + 1));
            log.get(committed % (log.len() + 1)).inspect(|(zxid, _)| commit(&mut record, *zxid));
            record
        });
        prop_assert!(!first.lineage().has_diverged_from(second.lineage()));
        prop_assert_eq!(HistoryRecord::from_bytes(&first.to_bytes()), Ok(first));
    }

    #[test]
    fn damaged_bytes_cause_no_panic(changes in any::<[(usize, u8); 2]>()) {
        let record = committed(&[(1, 3, 1), (4, 2, 1), (70_000, 1, 0)]);
        let damage = |mut bytes: Vec<u8>| {
            let len = bytes.len();
            changes.iter().for_each(|(at, value)| bytes[at % len] = *value);
            bytes
        };
        prop_assert!(HistoryRecord::from_bytes(&damage(record.to_bytes().into())).ok().is_none_or(|read| read == record));
        if let Ok(read) = Lineage::from_bytes(&damage(record.lineage().to_bytes())) {
            let mut own = record.lineage().clone();
            prop_assert_eq!(own.has_diverged_from(&read), read.has_diverged_from(&own));
            prop_assert_eq!(own.common_point(&read), read.common_point(&own));
            own.learn(&read);
            prop_assert_eq!(Lineage::from_bytes(&own.to_bytes()), Ok(own));
        }
    }
}
