//! Checks a server's certificate and private key for use in another program, and writes them out in a normal form.

use std::fmt;
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use thiserror::Error;
use x509_parser::certificate::X509Certificate;

use crate::certificate::{CertificateSummary, parse};
use crate::error::StoreFault;
use crate::keys::Key;
use crate::name::{canonical, java_name};
use crate::options::Secret;
use crate::signature::{BadSignature, PublicKey, is_weak_signature};
use crate::store::{self, StoreFormat, StoreRole};

/// The highest iteration count of an encrypted key. The input may come from a stranger, who would otherwise decide how
/// long decryption takes.
const ROUNDS_MAX: u32 = 100_000;

/// The most certificates in the input, because ordering them takes quadratic time.
const CERTIFICATES_MAX: usize = 16;

/// A server's certificate with its chain and its private key.
///
/// The PEM text has only markers and base64 lines that end with a line feed. Nothing else from the input survives.
pub struct ServerIdentity {
    /// The server's certificate in PEM.
    pub leaf: String,
    /// The server's certificate in DER.
    pub leaf_der: Vec<u8>,
    /// The certificates of the issuers in PEM, each followed by its own issuer. Unrelated certificates are left out.
    pub chain: String,
    /// The unencrypted private key in PEM.
    pub key: Secret,
    /// The main fields of the server's certificate.
    pub summary: CertificateSummary,
}

impl fmt::Debug for ServerIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerIdentity").field("summary", &self.summary).finish_non_exhaustive()
    }
}

/// The reason why a certificate and a key cannot be used. It never contains a part of the key.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct UnusableIdentity(String);

fn refusal(text: impl Into<String>) -> UnusableIdentity {
    UnusableIdentity(text.into())
}

/// Rewords a fault of a key store for `input`, which is not a store.
fn reworded(input: &str, fault: StoreFault) -> UnusableIdentity {
    refusal(match fault {
        StoreFault::NoPassword => "the private key is encrypted; give its password".to_owned(),
        StoreFault::WrongPassword { .. } => "the password of the private key is wrong".to_owned(),
        StoreFault::Damaged(what) => format!("{input} is not valid PEM: {what}"),
        StoreFault::Mismatch { subject, .. } => {
            format!(
                "the private key does not belong to the certificate {subject}; give the key of that certificate"
            )
        }
        StoreFault::Unsupported(text) => text,
        other => other.to_string(),
    })
}

impl ServerIdentity {
    /// Reads a certificate, its private key and the certificates of its issuers from PEM text. Each of the three texts may
    /// also hold the others, and the certificates may be in any order.
    ///
    /// # Errors
    /// The text is malformed, the key does not match, or the certificate is too weak, is not for servers or is not valid at
    /// `now`.
    pub fn from_pem(
        certificate: &str,
        key: &str,
        chain: &str,
        password: Option<&str>,
        now: SystemTime,
    ) -> Result<Self, UnusableIdentity> {
        let mut pool = certificates_in("the certificate", certificate)?;
        if pool.is_empty() {
            return Err(refusal(
                "the certificate has no -----BEGIN CERTIFICATE----- block; give it in PEM format",
            ));
        }
        let issuers = certificates_in("the chain", chain)?;
        if issuers.is_empty() && !chain.trim().is_empty() {
            return Err(refusal("the chain has no -----BEGIN CERTIFICATE----- block; give it in PEM format"));
        }
        pool.extend(issuers);
        if pool.len() > CERTIFICATES_MAX {
            return Err(refusal(format!(
                "there are more than {CERTIFICATES_MAX} certificates; give only the server's and those of its issuers"
            )));
        }
        let of_key = |fault| reworded("the private key", fault);
        if store::pem_rounds(key.as_bytes()).map_err(of_key)? > ROUNDS_MAX {
            return Err(refusal(format!(
                "the private key is encrypted with more than {ROUNDS_MAX} iterations; decrypt it with openssl pkey"
            )));
        }
        let found =
            store::read(key.as_bytes(), StoreFormat::Pem, password, StoreRole::Key).map_err(of_key)?;
        let mut entry = found.keys.into_iter().next().ok_or_else(|| {
            refusal("the private key has no -----BEGIN PRIVATE KEY----- block; give it in PEM format")
        })?;
        // A key file can hold the certificate that this one replaces, so its certificates are not used.
        entry.certificates.clone_from(&pool);
        entry.alias.clear();
        let label = match entry.key {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        };
        let key = Secret::new(pem(label, entry.key.secret_der()));
        let loaded = Key::new(entry).map_err(of_key)?;
        let (summary, path) = (loaded.summary, &loaded.certified.cert);
        loaded.for_servers.map_err(|reason| refusal(reason.to_string()))?;
        check_path(path, &pool)?;
        if summary.not_after < now {
            return Err(refusal(format!("the certificate expired on {}; renew it", summary.expires)));
        }
        // The clocks of the issuer and this machine may differ a little.
        if summary.not_before.duration_since(now).is_ok_and(|early| early.as_secs() > 300) {
            return Err(refusal(
                "the certificate is not valid yet; use it after the start of its validity period",
            ));
        }
        let chain = path[1..].iter().map(|der| pem("CERTIFICATE", der)).collect();
        Ok(Self { leaf: pem("CERTIFICATE", &path[0]), leaf_der: path[0].to_vec(), chain, key, summary })
    }
}

