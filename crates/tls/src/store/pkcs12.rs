//! The PKCS#12 store format (RFC 7292), written by `openssl pkcs12` and, since Java 9, by keytool.

use rustls::pki_types::CertificateDer;

use super::der::{CONTEXT_0, CONTEXT_0_STRING, Der, OCTET_STRING, SEQUENCE, SET};
use super::mac::StoreMac;
use super::password::{decrypt, pkcs12_password};
use super::{KeyEntry, Store, StoreFault, StoreRole, TrustedEntry, ber, key_of_pkcs8};

const DATA: &str = "1.2.840.113549.1.7.1";
const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";
const KEY_BAG: &str = "1.2.840.113549.1.12.10.1.1";
const ENCRYPTED_KEY_BAG: &str = "1.2.840.113549.1.12.10.1.2";
const CERTIFICATE_BAG: &str = "1.2.840.113549.1.12.10.1.3";
const NESTED_BAGS: &str = "1.2.840.113549.1.12.10.1.6";
const X509_CERTIFICATE: &str = "1.2.840.113549.1.9.22.1";
const FRIENDLY_NAME: &str = "1.2.840.113549.1.9.20";
const LOCAL_KEY_ID: &str = "1.2.840.113549.1.9.21";
/// The attribute with which Java marks a certificate as trusted.
const TRUSTED_KEY_USAGE: &str = "2.16.840.1.113894.746875.1.1";

/// The maximum nesting depth of PKCS#12 bags (the containers for keys and certificates).
const DEPTH_MAX: usize = 4;

pub(super) fn read(bytes: &[u8], password: Option<&str>, role: StoreRole) -> Result<Store, StoreFault> {
    let bytes = ber::to_der(bytes)?;
    let mut pfx = Der(&bytes).enter(SEQUENCE)?;
    let version = pfx.number()?;
    if version != 3 {
        return Err(StoreFault::damaged(format!("unsupported PKCS#12 version {version}; expected 3")));
    }
    let mut safe = pfx.enter(SEQUENCE)?;
    if safe.oid()? != DATA {
        return Err(StoreFault::Unsupported(
            "signed PKCS#12 stores are not supported; use a password-protected store".to_owned(),
        ));
    }
    let safe = safe.enter(CONTEXT_0)?.expect(OCTET_STRING)?;
    if !pfx.is_empty() {
        verify_mac(pfx.enter(SEQUENCE)?, safe, password)?;
    }
    let mut bags = Bags { password, role, ..Bags::default() };
    let safe = ber::to_der(safe)?;
    let mut parts = Der(&safe).enter(SEQUENCE)?;
    while !parts.is_empty() {
        let mut part = parts.enter(SEQUENCE)?;
        match part.oid()?.as_str() {
            DATA => bags.read(&ber::to_der(part.enter(CONTEXT_0)?.expect(OCTET_STRING)?)?, 0)?,
            ENCRYPTED_DATA => {
                let mut sealed = part.enter(CONTEXT_0)?.enter(SEQUENCE)?;
                sealed.number()?;
                let mut sealed = sealed.enter(SEQUENCE)?;
                sealed.oid()?;
                let algorithm = sealed.enter(SEQUENCE)?;
                let data = match sealed.enter(CONTEXT_0) {
                    Ok(segments) => ber::join(segments)?,
                    Err(_) => sealed.expect(CONTEXT_0_STRING)?.to_vec(),
                };
                let opened = decrypt(algorithm, password.unwrap_or_default(), &data);
                bags.read(&opened.map_err(|fault| refine_password_error(password, fault))?, 0)?;
            }
            other => {
                return Err(StoreFault::Unsupported(format!("unsupported PKCS#12 content type ({other})")));
            }
        }
    }
    Ok(bags.into_store())
}

/// Verifies the store's MAC with the password.
fn verify_mac(mac: Der<'_>, content: &[u8], password: Option<&str>) -> Result<(), StoreFault> {
    let mac = StoreMac::read(mac, content)?;
    // For a store without a password, some tools encode an empty string and others use no bytes at all.
    if mac.verify(&pkcs12_password(password.unwrap_or_default()))?
        || (password.is_none() && mac.verify(&[])?)
    {
        return Ok(());
    }
    Err(refine_password_error(password, StoreFault::WrongPassword { alias: None }))
}

/// Converts `WrongPassword` to `NoPassword` if no password is configured.
fn refine_password_error(password: Option<&str>, fault: StoreFault) -> StoreFault {
    match fault {
        StoreFault::WrongPassword { .. } if password.is_none() => StoreFault::NoPassword,
        other => other,
    }
}

/// The keys and certificates collected so far from the entries (bags) of a PKCS#12 store.
#[derive(Default)]
struct Bags<'a> {
    password: Option<&'a str>,
    role: StoreRole,
    has_keys: bool,
    keys: Vec<(Attributes, Vec<u8>)>,
    unreadable_keys: Vec<StoreFault>,
    certificates: Vec<(Attributes, CertificateDer<'static>)>,
}

