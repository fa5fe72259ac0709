//! The subset of XDR (RFC 4506) that libvirt uses. Values are padded to four bytes, and integers are
//! big-endian.

use crate::Error;

/// Builds the arguments of a call.
#[derive(Debug, Default)]
pub(crate) struct Encoder(Vec<u8>);

impl Encoder {
    pub(crate) fn int(mut self, value: i32) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    pub(crate) fn uint(mut self, value: u32) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    pub(crate) fn hyper(mut self, value: u64) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    /// Appends fixed-length bytes, without a length prefix.
    pub(crate) fn fixed(mut self, bytes: &[u8]) -> Self {
        self.0.extend(bytes);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    pub(crate) fn string(self, text: &str) -> Self {
        self.opaque(text.as_bytes())
    }

    /// Appends length-prefixed bytes.
    pub(crate) fn opaque(self, bytes: &[u8]) -> Self {
        // An oversized value is rejected later, when the message is sent.
        self.uint(u32::try_from(bytes.len()).unwrap_or(u32::MAX)).fixed(bytes)
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.0
    }
}

/// Decodes a reply. Every length is checked against the remaining input before anything is allocated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Decoder<'a>(&'a [u8]);

impl<'a> Decoder<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    pub(crate) fn int(&mut self) -> Result<i32, Error> {
        self.array().map(i32::from_be_bytes)
    }

    pub(crate) fn uint(&mut self) -> Result<u32, Error> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn hyper(&mut self) -> Result<u64, Error> {
        self.array().map(u64::from_be_bytes)
    }

    /// Reads fixed-length bytes. `N` must be a multiple of four.
    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (bytes, rest) =
            self.0.split_first_chunk().ok_or(Error::MalformedReply("the message is truncated"))?;
        self.0 = rest;
        Ok(*bytes)
    }

    pub(crate) fn string(&mut self) -> Result<String, Error> {
        Ok(String::from_utf8_lossy(self.opaque()?).into_owned())
    }

    /// Reads length-prefixed bytes.
    pub(crate) fn opaque(&mut self) -> Result<&'a [u8], Error> {
        let len = self.uint()? as usize;
        let padded = len.checked_next_multiple_of(4).filter(|padded| *padded <= self.0.len());
        let padded = padded.ok_or(Error::MalformedReply(
            "a string in a libvirt message is longer than the remaining input",
        ))?;
        let (bytes, rest) = self.0.split_at(padded);
        self.0 = rest;
        Ok(&bytes[..len])
    }

    /// Reads an optional value.
    pub(crate) fn optional<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        if self.uint()? == 0 { Ok(None) } else { read(self).map(Some) }
    }

    /// Reads a length-prefixed list whose items take at least four bytes each.
    pub(crate) fn list<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let count = self.uint()? as usize;
        if count > self.0.len() / 4 {
            return Err(Error::MalformedReply(
                "a list in a libvirt message is longer than the remaining input",
            ));
        }
        (0..count).map(|_| read(self)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_values_round_trip() {
        let bytes =
            Encoder::default().int(-2).string("abcde").uint(1).string("").fixed(&[7; 16]).into_bytes();
        assert_eq!(bytes.len(), 4 + 4 + 8 + 4 + 4 + 16);
        let mut decoder = Decoder::new(&bytes);
        assert_eq!(decoder.int().unwrap(), -2);
        assert_eq!(decoder.string().unwrap(), "abcde");
        assert_eq!(decoder.optional(Decoder::string).unwrap(), Some(String::new()));
        assert_eq!(decoder.array::<16>().unwrap(), [7; 16]);
        assert!(decoder.uint().is_err());
    }

    #[test]
    fn xdr_decoder_rejects_lengths_longer_than_the_input() {
        for length in [5, 0x7fff_ffff, u32::MAX - 2, u32::MAX] {
            let bytes = Encoder::default().uint(length).uint(0).into_bytes();
            assert!(Decoder::new(&bytes).string().is_err(), "{length}");
            assert!(Decoder::new(&bytes).list(Decoder::uint).is_err(), "{length}");
        }
    }
}
