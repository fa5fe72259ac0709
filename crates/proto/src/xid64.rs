//! Translates between ClickHouse Keeper's protocol version 11, whose xids have 64 bits, and ZooKeeper's protocol.
//!
//! The transaction log and the replication protocol have room for only 32 bits, so the full xid stays with
//! the connection. Only the header of a frame is buffered. Its body passes through as it arrives, and the
//! server applies its size limits to the result.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use zabra_types::Xid;

use crate::codec::Put;
use crate::op::OpCode;

const PROTOCOL_VERSION: i32 = 11;
/// The length prefix of the connect request, which does not count the compression flag.
const CONNECT_LEN: i32 = 45;
/// The offsets of fields in the connect request, counted from the start of the length prefix.
const COMPRESSION_AT: usize = 8;
const PASSWORD_LEN_AT: usize = 29;
/// The size of a request's 64-bit xid and opcode.
const REQUEST_HEADER_LEN: i32 = 12;
/// The number of bytes that a 64-bit xid adds to a frame.
const EXTRA_LEN: i32 = 4;

/// A connect request that asks for 64-bit xids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Xid64Request {
    /// Whether the client also asks for compression. A server can grant only both or neither.
    pub compression: bool,
}

impl Xid64Request {
    /// Recognizes the request in the first bytes of a connection. Returns `None` for any other request, and
    /// if too few bytes have arrived.
    pub fn recognize<'a>(input: impl IntoIterator<Item = &'a u8>) -> Option<Self> {
        let mut start = [0; PASSWORD_LEN_AT + 4];
        start.iter_mut().zip(input).for_each(|(to, from)| *to = *from);
        // ZooKeeper ignores the version, so an ordinary request may contain 11 too. Its password starts one
        // byte earlier.
        let fields = [0, 4, PASSWORD_LEN_AT].map(|at| i32::from_be_bytes(field(&start, at)));
        (fields == [CONNECT_LEN, PROTOCOL_VERSION, 16])
            .then_some(Self { compression: start[COMPRESSION_AT] != 0 })
    }
}

/// Translates both directions of a connection that starts with an [`Xid64Request`], from their first bytes.
#[derive(Debug, Default)]
pub struct Xid64Translator {
    requests: FrameStream,
    replies: FrameStream,
    /// The client's xid for the 32-bit xid of each unanswered request. This is not a queue, because the reply
    /// to a login can overtake others.
    pending: BTreeMap<i32, i64>,
    /// The last 32-bit xid that was tried for a request whose own was in use.
    substitute: i32,
}

impl Xid64Translator {
    /// Appends the client's `input` to `out` in ZooKeeper's format. A frame that is too short for its header
    /// becomes one that is invalid in that format too, and ends the output.
    pub fn narrow(&mut self, mut input: &[u8], out: &mut Vec<u8>) {
        if !self.requests.is_past_handshake {
            let Some(head) = self.requests.head::<{ COMPRESSION_AT + 1 }>(&mut input, out) else { return };
            out.extend_from_slice(&head[..COMPRESSION_AT]);
            self.requests.start_body(CONNECT_LEN - 4);
        }
        while !self.requests.is_invalid
            && let Some(prefix) = self.requests.head(&mut input, out)
        {
            let len = i32::from_be_bytes(prefix);
            if len < REQUEST_HEADER_LEN {
                self.requests.is_invalid = true;
                return out.put_i32(len.min(0));
            }
            let Some(head) = self.requests.head::<16>(&mut input, out) else { return };
            let (xid, op) = (i64::from_be_bytes(field(&head, 4)), i32::from_be_bytes(field(&head, 12)));
            out.put_i32(len - EXTRA_LEN);
            // The reply to a ping has a fixed xid, so it would never remove an entry from `pending`.
            out.put_i32(if op == OpCode::Ping.code() { Xid::PING.raw() } else { self.assign(xid) });
            out.put_i32(op);
            self.requests.start_body(len - REQUEST_HEADER_LEN);
        }
    }

    /// Chooses the 32-bit xid of a request. It prefers the low 31 bits, so that an operator can match the
    /// transaction log with the client's log.
    fn assign(&mut self, xid: i64) -> i32 {
        if let Ok(special @ ..0) = i32::try_from(xid) {
            return special;
        }
        let mut narrow = i32::from_be_bytes(field(&xid.to_be_bytes(), 4)) & i32::MAX;
        while self.pending.contains_key(&narrow) {
            self.substitute = self.substitute.wrapping_add(1) & i32::MAX;
            narrow = self.substitute;
        }
        self.pending.insert(narrow, xid);
        narrow
    }

    /// Appends the server's `output` to `out` in the client's format.
    pub fn widen(&mut self, mut output: &[u8], out: &mut Vec<u8>) {
        while let Some(head) = self.replies.head::<8>(&mut output, out) {
            let [len, xid] = [0, 4].map(|at| i32::from_be_bytes(field(&head, at)));
            if self.replies.is_past_handshake {
                out.put_i32(len.saturating_add(EXTRA_LEN));
                out.put_i64(self.pending.remove(&xid).unwrap_or(xid.into()));
            } else {
                out.put_i32(len);
                out.put_i32(PROTOCOL_VERSION);
            }
            self.replies.start_body(len.saturating_sub(4));
        }
    }

    /// Accounts for `len` bytes of the current reply's body that are sent without passing [`Self::widen`].
    pub fn skip_output(&mut self, len: usize) {
        self.replies.body_remaining = self.replies.body_remaining.saturating_sub(len);
    }
}

