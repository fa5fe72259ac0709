//! Builders for raw requests, valid or invalid.

use crate::reply::Blob;
use std::borrow::Cow;
use zabra_proto::{AclEntry, MultiHeader, OpCode, Put};
use zabra_types::Perms;

/// A string field to encode: UTF-8, arbitrary bytes or null.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Text<'a>(pub Option<&'a [u8]>);

impl<'a> From<&'a str> for Text<'a> {
    fn from(text: &'a str) -> Self {
        Self(Some(text.as_bytes()))
    }
}

impl<'a> From<&'a String> for Text<'a> {
    fn from(text: &'a String) -> Self {
        Self(Some(text.as_bytes()))
    }
}

impl<'a> From<&'a [u8]> for Text<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        Self(Some(bytes))
    }
}

impl<'a> From<Option<&'a [u8]>> for Text<'a> {
    fn from(bytes: Option<&'a [u8]>) -> Self {
        Self(bytes)
    }
}

/// Returns the open ACL (`world:anyone` with all permissions), which clients usually send.
pub fn open_acl() -> Vec<AclEntry<'static>> {
    vec![AclEntry {
        perms: Perms::ALL,
        scheme: Some(Cow::Borrowed("world")),
        id: Some(Cow::Borrowed("anyone")),
    }]
}

/// Encodes an ACL and appends it to `out`. `None` is encoded as a null list, and null schemes and ids as null
/// strings.
pub fn put_acl_vector(out: &mut Vec<u8>, acl: Option<&[AclEntry<'_>]>) {
    let Some(entries) = acl else { return out.put_i32(-1) };
    out.put_count(entries.len());
    for entry in entries {
        out.put_i32(entry.perms.raw());
        out.put_buffer(entry.scheme.as_ref().map(|text| text.as_bytes()));
        out.put_buffer(entry.id.as_ref().map(|text| text.as_bytes()));
    }
}

/// A request given as a raw opcode and body, either of which may be invalid. The constructors build valid
/// requests when given valid arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawRequest {
    /// The opcode for the request header.
    pub op: i32,
    /// The bytes after the request header.
    pub body: Vec<u8>,
}

/// The lists of watched paths in a setWatches2 request. A setWatches request sends only the first three
/// lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchLists {
    /// The watched paths, in this order: data, exist, child, persistent and persistent recursive watches.
    /// `None` is encoded as a null list.
    pub lists: [Option<Vec<Blob>>; 5],
}

impl RawRequest {
    /// Creates a request with an arbitrary opcode and body.
    pub fn new(op: i32, body: Vec<u8>) -> Self {
        Self { op, body }
    }

    fn build(op: OpCode, fill: impl FnOnce(&mut Vec<u8>)) -> Self {
        let mut body = Vec::new();
        fill(&mut body);
        Self { op: op.code(), body }
    }

    /// Builds a create, create2, createContainer or createTTL request. `ttl_ms` is only sent with createTTL.
    pub fn create_with<'a>(
        op: OpCode,
        path: impl Into<Text<'a>>,
        data: Option<&[u8]>,
        acl: Option<&[AclEntry<'_>]>,
        flags: i32,
        ttl_ms: i64,
    ) -> Self {
        Self::build(op, |body| {
            body.put_buffer(path.into().0);
            body.put_buffer(data);
            put_acl_vector(body, acl);
            body.put_i32(flags);
            if op == OpCode::CreateTtl {
                body.put_i64(ttl_ms);
            }
        })
    }

