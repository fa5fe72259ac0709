//! Converts an encoded private key into a key that can sign handshakes.

use std::sync::Arc;

use rustls::pki_types::PrivateKeyDer;
use rustls::sign::SigningKey;

use super::secp521r1;
use crate::error::StoreFault;
use crate::protocols::provider;
use crate::signature::KeyKind;
use crate::store::der::{BIT_STRING, CONTEXT_0, CONTEXT_1, Der, INTEGER, OCTET_STRING, SEQUENCE, encode};

const MALFORMED: &str = "malformed, or not in PKCS#8, PKCS#1 or SEC1 format";
const UNSUITABLE_RSA: &str = "an RSA key of an unsupported size, or with an exponent below 65537";

/// Loads a private key for signing. On failure, returns a description of the unusable key, such as "an RSA
/// key that is restricted to RSASSA-PSS", for use in an error message.
pub(super) fn load(key: &PrivateKeyDer<'_>) -> Result<Arc<dyn SigningKey>, &'static str> {
    if let Ok(key) = provider().key_provider.load_private_key(key.clone_key()) {
        return Ok(key);
    }
    let (algorithm, curve, inner) = match key {
        PrivateKeyDer::Pkcs8(key) => pkcs8(key.secret_pkcs8_der()).map_err(|_| MALFORMED)?,
        PrivateKeyDer::Sec1(key) => (KeyKind::EC.to_owned(), None, key.secret_sec1_der()),
        _ => return Err(UNSUITABLE_RSA),
    };
    let (scalar, inner_curve) =
        if algorithm == KeyKind::EC { sec1(inner).map_err(|_| MALFORMED)? } else { (&[][..], None) };
    match KeyKind::of(&algorithm, curve.or(inner_curve).as_deref()) {
        KeyKind::Rsa if algorithm == KeyKind::RSA_PSS => Err("an RSA key that is restricted to RSASSA-PSS"),
        KeyKind::Rsa => Err(UNSUITABLE_RSA),
        KeyKind::Other(name) => Err(name),
        kind => ec_key(kind, scalar).ok_or(MALFORMED),
    }
}

/// Parses a PKCS#8 key into the algorithm OID, the parameter OID and the inner key.
fn pkcs8(der: &[u8]) -> Result<(String, Option<String>, &[u8]), StoreFault> {
    let mut info = Der(der).enter(SEQUENCE)?;
    info.number()?;
    let mut algorithm = info.enter(SEQUENCE)?;
    Ok((algorithm.oid()?, algorithm.oid().ok(), info.expect(OCTET_STRING)?))
}

/// Parses a SEC1 EC key into the private scalar and the curve OID.
fn sec1(der: &[u8]) -> Result<(&[u8], Option<String>), StoreFault> {
    let mut key = Der(der).enter(SEQUENCE)?;
    key.number()?;
    let scalar = key.expect(OCTET_STRING)?;
    Ok((scalar, key.enter(CONTEXT_0).and_then(|mut parameters| parameters.oid()).ok()))
}

/// Builds an elliptic curve signing key from its private scalar. Also computes the uncompressed public key,
/// which the `ring` crate requires but Java does not store.
fn ec_key(kind: KeyKind, scalar: &[u8]) -> Option<Arc<dyn SigningKey>> {
    // Some encoders drop leading zeros, and others add a zero sign byte.
    let scalar = &scalar[scalar.iter().position(|byte| *byte != 0)?..];
    let padded = |len: usize| Some([&vec![0; len.checked_sub(scalar.len())?], scalar].concat());
    let (scalar, point) = match kind {
        KeyKind::P256 => {
            let key = p256::ecdsa::SigningKey::from_slice(&padded(32)?).ok()?;
            (key.to_bytes().to_vec(), key.verifying_key().to_sec1_point(false).as_bytes().to_vec())
        }
        KeyKind::P384 => {
            let key = p384::ecdsa::SigningKey::from_slice(&padded(48)?).ok()?;
            (key.to_bytes().to_vec(), key.verifying_key().to_sec1_point(false).as_bytes().to_vec())
        }
        KeyKind::P521 => {
            return Some(Arc::new(secp521r1::Key(p521::ecdsa::SigningKey::from_slice(&padded(66)?).ok()?)));
        }
        _ => return None,
    };
    let public = encode(CONTEXT_1, &encode(BIT_STRING, &[&[0], &point[..]].concat()));
    let key = encode(SEQUENCE, &[encode(INTEGER, &[1]), encode(OCTET_STRING, &scalar), public].concat());
    provider().key_provider.load_private_key(PrivateKeyDer::Sec1(key.into())).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const P256: [u8; 10] = [0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];

    fn without_public_part(scalar: &[u8]) -> Vec<u8> {
        encode(
            SEQUENCE,
            &[encode(INTEGER, &[1]), encode(OCTET_STRING, scalar), encode(CONTEXT_0, &P256)].concat(),
        )
    }

    fn public_key(sec1: Vec<u8>) -> Result<Vec<u8>, &'static str> {
        load(&PrivateKeyDer::Sec1(sec1.into())).map(|key| key.public_key().unwrap().to_vec())
    }

    #[test]
    fn out_of_range_ec_private_scalars_are_rejected() {
        for scalar in [&[][..], &[0; 32], &[0xff; 32], &[1; 33]] {
            assert_eq!(public_key(without_public_part(scalar)), Err(MALFORMED));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(8))]

        #[test]
        fn leading_zeros_in_ec_private_scalar_do_not_change_the_key(scalar in prop::collection::vec(1..=u8::MAX, 28..32), cut in 0..40_usize) {
            let expected = public_key(without_public_part(&scalar)).unwrap();
            let longer = without_public_part(&[&vec![0; 33 - scalar.len()], &scalar[..]].concat());
            prop_assert!(public_key(longer[..cut].to_vec()).is_err());
            prop_assert_eq!(public_key(longer).unwrap(), expected);
        }
    }
}
