//! The binary format of a log file. Mirrors `FileTxnLog` and is specified in `docs/internals/formats/txn-log.md`.

use simd_adler32::adler32;

/// The length of a log file's header, in bytes.
pub(crate) const FILE_HEADER_LEN: u64 = 16;

/// The header of a transaction log file: the magic bytes `ZKLG`, format version 2 and database id 0.
pub(crate) const FILE_HEADER: [u8; FILE_HEADER_LEN as usize] = *b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0";

/// The length of the checksum and length fields that precede an entry's payload.
pub(crate) const ENTRY_HEAD_LEN: usize = 12;

/// The length of an entry excluding its payload.
pub(crate) const ENTRY_OVERHEAD: usize = ENTRY_HEAD_LEN + 1;

/// The end marker that follows the payload. Readers treat any other value as an incomplete entry.
pub(crate) const ENTRY_END: u8 = b'B';

/// The maximum number of transactions written between two fsyncs (ZooKeeper's default `maxBatchSize`). A
/// crash can tear only the last batch, so an unreadable region followed by more intact transactions than this
/// must be corruption.
pub(crate) const PIECE_ENTRIES_MAX: u64 = 1000;

/// The maximum number of bytes written between two fsyncs. A larger batch is split into pieces that are
/// written and synced separately.
pub(crate) const PIECE_LEN_MAX: u64 = 16 << 20;

/// The minimum payload length, which is that of a transaction header. The header's zxid is at [`ZXID_AT`].
pub(crate) const PAYLOAD_LEN_MIN: usize = zabra_proto::TXN_HEADER_LEN;

/// The offset of the zxid in a payload.
const ZXID_AT: usize = 12;

/// Appends a log entry to `out`: the checksum, length, payload and end marker.
pub(crate) fn put_entry(out: &mut Vec<u8>, payload: &[u8], len: i32) {
    out.reserve(payload.len() + ENTRY_OVERHEAD);
    out.extend_from_slice(&checksum(payload).to_be_bytes());
    out.extend_from_slice(&len.to_be_bytes());
    out.extend_from_slice(payload);
    out.push(ENTRY_END);
}

/// Returns an entry's checksum: Adler-32 in the low half of a 64-bit value.
pub(crate) fn checksum(payload: &[u8]) -> u64 {
    u64::from(adler32(&payload))
}

/// The checksum and length fields that precede a log entry's payload.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryHead {
    pub(crate) checksum: u64,
    pub(crate) len: i32,
}

impl EntryHead {
    /// Parses the first [`ENTRY_HEAD_LEN`] bytes, or returns `None` if there are fewer.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        let (checksum, rest) = bytes.split_first_chunk::<8>()?;
        let (len, _) = rest.split_first_chunk::<4>()?;
        Some(Self { checksum: u64::from_be_bytes(*checksum), len: i32::from_be_bytes(*len) })
    }
}

/// Returns the zxid in a payload.
pub(crate) fn payload_zxid(payload: &[u8]) -> Option<zabra_types::Zxid> {
    let (zxid, _) = payload.get(ZXID_AT..)?.split_first_chunk::<8>()?;
    Some(zabra_types::Zxid::from_raw(i64::from_be_bytes(*zxid)))
}
