//! The tree digest: a sum over all nodes that servers compare to detect divergence.

use crate::ZOOKEEPER_PATH;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use crc32fast::Hasher;
use once_cell::race::OnceBox;
use zabra_proto::TxnDigest;
use zabra_types::{StatPersisted, Zxid};

/// The number of past digests kept in memory.
const HISTORY_LEN: usize = 1024;
/// The number of transactions between entries in the history of tree digests. A digest is saved after each
/// transaction whose zxid is a multiple of this value.
const HISTORY_INTERVAL: i64 = 128;

/// The size limit in bytes up to which a znode's path, data and Stat are copied into one buffer before
/// hashing. For small znodes, one checksum update takes half the time of three.
const CONCAT_LEN_MAX: usize = 256;
const STAT_LEN: usize = 60;

/// Computes a node's contribution to the tree digest. Returns 0 for nodes below `/zookeeper/`, which may
/// differ between servers.
///
/// Covers the path, the data and the stored Stat, which includes the ACL version but not the ACL itself.
/// Mirrors `DigestCalculator.calculateDigest`. The root may be given as `/` or as the empty path.
pub fn node_digest(path: &str, data: Option<&[u8]>, stat: &StatPersisted) -> u32 {
    if !is_in_digest(path) {
        return 0;
    }
    let (path, data) = (if path == "/" { "" } else { path }.as_bytes(), data.unwrap_or_default());
    let (data_at, stat_at) = (path.len(), path.len() + data.len());
    let mut short = [0; CONCAT_LEN_MAX];
    let Some(all) = short.get_mut(..stat_at + STAT_LEN) else { return digest_of_pieces(path, data, stat) };
    all[..data_at].copy_from_slice(path);
    all[data_at..stat_at].copy_from_slice(data);
    all[stat_at..].copy_from_slice(&stat_bytes(stat));
    let mut crc = new_hasher();
    crc.update(all);
    crc.finalize()
}

/// Computes a [`node_digest`] from a path that is already encoded.
#[inline]
pub(crate) fn digest_of_pieces(path: &[u8], data: &[u8], stat: &StatPersisted) -> u32 {
    let mut crc = new_hasher();
    crc.update(path);
    crc.update(data);
    crc.update(&stat_bytes(stat));
    crc.finalize()
}

/// Copies an unused hasher, because `Hasher::new` checks the CPU's features on every call.
#[inline]
fn new_hasher() -> Hasher {
    static UNUSED: OnceBox<Hasher> = OnceBox::new();
    UNUSED.get_or_init(Box::default).clone()
}

/// The Stat fields that change without the node's data: when a child is created or deleted, or the ACL is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counters {
    /// The zxid of the last creation or deletion of a child.
    pub pzxid: i64,
    /// The number of children created so far.
    pub cversion: i32,
    /// The number of changes to the ACL.
    pub aversion: i32,
}

impl Counters {
    /// Copies the fields from a Stat.
    #[inline]
    pub const fn of(stat: &StatPersisted) -> Self {
        Self { pzxid: stat.pzxid, cversion: stat.cversion, aversion: stat.aversion }
    }

    /// Returns the values of a node that transaction `czxid` has just created.
    #[inline]
    pub(crate) const fn initial(czxid: i64) -> Self {
        Self { pzxid: czxid, cversion: 0, aversion: 0 }
    }
}

