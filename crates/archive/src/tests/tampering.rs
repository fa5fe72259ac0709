//! Tests that archive verification reports the first zxid that was altered, dropped or reordered.

use std::fs;
use std::path::Path;

use zabra_types::{Epoch, Zxid};

use super::retention::{expired, join, send_base};
use super::support::{Server, Site, encrypt, five_pieces, zxid};
use crate::testing::MemorySource;
use crate::{Checkpoint, Entry, Identities, VerifyOptions};

fn trusting(server: &Server, since: &[Checkpoint]) -> VerifyOptions {
    VerifyOptions { trusted: vec![server.key()], since: since.to_vec() }
}

/// Asserts that there is exactly one finding, with this zxid and text.
#[track_caller]
fn assert_finds(site: &Site, options: &VerifyOptions, first_bad: Option<u32>, text: &str) {
    let findings = site.verify(options).findings;
    assert!(findings.len() == 1 && findings[0].problem.contains(text), "{findings:#?}");
    assert_eq!(findings[0].first_bad_zxid, first_bad.map(|counter| zxid(0, counter)), "{findings:#?}");
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

fn flip_last_byte(path: &Path) {
    edit(path, |bytes| *bytes.last_mut().unwrap() ^= 1);
}

/// Deletes the log pieces from `number` onwards, and makes the server called `name` archive different
/// transactions in their place.
fn rewrite(site: &Site, number: u64, name: &str) {
    (number..=5).for_each(|number| fs::remove_file(site.piece(number)).unwrap());
    let mut forger = site.server(name);
    forger.replicate(&site.entries(0, Zxid::ZERO));
    (number..=5).for_each(|_| drop(forger.write_piece(3)));
    forger.stop();
}

#[test]
fn verification_detects_a_change_to_any_field_of_an_archived_log_file() {
    let site = Site::new();
    let mut server = site.server("one");
    server.begin();
    server.write_piece(1);
    server.write_piece(1);
    server.stop();
    let original = fs::read(site.piece(2)).unwrap();
    // No field is shorter than four bytes.
    for at in (0..original.len()).step_by(4) {
        let mut altered = original.clone();
        altered[at] ^= 1 << (at / 4 % 8);
        fs::write(site.piece(2), altered).unwrap();
        assert_finds(&site, &trusting(&server, &[]), Some(2), "log/000000000002");
    }
}

#[test]
fn verification_detects_missing_swapped_repeated_and_truncated_log_files_without_the_private_key() {
    let (original, server) = five_pieces(encrypt);
    type Tamper = fn(&Site);
    let cases: [(Tamper, u32, &str); 8] = [
        (|site| flip_last_byte(&site.piece(3)), 7, "signed hash"),
        (|site| fs::remove_file(site.piece(3)).unwrap(), 7, "piece 3 is missing"),
        (|site| edit(&site.piece(3), |bytes| bytes.truncate(bytes.len() - 1)), 7, "truncated"),
        (|site| edit(&site.piece(3), Vec::clear), 7, "does not start like"),
        (|site| edit(&site.piece(3), |bytes| bytes.extend_from_within(..)), 7, "data after"),
        (|site| drop(fs::copy(site.piece(2), site.piece(3))), 7, "holds piece 2 in place of piece 3"),
        (|site| drop(fs::copy(site.piece(5), site.piece(6))), 16, "holds piece 5 in place of piece 6"),
        (
            |site| {
                for (from, to) in [(2, 9), (4, 2), (9, 4)] {
                    zabra_system::file::rename(site.piece(from), site.piece(to)).unwrap();
                }
            },
            4,
            "holds piece 4 in place of piece 2",
        ),
    ];
    for (tamper, first_bad, text) in cases {
        let mut site = original.copy();
        tamper(&site);
        assert_finds(&site, &trusting(&server, &[]), Some(first_bad), text);
        site.identities = Identities::default();
        assert_finds(&site, &trusting(&server, &[]), Some(first_bad), text);
    }
}

#[test]
fn verification_locates_damage_inside_a_combined_log_object() {
    let (site, mut server) = five_pieces(|_, _| {});
    join(&site, &mut server);
    flip_last_byte(&site.files("0000000000/log")[0]);
    assert_finds(&site, &trusting(&server, &[]), Some(10), "signed hash");
    assert_eq!(site.verify(&trusting(&server, &[])).restorable, Some(zxid(0, 9)));
}

#[test]
fn archived_transactions_after_a_damaged_log_file_can_still_be_read() {
    let (site, _) = five_pieces(|_, _| {});
    edit(&site.piece(3), Vec::clear);
    assert_eq!(site.entries(0, zxid(0, 9)).len(), 6);
    let entries = site.open().entries(Epoch::new(0), zxid(0, 3), None).unwrap();
    assert_eq!(entries.map(|entry| entry.is_ok()).collect::<Vec<_>>(), [true, true, true, false]);
}

#[test]
fn server_archives_transactions_again_after_the_damaged_last_archive_file_is_deleted() {
    let (site, mut server) = five_pieces(|_, _| {});
    let entries = site.entries(0, Zxid::ZERO);
    edit(&site.piece(5), Vec::clear);
    server.start();
    server.wait("it fails", |status| {
        status.error.as_ref().is_some_and(|text| text.contains("000005 is damaged"))
    });
    fs::remove_file(site.piece(5)).unwrap();
    server.wait_archived();
    assert_eq!(site.entries(0, Zxid::ZERO), entries);
}

#[test]
fn verification_reports_a_deleted_first_log_file_as_missing_instead_of_expired() {
    let (site, server) = five_pieces(|_, _| {});
    fs::remove_file(site.piece(0)).unwrap();
    assert_finds(&site, &trusting(&server, &[]), None, "piece 0 is missing");

    let (site, server) = expired();
    fs::remove_file(site.piece(5)).unwrap();
    assert_finds(&site, &trusting(&server, &[]), None, "piece 5 is missing");
    let record = &site.files("0000000000/expired")[0];
    zabra_system::file::rename(record, record.with_file_name("000000000006")).unwrap();
    assert_finds(&site, &trusting(&server, &[]), None, "does not match its signature");
}

#[test]
fn truncation_of_the_archived_log_is_detected_using_an_earlier_checkpoint() {
    let (site, server) = five_pieces(|_, _| {});
    let since = [site.open().checkpoint().unwrap()];
    assert_eq!(site.verify(&trusting(&server, &since)).findings, []);
    (4..=5).for_each(|number| fs::remove_file(site.piece(number)).unwrap());
    site.assert_intact();
    assert_finds(&site, &trusting(&server, &since), Some(10), "truncated");
    fs::remove_dir_all(site.path("0000000000")).unwrap();
    assert_finds(&site, &trusting(&server, &since), None, "truncated");
}

#[test]
fn verification_detects_archived_log_files_signed_by_another_key() {
    let (site, server) = five_pieces(|_, _| {});
    rewrite(&site, 3, "forger");
    assert_eq!(site.assert_intact().signers.len(), 2);
    assert_finds(&site, &trusting(&server, &[]), Some(7), "not trusted: forger+");
}

#[test]
fn earlier_checkpoint_reveals_that_the_log_was_rewritten_even_if_the_server_key_signed_it() {
    let (site, server) = five_pieces(|_, _| {});
    let (fourth, fifth) = (fs::read(site.piece(4)).unwrap(), site.open().checkpoint().unwrap());
    rewrite(&site, 3, "one");
    assert_eq!(site.verify(&trusting(&server, &[])).findings, []);
    assert_finds(&site, &trusting(&server, std::slice::from_ref(&fifth)), Some(1), "rewritten");
    assert!(site.open().prove_consistency(&fifth, None).is_err());

    // Put the original log file 4 back. Verification must report that it does not continue the forged file 3.
    fs::write(site.piece(4), fourth).unwrap();
    assert_finds(&site, &trusting(&server, &[]), Some(10), "does not continue");
}

#[test]
fn verification_detects_log_files_and_checkpoints_that_belong_to_another_archive() {
    let ((site, _), (other, _)) = (five_pieces(|_, _| {}), five_pieces(|_, _| {}));
    let since = vec![other.open().checkpoint().unwrap()];
    assert_finds(&site, &VerifyOptions { trusted: Vec::new(), since }, None, "another archive");
    fs::copy(other.piece(2), site.piece(2)).unwrap();
    assert_finds(&site, &VerifyOptions::default(), Some(4), "another archive");
}

#[test]
fn verification_detects_changes_to_snapshots_and_timeline_files() {
    let (original, server) = five_pieces(|_, _| {});
    let options = trusting(&server, &[]);
    let replace = |path: &Path, old: &str, new: &str| {
        fs::write(path, fs::read_to_string(path).unwrap().replace(old, new)).unwrap();
    };
    let site = original.copy();
    flip_last_byte(&site.files("0000000000/base")[0]);
    assert_finds(&site, &options, None, "signed hash");
    assert_eq!(site.verify(&options).restorable, None);

    let site = original.copy();
    replace(&site.files("0000000000/base")[1], r#""zxid":"0x0""#, r#""zxid":"0x1""#);
    assert_finds(&site, &options, None, "does not match its signature");

    let site = original.copy();
    replace(&site.path("0000000000/timeline.json"), "archiving", "nothing");
    assert_finds(&site, &options, None, "timeline.json is damaged");
}

#[test]
fn verification_reports_the_transaction_with_a_wrong_digest() {
    let (site, mut server) = five_pieces(|_, _| {});
    server.write(1);
    // This transaction was prepared against another tree.
    let stray: Entry = MemorySource::new().set(zxid(0, 17), "/stray", b"", None);
    server.replicate(&[stray]);
    server.write_piece(1);
    assert_finds(&site, &trusting(&server, &[]), Some(17), "its digest is");
    assert_eq!(site.verify(&trusting(&server, &[])).timelines[0].transactions, 18);
}

#[test]
fn verification_detects_a_base_snapshot_that_contradicts_the_log() {
    let (site, mut server) = five_pieces(|_, _| {});
    // The server's tree has silently lost its contents.
    server.source = MemorySource::new().into();
    server.replicate(&site.entries(0, zxid(0, 14)));
    send_base(&mut server);
    assert_finds(&site, &trusting(&server, &[]), Some(15), "differs from the tree");
}
