//! The Jute encoding: big-endian numbers, length-prefixed strings and buffers, and count-prefixed vectors.
//! Fields are written in order, without tags.

use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;

/// The maximum length in bytes of a znode, ACL or transaction that a server stores, whatever its own [`FieldLimit`] is.
/// A member accepts this much from its leader, and treats a longer record on its disk as corrupt.
pub const RECORD_LEN_MAX: usize = 64 << 20;

/// The maximum length in bytes of a string or buffer that a decoder accepts: `jute.maxbuffer` plus
/// `zookeeper.jute.maxbuffer.extrasize`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FieldLimit(pub usize);

impl Default for FieldLimit {
    fn default() -> Self {
        Self(2 * 1_048_575)
    }
}

/// An error in decoding a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct DecodeError {
    /// The field being read.
    pub field: &'static str,
    /// The reason why the field is invalid.
    pub reason: DecodeReason,
}

/// The reason why a field could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeReason {
    /// The input ends before the end of the field.
    #[error("the field being decoded needs {needed} bytes, but only {left} are left in the input")]
    Ended {
        /// The number of bytes required.
        needed: usize,
        /// The number of bytes remaining.
        left: usize,
    },
    /// A length prefix is invalid: below -1 (which encodes null) or above the size limit. Contains the length
    /// that was read.
    #[error("unreasonable length {0}")]
    UnreasonableLength(i32),
    /// A required value is null.
    #[error("is null")]
    Null,
    /// A field has an unrecognized numeric code, such as an unknown opcode. Contains the code.
    #[error("unknown value {0}")]
    Unknown(i32),
    /// A multi mixes read and write operations.
    #[error("the multi request mixes reads and writes, which is not allowed")]
    Mixed,
    /// A string is not in the expected format.
    #[error("is malformed")]
    Malformed,
    /// Bytes are left after the last field.
    #[error("{0} unexpected bytes follow the last field")]
    Trailing(usize),
}

/// A bounds-checked reader over the bytes of one frame or record.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
    limit: FieldLimit,
}

