//! Go's `sumdb/note` and `sumdb/tlog` packages accept our keys, checkpoints and proofs.

use std::fs;
use std::process::{Command, Output};

use super::proofs::growing_pieces;
use super::support::zxid;
use crate::{Proof, Subject};

const CHECKER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../testing/interop/tlog");

#[test]
#[ignore = "needs Go and the modules that .ci/install downloads"]
fn archive_checkpoints_and_proofs_pass_verification_by_the_go_sumdb_library() {
    let (site, server, checkpoints) = growing_pieces();
    let archive = site.open();
    let check = |proofs: &[Proof]| -> Output {
        let file = site.path("../proofs.json");
        fs::write(&file, proofs.iter().map(Proof::to_string).collect::<String>()).unwrap();
        let mut command = Command::new("go");
        command.args(["run", "."]).arg(server.key().to_string()).arg(site.path("../one.key")).arg(file);
        command.current_dir(CHECKER).output().expect("go should be on PATH")
    };

    let mut proofs: Vec<_> =
        (1..=21).map(|counter| archive.prove_inclusion(zxid(0, counter), None).unwrap()).collect();
    // Go has no proofs about the empty tree.
    for (at, old) in checkpoints.iter().enumerate().skip(1) {
        proofs.extend(checkpoints[at..].iter().map(|new| archive.prove_consistency(old, Some(new)).unwrap()));
    }
    let output = check(&proofs);
    assert_eq!(String::from_utf8_lossy(&output.stdout), "42 proofs hold\n", "{output:?}");

    let Subject::Inclusion { index, .. } = &mut proofs[0].subject else { panic!() };
    *index += 1;
    let output = check(&proofs);
    assert!(String::from_utf8_lossy(&output.stderr).contains("invalid transparency proof"), "{output:?}");
}