/// The position in one direction's sequence of frames.
#[derive(Debug, Default)]
struct FrameStream {
    /// The bytes of the next frame that have been collected.
    head: Vec<u8>,
    body_remaining: usize,
    is_past_handshake: bool,
    is_invalid: bool,
}

impl FrameStream {
    /// Moves the rest of the current body from `input` to `out`, and then returns the first `N` bytes of the
    /// next frame. Returns `None` if `input` ends before that.
    fn head<const N: usize>(&mut self, input: &mut &[u8], out: &mut Vec<u8>) -> Option<[u8; N]> {
        let (body, rest) = input.split_at(self.body_remaining.min(input.len()));
        out.extend_from_slice(body);
        self.body_remaining -= body.len();
        let (head, rest) = rest.split_at(N.saturating_sub(self.head.len()).min(rest.len()));
        self.head.extend_from_slice(head);
        *input = rest;
        self.head.first_chunk().copied()
    }

    fn start_body(&mut self, len: i32) {
        self.head.clear();
        self.body_remaining = usize::try_from(len).unwrap_or(0);
        self.is_past_handshake = true;
    }
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    core::array::from_fn(|index| bytes[at + index])
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::frame::split_frame;

    fn frame(parts: &[&[u8]]) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_buffer(Some(&parts.concat()));
        out
    }

    fn ordinary_connect() -> Vec<u8> {
        frame(&[&[0, 0, 0, 11], &[7; 20], &[0, 0, 0, 16], &[16; 16], &[1]])
    }

    fn connect(compression: bool) -> Vec<u8> {
        let mut request = ordinary_connect();
        request.insert(8, compression.into());
        request
    }

    fn connected() -> Xid64Translator {
        let (mut translator, mut request, mut response) =
            (Xid64Translator::default(), Vec::new(), Vec::new());
        connect(false).chunks(1).for_each(|byte| translator.narrow(byte, &mut request));
        assert_eq!(request, ordinary_connect());
        translator.widen(&frame(&[&[0; 4], &[7; 33]]), &mut response);
        assert_eq!(response, frame(&[&[0, 0, 0, 11], &[7; 33]]));
        translator
    }

    fn narrow(translator: &mut Xid64Translator, input: &[u8], chunk_len: usize) -> Vec<u8> {
        let mut out = Vec::new();
        input.chunks(chunk_len).for_each(|chunk| translator.narrow(chunk, &mut out));
        out
    }

    #[test]
    fn only_keepers_layout_of_the_connect_request_is_recognized() {
        for compression in [false, true] {
            assert_eq!(Xid64Request::recognize(&connect(compression)), Some(Xid64Request { compression }));
        }
        assert_eq!(Xid64Request::recognize(&connect(false)[..32]), None);
        assert_eq!(Xid64Request::recognize(&ordinary_connect()), None);
    }

    #[test]
    fn request_keeps_the_low_31_bits_of_its_xid() {
        let request = frame(&[&0x5_8000_0007_i64.to_be_bytes(), &[0, 0, 0, 1]]);
        assert_eq!(narrow(&mut connected(), &request, 16), frame(&[&[0, 0, 0, 7], &[0, 0, 0, 1]]));
    }

    #[test]
    fn ping_leaves_no_pending_xid() {
        let mut translator = connected();
        narrow(&mut translator, &frame(&[&[7; 8], &[0, 0, 0, 11]]), 16);
        assert!(translator.pending.is_empty());
    }

    #[test]
    fn frame_without_a_full_header_ends_the_output() {
        for (len, expected) in [(11, 0), (0, 0), (i32::MIN, i32::MIN)] {
            let input = [&len.to_be_bytes()[..], &[7; 40]].concat();
            assert_eq!(narrow(&mut connected(), &input, 3), expected.to_be_bytes());
        }
    }

    fn xid() -> impl Strategy<Value = i64> {
        let colliding = (0..3_i64, -4..3_i64).prop_map(|(high, low)| (high << 31) + low);
        prop_oneof![any::<i64>(), Just(i64::MAX), colliding]
    }

    proptest! {
        #[test]
        fn replies_in_any_order_get_the_xids_of_their_requests(
            requests in vec((any::<u8>(), xid(), vec(any::<u8>(), 0..30)), 0..30),
            chunk_len in 1..100_usize,
        ) {
            let mut translator = connected();
            let wide: Vec<_> =
                requests.iter().map(|(_, xid, body)| frame(&[&xid.to_be_bytes(), &[0; 4], body])).collect();
            let narrowed = narrow(&mut translator, &wide.concat(), chunk_len);
            let (mut rest, mut echoes) = (&narrowed[..], Vec::new());
            for ((rank, ..), wide) in requests.iter().zip(wide) {
                let (payload, behind) = split_frame(rest, 100).unwrap().unwrap();
                echoes.push((rank, frame(&[payload]), wide));
                rest = behind;
            }
            echoes.sort();
            for (_, echo, expected) in echoes {
                let mut out = Vec::new();
                echo.chunks(chunk_len).for_each(|chunk| translator.widen(chunk, &mut out));
                prop_assert_eq!(out, expected);
            }
            prop_assert!(rest.is_empty() && translator.pending.is_empty());
        }

        #[test]
        fn translation_of_any_input_is_independent_of_its_chunks(
            input in vec(prop_oneof![6 => Just(0), 2 => 8..20_u8, 1 => any::<u8>()], 0..200),
            chunk_len in 1..20_usize,
        ) {
            prop_assert_eq!(narrow(&mut connected(), &input, chunk_len), narrow(&mut connected(), &input, 200));
        }
    }
}
