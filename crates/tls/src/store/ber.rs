//! Converts BER-encoded ASN.1 to the definite-length encoding that [`Der`] can parse.
//!
//! PKCS#12 allows BER, and Bouncy Castle uses it: an element may end with two zero bytes instead of stating its length, and a
//! string may be split into segments.

use x509_parser::asn1_rs::Length;

use super::StoreFault;
use super::der::{Der, OCTET_STRING, encode};

const CONSTRUCTED: u8 = 0x20;
const BMP_STRING: u8 = 0x1e;
const END_OF_CONTENTS: [u8; 2] = [0, 0];

/// The maximum nesting depth of ASN.1 elements. It also limits the cost of converting BER to DER, which
/// copies the content once per level. Real key stores have about ten levels.
const DEPTH_MAX: usize = 32;

/// Re-encodes the first BER element of `bytes` as DER: indefinite lengths become explicit, and strings split
/// into segments are concatenated.
pub(crate) fn to_der(bytes: &[u8]) -> Result<Vec<u8>, StoreFault> {
    convert(&mut Der(bytes), 0)
}

/// Concatenates the segments of a BER constructed string. The segments must already be converted to DER.
pub(super) fn join(mut segments: Der<'_>) -> Result<Vec<u8>, StoreFault> {
    let mut string = Vec::new();
    while !segments.is_empty() {
        string.extend_from_slice(segments.expect(OCTET_STRING)?);
    }
    Ok(string)
}

fn convert(input: &mut Der<'_>, depth: usize) -> Result<Vec<u8>, StoreFault> {
    if depth > DEPTH_MAX {
        return Err(StoreFault::damaged("ASN.1 elements are nested too deeply"));
    }
    let mut content = Vec::new();
    let mut ahead = *input;
    let tag = match ahead.header()? {
        (tag, Length::Indefinite) => {
            *input = ahead;
            while !input.0.starts_with(&END_OF_CONTENTS) {
                content.extend(convert(input, depth + 1)?);
            }
            input.0 = &input.0[END_OF_CONTENTS.len()..];
            tag
        }
        (_, Length::Definite(_)) => {
            let (tag, bytes) = input.any()?;
            if tag & CONSTRUCTED == 0 {
                return Ok(encode(tag, bytes));
            }
            let mut inner = Der(bytes);
            while !inner.is_empty() {
                content.extend(convert(&mut inner, depth + 1)?);
            }
            tag
        }
    };
    Ok(match tag & !CONSTRUCTED {
        string @ (OCTET_STRING | BMP_STRING) => encode(string, &join(Der(&content))?),
        _ => encode(tag, &content),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::der::SEQUENCE;
    use super::*;

    const INDEFINITE_LENGTH: u8 = 0x80;

    fn constructed(tag: u8, content: &[u8], is_indefinite: bool) -> Vec<u8> {
        if is_indefinite {
            [&[tag, INDEFINITE_LENGTH], content, &END_OF_CONTENTS].concat()
        } else {
            encode(tag, content)
        }
    }

    /// Generates a value encoded both in DER and in a random BER form.
    fn encodings() -> impl Strategy<Value = (Vec<u8>, Vec<u8>)> {
        let bytes = prop::collection::vec(prop_oneof![Just(0), any::<u8>()], 0..300);
        let string = (bytes, 1..200_usize, any::<bool>()).prop_map(|(bytes, size, is_indefinite)| {
            let segments: Vec<_> = bytes.chunks(size).flat_map(|part| encode(OCTET_STRING, part)).collect();
            (encode(OCTET_STRING, &bytes), constructed(OCTET_STRING | CONSTRUCTED, &segments, is_indefinite))
        });
        string.prop_recursive(5, 20, 4, |inner| {
            (prop::collection::vec(inner, 0..4), any::<bool>()).prop_map(|(items, is_indefinite)| {
                let (der, ber): (Vec<_>, Vec<_>) = items.into_iter().unzip();
                (encode(SEQUENCE, &der.concat()), constructed(SEQUENCE, &ber.concat(), is_indefinite))
            })
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn every_ber_form_converts_to_the_same_der((der, ber) in encodings(), cut in any::<prop::sample::Index>()) {
            prop_assert_eq!(&to_der(&ber).unwrap(), &der);
            prop_assert_eq!(&to_der(&der).unwrap(), &der);
            prop_assert!(to_der(&ber[..cut.index(ber.len())]).is_err());
        }
    }

    #[test]
    fn deeply_nested_ber_is_rejected() {
        let refused = to_der(&[SEQUENCE, INDEFINITE_LENGTH].repeat(100_000)).unwrap_err();
        assert!(refused.to_string().contains("nested too deeply"), "{refused}");
    }
}
