//! A client request, as seen by the server that the client is connected to.

use zabra_proto::{ForwardedRequest, OpCode};
use zabra_types::{Identity, SessionId, Xid};

/// A request from a client that is connected directly to this server.
#[derive(Clone, Copy, Debug)]
pub struct ClientRequest<'a> {
    /// The session that sent the request.
    pub session: SessionId,
    /// The request's xid.
    pub xid: Xid,
    /// The request's opcode.
    pub op: OpCode,
    /// The undecoded body, without the header.
    pub body: &'a [u8],
    /// The authenticated identities of the client's connection at the time the request arrived.
    pub identities: &'a [Identity],
}

impl<'a> ClientRequest<'a> {
    /// Converts the request to the form in which it is forwarded to the leader.
    pub(crate) fn forwarded(&self) -> ForwardedRequest<'a> {
        let Self { session, xid: cxid, op, body, .. } = *self;
        ForwardedRequest { session, cxid, op: op.code(), body }
    }
}
