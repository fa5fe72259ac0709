//! Decides from a connection's first request which dialect of the client protocol it speaks.

use zabra_node::Dialect;
use zabra_proto::{FrameError, OpClass, OpCode, Reader, RequestHeader, SplitFrame, split_frame};

use crate::state::Core;
use crate::state::conns::Conn;

/// Splits off a frame that exceeds `jute.maxbuffer` if it is a multi-read for which the connection's dialect has
/// a higher limit. Otherwise returns `error`.
#[cold]
pub(super) fn split_long_frame<'b>(
    conn: &Conn,
    bytes: &'b [u8],
    error: FrameError,
) -> Result<Option<SplitFrame<'b>>, FrameError> {
    let header = bytes.get(4..).and_then(|frame| RequestHeader::decode(&mut Reader::new(frame)).ok());
    match (conn.dialect(), header) {
        (Some(dialect), Some(header)) if header.op == OpCode::MultiRead.code() => {
            split_frame(bytes, dialect.multi_read_len_max(error.max))
        }
        _ => Err(error),
    }
}

/// Sets the connection's dialect if `bytes` contains its first request other than a login or a ping. The
/// caller must hold no lock.
#[cold]
pub(super) fn negotiate(core: &Core, conn: &Conn, mut bytes: &[u8]) {
    if !core.config.requests.protocol_extensions {
        return conn.set_dialect(Dialect::Strict);
    }
    let asks_for_keeper = loop {
        let mut reader = match split_frame(bytes, core.rules.limits.frame_len_max) {
            Ok(Some((frame, rest))) => {
                bytes = rest;
                Reader::new(frame)
            }
            Ok(None) => return,
            Err(_) => break false,
        };
        match RequestHeader::decode(&mut reader).ok().and_then(|header| OpCode::from_code(header.op)) {
            Some(op) if op == OpCode::Ping || op.class() == OpClass::Immediate => {}
            Some(OpCode::GetData) => {
                // If a node exists at the path, the client is reading ordinary data.
                break reader.required_text("path").is_ok_and(|path| {
                    Dialect::is_requested_by(&path) && core.db.tree.read().get(&path).is_none()
                });
            }
            _ => break false,
        }
    };
    // A change of leader closes every connection, so the result stays valid for this connection's lifetime.
    let leader_prepares_extensions =
        || core.serving_state.lock().member.as_ref().is_none_or(|member| member.peer.leader_is_extended());
    conn.set_dialect(match asks_for_keeper {
        false => Dialect::ZooKeeper,
        true if leader_prepares_extensions() => Dialect::Keeper,
        true => Dialect::KeeperReads,
    });
}