/// The attributes of a PKCS#12 entry (bag): its alias, key id and trust marker.
#[derive(Default)]
struct Attributes {
    alias: Option<String>,
    /// The PKCS#12 `localKeyId` attribute, which has the same value on a private key and on its certificate.
    key_id: Option<Vec<u8>>,
    trusted: bool,
}

impl Bags<'_> {
    fn read(&mut self, content: &[u8], depth: usize) -> Result<(), StoreFault> {
        let mut bags = Der(content).enter(SEQUENCE)?;
        while !bags.is_empty() {
            let mut bag = bags.enter(SEQUENCE)?;
            let kind = bag.oid()?;
            let value = bag.expect(CONTEXT_0)?;
            let attributes = Attributes::read(bag)?;
            self.has_keys |= kind == KEY_BAG || kind == ENCRYPTED_KEY_BAG;
            match kind.as_str() {
                KEY_BAG if self.role == StoreRole::Key => self.keys.push((attributes, value.to_vec())),
                ENCRYPTED_KEY_BAG if self.role == StoreRole::Key => {
                    let mut sealed = Der(value).enter(SEQUENCE)?;
                    let algorithm = sealed.enter(SEQUENCE)?;
                    let key =
                        decrypt(algorithm, self.password.unwrap_or_default(), sealed.expect(OCTET_STRING)?);
                    match key.map_err(|fault| refine_password_error(self.password, fault)) {
                        Ok(key) => self.keys.push((attributes, key)),
                        Err(StoreFault::WrongPassword { .. }) => {
                            self.unreadable_keys
                                .push(StoreFault::WrongPassword { alias: Some(attributes.name()) });
                        }
                        Err(fault) => self.unreadable_keys.push(fault),
                    }
                }
                CERTIFICATE_BAG => {
                    let mut certificate = Der(value).enter(SEQUENCE)?;
                    if certificate.oid()? == X509_CERTIFICATE {
                        let der = certificate.enter(CONTEXT_0)?.expect(OCTET_STRING)?.to_vec().into();
                        self.certificates.push((attributes, der));
                    }
                }
                NESTED_BAGS if depth < DEPTH_MAX => self.read(value, depth + 1)?,
                // CRL bags and secret bags are not needed.
                _ => {}
            }
        }
        Ok(())
    }

    fn into_store(self) -> Store {
        // Only Java marks certificates as trusted. If a store has no keys and no certificate marked as
        // trusted, as when openssl writes it, trust all of its certificates.
        let all = !self.has_keys && !self.certificates.iter().any(|(attributes, _)| attributes.trusted);
        let pool: Vec<_> = self.certificates.iter().map(|(_, der)| der.clone()).collect();
        let keys = self.keys.into_iter().map(|(attributes, key)| {
            let own = self.certificates.iter().find(|(other, _)| attributes.is_linked_to(other));
            let own = own.map(|(_, der)| der.clone());
            KeyEntry {
                alias: attributes.name(),
                key: key_of_pkcs8(key),
                linked_certificate: own,
                certificates: pool.clone(),
            }
        });
        let keys = keys.collect();
        let trusted = self.certificates.into_iter().filter(|(attributes, _)| all || attributes.trusted);
        let trusted = trusted.map(|(attributes, certificate)| TrustedEntry {
            alias: attributes.alias.unwrap_or_default(),
            certificate,
        });
        Store { keys, unreadable_keys: self.unreadable_keys, trusted: trusted.collect() }
    }
}

impl Attributes {
    fn name(&self) -> String {
        self.alias.clone().unwrap_or_else(|| "(no alias)".to_owned())
    }

    fn is_linked_to(&self, certificate: &Self) -> bool {
        match self.key_id {
            Some(_) => self.key_id == certificate.key_id,
            None => self.alias.is_some() && self.alias == certificate.alias,
        }
    }

    /// Parses the optional attribute set at the end of a PKCS#12 entry (bag).
    fn read(mut bag: Der<'_>) -> Result<Self, StoreFault> {
        let mut found = Self::default();
        if bag.is_empty() {
            return Ok(found);
        }
        let mut attributes = bag.enter(SET)?;
        while !attributes.is_empty() {
            let mut attribute = attributes.enter(SEQUENCE)?;
            match attribute.oid()?.as_str() {
                FRIENDLY_NAME => {
                    let (_, name) = attribute.enter(SET)?.any()?;
                    found.alias = Some(String::from_utf16be_lossy(name));
                }
                LOCAL_KEY_ID => found.key_id = Some(attribute.expect(SET)?.to_vec()),
                TRUSTED_KEY_USAGE => found.trusted = true,
                _ => {}
            }
        }
        Ok(found)
    }
}
