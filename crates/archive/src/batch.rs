//! Turns transactions into the body and the Merkle tree of one log piece.
//!
//! This code runs for every write, so it allocates nothing for a single transaction.

use zabra_proto::TXN_HEADER_LEN;
use zabra_types::{WallTime, Zxid};

use crate::codec::{Cursor, put_sized_with};
use crate::entry::{ActorRef, put_leaf, zxid_and_time};
use crate::merkle::{Edge, Hash, sha256};

/// A group of leaves ends when the tree's size is a multiple of this number, so most groups are complete
/// subtrees.
const GROUP_LEAVES: u64 = 128;

/// The transactions for the next log piece.
#[derive(Default)]
pub(crate) struct Batch {
    /// The uncompressed body, which consists of the length-prefixed leaves.
    body: Vec<u8>,
    count: usize,
    payload_len: usize,
    first: Option<(Zxid, WallTime)>,
    last_header: [u8; TXN_HEADER_LEN],
    /// Whether a transaction was out of order or had no header.
    is_invalid: bool,
}

impl Batch {
    /// Empties the batch. The buffer is kept, to avoid page faults.
    pub(crate) fn clear(&mut self) {
        let mut body = std::mem::take(&mut self.body);
        body.clear();
        *self = Self { body, ..Self::default() };
    }

    /// Appends a transaction.
    pub(crate) fn push(&mut self, payload: &[u8], actor: Option<ActorRef<'_>>) {
        let Some((header, (zxid, time))) = payload.first_chunk().zip(zxid_and_time(payload)) else {
            self.is_invalid = true;
            return;
        };
        self.is_invalid |= self.last().is_some_and(|(last, _)| zxid <= last);
        self.first.get_or_insert((zxid, time));
        self.last_header = *header;
        self.count += 1;
        self.payload_len += payload.len();
        put_sized_with(&mut self.body, |out| put_leaf(out, payload, actor));
    }

    /// Appends the transactions to the tree `edge`.
    pub(crate) fn extend(&self, edge: &mut Edge) {
        let (mut cursor, mut leaves) = (Cursor(&self.body), Vec::new());
        while !cursor.0.is_empty() {
            let room = (GROUP_LEAVES - edge.size() % GROUP_LEAVES) as usize;
            leaves.clear();
            while leaves.len() < room && !cursor.0.is_empty() {
                leaves.push(cursor.sized().expect("the body should consist of whole leaves"));
            }
            edge.extend(&leaves);
        }
    }

    /// Returns the uncompressed body.
    pub(crate) fn body(&self) -> &[u8] {
        &self.body
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Returns the total length of the transactions, without their actors.
    pub(crate) fn payload_len(&self) -> usize {
        self.payload_len
    }

    /// Returns the zxid and time of the first transaction.
    pub(crate) fn first(&self) -> Option<(Zxid, WallTime)> {
        self.first
    }

    /// Returns the zxid and time of the last transaction.
    pub(crate) fn last(&self) -> Option<(Zxid, WallTime)> {
        self.first.and(zxid_and_time(&self.last_header))
    }

    /// Returns the same value as [`crate::entry::fingerprint`] for the last transaction's header.
    pub(crate) fn fingerprint(&self) -> Hash {
        sha256(&[&self.last_header])
    }

    /// Returns whether the transactions have headers, and zxids that increase from `zxid` on.
    pub(crate) fn follows(&self, zxid: Zxid) -> bool {
        !self.is_invalid && self.first.is_none_or(|(first, _)| first > zxid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::put_sized;

    #[test]
    fn batches_give_the_same_tree_and_body_as_adding_the_transactions_one_by_one() {
        let mut rng = fastrand::Rng::with_seed(1);
        let (mut batch, mut edge) = (Batch::default(), Edge::default());
        for (count, len_max) in [(1, 9), (2500, 200), (12, 32 << 10), (3, 9)] {
            batch.clear();
            let (mut body, mut found) = (Vec::new(), edge.clone());
            for _ in 0..count {
                let (payload, mut leaf) =
                    (vec![rng.u8(..); TXN_HEADER_LEN + rng.usize(..len_max)], Vec::new());
                let actor = rng.bool().then_some(ActorRef { address: Some("10.0.0.1"), identities: &[] });
                batch.push(&payload, actor);
                put_leaf(&mut leaf, &payload, actor);
                edge.push(&leaf);
                put_sized(&mut body, &leaf);
            }
            batch.extend(&mut found);
            assert_eq!((&found, batch.count()), (&edge, count));
            assert!(batch.body() == body);
        }
    }

    #[test]
    fn batch_with_a_truncated_repeated_or_reordered_transaction_is_invalid_until_it_is_cleared() {
        let txn = |byte| vec![byte; TXN_HEADER_LEN];
        let mut batch = Batch::default();
        for (second, is_valid) in [(txn(1), false), (txn(2), false), (vec![3], false), (txn(3), true)] {
            batch.clear();
            batch.push(&txn(2), None);
            batch.push(&second, None);
            assert_eq!(batch.follows(Zxid::ZERO), is_valid, "{second:?}");
        }
        assert!(!batch.follows(batch.first().unwrap().0));
    }
}
