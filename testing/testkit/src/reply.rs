//! Lossless reply decoding: two decoded replies are equal exactly when their bytes are equal.

use std::fmt;
use zabra_proto::{DecodeError, DecodeReason, OpCode, Reader};
use zabra_types::Stat;

/// A nullable byte string. `Debug` prints it as escaped text and truncates long values.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Blob(pub Option<Vec<u8>>);

impl fmt::Debug for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN: usize = 120;
        match &self.0 {
            None => f.write_str("null"),
            Some(bytes) if bytes.len() > SHOWN => {
                write!(f, "\"{}\"... ({} bytes)", bytes[..SHOWN].escape_ascii(), bytes.len())
            }
            Some(bytes) => write!(f, "\"{}\"", bytes.escape_ascii()),
        }
    }
}

/// The layout of a successful reply's body, which depends on the operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// No body.
    Nothing,
    /// The reply has no body, and the server closes the connection after sending it.
    Close,
    /// A path.
    Path,
    /// A path and a Stat.
    PathStat,
    /// A Stat.
    Stat,
    /// Data and a Stat.
    DataStat,
    /// An ACL and a Stat.
    AclStat,
    /// A list of child names or paths.
    Names,
    /// A list of child names and a Stat.
    NamesStat,
    /// A 32-bit integer.
    Number,
    /// The list of client identities in a whoAmI reply.
    Identities,
    /// Results of a multi or multiRead.
    Results,
    /// A SASL token.
    Token,
}

impl Shape {
    /// Returns the layout of a successful reply's body for an opcode, or `Nothing` for an unknown opcode.
    pub fn of(op: i32) -> Self {
        let Some(op) = OpCode::from_code(op) else { return Self::Nothing };
        match op {
            OpCode::CloseSession => Self::Close,
            OpCode::Create | OpCode::Sync => Self::Path,
            OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => Self::PathStat,
            OpCode::Exists | OpCode::SetData | OpCode::SetAcl => Self::Stat,
            OpCode::GetData | OpCode::Reconfig => Self::DataStat,
            OpCode::GetAcl => Self::AclStat,
            OpCode::GetChildren | OpCode::GetEphemerals => Self::Names,
            OpCode::GetChildren2 => Self::NamesStat,
            OpCode::GetAllChildrenNumber | OpCode::AddWatch | OpCode::Error => Self::Number,
            OpCode::WhoAmI => Self::Identities,
            OpCode::Multi | OpCode::MultiRead => Self::Results,
            OpCode::Sasl => Self::Token,
            _ => Self::Nothing,
        }
    }
}

/// One ACL entry in a reply.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclRow {
    /// Permission bits.
    pub perms: i32,
    /// The authentication scheme.
    pub scheme: Blob,
    /// The id within the scheme.
    pub id: Blob,
}

/// One identity of a whoAmI reply.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientInfo {
    /// The authentication scheme.
    pub scheme: Blob,
    /// The user name.
    pub user: Blob,
}

/// The result of one operation in a multi reply. The reply's last entry is a terminator without a body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MultiResult {
    /// The result's opcode.
    pub op: i32,
    /// The `done` flag of a multi result's header. It is nonzero only in the entry that terminates the list.
    pub done: u8,
    /// The error code in the result's header.
    pub err: i32,
    /// The body.
    pub body: Body,
}

/// A watch event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Event {
    /// The event type.
    pub kind: i32,
    /// The connection state (ZooKeeper's `KeeperState`) in the watch event. Always 3 (`SyncConnected`).
    pub state: i32,
    /// The path.
    pub path: Blob,
}

