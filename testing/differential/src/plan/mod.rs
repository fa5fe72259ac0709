//! The plan of a differential test run: the list of actions to perform on both servers. It is generated from
//! the seed before any server is contacted.
//!
//! Values that only a server knows, such as versions and zxids, are symbolic and are resolved when the
//! request is sent. A plan therefore stays meaningful when steps are removed, which makes it possible to
//! shrink a failing one.

mod acls;
mod excluded;
mod generate;
mod mutate;
mod paths;

pub(crate) use acls::SUPER_DIGEST;
pub(crate) use excluded::Exclusions;
pub(crate) use generate::{PlanOptions, generate};
pub(crate) use mutate::Mutation;

use std::collections::HashMap;
use zabra_proto::{AclEntry, OpCode};
use zabra_testkit::{Blob, MultiBuilder, RawRequest, Text, WatchLists};

/// Number of client connections (slots) that the generated actions use. The final tree comparison uses one
/// more.
pub(crate) const SLOTS: usize = 5;

/// One step of a test run, performed on both servers.
#[derive(Clone, Debug)]
pub(crate) enum Action {
    /// Open the client connection with this index, with a new or an existing session.
    Connect(usize, Handshake),
    /// Drop the client connection with this index without closing its session.
    Drop(usize),
    /// Send pipelined requests on the client connection with this index.
    Batch(usize, Vec<Call>),
    /// Send bytes that are not a valid request frame.
    Broken(usize, BrokenFrame),
    /// Open a connection that never establishes a session.
    Sessionless(SessionlessInput),
    /// Stop or kill both servers and restart them.
    Restart {
        /// Use SIGKILL instead of SIGTERM.
        kill: bool,
    },
}

/// The parameters of a handshake.
#[derive(Clone, Debug)]
pub(crate) struct Handshake {
    pub(crate) session: SessionChoice,
    pub(crate) timeout_ms: i32,
    pub(crate) last_zxid: ZxidRef,
    pub(crate) protocol_version: i32,
    pub(crate) read_only: Option<bool>,
    /// Truncate the connect request to this many bytes.
    pub(crate) cut: Option<usize>,
    /// Bytes appended to the connect request.
    pub(crate) extra: Vec<u8>,
    /// Requests sent immediately after the handshake, without waiting for its response.
    pub(crate) pipelined: Vec<Call>,
}

/// The session that a handshake requests.
#[derive(Clone, Debug)]
pub(crate) enum SessionChoice {
    /// Requests a new session. The handshake carries this password, which the server must ignore.
    New(Option<Vec<u8>>),
    /// Drops the client's connection, then resumes the client's session on a new one.
    Own,
    /// Resumes the client's session on a new connection while the old one is still open. The server must
    /// close the old connection.
    TakeOver,
    /// Drops the client's connection, then tries to resume the client's session with the given wrong
    /// password.
    WrongPassword(Option<Vec<u8>>),
    /// A session that never existed.
    Unknown,
}

impl Handshake {
    /// Returns a normal handshake for a new session.
    pub(crate) fn ordinary() -> Self {
        Self {
            session: SessionChoice::New(Some(vec![0; 16])),
            timeout_ms: 30_000,
            last_zxid: ZxidRef::Raw(0),
            protocol_version: 0,
            read_only: Some(false),
            cut: None,
            extra: Vec::new(),
            pipelined: Vec::new(),
        }
    }
}

/// Invalid framing that makes the server close the connection.
#[derive(Clone, Debug)]
pub(crate) enum BrokenFrame {
    /// A length prefix with no payload.
    Length(i32),
    /// A frame too short for a request header.
    ShortHeader(usize),
}

/// Data other than a handshake, sent as the first bytes on a connection.
#[derive(Clone, Debug)]
pub(crate) enum SessionlessInput {
    /// A four-letter word.
    Word([u8; 4]),
    /// A frame with this payload.
    Frame(Vec<u8>),
}

/// A generated request, with its xid and any deliberate corruption to apply to its body.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) request: Request,
    pub(crate) xid: XidChoice,
    pub(crate) mutation: Mutation,
}

/// The xid to use for a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum XidChoice {
    /// The connection's next xid.
    Next,
    /// A fixed xid.
    Fixed(i32),
}

/// A zxid in a generated request. The two servers' zxids differ, so the actual value is computed for each
/// server when the request is sent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ZxidRef {
    /// A literal zxid, sent unchanged.
    Raw(i64),
    /// A zxid relative to the last one seen in a reply: this many transactions earlier, or later if the
    /// number is negative.
    Back(i64),
}

/// The expected znode version in a generated request, either literal or relative to the version last seen in
/// a reply.
#[derive(Clone, Copy, Debug)]
pub(crate) enum VersionRef {
    /// A literal version. -1 matches any version.
    Exact(i32),
    /// The znode's last seen version plus this offset.
    Seen(i32),
}

