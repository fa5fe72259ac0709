//! Password-based decryption (PKCS#5 and PKCS#12) of private keys in PEM files and of PKCS#12 stores.

use std::num::NonZeroU32;

use aes::{Aes128, Aes192, Aes256};
use cbc::Decryptor;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, InnerIvInit, KeyIvInit};
use des::{Des, TdesEde2, TdesEde3};
use md5::{Digest, Md5};
use rc2::Rc2;
use ring::{digest, pbkdf2};

use super::der::{Der, OCTET_STRING, SEQUENCE};
use super::{StoreFault, ber};

/// The value of the ID parameter in the PKCS#12 key derivation function, which selects whether it derives an
/// encryption key, an IV or a MAC key.
#[derive(Clone, Copy, Debug)]
pub(super) enum DerivationPurpose {
    Key = 1,
    Iv = 2,
    Mac = 3,
}

/// Decrypts a private key or a list of PKCS#12 bags, and returns the plaintext as DER. `algorithm` is the
/// content of an `AlgorithmIdentifier`.
pub(super) fn decrypt(algorithm: Der<'_>, password: &str, data: &[u8]) -> Result<Vec<u8>, StoreFault> {
    let attempt = |utf16: &[u8]| {
        let plain = decrypt_with(algorithm, password, utf16, data)?;
        // One wrong password in 256 gives valid padding, so the structure is checked too.
        let der = ber::to_der(&plain).ok().filter(|der| Der(der).is_next(SEQUENCE));
        der.ok_or(StoreFault::WrongPassword { alias: None })
    };
    match attempt(&pkcs12_password(password)) {
        // Bouncy Castle encodes an empty password without the terminating zero.
        Err(StoreFault::WrongPassword { .. }) if password.is_empty() => attempt(&[]),
        result => result,
    }
}

/// Decrypts a PEM key with OpenSSL's legacy encryption. `header` is the cipher's name, a comma and the IV in hexadecimal.
pub(super) fn decrypt_legacy(header: &str, password: &str, data: &[u8]) -> Result<Vec<u8>, StoreFault> {
    let (cipher, hex) = header.split_once(',').unwrap_or_default();
    let iv = base16ct::mixed::decode_vec(hex).ok().filter(|iv| iv.len() >= 8);
    let iv = iv.ok_or_else(|| StoreFault::damaged("the key's DEK-Info header has no valid IV"))?;
    // This is `EVP_BytesToKey` with MD5 and one round. The salt is the start of the IV.
    let seed = [password.as_bytes(), &iv[..8]].concat();
    let mut key = Md5::digest(&seed).to_vec();
    key.extend(Md5::digest([&key[..], &seed].concat()));
    let plain = match cipher {
        "AES-128-CBC" => cbc_with::<Aes128>(&key[..16], &iv, data),
        "AES-192-CBC" => cbc_with::<Aes192>(&key[..24], &iv, data),
        "AES-256-CBC" => cbc_with::<Aes256>(&key, &iv, data),
        "DES-EDE3-CBC" => cbc_with::<TdesEde3>(&key[..24], &iv, data),
        _ => Err(unsupported("the cipher", "in the DEK-Info header")),
    }?;
    // One wrong password in 256 gives valid padding, so the structure is checked too.
    let mut der = Der(&plain);
    let is_key = der.enter(SEQUENCE).is_ok() && der.is_empty();
    if is_key { Ok(plain) } else { Err(StoreFault::WrongPassword { alias: None }) }
}

/// Returns the iteration count of the scheme in `algorithm`, or 0 if [`decrypt`] does not support the scheme.
pub(super) fn rounds_of(mut algorithm: Der<'_>) -> Result<u32, StoreFault> {
    let name = algorithm.oid()?;
    let mut parameters = algorithm.enter(SEQUENCE)?;
    if name == "1.2.840.113549.1.5.13" {
        let mut derivation = parameters.enter(SEQUENCE)?;
        if derivation.oid()? != "1.2.840.113549.1.5.12" {
            return Ok(0);
        }
        parameters = derivation.enter(SEQUENCE)?;
    }
    parameters.expect(OCTET_STRING)?;
    parameters.number()
}

