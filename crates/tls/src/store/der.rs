//! A cursor for reading the DER elements of key stores and OCSP messages, built on `asn1-rs`. Certificates
//! are parsed separately by `x509-parser`.

use x509_parser::asn1_rs::{Err, FromBer as _, Header, Length, Oid};

use super::StoreFault;

pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OBJECT_IDENTIFIER: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;
/// The constructed context-specific tag `[0]`.
pub(crate) const CONTEXT_0: u8 = 0xa0;
/// The constructed context-specific tag `[1]`.
pub(crate) const CONTEXT_1: u8 = 0xa1;
/// The primitive context-specific tag `[0]`, used for an implicitly tagged string.
pub(crate) const CONTEXT_0_STRING: u8 = 0x80;

/// Encodes an element with the given tag and content.
pub(crate) fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let len = content.len().to_be_bytes();
    let len = &len[content.len().leading_zeros() as usize / 8..];
    match content.len() {
        short @ 0..=0x7f => [&[tag, short as u8], content].concat(),
        _ => [&[tag, 0x80 | len.len() as u8], len, content].concat(),
    }
}

/// A cursor over consecutive DER elements.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Der<'a>(pub(crate) &'a [u8]);

impl<'a> Der<'a> {
    /// Returns whether all elements have been read.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the next element has the given tag.
    pub(crate) fn is_next(&self, tag: u8) -> bool {
        self.0.first() == Some(&tag)
    }

    /// Reads the next element and returns its tag and content.
    pub(crate) fn any(&mut self) -> Result<(u8, &'a [u8]), StoreFault> {
        let mut ahead = *self;
        let (tag, Length::Definite(len)) = ahead.header()? else {
            return Err(StoreFault::damaged("an ASN.1 element has an indefinite length"));
        };
        let (content, rest) = ahead.0.split_at_checked(len).ok_or_else(truncated_element_error)?;
        self.0 = rest;
        Ok((tag, content))
    }

    /// Reads the tag and length of the next ASN.1 element. Like Java, this accepts a length that is not
    /// encoded in the minimum number of bytes.
    pub(super) fn header(&mut self) -> Result<(u8, Length), StoreFault> {
        let (rest, header) = Header::from_ber(self.0).map_err(|error| match error {
            Err::Incomplete(_) => truncated_element_error(),
            Err::Error(_) | Err::Failure(_) => {
                StoreFault::damaged("an ASN.1 element has an invalid tag or length")
            }
        })?;
        // Reject multi-byte tags, which Java does not support either.
        let Some(&[tag]) = header.raw_tag() else {
            return Err(StoreFault::damaged("an ASN.1 element has a tag number above 30"));
        };
        self.0 = rest;
        Ok((tag, header.length()))
    }

    /// Reads the next element, which must have the given tag, and returns its content.
    pub(crate) fn expect(&mut self, tag: u8) -> Result<&'a [u8], StoreFault> {
        let mut ahead = *self;
        match ahead.any()? {
            (found, content) if found == tag => {
                *self = ahead;
                Ok(content)
            }
            (found, _) => {
                Err(StoreFault::damaged(format!("found ASN.1 tag {found:#04x}, expected {tag:#04x}")))
            }
        }
    }

    /// Reads the next element, which must have the given tag, and returns a cursor over its children.
    pub(crate) fn enter(&mut self, tag: u8) -> Result<Self, StoreFault> {
        self.expect(tag).map(Self)
    }

    /// Reads an INTEGER as an unsigned value that must fit in a `u32`.
    pub(crate) fn number(&mut self) -> Result<u32, StoreFault> {
        self.expect(INTEGER)?
            .iter()
            .try_fold(0_u32, |sum, &byte| Some(sum.checked_mul(256)? + u32::from(byte)))
            .ok_or_else(|| StoreFault::damaged("an ASN.1 integer is too large"))
    }

    /// Reads an object identifier in dotted form, such as `1.2.840.113549.1.7.1`.
    pub(crate) fn oid(&mut self) -> Result<String, StoreFault> {
        let oid = Oid::new(self.expect(OBJECT_IDENTIFIER)?.into());
        // Reject a truncated last OID component, which asn1-rs would accept as complete.
        if oid.as_bytes().last().is_some_and(|byte| byte & 0x80 != 0) {
            return Err(truncated_element_error());
        }
        // Avoid `to_id_string`, which accepts OID components of any size and takes quadratic time on them.
        let arcs = oid.iter().ok_or_else(|| StoreFault::damaged("an ASN.1 object identifier is too long"))?;
        Ok(arcs.map(|arc| arc.to_string()).collect::<Vec<_>>().join("."))
    }
}

fn truncated_element_error() -> StoreFault {
    StoreFault::damaged("truncated ASN.1 element")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn der_reader_returns_nested_elements_in_order() {
        let mut der =
            Der(&[0x30, 0x08, 0x06, 0x03, 0x2a, 0x86, 0x48, 0x02, 0x01, 0x07, 0x04, 0x81, 0x01, 0xff]);
        let mut inner = der.enter(SEQUENCE).unwrap();
        assert_eq!(inner.oid().unwrap(), "1.2.840");
        assert!(inner.is_next(INTEGER) && inner.expect(OCTET_STRING).is_err());
        assert_eq!(inner.number().unwrap(), 7);
        assert!(inner.is_empty());
        assert_eq!(der.expect(OCTET_STRING).unwrap(), [0xff]);
        assert!(der.any().is_err());
    }

    #[test]
    fn der_lengths_with_leading_zero_bytes_are_accepted() {
        assert_eq!(Der(&[0x04, 0x84, 0, 0, 0, 1, 7]).expect(OCTET_STRING).unwrap(), [7]);
    }

    #[test]
    fn malformed_der_headers_and_oids_are_rejected() {
        let huge = [&[0x04, 0x89][..], &[0xff; 9]].concat();
        for bytes in [&[0x30, 0x80, 0, 0][..], &[0x04, 0x80, 0, 0], &[0x04, 0x82, 1], &[0x1f, 0x20, 0], &huge]
        {
            assert!(Der(bytes).any().is_err(), "{bytes:x?}");
        }
        for content in [&[0x2a, 0x81][..], &[&[0x2a][..], &[0xff; 10], &[1]].concat()] {
            assert!(Der(&encode(OBJECT_IDENTIFIER, content)).oid().is_err(), "{content:x?}");
        }
    }

    proptest! {
        #[test]
        fn parsing_arbitrary_bytes_as_der_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let mut der = Der(&bytes);
            while der.any().is_ok() {}
            prop_assert!(der.0.len() <= bytes.len());
            let mut der = Der(&bytes);
            prop_assert!(der.oid().is_err() || bytes[0] == OBJECT_IDENTIFIER);
        }
    }
}