/// A generated request. Its versions and zxids may be placeholders, which are resolved for each server when
/// it is sent.
#[derive(Clone, Debug)]
pub(crate) enum Request {
    Create {
        op: OpCode,
        path: Blob,
        data: Blob,
        acl: Option<Vec<AclEntry<'static>>>,
        flags: i32,
        ttl_ms: i64,
    },
    Delete(Blob, VersionRef),
    SetData(Blob, Blob, VersionRef),
    SetAcl(Blob, Option<Vec<AclEntry<'static>>>, VersionRef),
    Check(Blob, VersionRef),
    Read(OpCode, Blob, bool),
    Path(OpCode, Blob),
    PathAndNumber(OpCode, Blob, i32),
    Bare(OpCode),
    Auth(Blob, Blob),
    Sasl(Blob),
    Reconfig(Option<&'static str>, Option<&'static str>, Option<&'static str>, i64),
    SetWatches(OpCode, ZxidRef, WatchLists),
    Multi {
        op: OpCode,
        ops: Vec<Self>,
        finished: bool,
    },
    Unknown(i32, Vec<u8>),
}

/// The last zxid and the znode versions seen in replies so far. One copy serves for both servers, because the
/// test stops as soon as their replies differ.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownState {
    /// The last zxid seen, relative to the start of the run.
    pub(crate) last_zxid: i64,
    /// The last seen version and aversion of each znode.
    pub(crate) versions: HashMap<Vec<u8>, (i32, i32)>,
}

impl KnownState {
    pub(crate) fn zxid(&self, zxid: ZxidRef, base: i64) -> i64 {
        match zxid {
            ZxidRef::Raw(raw) => raw,
            ZxidRef::Back(back) => base + self.last_zxid - back,
        }
    }

    fn version(&self, path: Option<&[u8]>, version: VersionRef, of_acl: bool) -> i32 {
        match version {
            VersionRef::Exact(version) => version,
            VersionRef::Seen(delta) => {
                let seen = path.and_then(|path| self.versions.get(path)).copied().unwrap_or_default();
                (if of_acl { seen.1 } else { seen.0 }) + delta
            }
        }
    }
}

impl Request {
    /// Returns the request's opcode.
    pub(crate) fn op(&self) -> i32 {
        match self {
            Self::Create { op, .. }
            | Self::Read(op, ..)
            | Self::Path(op, _)
            | Self::PathAndNumber(op, ..)
            | Self::Bare(op)
            | Self::SetWatches(op, ..)
            | Self::Multi { op, .. } => op.code(),
            Self::Delete(..) => OpCode::Delete.code(),
            Self::SetData(..) => OpCode::SetData.code(),
            Self::SetAcl(..) => OpCode::SetAcl.code(),
            Self::Check(..) => OpCode::Check.code(),
            Self::Auth(..) => OpCode::Auth.code(),
            Self::Sasl(_) => OpCode::Sasl.code(),
            Self::Reconfig(..) => OpCode::Reconfig.code(),
            Self::Unknown(op, _) => *op,
        }
    }

    /// Builds the wire request for one server, replacing version and zxid placeholders with actual values.
    /// `base` is that server's last zxid before the test started.
    pub(crate) fn resolve(&self, known: &KnownState, base: i64) -> RawRequest {
        match self {
            Self::Create { op, path, data, acl, flags, ttl_ms } => RawRequest::create_with(
                *op,
                Text(path.0.as_deref()),
                data.0.as_deref(),
                acl.as_deref(),
                *flags,
                *ttl_ms,
            ),
            Self::Delete(path, version) => {
                let path = path.0.as_deref();
                RawRequest::delete(path, known.version(path, *version, false))
            }
            Self::SetData(path, data, version) => {
                let path = path.0.as_deref();
                RawRequest::set_data(path, data.0.as_deref(), known.version(path, *version, false))
            }
            Self::SetAcl(path, acl, version) => {
                let path = path.0.as_deref();
                RawRequest::set_acl(path, acl.as_deref(), known.version(path, *version, true))
            }
            Self::Check(path, version) => {
                let path = path.0.as_deref();
                RawRequest::path_and_number(OpCode::Check, path, known.version(path, *version, false))
            }
            Self::Read(op, path, watch) => RawRequest::read(*op, path.0.as_deref(), *watch),
            Self::Path(op, path) => RawRequest::path(*op, path.0.as_deref()),
            Self::PathAndNumber(op, path, number) => {
                RawRequest::path_and_number(*op, path.0.as_deref(), *number)
            }
            Self::Bare(op) => RawRequest::bare(*op),
            Self::Auth(scheme, auth) => RawRequest::auth(scheme.0.as_deref(), auth.0.as_deref()),
            Self::Sasl(token) => RawRequest::sasl(token.0.as_deref()),
            Self::Reconfig(joining, leaving, members, config) => {
                RawRequest::reconfig(*joining, *leaving, *members, *config)
            }
            Self::SetWatches(op, zxid, watches) => {
                RawRequest::set_watches(*op, known.zxid(*zxid, base), watches)
            }
            Self::Multi { op, ops, finished } => {
                let mut list = MultiBuilder::new();
                for sub in ops {
                    list.push(&sub.resolve(known, base));
                }
                if *finished { list.finish(*op) } else { list.unfinished(*op) }
            }
            Self::Unknown(op, body) => RawRequest::new(*op, body.clone()),
        }
    }
}

impl Call {
    /// Creates a request that uses the connection's next xid and whose body is not corrupted.
    pub(crate) fn plain(request: Request) -> Self {
        Self { request, xid: XidChoice::Next, mutation: Mutation::None }
    }
}