/// The body of a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// No bytes.
    Nothing,
    /// A path.
    Path(Blob),
    /// A path and a Stat.
    PathStat(Blob, Stat),
    /// A Stat.
    Stat(Stat),
    /// Data and a Stat.
    DataStat(Blob, Stat),
    /// An ACL (`None` if null) and a Stat.
    AclStat(Option<Vec<AclRow>>, Stat),
    /// A list of child names or paths.
    Names(Option<Vec<Blob>>),
    /// A list of child names and a Stat.
    NamesStat(Option<Vec<Blob>>, Stat),
    /// A 32-bit integer.
    Number(i32),
    /// The identities of a whoAmI reply.
    Identities(Option<Vec<ClientInfo>>),
    /// The per-operation results of a multi request, including the entry that terminates the list.
    Results(Vec<MultiResult>),
    /// A SASL token.
    Token(Blob),
    /// A watch event.
    Event(Event),
    /// The undecoded bytes of a reply body that does not have the layout expected for its request.
    Raw(Blob),
}

/// A reply or watch event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The xid of the request being answered, or a reserved xid for special replies such as watch events and
    /// pings.
    pub xid: i32,
    /// The last transaction the server has processed.
    pub zxid: i64,
    /// 0 or an error code.
    pub err: i32,
    /// The body.
    pub body: Body,
    /// Trailing bytes after the body.
    pub rest: Blob,
}

/// The server's response to a handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connected {
    /// Protocol version.
    pub version: i32,
    /// The negotiated session timeout in milliseconds, or 0 if the session was refused.
    pub timeout_ms: i32,
    /// The session id, or 0 if the session was refused.
    pub session: i64,
    /// The session password.
    pub password: Vec<u8>,
    /// The read-only flag, if present.
    pub read_only: Option<u8>,
}

impl Connected {
    /// Decodes the payload of the server's first frame.
    ///
    /// # Errors
    /// Fails if the frame is not a valid connect response (36 or 37 bytes).
    pub fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(frame);
        let connected = Self {
            version: reader.i32("protocolVersion")?,
            timeout_ms: reader.i32("timeOut")?,
            session: reader.i64("sessionId")?,
            password: reader.buffer("passwd")?.unwrap_or_default().to_vec(),
            read_only: match reader.rest() {
                [] => None,
                _ => Some(reader.take("readOnly", 1)?[0]),
            },
        };
        reader.finish("ConnectResponse")?;
        Ok(connected)
    }

    /// Returns whether the server accepted the session.
    pub fn is_accepted(&self) -> bool {
        self.timeout_ms > 0 && self.session != 0
    }
}

impl Reply {
    /// Decodes a reply from a frame's payload. If the header reports success, the body is expected to have
    /// the layout `shape`.
    ///
    /// An error reply may still contain results, because a multiRead that fails partway returns those it has
    /// already produced. Watch events are recognised by their xid. A body that does not match `shape` becomes
    /// [`Body::Raw`].
    ///
    /// # Errors
    /// Fails if the frame is shorter than a reply header.
    pub fn decode(frame: &[u8], shape: Shape) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(frame);
        let (xid, zxid, err) = (reader.i32("xid")?, reader.i64("zxid")?, reader.i32("err")?);
        let all = reader.clone();
        let body = if xid == -1 {
            event(&mut reader)
        } else if err != 0 && (shape != Shape::Results || reader.rest().is_empty()) {
            Ok(Body::Nothing)
        } else {
            body(&mut reader, shape)
        };
        let (body, rest) = match body {
            Ok(body) => (body, reader.rest()),
            Err(_) => (Body::Raw(blob(all.rest())), &[][..]),
        };
        Ok(Self { xid, zxid, err, body, rest: blob(rest) })
    }

    /// Returns the watch event, if this is one.
    pub fn event(&self) -> Option<&Event> {
        match &self.body {
            Body::Event(event) => Some(event),
            _ => None,
        }
    }

    /// Returns the reply's `Stat`, if the reply is of a kind that carries exactly one.
    pub fn stat(&self) -> Option<&Stat> {
        match &self.body {
            Body::PathStat(_, stat)
            | Body::Stat(stat)
            | Body::DataStat(_, stat)
            | Body::AclStat(_, stat)
            | Body::NamesStat(_, stat) => Some(stat),
            _ => None,
        }
    }

    /// Returns every Stat in the reply, including those in multi results.
    pub fn stats_mut(&mut self) -> Vec<&mut Stat> {
        match &mut self.body {
            Body::Results(results) => {
                results.iter_mut().filter_map(|result| result.body.stat_mut()).collect()
            }
            body => body.stat_mut().into_iter().collect(),
        }
    }

    /// Sorts the lists in a reply whose order is unspecified: children, ephemeral znodes and identities. Also
    /// sorts adjacent ACL entries with the same scheme and permissions, because the server expands an `auth`
    /// entry into such entries in any order.
    pub fn sort_unordered(&mut self) {
        match &mut self.body {
            Body::Results(results) => results.iter_mut().for_each(|result| result.body.sort_unordered()),
            body => body.sort_unordered(),
        }
    }
}