/// Updates a [`node_digest`] after a change to only the node's [`Counters`]. This avoids rehashing a parent's
/// path and data each time a child is created or deleted.
///
/// A CRC is linear: for two inputs of equal length, the XOR of their CRCs is the CRC of their XOR (computed
/// without initial or final inversion). That is in turn the XOR of one value per byte, which depends only on
/// the byte and its distance from the end.
pub fn digest_after_counter_change(path: &str, digest: u32, before: Counters, after: Counters) -> u32 {
    static PZXID: [[u32; 256]; 8] = byte_effects(16);
    static CVERSION: [[u32; 256]; 4] = byte_effects(44);
    static AVERSION: [[u32; 256]; 4] = byte_effects(48);
    fn effect<const N: usize>(effects: &[[u32; 256]; N], difference: [u8; N]) -> u32 {
        effects.iter().zip(difference).fold(0, |sum, (of_byte, byte)| sum ^ of_byte[usize::from(byte)])
    }
    if !is_in_digest(path) {
        return 0;
    }
    digest
        ^ effect(&PZXID, (before.pzxid ^ after.pzxid).to_be_bytes())
        ^ effect(&CVERSION, (before.cversion ^ after.cversion).to_be_bytes())
        ^ effect(&AVERSION, (before.aversion ^ after.aversion).to_be_bytes())
}

/// Computes, for each of the `N` bytes at `offset` in [`stat_bytes`], how flipping bits in it changes the CRC.
const fn byte_effects<const N: usize>(offset: usize) -> [[u32; 256]; N] {
    const POLYNOMIAL: u32 = 0xEDB8_8320;
    let mut effects = [[0; 256]; N];
    let mut byte = 0;
    while byte < 256 {
        // Shift the byte through the CRC register, recording its effect at each distance from the end.
        let (mut crc, mut at) = (byte as u32, STAT_LEN);
        while at > offset {
            at -= 1;
            let mut bit = 0;
            while bit < 8 {
                crc = (crc >> 1) ^ ((crc & 1) * POLYNOMIAL);
                bit += 1;
            }
            if at < offset + N {
                effects[at - offset][byte] = crc;
            }
        }
        byte += 1;
    }
    effects
}

/// Returns whether the node at `path` is included in the digest.
#[inline]
pub(crate) fn is_in_digest(path: &str) -> bool {
    !path.strip_prefix(ZOOKEEPER_PATH).is_some_and(|rest| rest.starts_with('/'))
}

#[inline]
fn stat_bytes(stat: &StatPersisted) -> [u8; STAT_LEN] {
    let mut bytes = [0; STAT_LEN];
    bytes[0..8].copy_from_slice(&stat.czxid.to_be_bytes());
    bytes[8..16].copy_from_slice(&stat.mzxid.to_be_bytes());
    // The field order differs from snapshots, where pzxid comes last.
    bytes[16..24].copy_from_slice(&stat.pzxid.to_be_bytes());
    bytes[24..32].copy_from_slice(&stat.ctime.to_be_bytes());
    bytes[32..40].copy_from_slice(&stat.mtime.to_be_bytes());
    bytes[40..44].copy_from_slice(&stat.version.to_be_bytes());
    bytes[44..48].copy_from_slice(&stat.cversion.to_be_bytes());
    bytes[48..52].copy_from_slice(&stat.aversion.to_be_bytes());
    bytes[52..60].copy_from_slice(&stat.ephemeral_owner.to_be_bytes());
    bytes
}

/// A node's digest before and after a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DigestChange {
    /// The digest before the transaction, or 0 if the node did not exist.
    pub before: u32,
    /// The digest after the transaction.
    pub after: u32,
}

/// The digest of the tree right after a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DigestRecord {
    /// The transaction's zxid.
    pub zxid: Zxid,
    /// The tree digest after the transaction.
    pub digest: u64,
}

/// The result of comparing a transaction's digest with the tree's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestCheck {
    /// No comparison was made: digests are disabled, the transaction has no digest or uses another algorithm,
    /// or log replay has not yet caught up with the fuzzy snapshot that the tree was loaded from.
    Skipped,
    /// The digests are equal, with paths encoded in UTF-8, US-ASCII or ISO 8859-1.
    Match,
    /// The digests differ: this replica has diverged from the server that created the transaction.
    Mismatch {
        /// The digest that the tree should have, as recorded in the transaction or in the snapshot that the
        /// tree was loaded from.
        expected: u64,
        /// The tree's digest.
        actual: u64,
    },
}

