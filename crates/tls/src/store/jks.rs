//! The JKS key store format (`sun.security.provider.JavaKeyStore`).

use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};
use rustls::pki_types::CertificateDer;

use super::der::{Der, OCTET_STRING, SEQUENCE};
use super::{KeyEntry, Store, StoreFault, StoreRole, TrustedEntry, key_of_pkcs8};

/// The magic number of a JKS store.
pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
/// The magic number of a JCEKS store.
pub(super) const MAGIC_JCEKS: [u8; 4] = [0xce, 0xce, 0xce, 0xce];

const PRIVATE_KEY: u32 = 1;
const TRUSTED_CERTIFICATE: u32 = 2;
/// The OID of the proprietary algorithm that encrypts keys in JKS stores.
const KEY_PROTECTOR: &str = "1.3.6.1.4.1.42.2.17.1.1";

pub(super) fn read(bytes: &[u8], password: Option<&str>, role: StoreRole) -> Result<Store, StoreFault> {
    let (content, proof) = bytes.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or_else(truncated)?;
    if let Some(password) = password {
        let mut digest = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
        digest.update(&utf16(password));
        digest.update(b"Mighty Aphrodite");
        digest.update(content);
        if digest.finish().as_ref() != proof {
            return Err(StoreFault::WrongPassword { alias: None });
        }
    }
    let mut reader = Reader(content);
    let _magic = reader.number()?;
    let version = reader.number()?;
    if !(1..=2).contains(&version) {
        return Err(StoreFault::Unsupported(format!("unsupported JKS version {version}; expected 1 or 2")));
    }
    let mut store = Store::default();
    for _ in 0..reader.number()? {
        let kind = reader.number()?;
        let alias = reader.text()?;
        let _created = reader.take(8)?;
        match kind {
            PRIVATE_KEY => {
                let sealed = reader.bytes()?;
                let certificates: Vec<_> =
                    (0..reader.number()?).map(|_| reader.certificate(version)).collect::<Result<_, _>>()?;
                if role == StoreRole::Key {
                    let wrong = || StoreFault::WrongPassword { alias: Some(alias.clone()) };
                    match decrypt_key(sealed, password.ok_or(StoreFault::NoPassword)?)
                        .and_then(|key| key.ok_or_else(wrong))
                    {
                        Ok(key) => {
                            let own = certificates.first().cloned();
                            store.keys.push(KeyEntry {
                                key: key_of_pkcs8(key),
                                alias,
                                linked_certificate: own,
                                certificates,
                            });
                        }
                        Err(fault) => store.unreadable_keys.push(fault),
                    }
                }
            }
            TRUSTED_CERTIFICATE => {
                let certificate = reader.certificate(version)?;
                store.trusted.push(TrustedEntry { alias, certificate });
            }
            _ => return Err(StoreFault::damaged(format!("unknown JKS entry type {kind}"))),
        }
    }
    Ok(store)
}

/// Decrypts a private key. Returns `None` if the password is wrong.
fn decrypt_key(sealed: &[u8], password: &str) -> Result<Option<Vec<u8>>, StoreFault> {
    let mut info = Der(sealed).enter(SEQUENCE)?;
    let name = info.enter(SEQUENCE)?.oid()?;
    if name != KEY_PROTECTOR {
        return Err(StoreFault::Unsupported(format!(
            "a key is encrypted with an unsupported algorithm ({name})"
        )));
    }
    let sealed = info.expect(OCTET_STRING)?;
    let (salt, sealed) = sealed.split_first_chunk::<SHA1_OUTPUT_LEN>().ok_or_else(truncated)?;
    let (sealed, proof) = sealed.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or_else(truncated)?;
    let password = utf16(password);
    let hash = |bytes: &[u8]| {
        let mut digest = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
        digest.update(&password);
        digest.update(bytes);
        digest.finish()
    };
    let mut key = sealed.to_vec();
    let mut stream = hash(salt);
    for chunk in key.chunks_mut(SHA1_OUTPUT_LEN) {
        chunk.iter_mut().zip(stream.as_ref()).for_each(|(byte, mask)| *byte ^= mask);
        stream = hash(stream.as_ref());
    }
    Ok((hash(&key).as_ref() == proof).then_some(key))
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn truncated() -> StoreFault {
    StoreFault::damaged("unexpected end of data in the JKS store")
}

/// A reader for data written by Java's `DataOutputStream`.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, len: usize) -> Result<&'a [u8], StoreFault> {
        let (taken, rest) = self.0.split_at_checked(len).ok_or_else(truncated)?;
        self.0 = rest;
        Ok(taken)
    }

    fn number(&mut self) -> Result<u32, StoreFault> {
        let (number, rest) = self.0.split_first_chunk().ok_or_else(truncated)?;
        self.0 = rest;
        Ok(u32::from_be_bytes(*number))
    }

    fn bytes(&mut self) -> Result<&'a [u8], StoreFault> {
        let len = self.number()?;
        self.take(len as usize)
    }

    fn text(&mut self) -> Result<String, StoreFault> {
        let len = self.take(2)?;
        let text = self.take(usize::from(len[0]) << 8 | usize::from(len[1]))?;
        Ok(String::from_utf8_lossy(text).into_owned())
    }

    fn certificate(&mut self, version: u32) -> Result<CertificateDer<'static>, StoreFault> {
        if version == 2 {
            let kind = self.text()?;
            if kind != "X.509" {
                return Err(StoreFault::Unsupported(format!(
                    "unsupported certificate type {kind}; expected X.509"
                )));
            }
        }
        Ok(self.bytes()?.to_vec().into())
    }
}