impl Body {
    fn stat_mut(&mut self) -> Option<&mut Stat> {
        match self {
            Self::PathStat(_, stat)
            | Self::Stat(stat)
            | Self::DataStat(_, stat)
            | Self::AclStat(_, stat)
            | Self::NamesStat(_, stat) => Some(stat),
            _ => None,
        }
    }

    fn sort_unordered(&mut self) {
        match self {
            Self::Names(Some(names)) | Self::NamesStat(Some(names), _) => names.sort(),
            Self::Identities(Some(identities)) => identities.sort(),
            Self::AclStat(Some(rows), _) => {
                for run in rows.chunk_by_mut(|a, b| (a.perms, &a.scheme) == (b.perms, &b.scheme)) {
                    run.sort();
                }
            }
            _ => {}
        }
    }
}

fn blob(bytes: &[u8]) -> Blob {
    Blob(Some(bytes.to_vec()))
}

fn take_blob(reader: &mut Reader<'_>, field: &'static str) -> Result<Blob, DecodeError> {
    Ok(Blob(reader.buffer(field)?.map(<[u8]>::to_vec)))
}

fn event(reader: &mut Reader<'_>) -> Result<Body, DecodeError> {
    let (kind, state) = (reader.i32("type")?, reader.i32("state")?);
    Ok(Body::Event(Event { kind, state, path: take_blob(reader, "path")? }))
}

fn body(reader: &mut Reader<'_>, shape: Shape) -> Result<Body, DecodeError> {
    Ok(match shape {
        Shape::Nothing | Shape::Close => Body::Nothing,
        Shape::Path => Body::Path(take_blob(reader, "path")?),
        Shape::PathStat => Body::PathStat(take_blob(reader, "path")?, stat(reader)?),
        Shape::Stat => Body::Stat(stat(reader)?),
        Shape::DataStat => Body::DataStat(take_blob(reader, "data")?, stat(reader)?),
        Shape::AclStat => {
            let rows = vector(reader, |reader| {
                Ok(AclRow {
                    perms: reader.i32("perms")?,
                    scheme: take_blob(reader, "scheme")?,
                    id: take_blob(reader, "id")?,
                })
            })?;
            Body::AclStat(rows, stat(reader)?)
        }
        Shape::Names => Body::Names(vector(reader, |reader| take_blob(reader, "name"))?),
        Shape::NamesStat => {
            Body::NamesStat(vector(reader, |reader| take_blob(reader, "name"))?, stat(reader)?)
        }
        Shape::Number => Body::Number(reader.i32("number")?),
        Shape::Identities => Body::Identities(vector(reader, |reader| {
            Ok(ClientInfo { scheme: take_blob(reader, "authScheme")?, user: take_blob(reader, "user")? })
        })?),
        Shape::Results => results(reader)?,
        Shape::Token => Body::Token(take_blob(reader, "token")?),
    })
}

fn results(reader: &mut Reader<'_>) -> Result<Body, DecodeError> {
    let mut results = Vec::new();
    loop {
        let op = reader.i32("multi type")?;
        let done = reader.take("multi done", 1)?[0];
        let err = reader.i32("multi err")?;
        let body = if done != 0 { Body::Nothing } else { body(reader, Shape::of(op))? };
        results.push(MultiResult { op, done, err, body });
        if done != 0 {
            return Ok(Body::Results(results));
        }
    }
}

