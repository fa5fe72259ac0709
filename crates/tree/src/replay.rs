//! Prepares logged transactions without access to the tree, so that another thread can do that part of a replay.

use crate::arena::RecordPage;
use crate::tree::split;
use crate::{DigestChange, DigestCheck, Hint, NodeHasher, Tree};
use alloc::vec::Vec;
use zabra_proto::{Txn, TxnDigest, TxnHeader};
use zabra_types::StatPersisted;

/// The number of znodes whose places in the path index are loaded into the CPU cache together.
const PREFETCH_LEN: usize = 64;

/// Consecutive transactions, with the digests, path hashes and memory for the znodes that they create.
#[derive(Debug)]
pub struct ReplayBatch<'a> {
    txns: Vec<(TxnHeader, Txn<'a>, Option<TxnDigest>)>,
    /// For each transaction, the end of its entries in `hashes` and `digests`.
    ends: Vec<usize>,
    hashes: Vec<u64>,
    digests: Vec<u32>,
    pages: Vec<RecordPage>,
}

impl<'a> ReplayBatch<'a> {
    /// Prepares decoded transactions. `hasher` must have the options of the tree that they will be applied to.
    pub fn new(txns: Vec<(TxnHeader, Txn<'a>, Option<TxnDigest>)>, hasher: &NodeHasher) -> Self {
        let (mut ends, mut hashes, mut digests) = (Vec::with_capacity(txns.len()), Vec::new(), Vec::new());
        let mut room = 0;
        for (header, txn, _) in &txns {
            let (single, subs) = match txn {
                Txn::Multi(subs) => (None, &subs[..]),
                txn => (Some(txn), &[][..]),
            };
            let (zxid, time) = (header.zxid.raw(), header.time.millis());
            for op in single.into_iter().chain(subs.iter().map(|sub| &sub.txn)) {
                // Hints are matched to operations by position, so they end at the first other operation.
                let Txn::Create(create) = op else { break };
                let stat = StatPersisted {
                    czxid: zxid,
                    mzxid: zxid,
                    pzxid: zxid,
                    ctime: time,
                    mtime: time,
                    ephemeral_owner: if create.ephemeral { header.session.raw() } else { 0 },
                    ..StatPersisted::default()
                };
                let node = hasher.of(&create.path, create.data, &stat);
                hashes.push(node.hash);
                digests.push(node.digest);
                let name_len = split(&create.path).map_or(0, |(_, name)| name.len());
                room += RecordPage::space_for_node(name_len, create.data.map_or(0, <[u8]>::len));
            }
            ends.push(hashes.len());
        }
        let pages = (0..room.div_ceil(RecordPage::LEN)).map(|_| RecordPage::new()).collect();
        Self { txns, ends, hashes, digests, pages }
    }

    /// Applies the transactions like [`Tree::apply`]. Calls `applied` with the index of each, and the result of
    /// [`Tree::check_digest`].
    pub fn apply(self, tree: &mut Tree, applied: &mut dyn FnMut(usize, DigestCheck)) {
        self.pages.into_iter().for_each(|page| tree.arena.add_spare_page(page));
        let (mut start, mut prefetched) = (0, 0);
        for (at, ((header, txn, digest), &end)) in self.txns.iter().zip(&self.ends).enumerate() {
            if prefetched < end {
                let until = (prefetched + PREFETCH_LEN).clamp(end, self.hashes.len());
                tree.arena.prefetch(&self.hashes[prefetched..until]);
                prefetched = until;
            }
            let hint = |&after| Hint { node: Some(DigestChange { before: 0, after }), ..Hint::NONE };
            tree.apply_prepared(header, txn, self.digests[start..end].iter().map(hint), &mut ());
            applied(at, tree.check_digest(header.zxid, *digest));
            start = end;
        }
        // Pages are left over if the new znodes took the place of deleted ones.
        tree.arena.drop_spare_pages();
    }
}
