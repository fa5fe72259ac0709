//! Serves clients that use 64-bit xids, such as ClickHouse with `use_xid_64`.
//!
//! The connection's task translates input right after reading it, and output right before writing it. The
//! rest of the server sees only ZooKeeper's format, so no other thread may write to such a client's socket.

use std::borrow::Cow;

use tracing::{debug, info};
use zabra_node::SharedDataInsert;
use zabra_proto::{ConnectResponse, Xid64Request, Xid64Translator};

use crate::apply::sessions::send_connect_response;
use crate::state::Core;
use crate::state::admission::ReadAheadBuffer;
use crate::state::conns::Conn;

/// A connection's translation of xids. It does nothing unless the client has negotiated 64-bit xids.
#[derive(Default)]
pub(super) struct Xid64(Option<Box<Xid64Translator>>);

impl Xid64 {
    #[inline]
    pub(super) fn is_active(&self) -> bool {
        self.0.is_some()
    }

    /// Starts translating if the connect request asks for it. The request begins in `buffered` and continues
    /// in `input`. Returns false if the client was refused, and the connection is closing.
    #[cold]
    pub(super) fn negotiate<'a>(
        &mut self,
        core: &'a Core,
        conn: &Conn,
        buffered: &mut ReadAheadBuffer<'a>,
        input: &[u8],
    ) -> bool {
        if self.is_active() {
            return true;
        }
        let Some(request) = Xid64Request::recognize(buffered.rest().iter().chain(input)) else { return true };
        let client = conn.remote();
        if !core.config.requests.protocol_extensions {
            info!(
                %client,
                "refusing a client that asks for 64-bit xids; set protocolExtensions=true, or turn off ClickHouse's use_xid_64"
            );
        } else if request.compression {
            debug!(%client, "refusing a client that asks for compression; ClickHouse then connects without it");
        } else {
            self.0 = Some(Box::default());
            let start = self.narrow(buffered.rest()).into_owned();
            *buffered = ReadAheadBuffer::new(&core.admission.read_ahead);
            buffered.push(&start);
            return true;
        }
        // ClickHouse reports the protocol version of this response, which explains more than a closed socket.
        send_connect_response(&core.stats, conn, &ConnectResponse::refused(Some(false)));
        false
    }

    /// Returns the client's `input` in ZooKeeper's format.
    #[inline]
    pub(super) fn narrow<'b>(&mut self, input: &'b [u8]) -> Cow<'b, [u8]> {
        let Some(translator) = &mut self.0 else { return Cow::Borrowed(input) };
        let mut narrow = Vec::with_capacity(input.len());
        translator.narrow(input, &mut narrow);
        Cow::Owned(narrow)
    }

    /// Converts output to the client's format, without copying the znode data in `inserts`.
    #[inline]
    pub(super) fn widen(&mut self, bytes: &mut Vec<u8>, inserts: &mut [SharedDataInsert]) {
        if let Some(translator) = &mut self.0 {
            *bytes = widened(translator, bytes, inserts);
        }
    }
}

#[cold]
fn widened(translator: &mut Xid64Translator, bytes: &[u8], inserts: &mut [SharedDataInsert]) -> Vec<u8> {
    // The shortest reply grows from 20 to 24 bytes.
    let mut wide = Vec::with_capacity(bytes.len() + bytes.len() / 5);
    let mut start = 0;
    for insert in inserts {
        translator.widen(&bytes[start..insert.at], &mut wide);
        translator.skip_output(insert.data.len());
        start = std::mem::replace(&mut insert.at, wide.len());
    }
    translator.widen(&bytes[start..], &mut wide);
    wide
}
