//! The packets of SASL authentication between servers (`QuorumAuthPacket`). On the quorum and election ports,
//! they are exchanged before any other message except the election port's initial message.

use alloc::vec::Vec;

use crate::{DecodeError, DecodeReason, FieldLimit, Put, Reader};

/// The prefix of every login packet (`QuorumAuth.QUORUM_AUTH_MAGIC_NUMBER`). No other server-to-server
/// message starts with it.
const MAGIC: i64 = 0x5f24_3501_3501_edcc;
/// The maximum length of a SASL token. Kerberos tokens are a few kilobytes long.
const TOKEN_LIMIT: FieldLimit = FieldLimit(64 << 10);

/// The status of a server-to-server login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginStatus {
    /// The SASL exchange is not finished, and the sender expects another token.
    InProgress,
    /// The connecting server has authenticated.
    Success,
    /// Authentication failed.
    Error,
}

impl LoginStatus {
    const fn from_code(code: i32) -> Option<Self> {
        match code {
            0 => Some(Self::InProgress),
            1 => Some(Self::Success),
            -1 => Some(Self::Error),
            _ => None,
        }
    }

    const fn code(self) -> i32 {
        match self {
            Self::InProgress => 0,
            Self::Success => 1,
            Self::Error => -1,
        }
    }
}

/// One message of the SASL exchange between two servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginPacket {
    /// The status of the login.
    pub status: LoginStatus,
    /// The SASL token.
    pub token: Option<Vec<u8>>,
}

impl LoginPacket {
    /// Returns whether `bytes` starts with a login packet, or `None` if more bytes are needed to decide.
    pub fn is_next(bytes: &[u8]) -> Option<bool> {
        let magic = MAGIC.to_be_bytes();
        let len = bytes.len().min(magic.len());
        if bytes[..len] != magic[..len] {
            return Some(false);
        }
        (len == magic.len()).then_some(true)
    }

    /// Decodes the packet at the start of `bytes` and returns it with its length. Returns `None` if it is
    /// incomplete.
    pub fn decode(bytes: &[u8]) -> Result<Option<(Self, usize)>, DecodeError> {
        let mut reader = Reader::with_limit(bytes, TOKEN_LIMIT);
        match Self::read(&mut reader) {
            Ok(packet) => Ok(Some((packet, bytes.len() - reader.rest().len()))),
            Err(DecodeError { reason: DecodeReason::Ended { .. }, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if reader.i64("magic")? != MAGIC {
            return Err(DecodeError { field: "magic", reason: DecodeReason::Malformed });
        }
        let code = reader.i32("status")?;
        let status = LoginStatus::from_code(code)
            .ok_or(DecodeError { field: "status", reason: DecodeReason::Unknown(code) })?;
        Ok(Self { status, token: reader.buffer("token")?.map(<[u8]>::to_vec) })
    }

    /// Appends the packet.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_i64(MAGIC);
        out.put_i32(self.status.code());
        out.put_buffer(self.token.as_deref());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_packet_is_decoded_only_after_all_its_bytes_have_arrived() {
        let packet = LoginPacket { status: LoginStatus::Success, token: Some(b"rspauth=00".to_vec()) };
        let mut bytes = Vec::new();
        packet.encode(&mut bytes);
        assert_eq!(bytes[..16], *b"\x5f\x24\x35\x01\x35\x01\xed\xcc\0\0\0\x01\0\0\0\x0a");
        let len = bytes.len();
        for cut in 0..len {
            assert_eq!(LoginPacket::decode(&bytes[..cut]), Ok(None), "{cut}");
            assert_eq!(LoginPacket::is_next(&bytes[..cut]), (cut >= 8).then_some(true), "{cut}");
        }
        bytes.push(7);
        assert_eq!(LoginPacket::decode(&bytes), Ok(Some((packet, len))));
    }

    #[test]
    fn login_packet_decoder_rejects_other_protocols_and_invalid_headers() {
        for first in [0, 0xff, 0x16] {
            assert_eq!(LoginPacket::is_next(&[first]), Some(false));
        }
        let with = |status: i32, len: i32| {
            let mut bytes = Vec::new();
            bytes.put_i64(MAGIC);
            bytes.put_i32(status);
            bytes.put_i32(len);
            LoginPacket::decode(&bytes)
        };
        assert_eq!(with(0, -1), Ok(Some((LoginPacket { status: LoginStatus::InProgress, token: None }, 16))));
        assert!(with(2, 0).is_err() && with(0, -2).is_err() && with(0, 64 * 1024 + 1).is_err());
        assert!(LoginPacket::decode(&[0; 16]).is_err());
    }
}
