//! Invariants that hold for an ensemble whenever no writes are in flight.

use std::time::Duration;

use zabra_testkit::{Ensemble, RawRequest, four_letter, try_eventually};

use crate::Failure;
use crate::client::{Client, expect};
use crate::release::{Feature, Release};
use crate::tree;

/// Credentials that can read every znode. Tests that create restricted znodes grant this user read access.
pub(crate) const READER: (&str, &[u8]) = ("digest", b"reader:secret");

const SESSION_TIMEOUT_MS: i32 = 30_000;

/// Checks that all servers have the same last zxid and the same tree, and that each reports exactly the
/// number of digest mismatches given by `known_mismatches`.
pub(crate) fn expect_agreement(
    ensemble: &Ensemble,
    name: impl Fn(u8) -> String,
    known_mismatches: impl Fn(u8) -> u64,
) -> Result<(), Failure> {
    let ids: Vec<u8> = ensemble.members().map(|member| member.id()).collect();
    try_eventually("the same zxid at all servers", || {
        let zxids: Option<Vec<String>> =
            ids.iter().map(|id| four_letter_value(ensemble, *id, "srvr", "Zxid")).collect();
        zxids.filter(|zxids| zxids.iter().all(|zxid| *zxid == zxids[0])).map(drop)
    })?;
    let mut trees = Vec::new();
    for member in ensemble.members() {
        let name = name(member.id());
        let mut client = Client::connect(member.server().addr(), &name, SESSION_TIMEOUT_MS)?;
        client.ok(&RawRequest::auth(READER.0, Some(READER.1)))?;
        trees.push((name, tree::read(&mut client)?));
        client.close()?;
    }
    let (first, others) = trees.split_first().ok_or("the ensemble has no servers")?;
    for other in others {
        tree::expect_same((&first.0, &first.1), (&other.0, &other.1))?;
    }
    for id in ids {
        let mismatches = digest_mismatches(ensemble, id)?;
        expect(mismatches == known_mismatches(id), || {
            format!("{mismatches} digest mismatches on {}", name(id))
        })?;
    }
    Ok(())
}

/// Returns a server's digest mismatch count, or 0 if its release has no digests.
pub(crate) fn digest_mismatches(ensemble: &Ensemble, id: u8) -> Result<u64, Failure> {
    let version =
        four_letter_value(ensemble, id, "mntr", "zk_version").ok_or("mntr did not report zk_version")?;
    if !Release::parse(&version)?.has(Feature::Digests) {
        return Ok(0);
    }
    let count = four_letter_value(ensemble, id, "mntr", "zk_digest_mismatches_count")
        .ok_or("mntr did not report the digest mismatch count")?;
    Ok(count.parse()?)
}

/// Returns the value of `key` in the output of a four-letter word.
fn four_letter_value(ensemble: &Ensemble, id: u8, word: &str, key: &str) -> Option<String> {
    let answer = four_letter(ensemble.server(id).addr(), word, Duration::from_secs(30)).ok()?;
    let value = |line: &str| {
        let rest = line.strip_prefix(key)?;
        rest.starts_with([':', '\t', ' ']).then(|| rest.trim_start_matches(':').trim().to_owned())
    };
    answer.lines().find_map(value)
}
