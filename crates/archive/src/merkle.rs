//! The Merkle tree of RFC 6962, with inclusion and consistency proofs.
//!
//! The tree is never stored. An [`Edge`] is enough to append leaves and compute the root, and a [`Prover`]
//! collects the hashes of a proof while the leaves stream past.

mod multi_hash;

use std::collections::HashMap;
use std::ops::Range;

use ring::digest::{Context, SHA256};

use self::multi_hash::sha256_each;

/// The bytes that keep the hashes of leaves and of inner nodes apart.
const LEAF_PREFIX: u8 = 0;
const NODE_PREFIX: u8 = 1;

/// A SHA-256 hash.
pub type Hash = [u8; 32];

pub(crate) fn sha256(parts: &[&[u8]]) -> Hash {
    let mut context = Context::new(&SHA256);
    parts.iter().for_each(|part| context.update(part));
    context.finish().as_ref().try_into().expect("a SHA-256 hash should have 32 bytes")
}

pub(crate) fn leaf_hash(leaf: &[u8]) -> Hash {
    sha256(&[&[LEAF_PREFIX], leaf])
}

fn node_hash(left: &Hash, right: &Hash) -> Hash {
    sha256(&[&[NODE_PREFIX], left, right])
}

/// Combines adjacent complete subtrees, ordered from largest to smallest, into one hash.
fn combine(subtrees: &[Hash]) -> Hash {
    let hash = subtrees.iter().rev().copied().reduce(|right, left| node_hash(&left, &right));
    hash.unwrap_or_else(|| sha256(&[]))
}

/// Splits the leaves of a subtree into complete subtrees, from largest to smallest.
fn complete_subtrees(mut leaves: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    std::iter::from_fn(move || {
        let start = leaves.start;
        leaves.start += 1 << (leaves.end - start).checked_ilog2()?;
        Some(start..leaves.start)
    })
}

/// The right edge of a tree: the hashes of its maximal complete subtrees, from largest to smallest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Edge {
    size: u64,
    hashes: Vec<Hash>,
}