fn certificates_in(input: &str, text: &str) -> Result<Vec<CertificateDer<'static>>, UnusableIdentity> {
    let found = store::read(text.as_bytes(), StoreFormat::Pem, None, StoreRole::Trust);
    let found: Vec<_> =
        found.map_err(|fault| reworded(input, fault))?.trusted.into_iter().map(|it| it.certificate).collect();
    if found.iter().any(|der| parse(der).is_none()) {
        return Err(refusal(format!("{input} has a block that is not an X.509 certificate")));
    }
    Ok(found)
}

/// Checks that each certificate of `path` is signed by the next one, and is strong enough for current TLS libraries.
fn check_path(path: &[CertificateDer<'_>], pool: &[CertificateDer<'_>]) -> Result<(), UnusableIdentity> {
    let parsed: Vec<_> = path.iter().filter_map(parse).collect();
    let is_root = |it: &X509Certificate<'_>| canonical(it.subject()) == canonical(it.issuer());
    for (index, certificate) in parsed.iter().enumerate() {
        let subject = java_name(certificate.subject());
        if PublicKey::of(certificate.public_key()).is_weak() {
            return Err(refusal(format!(
                "the certificate {subject} has an RSA key of fewer than 2048 bits; get a new one"
            )));
        }
        if is_root(certificate) {
            continue;
        }
        if is_weak_signature(&certificate.signature_algorithm) {
            return Err(refusal(format!(
                "the certificate {subject} is signed with SHA-1 or MD5; get a new one"
            )));
        }
        let is_issued = match parsed.get(index + 1) {
            Some(issuer) => {
                let (message, signature) =
                    (certificate.tbs_certificate.as_ref(), &certificate.signature_value.data);
                let key = PublicKey::of(issuer.public_key());
                key.verify_signature(&certificate.signature_algorithm, message, signature)
                    != Err(BadSignature::Mismatch)
            }
            // Clients have the root, but a chain without the first issuer is the wrong chain.
            None => index > 0 || pool.iter().all(|other| *other == path[0]),
        };
        if !is_issued {
            return Err(refusal(format!(
                "the chain lacks the certificate that signed {subject}; add that of {}",
                java_name(certificate.issuer())
            )));
        }
    }
    Ok(())
}