/// Decodes a length-prefixed list. Negative lengths other than -1 (null) are rejected, so that two different
/// encodings never decode to the same value.
fn vector<'a, T>(
    reader: &mut Reader<'a>,
    mut element: impl FnMut(&mut Reader<'a>) -> Result<T, DecodeError>,
) -> Result<Option<Vec<T>>, DecodeError> {
    match reader.i32("count")? {
        -1 => Ok(None),
        count @ 0.. => (0..count).map(|_| element(reader)).collect::<Result<_, _>>().map(Some),
        count => Err(DecodeError { field: "count", reason: DecodeReason::UnreasonableLength(count) }),
    }
}

fn stat(reader: &mut Reader<'_>) -> Result<Stat, DecodeError> {
    Ok(Stat {
        czxid: reader.i64("czxid")?,
        mzxid: reader.i64("mzxid")?,
        ctime: reader.i64("ctime")?,
        mtime: reader.i64("mtime")?,
        version: reader.i32("version")?,
        cversion: reader.i32("cversion")?,
        aversion: reader.i32("aversion")?,
        ephemeral_owner: reader.i64("ephemeralOwner")?,
        data_length: reader.i32("dataLength")?,
        num_children: reader.i32("numChildren")?,
        pzxid: reader.i64("pzxid")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(hex: &str) -> Vec<u8> {
        let digits: Vec<u8> = hex.bytes().filter(u8::is_ascii_hexdigit).collect();
        digits.chunks(2).map(|pair| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap()).collect()
    }

    #[test]
    fn reply_decoder_reads_the_error_code_of_each_operation_in_a_failed_multi() {
        let frame = bytes(
            "00000003 0000000000000074 00000000 FFFFFFFF 00 00000000 00000000 FFFFFFFF 00 FFFFFF99 FFFFFF99
             FFFFFFFF 00 FFFFFFFE FFFFFFFE FFFFFFFF 01 FFFFFFFF",
        );
        let reply = Reply::decode(&frame, Shape::of(14)).unwrap();
        let Body::Results(results) = reply.body else { panic!("{reply:?}") };
        let codes: Vec<_> = results.iter().map(|result| (result.err, result.body.clone())).collect();
        assert_eq!(codes[1], (-103, Body::Number(-103)));
        assert_eq!(codes[3], (-1, Body::Nothing));
        assert_eq!(reply.rest, blob(b""));
    }

    #[test]
    fn reply_decoder_parses_watch_events_and_keeps_malformed_bodies_as_raw_bytes() {
        let frame = bytes("FFFFFFFF 0000000000000089 00000000 00000001 00000003 00000004 2F772F78");
        let reply = Reply::decode(&frame, Shape::Stat).unwrap();
        assert_eq!(reply.event().map(|event| event.kind), Some(1));
        let short = bytes("00000001 0000000000000089 00000000 0000");
        assert_eq!(Reply::decode(&short, Shape::Stat).unwrap().body, Body::Raw(blob(&[0, 0])));
        let long = bytes("00000001 0000000000000089 FFFFFF9B 0000");
        assert_eq!(Reply::decode(&long, Shape::Stat).unwrap().rest, blob(&[0, 0]));
    }

    #[test]
    fn sort_unordered_sorts_only_adjacent_acl_entries_with_equal_permissions() {
        let row = |perms, id: &str| AclRow { perms, scheme: blob(b"digest"), id: blob(id.as_bytes()) };
        let rows = vec![row(1, "b"), row(1, "a"), row(2, "d"), row(1, "c")];
        let mut body = Body::AclStat(Some(rows), Stat::default());
        body.sort_unordered();
        let Body::AclStat(Some(rows), _) = body else { unreachable!() };
        assert_eq!(rows, [row(1, "a"), row(1, "b"), row(2, "d"), row(1, "c")]);
    }
}
