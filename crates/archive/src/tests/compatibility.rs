//! A recorded archive of format 1, which every later version must read, verify and continue.
//!
//! The fixture covers log files concatenated into one object, a gap in the transactions, an encrypted log
//! file, an encrypted base snapshot, expired log files and two timelines. Its keys are used only for this
//! fixture. Never regenerate it; when the format changes, add a new fixture instead.

use std::fs;
use std::path::Path;

use zabra_types::Epoch;

use super::support::{Site, copy_dir, zxid};
use crate::{Identities, Proof, VerifyOptions};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/format-1");
const SECOND_TIMELINE: u32 = 65_536;

fn read(name: &str) -> String {
    fs::read_to_string(Path::new(FIXTURE).join(name)).unwrap()
}

fn recorded() -> Site {
    let mut site = Site::new();
    copy_dir(&Path::new(FIXTURE).join("archive"), &site.path(""));
    site.identities = Identities::parse(&read("identity.txt")).unwrap();
    site
}

#[test]
fn recorded_format_1_archive_can_be_verified_and_read() {
    let site = recorded();
    let trusted = vec![read("signer.pub").trim().parse().unwrap()];
    let options = VerifyOptions { trusted, since: vec![read("checkpoint.txt").parse().unwrap()] };
    let report = site.verify(&options);
    assert_eq!(report.findings, []);
    let counts: Vec<_> =
        report.timelines.iter().map(|line| (line.transactions, line.digests, line.bases)).collect();
    assert_eq!(counts, [(9, 6, 2), (3, 3, 1)]);
    assert_eq!(report.timelines[0].gaps, [(zxid(0, 18), zxid(0, 20))]);

    let entry = site.entries(0, zxid(0, 21)).remove(0);
    assert_eq!(entry.actor.as_ref().unwrap().identities, ["digest:user1"]);
    let proof: Proof = read("proof.json").parse().unwrap();
    proof.check(&options.trusted).unwrap();
    assert_eq!(proof.entry(), Some(entry));
    assert_eq!(site.open().prove_inclusion(zxid(0, 22), None).unwrap(), proof);
}

#[test]
fn archiver_can_append_to_a_recorded_format_1_archive() {
    let site = recorded();
    let mut server = site.server("successor");
    (server.options.retention, server.options.ends_encryption) = (None, true);
    server.source.replace(super::archiver::restored_tree(Epoch::new(0)));
    server.replicate(&site.entries(SECOND_TIMELINE, zxid(SECOND_TIMELINE, 1)));
    server.write_piece(2);
    server.stop();
    assert_eq!(site.assert_intact().timelines[1].transactions, 5);
}
