//! Message framing: a length, a header of six integers, and the procedure's arguments or results.

use crate::xdr::{Decoder, Encoder};
use crate::{Error, Refusal};

/// The RPC program number for domains and networks (`REMOTE_PROGRAM`).
const PROGRAM: u32 = 0x2000_8086;
/// The RPC program number for calls that only QEMU supports (`QEMU_PROGRAM`).
const QEMU_PROGRAM: u32 = 0x2000_8087;
const VERSION: u32 = 1;
/// The header size in bytes, including the length prefix.
const HEADER_LEN: usize = 28;
/// The maximum message size, excluding the length prefix.
const MESSAGE_MAX: usize = 16 * 1024 * 1024;

/// The types of messages.
const CALL: u32 = 0;
const REPLY: u32 = 1;
const EVENT: u32 = 2;
const STREAM: u32 = 3;
const REPLY_WITH_DESCRIPTORS: u32 = 5;

/// The statuses of messages. `CONTINUE` marks the data of a stream.
const OK: u32 = 0;
const CONTINUE: u32 = 2;

/// A decoded message from the daemon.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Received {
    /// The reply to the call with this serial number.
    Reply { serial: u32, result: Result<Vec<u8>, Refusal> },
    /// An asynchronous event.
    Event { procedure: i32, body: Vec<u8> },
    /// The next bytes of a stream, or `None` if the stream has ended or was aborted.
    Stream(Option<Vec<u8>>),
    /// A message of another RPC program, which this client never requests.
    Other,
}

/// Encodes a call.
pub(crate) fn call(procedure: i32, serial: u32, arguments: &[u8]) -> Result<Vec<u8>, Error> {
    encode((PROGRAM, procedure), (CALL, OK), serial, arguments)
}

/// Encodes a call of the RPC program for QEMU.
pub(crate) fn qemu_call(procedure: i32, serial: u32, arguments: &[u8]) -> Result<Vec<u8>, Error> {
    encode((QEMU_PROGRAM, procedure), (CALL, OK), serial, arguments)
}

/// Encodes data for the stream that the call with this procedure and serial number has opened.
pub(crate) fn stream_data(procedure: i32, serial: u32, data: &[u8]) -> Result<Vec<u8>, Error> {
    encode((PROGRAM, procedure), (STREAM, CONTINUE), serial, data)
}

fn encode(
    (program, procedure): (u32, i32),
    (kind, status): (u32, u32),
    serial: u32,
    arguments: &[u8],
) -> Result<Vec<u8>, Error> {
    let len = HEADER_LEN + arguments.len();
    if len > MESSAGE_MAX {
        return Err(Error::TooLong(len));
    }
    let header = Encoder::default().uint(len as u32).uint(program).uint(VERSION).int(procedure);
    let mut message = header.uint(kind).uint(serial).uint(status).into_bytes();
    message.extend(arguments);
    Ok(message)
}

/// Returns the number of bytes that follow a length prefix. Fails if the length is out of range.
pub(crate) fn rest_len(length: [u8; 4]) -> Result<usize, Error> {
    let len = u32::from_be_bytes(length) as usize;
    if !(HEADER_LEN..=MESSAGE_MAX + 4).contains(&len) {
        return Err(Error::MalformedReply("the length of a libvirt message is out of range"));
    }
    Ok(len - 4)
}

/// Decodes a message whose length prefix has been removed.
pub(crate) fn read(message: &[u8]) -> Result<Received, Error> {
    let mut header = Decoder::new(message);
    let (program, _version, procedure) = (header.uint()?, header.uint()?, header.int()?);
    let (kind, serial, status) = (header.uint()?, header.uint()?, header.uint()?);
    let body = &message[HEADER_LEN - 4..];
    Ok(match (program, kind, status) {
        (PROGRAM | QEMU_PROGRAM, REPLY | REPLY_WITH_DESCRIPTORS, OK) => {
            Received::Reply { serial, result: Ok(body.to_vec()) }
        }
        (PROGRAM | QEMU_PROGRAM, REPLY, _) => Received::Reply { serial, result: Err(refusal(body)?) },
        (PROGRAM, STREAM, CONTINUE) if !body.is_empty() => Received::Stream(Some(body.to_vec())),
        (PROGRAM, STREAM, _) => Received::Stream(None),
        (PROGRAM, EVENT, _) => Received::Event { procedure, body: body.to_vec() },
        _ => Received::Other,
    })
}

fn refusal(body: &[u8]) -> Result<Refusal, Error> {
    let mut body = Decoder::new(body);
    let (code, _domain) = (body.int()?, body.int()?);
    let message = body.optional(Decoder::string)?;
    Ok(Refusal { code, message: message.unwrap_or_else(|| format!("error {code}")) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libvirt_calls_are_encoded_and_replies_are_decoded() {
        let sent = call(4, 7, &[]).unwrap();
        assert_eq!(
            sent,
            [0, 0, 0, 28, 0x20, 0, 0x80, 0x86, 0, 0, 0, 1, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0]
        );
        let mut answer = sent;
        (answer[3], answer[19]) = (36, 1);
        answer.extend(7_002_022_u64.to_be_bytes());
        assert_eq!(rest_len(*answer.first_chunk().unwrap()).unwrap(), answer.len() - 4);
        let body = 7_002_022_u64.to_be_bytes().to_vec();
        assert_eq!(read(&answer[4..]).unwrap(), Received::Reply { serial: 7, result: Ok(body) });
    }

    #[test]
    fn stream_ends_with_an_empty_message_or_an_error() {
        let mut message = stream_data(201, 3, b"abc").unwrap().split_off(4);
        assert_eq!(read(&message).unwrap(), Received::Stream(Some(b"abc".into())));
        assert_eq!(read(&message[..24]).unwrap(), Received::Stream(None));
        message[23] = 1;
        assert_eq!(read(&message).unwrap(), Received::Stream(None));
    }

    #[test]
    fn malformed_messages_do_not_panic() {
        let whole =
            call(14, 1, &[0, 0, 0, 42, 0, 0, 0, 10, 0, 0, 0, 1, 0, 0, 0, 2, b'n', b'o', 0, 0]).unwrap();
        for kind in 0..7 {
            for status in 0..3 {
                let mut message = whole[4..].to_vec();
                (message[15], message[23]) = (kind, status);
                for end in 0..=message.len() {
                    let _ = read(&message[..end]);
                }
            }
        }
        for length in [0, 27, u32::MAX] {
            assert!(rest_len(length.to_be_bytes()).is_err(), "{length}");
        }
    }
}