impl Edge {
    /// Creates the right edge of a Merkle tree with `size` leaves. Returns `None` unless `hashes` has one
    /// entry for each set bit of `size`.
    pub(crate) fn new(size: u64, hashes: Vec<Hash>) -> Option<Self> {
        (size <= i64::MAX as u64 && hashes.len() == size.count_ones() as usize)
            .then_some(Self { size, hashes })
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    pub(crate) fn hashes(&self) -> &[Hash] {
        &self.hashes
    }

    pub(crate) fn root(&self) -> Hash {
        combine(&self.hashes)
    }

    pub(crate) fn push(&mut self, leaf: &[u8]) {
        self.push_with(leaf, |_, _| {});
    }

    /// Appends many leaves. The result is the same as with [`Self::push`], but [`sha256_each`] has less
    /// overhead for each node.
    pub(crate) fn extend(&mut self, leaves: &[&[u8]]) {
        let mut level = sha256_each(LEAF_PREFIX, leaves);
        let (mut nodes_before, mut unpaired) = (self.size, Vec::new());
        while !level.is_empty() {
            if nodes_before % 2 == 1 {
                let left =
                    self.hashes.pop().expect("an edge should have a hash for each set bit of its size");
                level.insert(0, left);
            }
            if level.len() % 2 == 1 {
                unpaired.extend(level.pop());
            }
            let pairs: Vec<_> = level.as_chunks::<2>().0.iter().map(|pair| pair.as_flattened()).collect();
            level = sha256_each(NODE_PREFIX, &pairs);
            nodes_before /= 2;
        }
        self.hashes.extend(unpaired.iter().rev());
        self.size += leaves.len() as u64;
    }

    /// Appends a leaf and calls `completed` for each subtree that the leaf completes.
    fn push_with(&mut self, leaf: &[u8], mut completed: impl FnMut(Range<u64>, &Hash)) {
        let merges = self.size.trailing_ones();
        self.size += 1;
        let mut hash = leaf_hash(leaf);
        completed(self.size - 1..self.size, &hash);
        for level in 1..=merges {
            let left = self.hashes.pop().expect("an edge should have a hash for each set bit of its size");
            hash = node_hash(&left, &hash);
            completed(self.size - (1 << level)..self.size, &hash);
        }
        self.hashes.push(hash);
    }
}

/// Returns the index at which a Merkle subtree splits, which is the first leaf of its right child. The
/// subtree must have at least two leaves.
fn split(leaves: &Range<u64>) -> u64 {
    leaves.start + (1 << (leaves.end - leaves.start - 1).ilog2())
}

/// Returns the subtrees whose hashes prove that leaf `index` is in the tree. Requires `index < size`.
pub(crate) fn inclusion_path(index: u64, size: u64) -> Vec<Range<u64>> {
    let (mut leaves, mut path) = (0..size, Vec::new());
    while leaves.end - leaves.start > 1 {
        let middle = split(&leaves);
        let (left, right) = (leaves.start..middle, middle..leaves.end);
        let (own, sibling) = if index < middle { (left, right) } else { (right, left) };
        path.push(sibling);
        leaves = own;
    }
    path.reverse();
    path
}

/// Returns the subtrees whose hashes prove that a tree extends an older one. Requires `old <= size`.
pub(crate) fn consistency_path(old: u64, size: u64) -> Vec<Range<u64>> {
    let (mut leaves, mut path) = (0..size, Vec::new());
    while old != 0 && leaves.end != old {
        let middle = split(&leaves);
        let (left, right) = (leaves.start..middle, middle..leaves.end);
        let (own, sibling) = if old <= middle { (left, right) } else { (right, left) };
        path.push(sibling);
        leaves = own;
    }
    // A subtree that starts at the first leaf is the old tree itself, whose hash the verifier has.
    if leaves.start != 0 {
        path.push(leaves);
    }
    path.reverse();
    path
}

pub(crate) fn check_inclusion(leaf: &[u8], index: u64, size: u64, root: &Hash, proof: &[Hash]) -> bool {
    if index >= size {
        return false;
    }
    let path = inclusion_path(index, size);
    let computed = path.iter().zip(proof).fold(leaf_hash(leaf), |hash, (leaves, sibling)| {
        if leaves.start > index { node_hash(&hash, sibling) } else { node_hash(sibling, &hash) }
    });
    path.len() == proof.len() && computed == *root
}

pub(crate) fn check_consistency(old: (u64, &Hash), new: (u64, &Hash), proof: &[Hash]) -> bool {
    if old.0 > new.0 {
        return false;
    }
    let path = consistency_path(old.0, new.0);
    if path.len() != proof.len() {
        return false;
    }
    if old.0 == 0 {
        return *old.1 == combine(&[]) && (new.0 > 0 || old.1 == new.1);
    }
    let mut nodes = path.iter().zip(proof).peekable();
    let start = nodes.next_if(|(leaves, _)| leaves.end == old.0).map_or(*old.1, |(_, hash)| *hash);
    let (mut old_root, mut new_root) = (start, start);
    for (leaves, sibling) in nodes {
        if leaves.start >= old.0 {
            new_root = node_hash(&new_root, sibling);
        } else {
            old_root = node_hash(sibling, &old_root);
            new_root = node_hash(sibling, &new_root);
        }
    }
    old_root == *old.1 && new_root == *new.1
}

/// A builder that computes the hashes of a Merkle proof from the right edge of an earlier tree and the leaves
/// appended since.
pub(crate) struct Prover {
    edge: Edge,
    path: Vec<Range<u64>>,
    wanted: HashMap<Range<u64>, Option<Hash>>,
}

impl Prover {
    /// Creates a prover that starts from `edge`, the right edge of an earlier tree. That tree must not
    /// include the leaf to prove or, for a consistency proof, any leaf beyond the old tree.
    pub(crate) fn new(edge: Edge, path: Vec<Range<u64>>) -> Self {
        let known: HashMap<_, _> = complete_subtrees(0..edge.size).zip(edge.hashes.iter().copied()).collect();
        let subtrees = path.iter().cloned().flat_map(complete_subtrees);
        let wanted = subtrees.map(|leaves| (leaves.clone(), known.get(&leaves).copied())).collect();
        Self { edge, path, wanted }
    }

