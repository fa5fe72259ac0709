//! Tests of taking new base snapshots, combining log pieces and deleting expired data.

use std::fs;
use std::time::Duration;

use zabra_testkit::eventually;
use zabra_types::{Epoch, Zxid};

use super::archiver::restored_tree;
use super::support::{Server, Site, encrypt, five_pieces, zxid};
use crate::{Error, VerifyOptions};

/// Starts the server so that it combines log pieces immediately, and waits until the archived log consists of
/// two objects.
pub(crate) fn join(site: &Site, server: &mut Server) {
    let usual = std::mem::replace(&mut server.options.join_interval, Duration::from_millis(10));
    server.start();
    eventually("the pieces are joined", || site.files("0000000000/log").len() == 2);
    server.stop();
    server.options.join_interval = usual;
}

/// Runs the server until it has uploaded a base snapshot of its current data tree.
pub(crate) fn send_base(server: &mut Server) {
    let usual = std::mem::replace(&mut server.options.base_interval, Duration::ZERO);
    server.start();
    server.wait("there is a new base", |status| status.bases == 1);
    server.stop();
    server.options.base_interval = usual;
}

/// Returns an archive with a base at zxid 15, whose pieces before zxid 13 have expired.
pub(crate) fn expired() -> (Site, Server) {
    let (site, mut server) = five_pieces(|_, _| {});
    send_base(&mut server);
    server.options.retention = Some(Duration::ZERO);
    server.write_piece(3);
    eventually("the old pieces are deleted", || site.files("0000000000/log").len() == 2);
    server.stop();
    (site, server)
}

#[test]
fn merging_archived_log_files_preserves_their_contents_and_needs_no_private_key() {
    let (site, mut server) = five_pieces(encrypt);
    let (entries, checkpoint) = (site.entries(0, Zxid::ZERO), site.open().checkpoint().unwrap());
    let second = fs::read(site.piece(2)).unwrap();
    join(&site, &mut server);
    for after in [0, 4, 12] {
        assert_eq!(site.entries(0, zxid(0, after)), entries[after as usize..]);
    }
    assert_eq!(site.open().checkpoint().unwrap(), checkpoint);

    // An interrupted join leaves pieces that readers skip and the next pass deletes.
    fs::write(site.piece(2), second).unwrap();
    assert_eq!(site.assert_intact().timelines[0].transactions, 15);
    join(&site, &mut server);
}

#[test]
fn archive_reader_continues_when_log_files_are_merged_during_the_read() {
    let (site, mut server) = five_pieces(|_, _| {});
    let entries = site.open().entries(Epoch::new(0), zxid(0, 4), None).unwrap();
    join(&site, &mut server);
    assert!(entries.map(|entry| entry.unwrap().zxid.counter()).eq(5..=15));
}

#[test]
fn new_base_snapshot_is_archived_when_the_log_grows_larger_than_the_data_tree() {
    let site = Site::new();
    let mut server = site.server("one");
    (server.options.base_spacing, server.options.base_log_len) = (Duration::ZERO, 0);
    server.begin();
    server.write(100);
    server.wait("there is a second base", |status| status.bases >= 2);
    server.stop();
    assert_eq!(site.assert_intact().timelines[0].digests, 100);
}

#[test]
fn retention_keeps_the_last_snapshot_before_the_cutoff_and_the_log_after_it() {
    let (site, server) = expired();
    let timeline = site.open().timelines().unwrap().remove(0);
    assert_eq!(timeline.bases.iter().map(|base| base.zxid).collect::<Vec<_>>(), [zxid(0, 15)]);
    assert_eq!((timeline.spans[0].after, timeline.spans[0].last), (zxid(0, 12), zxid(0, 18)));
    assert_eq!(site.files("0000000000/base").len(), 2);
    assert!(matches!(
        site.open().entries(Epoch::new(0), Zxid::ZERO, None).unwrap().next(),
        Some(Err(Error::Gap { .. }))
    ));
    let report = site.verify(&VerifyOptions { trusted: vec![server.key()], since: Vec::new() });
    assert_eq!((report.findings, report.restorable), (Vec::new(), Some(zxid(0, 18))));
    site.open().prove_inclusion(zxid(0, 16), None).unwrap().check(&[server.key()]).unwrap();
}

#[test]
fn archive_retention_does_not_rely_on_a_damaged_base_snapshot() {
    let (site, mut server) = five_pieces(|_, _| {});
    send_base(&mut server);
    fs::write(&site.files("0000000000/base")[2], "damage").unwrap();
    server.options.retention = Some(Duration::ZERO);
    server.start();
    let status = server.wait("the damage is reported", |status| status.error.is_some());
    assert!(status.error.unwrap().contains("signed hash"));
    assert_eq!((site.files("0000000000/log").len(), site.files("0000000000/base").len()), (6, 4));
}

#[test]
fn old_archive_timeline_is_deleted_once_its_successor_has_a_snapshot_older_than_the_retention_period() {
    let (site, mut server) = five_pieces(|_, _| {});
    server.source.replace(restored_tree(Epoch::new(0)));
    server.options.retention = Some(Duration::ZERO);
    server.begin();
    eventually("the old log is deleted", || site.files("0000000000/log").is_empty());
    let timelines = site.open().timelines().unwrap();
    assert_eq!((timelines[0].spans.len(), timelines[0].bytes, timelines[1].bases.len()), (0, 0, 1));
    site.assert_intact();
}

#[test]
fn old_archive_timeline_is_kept_if_the_only_snapshot_of_its_successor_is_damaged() {
    let (site, mut server) = five_pieces(|_, _| {});
    server.source.replace(restored_tree(Epoch::new(0)));
    server.begin();
    server.stop();
    fs::write(&site.files("0000065536/base")[0], "damage").unwrap();
    server.options.retention = Some(Duration::ZERO);
    server.start();
    let status = server.wait("the damage is reported", |status| status.error.is_some());
    assert!(status.error.unwrap().contains("signed hash"));
    assert_eq!((site.files("0000000000/log").len(), site.files("0000000000/base").len()), (6, 2));
}
