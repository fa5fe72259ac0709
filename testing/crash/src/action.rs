//! The requests that writers send.

use std::borrow::Cow;
use std::sync::Arc;
use zabra_proto::{AclEntry, OpCode};
use zabra_testkit::{MultiBuilder, RawRequest, open_acl};
use zabra_types::Perms;

/// Parent of all znodes that the test creates.
pub(crate) const ROOT: &str = "/crash";
/// Shared parent under which every test client creates sequential znodes.
pub(crate) const QUEUE: &str = "/crash/queue";
/// Shared znode that every test client writes to.
pub(crate) const COUNTER: &str = "/crash/counter";
/// Path prefix of the queue entries.
pub(crate) const ENTRY_PREFIX: &str = "/crash/queue/e-";

/// Returns the root of the private subtree of test client number `slot`. No other client touches it.
pub(crate) fn home(slot: usize) -> String {
    format!("{ROOT}/w{slot}")
}

/// The data of a test znode. Every value is unique, because it starts with a tag that identifies the request
/// that wrote it.
pub(crate) type Data = Arc<[u8]>;

/// A request within a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// A single write.
    Write(Op),
    /// An atomic group of writes.
    Multi(Vec<Op>),
    /// A `getData` request on one of the znodes that only this test client uses.
    Read(String),
    /// getData on the shared counter.
    ReadCounter,
    /// A `closeSession` request.
    Close,
}

/// A write operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    /// Creates a znode in the test client's private subtree.
    Create(Create),
    /// Sets the data of a znode in the test client's private subtree.
    Set { path: String, data: Data, version: i32 },
    /// Sets the ACL of a znode in the test client's private subtree. The ACL entries are generated from the
    /// number `acl`. This operation is not allowed in a multi.
    SetAcl { path: String, acl: u32, version: i32 },
    /// Deletes a znode in the test client's private subtree.
    Delete { path: String, version: i32 },
    /// Fails if the version does not match, and otherwise does nothing. Only allowed in a multi.
    Check { path: String, version: i32 },
    /// Creates a sequential znode in the shared queue.
    Enqueue { data: Data, ephemeral: bool },
    /// Deletes a queue entry that this test client created.
    Dequeue { path: String, data: Data },
    /// Sets the data of the shared counter.
    Count { data: Data },
}

/// The parameters of a create request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Create {
    /// The path, without the sequence number.
    pub(crate) path: String,
    pub(crate) data: Data,
    pub(crate) ephemeral: bool,
    pub(crate) sequential: bool,
    /// Whether to request the `Stat` in the reply (create2).
    pub(crate) with_stat: bool,
}

impl Action {
    /// Returns whether the request is logged as a transaction. Rejected writes are logged too.
    pub(crate) const fn is_logged(&self) -> bool {
        matches!(self, Self::Write(_) | Self::Multi(_) | Self::Close)
    }

    /// Encodes the request in wire format.
    pub(crate) fn request(&self) -> RawRequest {
        match self {
            Self::Write(op) => op.request(),
            Self::Multi(ops) => {
                let mut multi = MultiBuilder::new();
                for op in ops {
                    multi.push(&op.request());
                }
                multi.finish(OpCode::Multi)
            }
            Self::Read(path) => RawRequest::read(OpCode::GetData, path, false),
            Self::ReadCounter => RawRequest::read(OpCode::GetData, COUNTER, false),
            Self::Close => RawRequest::bare(OpCode::CloseSession),
        }
    }
}

impl Op {
    fn request(&self) -> RawRequest {
        match self {
            Self::Create(create) => {
                let op = if create.with_stat { OpCode::Create2 } else { OpCode::Create };
                create_request(op, &create.path, &create.data, create.ephemeral, create.sequential)
            }
            Self::Set { path, data, version } => RawRequest::set_data(path, Some(data), *version),
            Self::SetAcl { path, acl, version } => {
                RawRequest::set_acl(path, Some(&acl_entries(*acl)), *version)
            }
            Self::Delete { path, version } => RawRequest::delete(path, *version),
            Self::Check { path, version } => RawRequest::path_and_number(OpCode::Check, path, *version),
            Self::Enqueue { data, ephemeral } => {
                create_request(OpCode::Create2, ENTRY_PREFIX, data, *ephemeral, true)
            }
            Self::Dequeue { path, .. } => RawRequest::delete(path, -1),
            Self::Count { data } => RawRequest::set_data(COUNTER, Some(data), -1),
        }
    }
}

fn create_request(op: OpCode, path: &str, data: &[u8], ephemeral: bool, sequential: bool) -> RawRequest {
    let flags = i32::from(ephemeral) + 2 * i32::from(sequential);
    RawRequest::create_with(op, path, Some(data), Some(&open_acl()), flags, 0)
}

/// Returns the test ACL identified by `number`. It consists of the open ACL and, if `number` is not 0, an
/// extra entry whose id contains the number.
fn acl_entries(number: u32) -> Vec<AclEntry<'static>> {
    let mut entries = open_acl();
    if number != 0 {
        entries.push(AclEntry {
            perms: Perms::READ,
            scheme: Some(Cow::Borrowed("digest")),
            id: Some(Cow::Owned(acl_id(number))),
        });
    }
    entries
}

/// Returns the id of the `digest` entry in the test ACL with this `number`. The id contains the number, so
/// that test ACLs can be told apart.
pub(crate) fn acl_id(number: u32) -> String {
    format!("mark{number}:x")
}

/// Returns the tag at the start of `data`, which identifies the request that wrote it.
pub(crate) fn tag(data: &[u8]) -> String {
    let text = data.split(|&byte| byte == b'|').next().unwrap_or_default();
    String::from_utf8_lossy(text).chars().take(60).collect()
}

/// An index into a test client's list of sessions.
pub(crate) type SessionKey = usize;

/// A request or a handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// A handshake that creates a session.
    Open(SessionKey),
    /// A handshake that resumes an existing session.
    Renew(SessionKey),
    /// A request within a session.
    Act(SessionKey, Action),
}

impl RequestKind {
    /// Returns whether the request is logged as a transaction. Rejected writes are logged too.
    pub(crate) const fn is_logged(&self) -> bool {
        match self {
            Self::Open(_) => true,
            Self::Renew(_) => false,
            Self::Act(_, action) => action.is_logged(),
        }
    }
}