    pub(crate) fn push(&mut self, leaf: &[u8]) {
        self.edge.push_with(leaf, |leaves, hash| {
            if let Some(slot) = self.wanted.get_mut(&leaves) {
                *slot = Some(*hash);
            }
        });
    }

    /// Returns the proof, or `None` if not all leaves were pushed.
    pub(crate) fn finish(self) -> Option<Vec<Hash>> {
        let hash_of = |leaves: &Range<u64>| {
            let parts: Option<Vec<Hash>> =
                complete_subtrees(leaves.clone()).map(|part| *self.wanted.get(&part)?).collect();
            parts.map(|parts| combine(&parts))
        };
        self.path.iter().map(hash_of).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Computes the root hash with the recursive definition in section 2.1 of RFC 6962.
    fn reference_root(leaves: Range<u64>) -> Hash {
        match leaves.end - leaves.start {
            0 => sha256(&[]),
            1 => leaf_hash(&leaves.start.to_be_bytes()),
            len => {
                let middle = leaves.start + len.next_power_of_two() / 2;
                node_hash(&reference_root(leaves.start..middle), &reference_root(middle..leaves.end))
            }
        }
    }

    fn edge_of(size: u64) -> Edge {
        let mut edge = Edge::default();
        (0..size).for_each(|leaf| edge.push(&leaf.to_be_bytes()));
        edge
    }

    fn prove(start: u64, size: u64, path: Vec<Range<u64>>) -> Vec<Hash> {
        let mut prover = Prover::new(edge_of(start), path);
        (start..size).for_each(|leaf| prover.push(&leaf.to_be_bytes()));
        prover.finish().unwrap()
    }

    fn three_ordered() -> impl Strategy<Value = [u64; 3]> {
        [0..70u64, 0..70, 0..70].prop_map(|mut numbers| {
            numbers.sort_unstable();
            numbers
        })
    }

    #[test]
    fn appending_many_leaves_gives_the_same_tree_as_appending_them_one_by_one() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut bytes = [0; 1024];
        rng.fill(&mut bytes);
        let (mut together, mut one_by_one) = (Edge::default(), Edge::default());
        for count in (0..70).chain([1023, 1024, 1]) {
            let leaves: Vec<_> = (0..count).map(|_| &bytes[rng.usize(..512)..][..rng.usize(..300)]).collect();
            together.extend(&leaves);
            leaves.iter().for_each(|leaf| one_by_one.push(leaf));
            assert_eq!(together, one_by_one, "after appending {count} leaves");
        }
    }

    proptest! {
        #[test]
        fn merkle_root_computed_incrementally_matches_rfc_6962(size in 0..200u64) {
            prop_assert_eq!(edge_of(size).root(), reference_root(0..size));
        }

        #[test]
        fn inclusion_proof_is_valid_only_for_the_leaf_it_was_created_for([start, index, last] in three_ordered()) {
            let (size, leaf) = (last + 1, index.to_be_bytes());
            let (root, proof) = (reference_root(0..size), prove(start, size, inclusion_path(index, size)));
            prop_assert!(check_inclusion(&leaf, index, size, &root, &proof));
            prop_assert!(!check_inclusion(b"other", index, size, &root, &proof));
            prop_assert!(!check_inclusion(&leaf, index + 1, size, &root, &proof));
            for at in 0..proof.len() {
                let mut altered = proof.clone();
                altered[at][0] ^= 1;
                prop_assert!(!check_inclusion(&leaf, index, size, &root, &altered));
            }
        }

        #[test]
        fn consistency_proof_is_valid_only_for_the_two_trees_it_was_created_for([start, old, size] in three_ordered()) {
            let (old_root, root) = (reference_root(0..old), reference_root(0..size));
            let proof = prove(start, size, consistency_path(old, size));
            prop_assert!(check_consistency((old, &old_root), (size, &root), &proof));
            prop_assert!(!check_consistency((old, &[1; 32]), (size, &root), &proof));
            prop_assert!(old == 0 || !check_consistency((old, &old_root), (size, &[1; 32]), &proof));
            for at in 0..proof.len() {
                let mut altered = proof.clone();
                altered[at][0] ^= 1;
                prop_assert!(!check_consistency((old, &old_root), (size, &root), &altered));
            }
        }
    }
}