/// Decrypts `data` with the password-based scheme named in `algorithm`. The password is passed in two
/// encodings: PKCS#12 schemes use `utf16`, and PKCS#5 schemes use `password`.
fn decrypt_with(
    mut algorithm: Der<'_>,
    password: &str,
    utf16: &[u8],
    data: &[u8],
) -> Result<Vec<u8>, StoreFault> {
    let name = algorithm.oid()?;
    let mut parameters = algorithm.enter(SEQUENCE)?;
    if name == "1.2.840.113549.1.5.13" {
        return decrypt_pbes2(parameters, password, data);
    }
    let salt = parameters.expect(OCTET_STRING)?;
    let rounds = rounds(&mut parameters)?;
    let sha1 = &digest::SHA1_FOR_LEGACY_USE_ONLY;
    let hash = |bytes: &[u8]| digest::digest(sha1, bytes);
    let old = |purpose, len| pkcs12_key(hash, sha1.block_len(), purpose, utf16, salt, rounds, len);
    let iv = old(DerivationPurpose::Iv, 8);
    match name.as_str() {
        "1.2.840.113549.1.12.1.3" => cbc_with::<TdesEde3>(&old(DerivationPurpose::Key, 24), &iv, data),
        "1.2.840.113549.1.12.1.4" => cbc_with::<TdesEde2>(&old(DerivationPurpose::Key, 16), &iv, data),
        "1.2.840.113549.1.12.1.5" => rc2(&old(DerivationPurpose::Key, 16), &iv, data),
        "1.2.840.113549.1.12.1.6" => rc2(&old(DerivationPurpose::Key, 5), &iv, data),
        "1.2.840.113549.1.5.3" => {
            let mut key = [password.as_bytes(), salt].concat();
            for _ in 0..rounds.get() {
                key = Md5::digest(&key).to_vec();
            }
            cbc_with::<Des>(&key[..8], &key[8..16], data)
        }
        "1.2.840.113549.1.5.10" => {
            let mut key = [password.as_bytes(), salt].concat();
            for _ in 0..rounds.get() {
                key = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &key).as_ref().to_vec();
            }
            cbc_with::<Des>(&key[..8], &key[8..16], data)
        }
        _ => Err(unsupported("the encryption scheme", &name)),
    }
}

fn decrypt_pbes2(mut parameters: Der<'_>, password: &str, data: &[u8]) -> Result<Vec<u8>, StoreFault> {
    let mut derivation = parameters.enter(SEQUENCE)?;
    let mut cipher = parameters.enter(SEQUENCE)?;
    match derivation.oid()?.as_str() {
        "1.2.840.113549.1.5.12" => {}
        name => return Err(unsupported("the key derivation function", name)),
    }
    let mut derivation = derivation.enter(SEQUENCE)?;
    let salt = derivation.expect(OCTET_STRING)?;
    let rounds = rounds(&mut derivation)?;
    if derivation.is_next(super::der::INTEGER) {
        // Skip the key length, which the cipher determines.
        derivation.number()?;
    }
    let hash = if derivation.is_empty() {
        pbkdf2::PBKDF2_HMAC_SHA1
    } else {
        match derivation.enter(SEQUENCE)?.oid()?.as_str() {
            "1.2.840.113549.2.7" => pbkdf2::PBKDF2_HMAC_SHA1,
            "1.2.840.113549.2.9" => pbkdf2::PBKDF2_HMAC_SHA256,
            "1.2.840.113549.2.10" => pbkdf2::PBKDF2_HMAC_SHA384,
            "1.2.840.113549.2.11" => pbkdf2::PBKDF2_HMAC_SHA512,
            name => return Err(unsupported("the key derivation function", name)),
        }
    };
    let key = |len| {
        let mut key = vec![0; len];
        pbkdf2::derive(hash, rounds, salt, password.as_bytes(), &mut key);
        key
    };
    let name = cipher.oid()?;
    let iv = cipher.expect(OCTET_STRING)?;
    match name.as_str() {
        "2.16.840.1.101.3.4.1.2" => cbc_with::<Aes128>(&key(16), iv, data),
        "2.16.840.1.101.3.4.1.22" => cbc_with::<Aes192>(&key(24), iv, data),
        "2.16.840.1.101.3.4.1.42" => cbc_with::<Aes256>(&key(32), iv, data),
        "1.2.840.113549.3.7" => cbc_with::<TdesEde3>(&key(24), iv, data),
        _ => Err(unsupported("the cipher", &name)),
    }
}

