//! Consecutive transactions in one buffer, the unit in which they are queued for the archiver.

use zabra_proto::TxnHeader;
use zabra_types::Zxid;

/// Consecutive transactions, with their payloads stored one after another.
#[derive(Clone, Debug, Default)]
pub(crate) struct Chunk {
    /// Each transaction's header, and the offset in `payloads` at which its payload ends.
    txns: Vec<(TxnHeader, usize)>,
    payloads: Vec<u8>,
}

impl Chunk {
    /// Creates a chunk with room for `len` bytes of payloads.
    pub(crate) fn with_capacity(len: usize) -> Self {
        Self { txns: Vec::new(), payloads: Vec::with_capacity(len) }
    }

    /// Appends a transaction. `payload` is the encoded header, record and digest.
    pub(crate) fn push(&mut self, header: &TxnHeader, payload: &[u8]) {
        self.payloads.extend_from_slice(payload);
        self.txns.push((*header, self.payloads.len()));
    }

    pub(crate) fn clear(&mut self) {
        self.txns.clear();
        self.payloads.clear();
    }

    /// Returns the total length of the payloads.
    pub(crate) fn len(&self) -> usize {
        self.payloads.len()
    }

    /// Returns the total length of the payloads that fit without a new allocation.
    pub(crate) fn capacity(&self) -> usize {
        self.payloads.capacity()
    }

    /// Returns the allocated memory in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.capacity() + self.txns.capacity() * size_of::<(TxnHeader, usize)>()
    }

    /// Returns the zxid of the last transaction, or `None` if the chunk is empty.
    pub(crate) fn last(&self) -> Option<Zxid> {
        self.txns.last().map(|(header, _)| header.zxid)
    }

    /// Returns the index and the offset of the first transaction after `zxid`.
    fn position_after(&self, zxid: Zxid) -> (usize, usize) {
        let index = self.txns.partition_point(|(header, _)| header.zxid <= zxid);
        (index, self.txns[..index].last().map_or(0, |(_, end)| *end))
    }

    /// Returns the total length of the payloads after `zxid`.
    pub(crate) fn len_after(&self, zxid: Zxid) -> usize {
        self.len() - self.position_after(zxid).1
    }

    /// Returns the header and payload of each transaction after `zxid`.
    pub(crate) fn following(&self, zxid: Zxid) -> impl Iterator<Item = (&TxnHeader, &[u8])> {
        let (index, mut start) = self.position_after(zxid);
        let txns = self.txns[index..].iter();
        txns.map(move |(header, end)| (header, &self.payloads[std::mem::replace(&mut start, *end)..*end]))
    }
}
