//! The initial message on an election port connection.

use alloc::string::String;
use alloc::vec::Vec;

use zabra_types::ServerId;

use crate::{DecodeError, DecodeReason, Put, Reader};

/// The version number of the election handshake format that carries a single server address
/// (`QuorumCnxManager.PROTOCOL_VERSION_V1`).
const V1: i64 = -0x1_0000;
/// The version number of the election handshake format that can carry several server addresses
/// (`QuorumCnxManager.PROTOCOL_VERSION_V2`).
const V2: i64 = -0xffff;

/// The maximum length in bytes of the address list in the first message on an election connection.
pub const ELECTION_HELLO_ADDRESSES_LEN_MAX: usize = 2048;

/// The initial message on an election port connection, sent by the connecting server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectionHello {
    /// The id of the connecting server.
    pub server: ServerId,
    /// The connecting server's own election addresses as `host:port`, with IPv6 addresses in brackets. Empty
    /// if that server runs a ZooKeeper release before 3.5. Decoding checks that the part after the last colon
    /// is a valid port.
    pub addresses: Vec<String>,
}

impl ElectionHello {
    /// Decodes the message at the start of `bytes` and returns it with its length. Returns `None` if it is
    /// incomplete.
    pub fn decode(bytes: &[u8]) -> Result<Option<(Self, usize)>, DecodeError> {
        let mut reader = Reader::new(bytes);
        match Self::read(&mut reader) {
            Ok(hello) => Ok(Some((hello, bytes.len() - reader.rest().len()))),
            Err(DecodeError { reason: DecodeReason::Ended { .. }, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let version = reader.i64("protocolVersion")?;
        if version >= 0 {
            return Ok(Self { server: ServerId::new(version), addresses: Vec::new() });
        }
        if version != V1 && version != V2 {
            let shown = i32::try_from(version).unwrap_or(i32::MIN);
            return Err(DecodeError { field: "protocolVersion", reason: DecodeReason::Unknown(shown) });
        }
        let server = ServerId::new(reader.i64("sid")?);
        let field = "election addresses";
        let len = reader.i32(field)?;
        let addresses = match usize::try_from(len) {
            Ok(n) if (1..=ELECTION_HELLO_ADDRESSES_LEN_MAX).contains(&n) => reader.take(field, n)?,
            _ => return Err(DecodeError { field, reason: DecodeReason::UnreasonableLength(len) }),
        };
        let addresses = String::from_utf8_lossy(addresses);
        let addresses = addresses.split('|').map(|address| match is_address(address) {
            true => Ok(address.into()),
            false => Err(DecodeError { field, reason: DecodeReason::Malformed }),
        });
        Ok(Self { server, addresses: addresses.collect::<Result<_, _>>()? })
    }

    /// Appends the message. A single address uses the V1 format, which all releases since 3.5 understand.
    ///
    /// Send it in a single write, because ZooKeeper assumes that the addresses are complete once their first
    /// byte has arrived.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_i64(if self.addresses.len() == 1 { V1 } else { V2 });
        out.put_i64(self.server.get());
        out.put_text(&self.addresses.join("|"));
    }
}

/// Returns whether `text` is `host:port` or `[address]:port`.
fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let bare = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']').is_some_and(|inner| !inner.is_empty()),
        None => !host.is_empty() && !host.contains(':'),
    };
    bare && port.bytes().all(|byte| byte.is_ascii_digit()) && port.parse::<u16>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn hello(addresses: &[&str]) -> ElectionHello {
        ElectionHello { server: ServerId::new(3), addresses: addresses.iter().map(|&a| a.into()).collect() }
    }

    #[test]
    fn election_handshake_uses_version_1_for_one_address_and_version_2_for_several() {
        for (addresses, version) in [(&["localhost:3888"][..], 0), (&["a:1", "[::1]:65535"][..], 1)] {
            let mut bytes = Vec::new();
            hello(addresses).encode(&mut bytes);
            assert_eq!(bytes[..8], [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0, version]);
            let len = bytes.len();
            for cut in 0..len {
                assert_eq!(ElectionHello::decode(&bytes[..cut]), Ok(None), "{cut}");
            }
            bytes.extend_from_slice(b"what follows");
            assert_eq!(ElectionHello::decode(&bytes), Ok(Some((hello(addresses), len))));
        }
    }

    #[test]
    fn election_handshake_from_releases_before_3_5_contains_only_a_server_id() {
        let bytes = [0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 40];
        assert_eq!(ElectionHello::decode(&bytes), Ok(Some((hello(&[]), 8))));
    }

    #[test]
    fn malformed_addresses_are_rejected() {
        for good in ["h:1", "h:0", "10.0.0.1:3888", "[fe80::1%2]:7", "ünicode:3"] {
            assert!(is_address(good), "{good}");
        }
        for bad in
            ["", ":", "h", "h:", ":1", "h:x", "h:1:2", "h:-1", "h:+1", "h:65536", "[]:1", "[::1]", "[::1:1"]
        {
            let mut bytes = Vec::new();
            hello(&["a:1", bad]).encode(&mut bytes);
            let malformed = DecodeError { field: "election addresses", reason: DecodeReason::Malformed };
            assert_eq!(ElectionHello::decode(&bytes), Err(malformed), "{bad}");
        }
    }

    #[test]
    fn invalid_hello_version_or_length_is_rejected_before_addresses_arrive() {
        let greet = |version: i64, len: i32| {
            let mut bytes = Vec::new();
            bytes.put_i64(version);
            bytes.put_i64(1);
            bytes.put_i32(len);
            ElectionHello::decode(&bytes)
        };
        assert_eq!(greet(V1, 2048), Ok(None));
        for len in [0, -1, 2049, i32::MAX, i32::MIN] {
            assert_eq!(greet(V2, len).unwrap_err().reason, DecodeReason::UnreasonableLength(len));
        }
        for (version, shown) in [(-1, -1), (-65534, -65534), (i64::MIN, i32::MIN)] {
            assert_eq!(greet(version, 3).unwrap_err().reason, DecodeReason::Unknown(shown));
        }
    }

    #[test]
    fn invalid_utf8_in_address_is_replaced() {
        let mut bytes = Vec::new();
        hello(&["a:1"]).encode(&mut bytes);
        let at = bytes.len() - 3;
        bytes[at] = 0xff;
        let (read, _) = ElectionHello::decode(&bytes).unwrap().unwrap();
        assert_eq!(read.addresses, vec!["\u{fffd}:1"]);
    }
}