/// The verification state of the digest in the snapshot that a tree was loaded from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotDigest {
    /// The snapshot had no digest, or none that applies to this tree.
    None,
    /// The snapshot's digest has not been checked yet. It will be compared with the tree's once log replay
    /// reaches the zxid in this record. Until then the tree may be inconsistent, so no digests are compared.
    Pending(DigestRecord),
    /// The snapshot's digest has been compared with the tree's, with this result.
    Compared(DigestCheck),
    /// The snapshot's digest could not be checked, because it was computed at this zxid and log replay never
    /// applied that transaction.
    Missed(Zxid),
}

/// For US-ASCII and ISO 8859-1, the digest with paths in that charset minus the digest with paths in UTF-8.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CharsetOffsets(pub(crate) [u64; 2]);

/// The current tree digest, its history and its verification state.
#[derive(Debug)]
pub(crate) struct Digests {
    enabled: bool,
    sum: u64,
    pub(crate) charsets: CharsetOffsets,
    last: Option<DigestRecord>,
    history: VecDeque<DigestRecord>,
    snapshot: SnapshotDigest,
    /// Whether the tree is fuzzy: it may already contain effects of transactions that have not been applied
    /// yet.
    is_ahead: bool,
}

impl Digests {
    pub(crate) fn new(enabled: bool) -> Self {
        let (snapshot, charsets) = (SnapshotDigest::None, CharsetOffsets::default());
        Self { enabled, sum: 0, charsets, last: None, history: VecDeque::new(), snapshot, is_ahead: false }
    }

    #[inline]
    pub(crate) fn enabled(&self) -> bool {
        self.enabled
    }

    #[inline]
    pub(crate) fn sum(&self) -> u64 {
        self.sum
    }

    /// Returns whether the sum describes the state after exactly the transactions that have been applied.
    pub(crate) fn is_comparable(&self) -> bool {
        self.enabled && !self.is_ahead && !matches!(self.snapshot, SnapshotDigest::Pending(_))
    }

    pub(crate) fn last(&self) -> Option<DigestRecord> {
        self.last
    }

    pub(crate) fn history(&self) -> impl ExactSizeIterator<Item = DigestRecord> {
        self.history.iter().copied()
    }

    pub(crate) fn snapshot(&self) -> SnapshotDigest {
        self.snapshot
    }

    /// Replaces one node's contribution to the sum.
    #[inline]
    pub(crate) fn replace(&mut self, old: u32, new: u32) {
        self.sum = self.sum.wrapping_sub(u64::from(old)).wrapping_add(u64::from(new));
    }

    /// Prepares to verify the digest of a snapshot that has just been loaded. The snapshot contains all
    /// transactions up to `last_zxid`. `found` is the digest stored in the snapshot, if any, and the zxid at
    /// which it was computed.
    pub(crate) fn loaded(&mut self, last_zxid: Zxid, found: Option<(Zxid, TxnDigest)>) {
        let Some((zxid, digest)) = found.filter(|_| self.enabled) else { return };
        // The snapshot's digest may be older than its zxid, because a newly elected leader names snapshots
        // after its new epoch. The tree is not fuzzy in that case, so skip the check.
        if zxid <= Zxid::ZERO || zxid < last_zxid || digest.version != TxnDigest::VERSION {
            return;
        }
        self.snapshot = SnapshotDigest::Pending(DigestRecord { zxid, digest: digest.digest });
        self.compare_snapshot(last_zxid);
    }

    /// Clears the digest history, and records the current tree digest as the digest at `zxid`.
    pub(crate) fn restart_at(&mut self, zxid: Zxid) {
        *self = Self { sum: self.sum, charsets: self.charsets, ..Self::new(self.enabled) };
        self.applied(zxid);
    }

    pub(crate) fn set_ahead(&mut self, is_ahead: bool) {
        self.is_ahead = is_ahead;
    }