/// Derives a key with the PKCS#12 algorithm (RFC 7292, appendix B).
pub(super) fn pkcs12_key<Output: AsRef<[u8]>>(
    hash: impl Fn(&[u8]) -> Output,
    block: usize,
    purpose: DerivationPurpose,
    password: &[u8],
    salt: &[u8],
    rounds: NonZeroU32,
    len: usize,
) -> Vec<u8> {
    let filled = |bytes: &[u8]| -> Vec<u8> {
        bytes.iter().copied().cycle().take(bytes.len().div_ceil(block) * block).collect()
    };
    let mut input = [filled(salt), filled(password)].concat();
    let mut key = Vec::new();
    while key.len() < len {
        let mut output = hash(&[&vec![purpose as u8; block][..], &input].concat());
        for _ in 1..rounds.get() {
            output = hash(output.as_ref());
        }
        key.extend_from_slice(output.as_ref());
        let added: Vec<u8> = output.as_ref().iter().copied().cycle().take(block).collect();
        for chunk in input.chunks_exact_mut(block) {
            let mut carry = 1;
            for (byte, more) in chunk.iter_mut().zip(&added).rev() {
                let sum = u16::from(*byte) + u16::from(*more) + carry;
                *byte = sum as u8;
                carry = sum >> 8;
            }
        }
    }
    key.truncate(len);
    key
}

/// Encodes a password for PKCS#12: NUL-terminated, big-endian UTF-16.
pub(super) fn pkcs12_password(password: &str) -> Vec<u8> {
    password.encode_utf16().chain([0]).flat_map(u16::to_be_bytes).collect()
}

/// The maximum iteration count for key derivation, the same as in Java. A larger count indicates corruption.
const ROUNDS_MAX: u32 = 5_000_000;

pub(super) fn rounds(der: &mut Der<'_>) -> Result<NonZeroU32, StoreFault> {
    NonZeroU32::new(der.number()?)
        .filter(|rounds| rounds.get() <= ROUNDS_MAX)
        .ok_or_else(|| StoreFault::damaged("the key derivation iteration count is out of range"))
}

fn cbc_with<C: BlockCipherDecrypt>(key: &[u8], iv: &[u8], data: &[u8]) -> Result<Vec<u8>, StoreFault>
where
    Decryptor<C>: KeyIvInit,
{
    let cipher = Decryptor::<C>::new_from_slices(key, iv)
        .map_err(|_| StoreFault::damaged("the cipher's IV has the wrong length"))?;
    cipher.decrypt_padded_vec::<Pkcs7>(data).map_err(|_| StoreFault::WrongPassword { alias: None })
}

fn rc2(key: &[u8], iv: &[u8], data: &[u8]) -> Result<Vec<u8>, StoreFault> {
    let cipher = Rc2::new_with_eff_key_len(key, key.len() * 8);
    let cipher = Decryptor::inner_iv_slice_init(cipher, iv)
        .map_err(|_| StoreFault::damaged("the cipher's IV has the wrong length"))?;
    cipher.decrypt_padded_vec::<Pkcs7>(data).map_err(|_| StoreFault::WrongPassword { alias: None })
}

fn unsupported(what: &str, oid: &str) -> StoreFault {
    StoreFault::Unsupported(format!(
        "{what} ({oid}) is not supported; re-encrypt the file with keytool -importkeystore or openssl pkcs8 -topk8"
    ))
}
