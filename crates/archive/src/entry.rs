//! Archived transactions, and their encoding as leaves of the Merkle tree.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use zabra_proto::{TXN_HEADER_LEN, TxnHeader, TxnType, normalize_txn, put_txn_header};
use zabra_types::{WallTime, Zxid};

use crate::codec::{Cursor, put_sized, put_sized_with};
use crate::error::{Error, Result};
use crate::merkle::{Hash, sha256};

/// The client that requested a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Actor {
    /// The client's network address, if known.
    pub address: Option<String>,
    /// The client's identities as `scheme:id`. A digest identity has only the user name, never the hash.
    pub identities: Vec<String>,
}

impl Actor {
    /// Borrows the actor's fields.
    pub fn borrowed(&self) -> ActorRef<'_> {
        ActorRef { address: self.address.as_deref(), identities: &self.identities }
    }
}

/// A borrowed [`Actor`], which a server can pass to the archiver without copying.
#[derive(Clone, Copy, Debug)]
pub struct ActorRef<'a> {
    /// The client's network address, if known.
    pub address: Option<&'a str>,
    /// The client's identities, as in [`Actor::identities`].
    pub identities: &'a [String],
}

/// A committed transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The transaction's zxid.
    pub zxid: Zxid,
    /// The leader's time when it prepared the transaction.
    pub time: WallTime,
    /// The transaction as the log stores it: header, body and optional digest.
    pub payload: Bytes,
    /// The client that requested the transaction, or `None` if it is unknown.
    pub actor: Option<Arc<Actor>>,
}

impl Entry {
    /// Creates an entry, reading the zxid and time from the payload.
    ///
    /// # Errors
    /// Fails if the payload is shorter than a transaction header.
    pub fn new(payload: impl Into<Bytes>, actor: Option<Arc<Actor>>) -> Result<Self> {
        Self::parse(payload.into(), actor)
            .ok_or_else(|| Error::damaged("a transaction", "the entry is shorter than a transaction header"))
    }

    fn parse(payload: Bytes, actor: Option<Arc<Actor>>) -> Option<Self> {
        let (zxid, time) = zxid_and_time(&payload)?;
        Some(Self { zxid, time, payload, actor })
    }
}

/// Reads the zxid and time of a transaction. Returns `None` if the payload is shorter than a header.
pub(crate) fn zxid_and_time(payload: &[u8]) -> Option<(Zxid, WallTime)> {
    // The header is the session (8 bytes), cxid (4), zxid (8), time (8) and type (4).
    let mut cursor = Cursor(payload.get(12..TXN_HEADER_LEN)?);
    cursor.zxid().zip(cursor.time())
}

/// Appends a transaction's Merkle leaf to `out`: the length-prefixed client information, followed by the
/// transaction payload.
pub(crate) fn put_leaf(out: &mut Vec<u8>, payload: &[u8], actor: Option<ActorRef<'_>>) {
    put_sized_with(out, |out| {
        if let Some(ActorRef { address, identities }) = actor {
            put_sized(out, address.unwrap_or_default().as_bytes());
            identities.iter().for_each(|identity| put_sized(out, identity.as_bytes()));
        }
    });
    // ZooKeeper leaves surplus bytes in a failed multi on some members but not on others.
    let kind = payload.get(TXN_HEADER_LEN - 4..TXN_HEADER_LEN);
    let is_multi = kind == Some(&TxnType::Multi.code().to_be_bytes());
    let normalized = is_multi.then(|| normalize_txn(payload).ok().flatten()).flatten();
    out.extend_from_slice(normalized.as_deref().unwrap_or(payload));
}

/// Returns a hash of a transaction that is the same on every ensemble member. Only the header is hashed,
/// because members that run different versions can encode the body differently.
pub(crate) fn fingerprint(header: &TxnHeader) -> Hash {
    let mut bytes = Vec::with_capacity(TXN_HEADER_LEN);
    put_txn_header(&mut bytes, header);
    sha256(&[&bytes])
}

/// Decodes Merkle tree leaves into archived transactions. Transactions from the same client share one
/// [`Actor`].
#[derive(Default)]
pub(crate) struct LeafDecoder {
    actors: HashMap<Vec<u8>, Arc<Actor>>,
}

impl LeafDecoder {
    pub(crate) fn decode(&mut self, leaf: &Bytes) -> Option<Entry> {
        let encoded = Cursor(leaf).sized()?;
        let actor = if encoded.is_empty() { None } else { Some(self.actor(encoded)?) };
        Entry::parse(leaf.slice(4 + encoded.len()..), actor)
    }

    fn actor(&mut self, encoded: &[u8]) -> Option<Arc<Actor>> {
        if let Some(actor) = self.actors.get(encoded) {
            return Some(Arc::clone(actor));
        }
        let mut cursor = Cursor(encoded);
        let address = Some(cursor.text()?).filter(|address| !address.is_empty()).map(str::to_owned);
        let mut identities = Vec::new();
        while !cursor.0.is_empty() {
            identities.push(cursor.text()?.to_owned());
        }
        let actor = Arc::new(Actor { address, identities });
        self.actors.insert(encoded.to_vec(), Arc::clone(&actor));
        Some(actor)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn entries_round_trip_through_their_merkle_leaf_encoding(
            body in prop::collection::vec(any::<u8>(), 0..64),
            actor in prop::option::of((prop::option::of(".{1,9}"), prop::collection::vec(".{0,9}", 0..3))),
        ) {
            let actor = actor.map(|(address, identities)| Arc::new(Actor { address, identities }));
            let entry = Entry::new([vec![7; TXN_HEADER_LEN], body].concat(), actor).unwrap();
            let mut leaf = Vec::new();
            put_leaf(&mut leaf, &entry.payload, entry.actor.as_deref().map(Actor::borrowed));
            prop_assert_eq!(LeafDecoder::default().decode(&leaf.into()), Some(entry));
        }
    }
}
