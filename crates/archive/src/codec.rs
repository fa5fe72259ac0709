//! Small encoding helpers: a bounds-checked cursor, base64, hexadecimal and the JSON forms of zxids.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::rand::{SecureRandom, SystemRandom};
use zabra_types::{WallTime, Zxid};

/// Reads big-endian fields from a slice. Every method returns `None` at the end of the input.
pub(crate) struct Cursor<'a>(pub(crate) &'a [u8]);

impl<'a> Cursor<'a> {
    pub(crate) fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    pub(crate) fn zxid(&mut self) -> Option<Zxid> {
        self.array().map(i64::from_be_bytes).map(Zxid::from_raw)
    }

    pub(crate) fn time(&mut self) -> Option<WallTime> {
        self.array().map(i64::from_be_bytes).map(WallTime::from_millis)
    }

    /// Reads a field that was written by [`put_sized`].
    pub(crate) fn sized(&mut self) -> Option<&'a [u8]> {
        let len = self.u32()?;
        self.take(len as usize)
    }

    pub(crate) fn text(&mut self) -> Option<&'a str> {
        str::from_utf8(self.sized()?).ok()
    }
}

/// Appends a length as four bytes. Nothing in an archive comes close to 4 GiB, because a transaction's
/// length is a signed 32-bit number.
pub(crate) fn put_len(out: &mut Vec<u8>, len: usize) {
    out.extend_from_slice(&(len as u32).to_be_bytes());
}

pub(crate) fn put_sized(out: &mut Vec<u8>, bytes: &[u8]) {
    put_len(out, bytes.len());
    out.extend_from_slice(bytes);
}

/// Appends a length-prefixed field whose contents `put` appends.
pub(crate) fn put_sized_with(out: &mut Vec<u8>, put: impl FnOnce(&mut Vec<u8>)) {
    put_len(out, 0);
    let start = out.len();
    put(out);
    let len = (out.len() - start) as u32;
    out[start - 4..start].copy_from_slice(&len.to_be_bytes());
}

pub(crate) fn to_base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

pub(crate) fn from_base64(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}

/// Parses a decimal number without a sign or spaces.
pub(crate) fn decimal(text: &str) -> Option<u64> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}

/// Parses a zxid in the form in which it is displayed.
pub(crate) fn parse_zxid(text: &str) -> Option<Zxid> {
    u64::from_str_radix(text.strip_prefix("0x")?, 16).ok().map(|raw| Zxid::from_raw(raw as i64))
}

pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the operating system should supply random bytes");
    bytes
}

/// Serializes a zxid as a hexadecimal string, since many JSON parsers round 64-bit numbers.
pub(crate) mod zxid_text {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};
    use zabra_types::Zxid;

    pub(crate) fn serialize<S: Serializer>(zxid: &Zxid, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(zxid)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Zxid, D::Error> {
        super::parse_zxid(&String::deserialize(deserializer)?).ok_or_else(|| D::Error::custom("invalid zxid"))
    }
}
