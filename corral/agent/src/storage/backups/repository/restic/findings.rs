//! Collects the errors that `restic check` and `restic rebuild-index` print. restic 0.14 has no JSON form of them.

use std::collections::BTreeSet;

use super::failure::{RETRY, detail, is_damage};
use crate::storage::backups::repository::catalog::is_digest;

/// The number of digits with which restic names a tree.
const TREE_DIGITS: usize = 8;

/// The errors of one run of restic.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::storage::backups::repository) struct Findings {
    /// The packs that any message names. A failed request names a pack too, so this proves no damage.
    pub(in crate::storage::backups::repository) suspects: BTreeSet<String>,
    /// The packs that restic has read completely, and in which it found a damaged blob.
    pub(in crate::storage::backups::repository) invalid: BTreeSet<String>,
    /// The first digits of the ids of the trees that are damaged, or that need a blob which the index lacks.
    pub(in crate::storage::backups::repository) trees: BTreeSet<String>,
    /// The first message about a damaged index or snapshot, or about an index that does not match the packs.
    pub(in crate::storage::backups::repository) bad_file: Option<String>,
    /// Whether the check has run to its end despite its errors.
    pub(in crate::storage::backups::repository) is_complete: bool,
    /// The first message about a tree that restic could not reach, or whose id is truncated.
    pub(super) unchecked: Option<String>,
    /// The packs that were intact when restic read them a second time. restic still fails because of them.
    reread: BTreeSet<String>,
    /// Whether an index could not be loaded.
    lacks_index: bool,
    /// The tree that the following indented lines describe.
    tree: Option<String>,
}

impl Findings {
    /// Returns whether a failed check has read all its data, because no error stands for a pack that it skipped.
    pub(in crate::storage::backups::repository) fn has_read_all(&self) -> bool {
        self.is_complete && self.suspects == self.reread && !(self.trees.is_empty() && self.reread.is_empty())
    }

    pub(super) fn note(&mut self, line: &str) {
        if line.contains(RETRY) {
            return;
        } else if let Some(tree) = line.strip_prefix("error for tree ") {
            self.tree = Some(tree.trim_end_matches(':').into());
            return;
        } else if let Some(tree) = self.tree.as_ref().filter(|_| line.starts_with("  ")) {
            if is_damage(line) && !is_truncated(tree) {
                self.trees.insert(tree.clone());
            } else {
                self.unchecked.get_or_insert_with(|| detail(line.trim()));
            }
            return;
        }
        // restic stops at an index that it cannot load, and recent versions then print their usual last line.
        self.lacks_index |= line.contains("error loading index");
        self.is_complete |= line.contains("repository contains errors") && !self.lacks_index;
        let first_id = line.split(|it: char| !it.is_ascii_hexdigit()).find(|word| is_digest(word));
        let pack = first_id.filter(|_| line.to_lowercase().contains("pack"));
        self.suspects.extend(pack.map(Into::into));
        if line.contains("successful on second attempt") {
            self.reread.extend(pack.map(Into::into));
            return;
        }
        if line.contains(" errors: ") && !line.contains("download error") {
            self.invalid.extend(pack.map(Into::into));
        }
        let mismatches = [": does not exist", ": unexpected file size", "has different data in indexes"];
        if pack.is_some() && mismatches.iter().any(|sign| line.contains(sign))
            || line.contains("error loading index") && is_damage(line)
            || line.contains("<snapshot/") && line.contains("invalid data returned")
        {
            self.bad_file.get_or_insert_with(|| detail(line));
        }
    }
}

/// Returns whether `tree` is so short that it could also match the ids of intact trees.
fn is_truncated(tree: &str) -> bool {
    tree.len() < TREE_DIGITS && tree.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Reads `text` as the errors of restic. This is the entry point of the fuzz target.
///
/// # Panics
/// A finding has an id that is malformed or not in `text`, or a message has a control character.
#[cfg(feature = "testing")]
pub fn fuzz_restic_output(text: &str) {
    let mut findings = Findings::default();
    text.lines().for_each(|line| findings.note(line));
    // The id of a pack becomes a path in the repository.
    assert!(findings.suspects.iter().all(|id| is_digest(id) && text.contains(id)), "{findings:?}");
    assert!(
        findings.invalid.union(&findings.reread).all(|id| findings.suspects.contains(id)),
        "{findings:?}"
    );
    assert!(findings.trees.iter().all(|id| !is_truncated(id) && text.contains(id)), "{findings:?}");
    assert!(!findings.has_read_all() || text.contains("repository contains errors"));
    let problem = super::failure::explain(super::supervisor::End::Hopeless, text, &["/local"]);
    let mut messages = findings.bad_file.iter().chain(&findings.unchecked).chain([&problem.text]);
    assert!(messages.all(|message| !message.contains(char::is_control)), "{findings:?}");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Findings {
        let mut findings = Findings::default();
        text.replace("PACK", &"a".repeat(64))
            .replace("HASH", &"b".repeat(64))
            .lines()
            .for_each(|it| findings.note(it));
        findings
    }

    #[test]
    fn damaged_pack_is_named_in_the_messages_of_old_and_new_versions() {
        for (line, is_invalid) in [
            ("Pack ID does not match, want PACK, got HASH", false),
            ("pack PACK contains 1 errors: [unexpected pack id HASH]", true),
            ("pack PACK contains 1 errors: [partial download error: unexpected EOF]", false),
            ("reindexing pack file PACK with unexpected size 5 instead of 9", false),
        ] {
            let findings = parse(line);
            assert_eq!(findings.suspects, ["a".repeat(64)].into(), "{line}");
            assert_eq!(findings.invalid.len(), usize::from(is_invalid), "{line}");
        }
    }

    #[test]
    fn pack_that_is_intact_at_the_second_attempt_is_no_damage() {
        let reread =
            "check successful on second attempt, original error pack PACK contains 1 errors: [blob HASH]";
        let findings = parse(&format!("{reread}\nFatal: repository contains errors"));
        assert!(findings.invalid.is_empty() && findings.has_read_all());
        assert!(!parse(reread).has_read_all());
        let skipped = format!("{reread}\npack HASH failed to download\nFatal: repository contains errors");
        assert!(!parse(&skipped).has_read_all());
    }

    #[test]
    fn check_that_cannot_load_an_index_is_incomplete() {
        let findings = parse(
            "error: error loading index HASH: invalid data returned\nFatal: repository contains errors",
        );
        assert!(findings.bad_file.is_some() && !findings.is_complete);
    }

    #[test]
    fn network_failure_is_no_damage() {
        let findings = parse(
            "error for tree 0123abcd:\n  dial tcp 127.0.0.1:9: connection refused\n\
             error loading index HASH: dial tcp 127.0.0.1:9: connection refused\n\
             pack PACK failed to download: dial tcp 127.0.0.1:9: connection refused",
        );
        assert!(findings.trees.is_empty() && findings.invalid.is_empty() && findings.bad_file.is_none());
        assert!(findings.unchecked.is_some());
    }

    #[test]
    fn truncated_id_of_a_tree_marks_no_tree_as_damaged() {
        let of_tree = |id: &str| parse(&format!("error for tree {id}:\n  blob HASH not found in index"));
        assert_eq!(of_tree("0123abcd").trees, ["0123abcd".to_owned()].into());
        for findings in ["", "0123abc"].map(of_tree) {
            assert!(findings.trees.is_empty() && findings.unchecked.is_some(), "{findings:?}");
        }
    }
}
