//! The MAC that protects a whole PKCS#12 store (RFC 7292, section 4).

use std::num::NonZeroU32;

use hmac::digest::Digest;
use hmac::digest::block_api::BlockSizeUser;
use hmac::{KeyInit as _, Mac as _, SimpleHmac};
use ring::hmac::{Algorithm, HMAC_SHA1_FOR_LEGACY_USE_ONLY, HMAC_SHA256, HMAC_SHA384, HMAC_SHA512};
use sha2::{Sha224, Sha512_224, Sha512_256};

use super::StoreFault;
use super::der::{Der, OCTET_STRING, SEQUENCE};
use super::password::{DerivationPurpose, pkcs12_key, rounds};

/// The message authentication code (MAC) of a PKCS#12 file, together with the data that it protects.
pub(super) struct StoreMac<'a> {
    hash_oid: String,
    expected: &'a [u8],
    salt: &'a [u8],
    rounds: NonZeroU32,
    content: &'a [u8],
}

impl<'a> StoreMac<'a> {
    /// Parses the fields of a PKCS#12 `MacData` structure from `mac`. `content` is the data that the MAC
    /// protects.
    pub(super) fn read(mut mac: Der<'a>, content: &'a [u8]) -> Result<Self, StoreFault> {
        let mut digest_info = mac.enter(SEQUENCE)?;
        let hash_oid = digest_info.enter(SEQUENCE)?.oid()?;
        let expected = digest_info.expect(OCTET_STRING)?;
        let salt = mac.expect(OCTET_STRING)?;
        let rounds = if mac.is_empty() { NonZeroU32::MIN } else { rounds(&mut mac)? };
        Ok(Self { hash_oid, expected, salt, rounds, content })
    }

    /// Returns whether the store's MAC is valid for the encoded `password`. Supports the same hash algorithms
    /// as Java 25.
    pub(super) fn verify(&self, password: &[u8]) -> Result<bool, StoreFault> {
        Ok(match self.hash_oid.as_str() {
            "1.3.14.3.2.26" => self.verify_with_ring(HMAC_SHA1_FOR_LEGACY_USE_ONLY, password),
            "2.16.840.1.101.3.4.2.1" => self.verify_with_ring(HMAC_SHA256, password),
            "2.16.840.1.101.3.4.2.2" => self.verify_with_ring(HMAC_SHA384, password),
            "2.16.840.1.101.3.4.2.3" => self.verify_with_ring(HMAC_SHA512, password),
            "2.16.840.1.101.3.4.2.4" => self.verify_with::<Sha224>(password),
            "2.16.840.1.101.3.4.2.5" => self.verify_with::<Sha512_224>(password),
            "2.16.840.1.101.3.4.2.6" => self.verify_with::<Sha512_256>(password),
            oid => {
                return Err(StoreFault::Unsupported(format!(
                    "the store's integrity cannot be verified, because its MAC algorithm ({oid}) is not supported; export the store again \
                     with openssl pkcs12 -export -macalg sha256"
                )));
            }
        })
    }

    fn verify_with_ring(&self, algorithm: Algorithm, password: &[u8]) -> bool {
        let digest = algorithm.digest_algorithm();
        let hash = |bytes: &[u8]| ring::digest::digest(digest, bytes);
        let (block, len) = (digest.block_len(), digest.output_len());
        let key = pkcs12_key(hash, block, DerivationPurpose::Mac, password, self.salt, self.rounds, len);
        ring::hmac::verify(&ring::hmac::Key::new(algorithm, &key), self.content, self.expected).is_ok()
    }

    /// Verifies the MAC with the digest `D`. Used for hash algorithms for which `ring` has no HMAC.
    fn verify_with<D: Digest + BlockSizeUser>(&self, password: &[u8]) -> bool {
        let hash = |bytes: &[u8]| D::digest(bytes);
        let (block, len) = (D::block_size(), <D as Digest>::output_size());
        let key = pkcs12_key(hash, block, DerivationPurpose::Mac, password, self.salt, self.rounds, len);
        SimpleHmac::<D>::new_from_slice(&key)
            .is_ok_and(|mac| mac.chain_update(self.content).verify_slice(self.expected).is_ok())
    }
}
