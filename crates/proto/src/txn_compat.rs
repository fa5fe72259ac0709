//! Translates transactions for servers of older ZooKeeper releases.

use alloc::vec::Vec;

use crate::{
    CreateTxn, DecodeError, FieldLimit, LearnerInfo, PROTOCOL_VERSION_SNAPSHOT_REPLACES_LOG, Reader, SubTxn,
    TXN_HEADER_LEN, Txn, TxnHeader, TxnType, decode_txn, encode_txn,
};

/// The set of transaction types that a learner understands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TxnCompatibility {
    /// The learner is a Zabra server, which supports all transaction types.
    Full,
    /// The learner runs ZooKeeper 3.5 or later. It does not report its exact release, so the leader sends it
    /// only the transaction types that 3.5 supports.
    Release3_5,
    /// The learner is a ZooKeeper 3.4 server, which has no create2, container, TTL or reconfig transactions.
    Release3_4,
}

impl TxnCompatibility {
    /// Determines the supported types from the body of a learner's FOLLOWERINFO or OBSERVERINFO.
    pub fn of_learner(learner_info: Option<&[u8]>) -> Self {
        // Learners before 3.5 do not send a configuration version.
        let is_before_3_5 = learner_info.is_some_and(|data| data.len() < 20);
        match LearnerInfo::decode(learner_info) {
            _ if is_before_3_5 => Self::Release3_4,
            Ok(info) if info.protocol_version >= PROTOCOL_VERSION_SNAPSHOT_REPLACES_LOG => Self::Full,
            _ => Self::Release3_5,
        }
    }

    /// Re-encodes a transaction using only the transaction types that the learner understands. Returns `None`
    /// if it needs no translation or cannot be decoded.
    pub fn translate(self, payload: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Full => None,
            Self::Release3_5 => txn_for_3_5(payload),
            Self::Release3_4 => txn_for_3_4(payload).ok().flatten(),
        }
    }
}

/// Replaces the create2 operations in a multi transaction with plain creates, for ZooKeeper 3.5 and 3.6. When
/// those releases reach a create2 in a multi, they silently skip it and all later operations. Returns `None`
/// if there is nothing to replace.
///
/// Both types have the same effect. Only the response differs, and that comes from the server that received
/// the request.
#[inline]
pub fn txn_for_3_5(payload: &[u8]) -> Option<Vec<u8>> {
    const MULTI: [u8; 4] = TxnType::Multi.code().to_be_bytes();
    // This runs for every logged transaction and few are multis, so check the type cheaply before decoding.
    let is_multi = payload.get(TXN_HEADER_LEN - 4..TXN_HEADER_LEN) == Some(&MULTI);
    if is_multi { multi_for_3_5(payload) } else { None }
}

fn multi_for_3_5(payload: &[u8]) -> Option<Vec<u8>> {
    let offsets = create2_in_multi(payload).ok().filter(|places| !places.is_empty())?;
    let mut out = payload.to_vec();
    for at in offsets {
        out[at..at + 4].copy_from_slice(&TxnType::Create.code().to_be_bytes());
    }
    Some(out)
}

/// Returns the byte offset of the type field of each create2 operation in an encoded multi transaction.
fn create2_in_multi(payload: &[u8]) -> Result<Vec<usize>, DecodeError> {
    let mut reader = Reader::with_limit(payload, FieldLimit(i32::MAX as usize));
    reader.take("header", TXN_HEADER_LEN)?;
    let mut offsets = Vec::new();
    for _ in 0..reader.count("txns")?.unwrap_or(0) {
        let at = payload.len() - reader.rest().len();
        if reader.i32("sub type")? == TxnType::Create2.code() {
            offsets.push(at);
        }
        reader.buffer("sub data")?;
    }
    Ok(offsets)
}

/// Translates a transaction into types that ZooKeeper 3.4 supports, because a 3.4 server disconnects from its
/// leader if it receives an unknown type. Returns `None` if no translation is needed.
///
/// All create types become a plain create. The response to create2 differs, but it comes from the server that
/// received the request, never from the 3.4 learner. That learner stores containers and TTL nodes as ordinary
/// nodes, which the leader later deletes.
///
/// # Errors
/// Fails if the transaction cannot be decoded.
pub fn txn_for_3_4(payload: &[u8]) -> Result<Option<Vec<u8>>, DecodeError> {
    let kind = payload.get(TXN_HEADER_LEN - 4..).and_then(<[u8]>::first_chunk);
    let kind = kind.and_then(|kind| TxnType::from_code(i32::from_be_bytes(*kind)));
    if kind.is_some_and(|kind| kind != TxnType::Multi && type_for_3_4(kind) == kind) {
        return Ok(None);
    }
    let (header, txn, _) = decode_txn(payload)?;
    let txn = match txn {
        Txn::Multi(subs) if subs.iter().all(|sub| code_for_3_4(sub.kind) == sub.kind) => return Ok(None),
        Txn::Multi(subs) => Txn::Multi(subs.into_iter().map(sub_txn_for_3_4).collect()),
        txn => record_for_3_4(txn),
    };
    let mut out = Vec::with_capacity(payload.len());
    encode_txn(&mut out, &TxnHeader { kind: code_for_3_4(header.kind), ..header }, &txn, None);
    Ok(Some(out))
}

fn code_for_3_4(code: i32) -> i32 {
    TxnType::from_code(code).map_or(code, |kind| type_for_3_4(kind).code())
}

/// Returns the equivalent type in release 3.4.
const fn type_for_3_4(kind: TxnType) -> TxnType {
    match kind {
        TxnType::Create2 | TxnType::CreateContainer | TxnType::CreateTtl => TxnType::Create,
        TxnType::DeleteContainer => TxnType::Delete,
        TxnType::Reconfig => TxnType::SetData,
        kind => kind,
    }
}

fn sub_txn_for_3_4(sub: SubTxn<'_>) -> SubTxn<'_> {
    SubTxn { kind: code_for_3_4(sub.kind), txn: record_for_3_4(sub.txn) }
}

/// Returns the equivalent transaction body in ZooKeeper 3.4.
fn record_for_3_4(txn: Txn<'_>) -> Txn<'_> {
    match txn {
        Txn::CreateContainer(create) | Txn::CreateTtl(create, _) => {
            Txn::Create(CreateTxn { ephemeral: false, ..create })
        }
        txn => txn,
    }
}