fn pem(label: &str, der: &[u8]) -> String {
    let lines: String = der.chunks(48).map(|chunk| STANDARD.encode(chunk) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;

    fn fixture(name: &str) -> String {
        std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name))
            .unwrap()
    }

    /// Returns a time in 2030, when the fixtures are valid.
    fn now() -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(1_900_000_000)
    }

    fn combined(text: &str, password: Option<&str>) -> Result<ServerIdentity, UnusableIdentity> {
        ServerIdentity::from_pem(text, text, "", password, now())
    }

    #[test]
    fn every_spelling_of_an_identity_gives_the_same_chain_and_a_key_that_loads_again() {
        let plain = fixture("stores/plain.pem");
        let expected = combined(&plain, None).unwrap();
        assert_eq!(expected.chain.matches("BEGIN").count(), 1);
        let files = ["sec1", "pbes2", "pbe-sha1-3des", "old-encryption", "wrong-order"];
        let files = files.map(|name| fixture(&format!("stores/{name}.pem")));
        let edited = [
            format!("\u{feff}{}", plain.replace('\n', "\r\n")),
            plain.replace("\n-----B", "\n\nnote\n-----B"),
        ];
        for text in files.iter().chain(&edited) {
            let ServerIdentity { leaf, chain, key, .. } = combined(text, Some("secret")).unwrap();
            assert_eq!((&leaf, &chain), (&expected.leaf, &expected.chain));
            let all = format!("{leaf}{chain}{}", key.expose());
            assert!(!all.contains("\n\n") && !all.contains(['\r', ':']) && !all.contains("ENCRYPTED"));
            ServerIdentity::from_pem(&leaf, key.expose(), &chain, None, now()).unwrap();
        }
    }

    #[test]
    fn unusable_input_is_refused_with_its_reason() {
        let good = combined(&fixture("stores/plain.pem"), None).unwrap();
        let (leaf, key) = (&*good.leaf, good.key.expose());
        let [encrypted, legacy, rsa, other] =
            ["stores/pbes2.pem", "stores/old-encryption.pem", "stores/rsa.pem", "certificates/other-ca.pem"]
                .map(fixture);
        let many = leaf.repeat(17);
        for (certificate, key, chain, password, expected) in [
            (key, key, "", None, "has no -----BEGIN CERTIFICATE"),
            (leaf, leaf, "", None, "has no -----BEGIN PRIVATE KEY"),
            (leaf, key, "text", None, "the chain has no"),
            (leaf, &key[..100], "", None, "the private key is not valid PEM"),
            (leaf, &encrypted, "", None, "give its password"),
            (leaf, &encrypted, "", Some("wrong"), "password of the private key is wrong"),
            (leaf, &legacy, "", Some("wrong"), "password of the private key is wrong"),
            (leaf, &rsa, "", None, "does not belong to the certificate"),
            (leaf, key, &other, None, "the chain lacks"),
            (leaf, key, &many, None, "more than 16"),
        ] {
            let refused =
                ServerIdentity::from_pem(certificate, key, chain, password, now()).unwrap_err().to_string();
            assert!(refused.contains(expected), "{expected}: {refused}");
        }
        let at = |time| ServerIdentity::from_pem(leaf, key, "", None, time).unwrap_err().to_string();
        assert!(at(good.summary.not_after + Duration::from_secs(1)).contains("expired on"));
        assert!(at(good.summary.not_before - Duration::from_secs(600)).contains("not valid yet"));
        assert!(combined(&fixture("stores/sha1.pem"), None).unwrap_err().to_string().contains("SHA-1"));
        assert_eq!(store::pem_rounds(encrypted.as_bytes()).unwrap(), 2048);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn damaged_input_causes_no_panic_and_no_error_shows_the_key(at in any::<prop::sample::Index>(), byte in 0..128_u8) {
            let plain = fixture("stores/plain.pem");
            let mut bytes = plain.clone().into_bytes();
            *at.get_mut(&mut bytes) = byte;
            if let Err(error) = combined(&String::from_utf8(bytes).unwrap(), None) {
                prop_assert!(!error.to_string().contains(&plain.lines().nth(2).unwrap()[..16]));
            }
        }
    }
}
