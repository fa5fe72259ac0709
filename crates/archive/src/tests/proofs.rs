//! Inclusion and consistency proofs, and the parsers' behaviour on bad input.

use std::fs;

use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use zabra_types::Zxid;

use super::retention::{expired, join};
use super::support::{Server, Site, five_pieces, zxid};
use crate::testing::fuzz;
use crate::{Checkpoint, Proof, Signer, Subject};

/// Returns an archive with pieces of 1 to 6 transactions, and the checkpoint after each piece.
pub(crate) fn growing_pieces() -> (Site, Server, Vec<Checkpoint>) {
    let site = Site::new();
    let mut server = site.server("one");
    server.begin();
    let mut checkpoints = vec![site.open().checkpoint().unwrap()];
    for count in 1..=6 {
        server.write_piece(count);
        checkpoints.push(site.open().checkpoint().unwrap());
    }
    server.stop();
    (site, server, checkpoints)
}

#[test]
fn proof_can_be_produced_for_every_archived_transaction_and_checkpoint() {
    let (site, mut server, checkpoints) = growing_pieces();
    let (archive, keys) = (site.open(), [server.key()]);
    for is_joined in [false, true] {
        if is_joined {
            join(&site, &mut server);
        }
        let step = if is_joined { 4 } else { 1 };
        for entry in site.entries(0, Zxid::ZERO).into_iter().step_by(step) {
            let proof: Proof =
                archive.prove_inclusion(entry.zxid, None).unwrap().to_string().parse().unwrap();
            proof.check(&keys).unwrap();
            assert_eq!(proof.entry(), Some(entry));
        }
        for (at, old) in checkpoints.iter().enumerate().step_by(step) {
            for new in &checkpoints[at..] {
                let proof: Proof =
                    archive.prove_consistency(old, Some(new)).unwrap().to_string().parse().unwrap();
                proof.check(&keys).unwrap();
            }
        }
    }
    archive.prove_inclusion(zxid(0, 3), Some(&checkpoints[2])).unwrap().check(&keys).unwrap();
    let error = archive.prove_inclusion(zxid(0, 4), Some(&checkpoints[2])).unwrap_err();
    assert!(error.to_string().contains("older than"), "{error}");
    assert!(archive.prove_consistency(&checkpoints[3], Some(&checkpoints[2])).is_err());
}

#[test]
fn inclusion_proof_fails_verification_if_it_was_altered_or_has_no_trusted_signature() {
    let (site, server) = five_pieces(|_, _| {});
    let mut proof = site.open().prove_inclusion(zxid(0, 5), None).unwrap();
    let stranger = Signer::generate("one").unwrap().verifier();
    assert!(proof.check(&[stranger]).unwrap_err().to_string().contains("not signed"));
    assert!(proof.check(&[]).is_err());

    let Subject::Inclusion { leaf, .. } = &mut proof.subject else { panic!("{proof}") };
    *leaf = [&leaf[..], b"x"].concat().into();
    assert!(proof.check(&[server.key()]).unwrap_err().to_string().contains("does not hold"));
}

#[test]
fn no_proof_is_produced_for_a_transaction_that_is_missing_or_has_expired_from_the_archive() {
    let (site, _) = expired();
    for absent in [Zxid::NONE, Zxid::ZERO, zxid(0, 3), zxid(0, 19), zxid(9, 1)] {
        let error = site.open().prove_inclusion(absent, None).unwrap_err();
        assert!(error.to_string().contains("has no transaction"), "{absent}: {error}");
    }
}

#[test]
fn proof_parsers_do_not_panic_on_mutated_input() {
    let (site, server) = five_pieces(|_, _| {});
    let (archive, piece) = (site.open(), fs::read(site.piece(2)).unwrap());
    let checkpoint = archive.checkpoint().unwrap();
    let header_len = u32::from_be_bytes(piece[4..8].try_into().unwrap()) as usize;
    let seeds = vec![
        piece[8..8 + header_len].to_vec(),
        piece,
        checkpoint.to_string().into_bytes(),
        archive.prove_inclusion(zxid(0, 5), None).unwrap().to_string().into_bytes(),
        archive.prove_consistency(&checkpoint, None).unwrap().to_string().into_bytes(),
        server.key().to_string().into_bytes(),
    ];
    let edits = prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..4);
    let inputs = (prop::sample::select(seeds), edits, any::<Option<prop::sample::Index>>());
    let result = TestRunner::deterministic().run(&inputs, |(mut bytes, edits, cut)| {
        let len = bytes.len();
        edits.into_iter().for_each(|(at, byte)| bytes[at.index(len)] = byte);
        fuzz(&bytes[..cut.map_or(len, |cut| cut.index(len))]);
        Ok(())
    });
    result.unwrap();
}
