//! Signs fuzzer-generated certificates, CRLs and OCSP responses with a fixed key. A fuzzer cannot forge
//! signatures, so without this it would never reach the code that runs after a signature check.

use std::sync::LazyLock;

use ring::signature::{Ed25519KeyPair, KeyPair as _};

const SEQUENCE: u8 = 0x30;
const BIT_STRING: u8 = 0x03;
const CONTEXT_0: u8 = 0xa0;

/// The `AlgorithmIdentifier` of Ed25519.
const ED25519: &[u8] = b"\x30\x05\x06\x03\x2b\x65\x70";

static KEY: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[7; 32]).expect("any 32 bytes are a seed"));

/// Encodes a DER element.
pub fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = (content.len() as u32).to_be_bytes();
    let length = &length[(content.len() as u32).leading_zeros() as usize / 8..];
    match content.len() {
        short @ 0..=0x7f => [&[tag, short as u8], content].concat(),
        _ => [&[tag, 0x80 | length.len() as u8], length, content].concat(),
    }
}

/// Splits bytes into DER elements, yielding each full encoding and its content. Stops at the first incomplete
/// element.
pub fn elements(mut bytes: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || {
        let (header, length) = match *bytes {
            [_, short @ 0..=0x7f, ..] => (2, usize::from(short)),
            [_, 0x81, length, ..] => (3, usize::from(length)),
            [_, 0x82, high, low, ..] => (4, usize::from(u16::from_be_bytes([high, low]))),
            _ => return None,
        };
        let (whole, rest) = bytes.split_at_checked(header + length)?;
        bytes = rest;
        Some((whole, &whole[header..]))
    })
}

/// Returns the `SubjectPublicKeyInfo` of the fixed key.
pub fn public_key() -> Vec<u8> {
    element(SEQUENCE, &[ED25519, &bit_string(KEY.public_key().as_ref())].concat())
}

/// Signs `data` and wraps it in the structure used by certificates, CRLs and OCSP responses: the data, the
/// signature algorithm and the signature.
pub fn sign(data: &[u8]) -> Vec<u8> {
    element(SEQUENCE, &[data, ED25519, &bit_string(KEY.sign(data).as_ref())].concat())
}

/// Takes the signed data (the first element) from a signed DER structure and signs it again with the fixed
/// fuzzing key.
pub fn sign_again(signed: &[u8]) -> Option<Vec<u8>> {
    let (data, _) = elements(elements(signed).next()?.1).next()?;
    Some(sign(data))
}

/// Replaces a certificate's public key with the fixed key, and signs it with the same key.
pub fn certificate(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, data) = elements(elements(certificate).next()?.1).next()?;
    let mut fields: Vec<_> = elements(data).map(|(whole, _)| whole).collect();
    let (version, key) = (usize::from(fields.first()?[0] == CONTEXT_0), public_key());
    *fields.get_mut(version + 1)? = ED25519;
    *fields.get_mut(version + 5)? = &key;
    Some(sign(&element(SEQUENCE, &fields.concat())))
}

/// Re-signs the response data of an `OCSPResponse`.
pub fn ocsp_response(response: &[u8]) -> Option<Vec<u8>> {
    let mut outer = elements(elements(response).next()?.1);
    let ((status, _), (_, bytes)) = (outer.next()?, outer.next()?);
    let mut inner = elements(elements(bytes).next()?.1);
    let ((kind, _), (_, basic)) = (inner.next()?, inner.next()?);
    let bytes = element(SEQUENCE, &[kind, &element(0x04, &sign_again(basic)?)].concat());
    Some(element(SEQUENCE, &[status, &element(CONTEXT_0, &bytes)].concat()))
}

fn bit_string(bytes: &[u8]) -> Vec<u8> {
    element(BIT_STRING, &[&[0], bytes].concat())
}
