//! Encodings of numbers in node data.

use std::fmt::Debug;

use bytes::Bytes;

/// An encoding of a number as node data. This trait is sealed, and its implementations match the formats of
/// Curator and kazoo.
pub trait Format: sealed::Sealed + Send + Sync + 'static {
    /// The numeric type.
    type Number: Copy + PartialEq + Debug + Send + Sync + 'static;

    /// The number to assume when the znode does not exist or has no data.
    const ZERO: Self::Number;

    /// Encodes a number.
    fn encode(number: Self::Number) -> Bytes;

    /// Decodes a number. Returns `None` if the bytes are not valid in this format.
    fn decode(bytes: &[u8]) -> Option<Self::Number>;

    /// Adds two numbers. Integers wrap on overflow, as in Java.
    fn add(a: Self::Number, b: Self::Number) -> Self::Number;

    /// Negates a number.
    fn negate(number: Self::Number) -> Self::Number;
}

mod sealed {
    pub trait Sealed {}
}

/// A big-endian 32-bit integer, as used by Curator's `DistributedAtomicInteger` and `SharedCount`, and by
/// kazoo's `Counter` with `support_curator`.
#[derive(Debug, Clone, Copy)]
pub struct Int32;

/// A big-endian 64-bit integer, as used by Curator's `DistributedAtomicLong`.
#[derive(Debug, Clone, Copy)]
pub struct Int64;

/// An integer encoded as decimal text, as used by kazoo's `Counter`. Values that do not fit in 64 bits are
/// rejected, although Python can write them.
#[derive(Debug, Clone, Copy)]
pub struct DecimalInt;

/// A floating-point number encoded as decimal text. kazoo's `Counter` uses this format when its default value
/// is a float.
#[derive(Debug, Clone, Copy)]
pub struct DecimalFloat;

impl sealed::Sealed for Int32 {}
impl Format for Int32 {
    type Number = i32;
    const ZERO: i32 = 0;

    fn encode(number: i32) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

    fn decode(bytes: &[u8]) -> Option<i32> {
        // Curator reads the first four bytes and ignores the rest.
        if bytes.is_empty() { Some(0) } else { bytes.first_chunk().map(|bytes| i32::from_be_bytes(*bytes)) }
    }

    fn add(a: i32, b: i32) -> i32 {
        a.wrapping_add(b)
    }

    fn negate(number: i32) -> i32 {
        number.wrapping_neg()
    }
}

impl sealed::Sealed for Int64 {}
impl Format for Int64 {
    type Number = i64;
    const ZERO: i64 = 0;

    fn encode(number: i64) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

    fn decode(bytes: &[u8]) -> Option<i64> {
        if bytes.is_empty() { Some(0) } else { bytes.first_chunk().map(|bytes| i64::from_be_bytes(*bytes)) }
    }

    fn add(a: i64, b: i64) -> i64 {
        a.wrapping_add(b)
    }

    fn negate(number: i64) -> i64 {
        number.wrapping_neg()
    }
}

impl sealed::Sealed for DecimalInt {}
impl Format for DecimalInt {
    type Number = i64;
    const ZERO: i64 = 0;

    fn encode(number: i64) -> Bytes {
        number.to_string().into()
    }

    fn decode(bytes: &[u8]) -> Option<i64> {
        decode_text(bytes)
    }

    fn add(a: i64, b: i64) -> i64 {
        a.wrapping_add(b)
    }

    fn negate(number: i64) -> i64 {
        number.wrapping_neg()
    }
}

impl sealed::Sealed for DecimalFloat {}
impl Format for DecimalFloat {
    type Number = f64;
    const ZERO: f64 = 0.0;

    fn encode(number: f64) -> Bytes {
        // `Debug` includes a decimal point, so that kazoo reads a float, and prints the shortest text that
        // round-trips, like Python's `repr`.
        format!("{number:?}").into()
    }

    fn decode(bytes: &[u8]) -> Option<f64> {
        decode_text(bytes)
    }

    fn add(a: f64, b: f64) -> f64 {
        a + b
    }

    fn negate(number: f64) -> f64 {
        -number
    }
}

/// Parses decimal text. Like kazoo, treats empty data as the default value and ignores surrounding
/// whitespace.
fn decode_text<N: std::str::FromStr + Default>(bytes: &[u8]) -> Option<N> {
    if bytes.is_empty() {
        return Some(N::default());
    }
    std::str::from_utf8(bytes).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_encoded_in_the_same_formats_as_in_curator_and_kazoo() {
        assert_eq!(Int32::encode(-2)[..], [0xff, 0xff, 0xff, 0xfe]);
        assert_eq!(Int64::encode(0x0102_0304_0506_0708)[..], [1, 2, 3, 4, 5, 6, 7, 8]);
        assert_eq!(DecimalInt::encode(-12), "-12");
        assert_eq!(DecimalFloat::encode(3.0), "3.0");
        assert_eq!(DecimalFloat::encode(0.1), "0.1");
    }

    #[test]
    fn number_decoders_reject_truncated_or_malformed_data() {
        assert_eq!(Int32::decode(&[1, 2, 3]), None);
        assert_eq!(Int32::decode(&[0, 0, 0, 7, 9]), Some(7));
        assert_eq!(Int64::decode(&[0; 7]), None);
        assert_eq!(DecimalInt::decode(b"1.5"), None);
        assert_eq!(DecimalFloat::decode(b"1e+21"), Some(1e21));
        assert_eq!([Int32::decode(b""), DecimalInt::decode(b"").map(|n| n as i32)], [Some(0), Some(0)]);
    }
}