    /// Records that a transaction has been fully applied.
    #[inline]
    pub(crate) fn applied(&mut self, zxid: Zxid) {
        if !self.enabled {
            return;
        }
        if let SnapshotDigest::Pending(_) = self.snapshot {
            self.compare_snapshot(zxid);
            return;
        }
        let record = DigestRecord { zxid, digest: self.sum };
        self.last = Some(record);
        if !self.is_ahead && zxid.raw() % HISTORY_INTERVAL == 0 {
            if self.history.len() == HISTORY_LEN {
                self.history.pop_front();
            }
            self.history.push_back(record);
        }
    }

    fn compare_snapshot(&mut self, zxid: Zxid) {
        let SnapshotDigest::Pending(expected) = self.snapshot else { return };
        if zxid == expected.zxid {
            self.snapshot = SnapshotDigest::Compared(self.compare(expected.digest));
        } else if zxid > expected.zxid {
            self.snapshot = SnapshotDigest::Missed(expected.zxid);
        }
    }

    /// Compares the tree digest with the digest in the transaction that was just applied.
    #[inline]
    pub(crate) fn check(&self, found: Option<TxnDigest>) -> DigestCheck {
        match found {
            Some(digest)
                if self.enabled
                    && !self.is_ahead
                    && digest.version == TxnDigest::VERSION
                    && !matches!(self.snapshot, SnapshotDigest::Pending(_)) =>
            {
                self.compare(digest.digest)
            }
            _ => DigestCheck::Skipped,
        }
    }

    #[inline]
    fn compare(&self, expected: u64) -> DigestCheck {
        if expected == self.sum || self.charsets.0.contains(&expected.wrapping_sub(self.sum)) {
            DigestCheck::Match
        } else {
            DigestCheck::Mismatch { expected, actual: self.sum }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::String;
    use alloc::vec::Vec;
    use proptest::prelude::*;

    prop_compose! {
        fn stats()(longs in any::<[i64; 6]>(), ints in any::<[i32; 3]>()) -> StatPersisted {
            let [czxid, mzxid, ctime, mtime, ephemeral_owner, pzxid] = longs;
            let [version, cversion, aversion] = ints;
            StatPersisted { czxid, mzxid, ctime, mtime, version, cversion, aversion, ephemeral_owner, pzxid }
        }
    }

    proptest! {
        /// Short nodes are hashed in one buffer and long ones piece by piece. Both ways must give the same
        /// digest.
        #[test]
        fn node_digest_is_crc_of_path_data_and_stat(
            path in "/[a-z]{0,150}",
            data in prop::option::of(prop::collection::vec(any::<u8>(), 0..200)),
            stat in stats(),
        ) {
            let mut bytes = if path == "/" { Vec::new() } else { Vec::from(path.as_bytes()) };
            bytes.extend_from_slice(data.as_deref().unwrap_or_default());
            bytes.extend_from_slice(&stat_bytes(&stat));
            prop_assert_eq!(node_digest(&path, data.as_deref(), &stat), crc32fast::hash(&bytes));
        }

        #[test]
        fn incremental_stat_digest_matches_full_recomputation(
            path in prop_oneof![Just(String::from("/")), Just(String::new()), Just(String::from("/zookeeper/x")), "/[a-z]{1,300}"],
            data in prop::collection::vec(any::<u8>(), 0..300),
            before in stats(),
            after in stats(),
        ) {
            let StatPersisted { pzxid, cversion, aversion, .. } = after;
            let digest = node_digest(&path, Some(&data), &before);
            let expected = node_digest(&path, Some(&data), &StatPersisted { pzxid, cversion, aversion, ..before });
            let (before, after) = (Counters::of(&before), Counters::of(&after));
            prop_assert_eq!(digest_after_counter_change(&path, digest, before, after), expected);
            prop_assert_eq!(digest_after_counter_change(&path, digest, before, before), digest);
        }
    }
}
