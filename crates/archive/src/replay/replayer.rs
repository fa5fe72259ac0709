//! Applies transactions to a fuzzy snapshot until the tree matches the state at a single zxid.

use zabra_storage::LoadedSnapshot;
use zabra_tree::{DigestCheck, NodeRef, Tree, ZOOKEEPER_PATH, node_digest};
use zabra_types::{WallTime, Zxid};

use super::source::{Entry, ReplayError};

/// The result of a replay: a data tree that reflects exactly the transactions up to its last zxid.
#[derive(Debug)]
pub struct Replayed {
    /// The tree.
    pub tree: Tree,
    /// The time of the last transaction, if any was applied to the snapshot.
    pub last_write: Option<WallTime>,
    /// The requested time, if the source ends before it. The source may then lack writes up to that time.
    pub unreached: Option<WallTime>,
    /// Anomalies that the operator should know about.
    pub warnings: Vec<String>,
}

/// A snapshot to which transactions are being applied.
#[derive(Debug)]
pub struct Replayer {
    tree: Tree,
    /// The last zxid that the snapshot may reflect. Snapshots of ZooKeeper 3.5 and older do not record it.
    end: Option<Zxid>,
    last_write: Option<WallTime>,
    first_mismatch: Option<Zxid>,
    /// The recorded digest minus the tree's, at the last transaction that had a digest.
    digest_difference: u64,
}

impl Replayer {
    /// Creates a replayer that starts from the snapshot `base`.
    pub fn new(base: LoadedSnapshot) -> Self {
        Self {
            end: fuzzy_end(&base),
            tree: base.tree,
            last_write: None,
            first_mismatch: None,
            digest_difference: 0,
        }
    }

    /// Returns the earliest zxid that can be rebuilt exactly from this fuzzy snapshot.
    pub fn exact_from(&self) -> Zxid {
        self.end.unwrap_or(self.tree.last_zxid())
    }

    /// Returns the zxid of the last transaction applied.
    pub fn last_zxid(&self) -> Zxid {
        self.tree.last_zxid()
    }

    /// Applies the next transaction.
    ///
    /// # Errors
    /// Fails if the transaction cannot be decoded.
    pub fn apply(&mut self, entry: Entry<'_>) -> Result<(), ReplayError> {
        let (header, txn, digest) = entry.decode()?;
        self.tree.apply(&header, &txn, &mut ());
        self.last_write = Some(header.time);
        if header.zxid > self.exact_from() {
            match self.tree.check_digest(header.zxid, digest) {
                DigestCheck::Mismatch { expected, actual } => {
                    self.first_mismatch.get_or_insert(header.zxid);
                    self.digest_difference = expected.wrapping_sub(actual);
                }
                DigestCheck::Match => self.digest_difference = 0,
                DigestCheck::Skipped => {}
            }
        }
        Ok(())
    }

    /// Returns the tree.
    ///
    /// # Errors
    /// Fails if the snapshot reflects transactions that have not been applied.
    pub fn finish(self) -> Result<Replayed, ReplayError> {
        let last = self.tree.last_zxid();
        let end = self.end.unwrap_or_else(|| newest_zxid(&self.tree));
        if end > last {
            return Err(ReplayError::Uncovered { last, end });
        }
        let mismatch = self.first_mismatch.and_then(|zxid| {
            let differences = charset_differences(&self.tree);
            let advice = match differences {
                _ if differences.contains(&self.digest_difference) && self.digest_difference != 0 => return None,
                [0, 0] if self.digest_difference != 0 => "",
                _ => ". The warning is harmless if ZooKeeper wrote paths with non-ASCII characters while Java's default charset was not UTF-8",
            };
            Some(format!(
                "the data does not match the digest of transaction {zxid}, so this copy may differ from the leader's. Compare it \
                 with the data of another member{advice}"
            ))
        });
        Ok(Replayed {
            tree: self.tree,
            last_write: self.last_write,
            unreached: None,
            warnings: mismatch.into_iter().collect(),
        })
    }
}

/// Returns by how much the tree's digest changes if paths are encoded in ASCII and in ISO 8859-1. ZooKeeper
/// hashes paths in Java's default charset, which before Java 18 depends on the locale.
fn charset_differences(tree: &Tree) -> [u64; 2] {
    let mut differences = [0_u64; 2];
    walk(tree, "/", |path, node| {
        if !path.is_ascii() {
            for (difference, byte_max) in differences.iter_mut().zip([0x7f, 0xff]) {
                let encoded = path
                    .chars()
                    .map(|c| u8::try_from(c).ok().filter(|byte| *byte <= byte_max).unwrap_or(b'?'));
                // The digest covers the path followed directly by the data.
                let bytes: Vec<_> = encoded.chain(node.data().unwrap_or_default().iter().copied()).collect();
                let theirs = node_digest("", Some(&bytes), &node.persisted());
                *difference = difference.wrapping_add(theirs.into()).wrapping_sub(node.digest().into());
            }
        }
        path != ZOOKEEPER_PATH
    });
    differences
}

/// Returns the last zxid that a snapshot may reflect, if the snapshot records it.
pub(super) fn fuzzy_end(base: &LoadedSnapshot) -> Option<Zxid> {
    // The start of an epoch is not a transaction, so no log can reach it.
    let ends = [base.last_zxid, base.digest.map(|(zxid, _)| zxid)].into_iter().flatten();
    ends.map(|end| if end.counter() == 0 { base.zxid } else { end.max(base.zxid) }).max()
}

/// Returns the highest zxid in any Stat. The system znodes are left out, because servers change them without
/// transactions.
fn newest_zxid(tree: &Tree) -> Zxid {
    let mut newest = 0;
    walk(tree, "/", |path, node| {
        let stat = node.persisted();
        newest = newest.max(stat.mzxid).max(stat.pzxid);
        path != ZOOKEEPER_PATH
    });
    Zxid::from_raw(newest)
}

/// Visits the znodes of the subtree at `root`, parents before children and siblings in the order of their
/// names. `visit` returns whether to descend into a znode.
pub fn walk<'a>(tree: &'a Tree, root: &str, mut visit: impl FnMut(&str, NodeRef<'a>) -> bool) {
    let mut pending = vec![root.to_owned()];
    while let Some(path) = pending.pop() {
        let Some(node) = tree.get(&path).filter(|node| visit(&path, *node)) else { continue };
        let mut names: Vec<_> = node.children().collect();
        names.sort_unstable();
        pending.extend(names.iter().rev().map(|name| format!("{}/{name}", path.trim_end_matches('/'))));
    }
}