    /// Builds a plain create request with the open ACL.
    pub fn create<'a>(path: impl Into<Text<'a>>, data: &[u8], flags: i32) -> Self {
        Self::create_with(OpCode::Create, path, Some(data), Some(&open_acl()), flags, 0)
    }

    /// Builds a delete request.
    pub fn delete<'a>(path: impl Into<Text<'a>>, version: i32) -> Self {
        Self::path_and_number(OpCode::Delete, path, version)
    }

    /// Builds a setData request.
    pub fn set_data<'a>(path: impl Into<Text<'a>>, data: Option<&[u8]>, version: i32) -> Self {
        Self::build(OpCode::SetData, |body| {
            body.put_buffer(path.into().0);
            body.put_buffer(data);
            body.put_i32(version);
        })
    }

    /// Builds a setACL request.
    pub fn set_acl<'a>(path: impl Into<Text<'a>>, acl: Option<&[AclEntry<'_>]>, version: i32) -> Self {
        Self::build(OpCode::SetAcl, |body| {
            body.put_buffer(path.into().0);
            put_acl_vector(body, acl);
            body.put_i32(version);
        })
    }

    /// Builds an exists, getData, getChildren or getChildren2 request.
    pub fn read<'a>(op: OpCode, path: impl Into<Text<'a>>, watch: bool) -> Self {
        Self::build(op, |body| {
            body.put_buffer(path.into().0);
            body.put_bool(watch);
        })
    }

    /// Builds a request with only a path: getACL, sync, getAllChildrenNumber or getEphemerals.
    pub fn path<'a>(op: OpCode, path: impl Into<Text<'a>>) -> Self {
        Self::build(op, |body| body.put_buffer(path.into().0))
    }

    /// Builds a request with a path and an integer: delete, check, addWatch, checkWatches or removeWatches.
    pub fn path_and_number<'a>(op: OpCode, path: impl Into<Text<'a>>, number: i32) -> Self {
        Self::build(op, |body| {
            body.put_buffer(path.into().0);
            body.put_i32(number);
        })
    }

    /// Builds a request without a body: ping, whoAmI or closeSession.
    pub fn bare(op: OpCode) -> Self {
        Self { op: op.code(), body: Vec::new() }
    }

    /// Builds an auth request.
    pub fn auth<'a>(scheme: impl Into<Text<'a>>, auth: Option<&[u8]>) -> Self {
        Self::build(OpCode::Auth, |body| {
            body.put_i32(0);
            body.put_buffer(scheme.into().0);
            body.put_buffer(auth);
        })
    }

    /// Builds one step of a SASL exchange.
    pub fn sasl(token: Option<&[u8]>) -> Self {
        Self::build(OpCode::Sasl, |body| body.put_buffer(token))
    }

    /// Builds a reconfig request.
    pub fn reconfig(
        joining: Option<&str>,
        leaving: Option<&str>,
        members: Option<&str>,
        config: i64,
    ) -> Self {
        Self::build(OpCode::Reconfig, |body| {
            for text in [joining, leaving, members] {
                body.put_buffer(text.map(str::as_bytes));
            }
            body.put_i64(config);
        })
    }

    /// Builds a setWatches request, which sends the data, exist and child watch lists, or a setWatches2
    /// request, which also sends the two persistent watch lists.
    pub fn set_watches(op: OpCode, relative_zxid: i64, watches: &WatchLists) -> Self {
        let sent = if op == OpCode::SetWatches { 3 } else { 5 };
        Self::build(op, |body| {
            body.put_i64(relative_zxid);
            for list in &watches.lists[..sent] {
                let Some(paths) = list else {
                    body.put_i32(-1);
                    continue;
                };
                body.put_count(paths.len());
                for path in paths {
                    body.put_buffer(path.0.as_deref());
                }
            }
        })
    }
}

/// A builder for multi and multiRead requests.
#[derive(Clone, Debug, Default)]
pub struct MultiBuilder(Vec<u8>);

impl MultiBuilder {
    /// Creates an empty builder.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends an operation to the multi request. The operation's opcode becomes the type field of its multi
    /// header.
    pub fn push(&mut self, op: &RawRequest) -> &mut Self {
        MultiHeader { op: op.op, done: false, err: -1 }.encode(&mut self.0);
        self.0.extend_from_slice(&op.body);
        self
    }

    /// Returns the complete request. `op` is multi or multiRead.
    pub fn finish(&self, op: OpCode) -> RawRequest {
        let mut request = self.unfinished(op);
        MultiHeader::END.encode(&mut request.body);
        request
    }

    /// Returns a deliberately malformed multi request that lacks the header marking the end of its
    /// operations.
    pub fn unfinished(&self, op: OpCode) -> RawRequest {
        RawRequest { op: op.code(), body: self.0.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zabra_proto::{MultiOp, Reader, Request};

    /// The server's decoder must accept each built request and consume all of its bytes.
    #[test]
    fn server_can_decode_every_request_that_the_test_kit_builds() {
        let lists =
            WatchLists { lists: std::array::from_fn(|n| Some(vec![Blob(Some(vec![b'/', b'a' + n as u8]))])) };
        let mut multi = MultiBuilder::new();
        multi.push(&RawRequest::create("/m", b"x", 0)).push(&RawRequest::path_and_number(
            OpCode::Check,
            "/m",
            0,
        ));
        let mut reads = MultiBuilder::new();
        reads.push(&RawRequest::read(OpCode::GetData, "/m", false));
        let requests = [
            RawRequest::create("/a", b"data", 3),
            RawRequest::create_with(OpCode::CreateTtl, "/a", None, Some(&open_acl()), 5, 77),
            RawRequest::delete("/a", 4),
            RawRequest::set_data("/a", None, -1),
            RawRequest::set_acl("/a", None, 0),
            RawRequest::read(OpCode::GetChildren2, "/a", true),
            RawRequest::path(OpCode::GetEphemerals, Text(None)),
            RawRequest::path_and_number(OpCode::AddWatch, "/a", 1),
            RawRequest::auth("digest", Some(b"u:p")),
            RawRequest::sasl(None),
            RawRequest::set_watches(OpCode::SetWatches, 9, &lists),
            RawRequest::set_watches(OpCode::SetWatches2, 9, &lists),
            multi.finish(OpCode::Multi),
            reads.finish(OpCode::MultiRead),
            RawRequest::bare(OpCode::Ping),
        ];
        for request in &requests {
            let op = OpCode::from_code(request.op).unwrap();
            let mut reader = Reader::new(&request.body);
            Request::decode(op, &mut reader).unwrap_or_else(|error| panic!("{op:?}: {error}"));
            assert_eq!(reader.rest(), b"", "{op:?}");
        }
        let Ok(Request::Multi(ops)) = Request::decode(OpCode::Multi, &mut Reader::new(&requests[12].body))
        else {
            panic!("not a multi")
        };
        assert!(matches!(ops.as_slice(), [MultiOp::Create(_), MultiOp::Check(_)]));
    }
}