impl<'a> Reader<'a> {
    /// Creates a reader over `bytes` with the default field limit.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self::with_limit(bytes, FieldLimit::default())
    }

    /// Creates a reader over `bytes` that rejects strings and buffers longer than `limit`.
    #[inline]
    pub fn with_limit(bytes: &'a [u8], limit: FieldLimit) -> Self {
        Self { rest: bytes, limit }
    }

    /// Returns the unread bytes.
    #[inline]
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Returns the field limit, for creating readers of nested records.
    #[inline]
    pub fn limit(&self) -> FieldLimit {
        self.limit
    }

    /// Fails if any bytes are unread.
    pub fn finish(&self, record: &'static str) -> Result<(), DecodeError> {
        match self.rest.len() {
            0 => Ok(()),
            left => Err(DecodeError { field: record, reason: DecodeReason::Trailing(left) }),
        }
    }

    /// Reads the next `len` bytes.
    #[inline]
    pub fn take(&mut self, field: &'static str, len: usize) -> Result<&'a [u8], DecodeError> {
        match self.rest.split_at_checked(len) {
            Some((head, tail)) => {
                self.rest = tail;
                Ok(head)
            }
            None => {
                Err(DecodeError { field, reason: DecodeReason::Ended { needed: len, left: self.rest.len() } })
            }
        }
    }

    #[inline]
    fn array<const N: usize>(&mut self, field: &'static str) -> Result<[u8; N], DecodeError> {
        match self.rest.split_first_chunk::<N>() {
            Some((head, tail)) => {
                self.rest = tail;
                Ok(*head)
            }
            None => {
                Err(DecodeError { field, reason: DecodeReason::Ended { needed: N, left: self.rest.len() } })
            }
        }
    }

    /// Reads a boolean. Any non-zero byte is true.
    #[inline]
    pub fn bool(&mut self, field: &'static str) -> Result<bool, DecodeError> {
        Ok(self.array::<1>(field)? != [0])
    }

    /// Reads a 32-bit integer.
    #[inline]
    pub fn i32(&mut self, field: &'static str) -> Result<i32, DecodeError> {
        self.array(field).map(i32::from_be_bytes)
    }

    /// Reads a 64-bit integer.
    #[inline]
    pub fn i64(&mut self, field: &'static str) -> Result<i64, DecodeError> {
        self.array(field).map(i64::from_be_bytes)
    }

    /// Reads a buffer. Returns `None` for null, which is distinct from empty.
    #[inline]
    pub fn buffer(&mut self, field: &'static str) -> Result<Option<&'a [u8]>, DecodeError> {
        let len = self.i32(field)?;
        if len == -1 {
            return Ok(None);
        }
        match usize::try_from(len) {
            Ok(n) if n <= self.limit.0 => self.take(field, n).map(Some),
            _ => Err(DecodeError { field, reason: DecodeReason::UnreasonableLength(len) }),
        }
    }

    /// Reads a nullable string. Invalid UTF-8 is replaced by U+FFFD, as in ZooKeeper.
    #[inline]
    pub fn text(&mut self, field: &'static str) -> Result<Option<Cow<'a, str>>, DecodeError> {
        // Try strict decoding first, because lossy decoding is several times slower and rarely needed.
        let decode = |bytes| match str::from_utf8(bytes) {
            Ok(text) => Cow::Borrowed(text),
            Err(_) => String::from_utf8_lossy(bytes),
        };
        Ok(self.buffer(field)?.map(decode))
    }

    /// Reads a string that must not be null.
    #[inline]
    pub fn required_text(&mut self, field: &'static str) -> Result<Cow<'a, str>, DecodeError> {
        self.text(field)?.ok_or(DecodeError { field, reason: DecodeReason::Null })
    }

    /// Reads a scheme or an id that a ZooKeeper server may have written. A null string is read as empty.
    ///
    /// ZooKeeper writes a character above U+FFFF as two three-byte surrogates, which are joined here. Other invalid
    /// UTF-8 is replaced by U+FFFD.
    #[inline]
    pub(crate) fn server_text(&mut self, field: &'static str) -> Result<Cow<'a, str>, DecodeError> {
        let bytes = self.buffer(field)?.unwrap_or_default();
        Ok(str::from_utf8(bytes).map_or_else(|_| Cow::Owned(join_surrogates(bytes)), Cow::Borrowed))
    }

    /// Reads the element count of a vector. Returns `None` for null (-1), and zero for other negative counts.
    #[inline]
    pub fn count(&mut self, field: &'static str) -> Result<Option<usize>, DecodeError> {
        match self.i32(field)? {
            -1 => Ok(None),
            n => Ok(Some(usize::try_from(n).unwrap_or(0))),
        }
    }

    /// Reads a vector of strings. Returns `None` for null.
    pub fn texts(&mut self, field: &'static str) -> Result<Option<Vec<Cow<'a, str>>>, DecodeError> {
        let Some(count) = self.count(field)? else { return Ok(None) };
        // A string takes at least four bytes, so a bogus count cannot make us reserve more elements than fit
        // in the frame.
        let mut texts = Vec::with_capacity(count.min(self.rest.len() / 4));
        for _ in 0..count {
            texts.push(self.required_text(field)?);
        }
        Ok(Some(texts))
    }
}

#[cold]
fn join_surrogates(mut rest: &[u8]) -> String {
    let mut joined = Vec::with_capacity(rest.len());
    loop {
        rest = match *rest {
            [0xed, a @ 0xa0..=0xaf, b @ 0x80..=0xbf, 0xed, c @ 0xb0..=0xbf, d @ 0x80..=0xbf, ..] => {
                let ten_bits = |high: u8, low: u8| u32::from(high & 0x0f) << 6 | u32::from(low & 0x3f);
                let character = char::from_u32(0x1_0000 + (ten_bits(a, b) << 10 | ten_bits(c, d)));
                joined.extend(character.unwrap_or_default().encode_utf8(&mut [0; 4]).bytes());
                &rest[6..]
            }
            [byte, ..] => {
                joined.push(byte);
                &rest[1..]
            }
            [] => return String::from_utf8_lossy(&joined).into_owned(),
        };
    }
}

/// Methods for appending Jute-encoded values to a buffer.
pub trait Put {
    /// Appends a boolean.
    fn put_bool(&mut self, value: bool);
    /// Appends a 32-bit integer.
    fn put_i32(&mut self, value: i32);
    /// Appends a 64-bit integer.
    fn put_i64(&mut self, value: i64);
    /// Appends a buffer, encoding `None` as null.
    fn put_buffer(&mut self, value: Option<&[u8]>);
    /// Appends a string.
    fn put_text(&mut self, value: &str);
    /// Appends the element count of a vector.
    fn put_count(&mut self, count: usize);
}

impl Put for Vec<u8> {
    #[inline]
    fn put_bool(&mut self, value: bool) {
        self.push(u8::from(value));
    }

    #[inline]
    fn put_i32(&mut self, value: i32) {
        self.extend_from_slice(&value.to_be_bytes());
    }

    #[inline]
    fn put_i64(&mut self, value: i64) {
        self.extend_from_slice(&value.to_be_bytes());
    }

    #[inline(always)]
    fn put_buffer(&mut self, value: Option<&[u8]>) {
        match value {
            None => self.put_i32(-1),
            Some(bytes) => {
                self.put_count(bytes.len());
                self.extend_from_slice(bytes);
            }
        }
    }

    #[inline]
    fn put_text(&mut self, value: &str) {
        self.put_buffer(Some(value.as_bytes()));
    }

    #[inline]
    fn put_count(&mut self, count: usize) {
        // The count always fits in practice, because it cannot exceed the length of a frame, which is an
        // `i32`.
        self.put_i32(i32::try_from(count).unwrap_or(i32::MAX));
    }
}
