//! Certificate path validation that follows Java's rules (`PKIXValidator`, `EndEntityChecker`).
//!
//! A certificate that is itself in the trust store is always trusted, even if it has expired. Any other
//! certificate needs a chain of issuers that ends in the trust store. Unlike webpki, this accepts X.509 v1
//! certificates, leaf certificates marked as CAs, SHA-1 and 1024-bit RSA.

mod constraints;
mod pinned;
pub(crate) mod revocation;
mod verifier;

use std::collections::BTreeSet;

use thiserror::Error;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{KeyUsage, ParsedExtension};
use x509_parser::oid_registry::OID_X509_EXT_CERT_TYPE;
use x509_parser::oid_registry::asn1_rs::oid;
use x509_parser::x509::X509Version;

use rustls::DistinguishedName;
use rustls::pki_types::CertificateDer;

use crate::certificate::{date, parse};
use crate::name::{canonical, java_name};
use crate::signature::{Algorithm, BadSignature, PublicKey};
use crate::store::der::{BIT_STRING, Der};

pub use pinned::PinnedVerifier;
pub(crate) use revocation::RevocationChecker;
pub(crate) use verifier::{CertificateVerifier, check_host};

/// The maximum number of certificates in a path.
const PATH_LEN_MAX: usize = 10;
/// The maximum number of signatures to verify for one handshake. Limits the CPU time that a malicious
/// certificate chain can consume.
const CHECKS_MAX: usize = 60;

/// The reason why a certificate is not trusted.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Untrusted {
    /// The certificate cannot be parsed.
    #[error("the certificate is malformed")]
    Malformed,
    /// The certificate has expired.
    #[error("the certificate {subject} expired on {since}")]
    Expired {
        /// The certificate's subject.
        subject: String,
        /// The expiry date.
        since: String,
    },
    /// The certificate is not valid yet.
    #[error("the certificate {subject} is not valid before {from}; check the system clock")]
    NotYetValid {
        /// The certificate's subject.
        subject: String,
        /// The start of the validity period.
        from: String,
    },
    /// No chain leads to a trusted certificate.
    #[error("the certificate {subject} was issued by {issuer}, which is not in the trust store")]
    UnknownIssuer {
        /// The subject of the last certificate in the chain.
        subject: String,
        /// The issuer that is missing from the trust store.
        issuer: String,
    },
    /// The certificate is self-signed and not in the trust store.
    #[error("the certificate {subject} is self-signed and not in the trust store")]
    SelfSigned {
        /// The certificate's subject.
        subject: String,
    },
    /// A CA with the issuer's name was found, but its public key does not verify the certificate's signature.
    #[error(
        "the signature of the certificate {subject} does not match the key of its issuer {issuer}; check whether the CA was recreated with a new key"
    )]
    WrongSignature {
        /// The certificate's subject.
        subject: String,
        /// The issuer named in the certificate.
        issuer: String,
    },
    /// The signature algorithm is unsupported.
    #[error("the certificate {subject} is signed with {algorithm}, which is not supported")]
    UnknownAlgorithm {
        /// The certificate's subject.
        subject: String,
        /// The name or OID of the unsupported signature algorithm, or a description of the issuer's key if
        /// the key is unsupported.
        algorithm: String,
    },
    /// An issuer in the chain is not allowed to issue certificates.
    #[error(
        "{subject} issued a certificate, but is not a CA or may not issue it (basicConstraints, keyUsage)"
    )]
    NotAnAuthority {
        /// The issuer's subject.
        subject: String,
    },
    /// The certificate's extensions do not permit this use.
    #[error("the certificate {subject} cannot be used by {purpose}: its {extension} does not allow it")]
    WrongUsage {
        /// The certificate's subject.
        subject: String,
        /// The TLS role that the certificate was checked for: `clients` or `servers`.
        purpose: &'static str,
        /// The name of the X.509 extension that forbids this use of the certificate, such as `keyUsage`.
        extension: &'static str,
    },
    /// The certificate violates an issuer's name constraints.
    #[error("the certificate {subject} has the name {name}, which violates the name constraints of {issuer}")]
    ForbiddenName {
        /// The certificate's subject.
        subject: String,
        /// The name that is not permitted.
        name: String,
        /// The CA that imposes the constraints.
        issuer: String,
    },
    /// The certificate has an unsupported critical extension.
    #[error("the certificate {subject} has an unsupported critical extension ({extension})")]
    UnknownExtension {
        /// The certificate's subject.
        subject: String,
        /// The extension's OID.
        extension: String,
    },
    /// The search for a chain to a trusted CA exceeded the limit on chain length or on the number of
    /// signature checks.
    #[error("the chain of the certificate {subject} is too long or has too many candidate issuers")]
    TooLong {
        /// The certificate's subject.
        subject: String,
    },
    /// The certificate does not match the host name.
    #[error("the certificate {subject} is for {names}, not for {host}")]
    WrongHost {
        /// The certificate's subject.
        subject: String,
        /// The hosts that the certificate is valid for.
        names: String,
        /// The expected host.
        host: String,
    },
    /// The certificate has been revoked.
    #[error("the certificate {subject} is revoked")]
    Revoked {
        /// The certificate's subject.
        subject: String,
    },
    /// The certificate's revocation status cannot be determined.
    #[error("cannot determine the revocation status of the certificate {subject}: {why}")]
    RevocationUnknown {
        /// The certificate's subject.
        subject: String,
        /// The reason why the CRL or OCSP check failed.
        why: String,
    },
    /// No trust store is configured.
    #[error("cannot verify the peer's certificate, because no trust store is configured; set {setting}")]
    NoTrustStore {
        /// The name of the missing setting.
        setting: String,
    },
}

/// The TLS role in which a certificate is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Client,
    Server,
}

/// A trust anchor: a certificate from the trust store.
#[derive(Clone, Debug)]
struct Anchor {
    certificate: CertificateDer<'static>,
    subject: Vec<String>,
    key: PublicKey,
}

/// The set of trust anchors.
#[derive(Clone, Debug, Default)]
pub(crate) struct Anchors(Vec<Anchor>);

impl Anchors {
    /// Parses the trust anchors. Also returns the number of certificates that were skipped as malformed.
    pub(crate) fn new(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> (Self, usize) {
        let mut bad = 0;
        let mut anchors = Vec::new();
        for certificate in certificates {
            let Some(parsed) = parse(&certificate) else {
                bad += 1;
                continue;
            };
            let subject = canonical(parsed.subject());
            let key = PublicKey::of(parsed.public_key());
            anchors.push(Anchor { certificate: certificate.clone(), subject, key });
        }
        (Self(anchors), bad)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the CA names to list in a TLS `CertificateRequest`. The client uses them to select its
    /// certificate.
    pub(crate) fn names(&self) -> Vec<DistinguishedName> {
        let mut names = BTreeSet::new();
        for certificate in self.0.iter().filter_map(|anchor| parse(&anchor.certificate)) {
            names.insert(certificate.subject().as_raw().to_vec());
            // Java clients select a certificate only by its issuer. For a non-CA certificate in the trust
            // store, list its issuer too, or the client would not send it.
            if !certificate.is_ca() {
                names.insert(certificate.issuer().as_raw().to_vec());
            }
        }
        names.into_iter().map(DistinguishedName::from).collect()
    }

    /// Returns a warning for each trusted certificate whose key or signature algorithm is unsupported.
    pub(crate) fn unsupported(&self) -> Vec<String> {
        let describe = |anchor: &Anchor| {
            let certificate = parse(&anchor.certificate)?;
            let subject = java_name(certificate.subject());
            if let Some(key) = anchor.key.unsupported() {
                return Some(format!(
                    "the trusted certificate {subject} has {key}, which is not supported, so peer certificates that depend on it are rejected; use a \
                     CA with RSA, P-256, P-384, P-521 or Ed25519"
                ));
            }
            // An anchor's own signature is never verified, but a CA usually signs all certificates with the
            // same algorithm.
            let algorithm = Algorithm::of(&certificate.signature_algorithm).err()?;
            check_anchor(anchor).is_ok().then(|| {
                format!(
                    "the trusted certificate {subject} is signed with {algorithm}, which is not supported; certificates \
                     that this CA signs with the same algorithm are rejected"
                )
            })
        };
        self.0.iter().filter_map(describe).collect()
    }

    /// Returns the public key of the CA that signed `certificate`, searching the certificates in `others` and
    /// then the trust anchors.
    pub(crate) fn issuer_of(
        &self,
        certificate: &X509Certificate<'_>,
        others: &[CertificateDer<'_>],
    ) -> Option<PublicKey> {
        let name = canonical(certificate.issuer());
        let trusted = self.0.iter().filter(|anchor| anchor.subject == name).map(|anchor| anchor.key.clone());
        let (message, signature) = (certificate.tbs_certificate.as_ref(), &certificate.signature_value.data);
        let mut keys =
            others.iter().filter_map(parse).map(|other| PublicKey::of(other.public_key())).chain(trusted);
        keys.find(|key| key.verify_signature(&certificate.signature_algorithm, message, signature).is_ok())
    }

    /// Validates a certificate by building a chain to a trusted CA. `others` are the additional certificates
    /// that the peer sent, in any order. If `revocation` is given, the chain is also checked for revoked
    /// certificates, using the `stapled` OCSP response where it applies.
    pub(crate) fn check(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        purpose: Purpose,
        revocation: Option<&RevocationChecker>,
        stapled: &[u8],
        now: i64,
    ) -> Result<(), Untrusted> {
        let leaf = parse(certificate).ok_or(Untrusted::Malformed)?;
        let key = PublicKey::of(leaf.public_key());
        let subject = canonical(leaf.subject());
        if self.0.iter().any(|anchor| {
            anchor.certificate == *certificate || (anchor.key == key && anchor.subject == subject)
        }) {
            return Ok(());
        }
        let others: Vec<_> = others.iter().filter_map(parse).collect();
        let mut search = PathBuilder { anchors: &self.0, others: &others, now, checks: 0 };
        check_validity_and_extensions(&leaf, now)?;
        let mut path = vec![&leaf];
        let anchor = search.extend(&mut path)?;
        check_usage(&leaf, purpose)?;
        let Some(revocation) = revocation else { return Ok(()) };
        for (at, certificate) in path.iter().enumerate().take(revocation.depth()) {
            let issuer =
                path.get(at + 1).map_or_else(|| anchor.key.clone(), |next| PublicKey::of(next.public_key()));
            revocation.check(certificate, &issuer, stapled, now)?;
        }
        Ok(())
    }
}

/// The state of a depth-first search for a certificate path.
struct PathBuilder<'a> {
    anchors: &'a [Anchor],
    others: &'a [X509Certificate<'a>],
    now: i64,
    checks: usize,
}

impl<'a> PathBuilder<'a> {
    /// Extends the certificate chain `path` by repeatedly appending the issuer of the last certificate, until
    /// a trusted CA is reached.
    fn extend(&mut self, path: &mut Vec<&'a X509Certificate<'a>>) -> Result<&'a Anchor, Untrusted> {
        let last = path[path.len() - 1];
        let issuer = canonical(last.issuer());
        let anchors = self.anchors;
        let mut fault = None;
        for anchor in anchors.iter().filter(|anchor| anchor.subject == issuer) {
            match self.check_signature(last, &anchor.key).and_then(|()| check_anchor(anchor)) {
                Ok(()) => return Ok(anchor),
                Err(other) => fault = Some(other),
            }
        }
        let others = self.others;
        let is_on_path =
            |other: &X509Certificate<'_>| path.iter().any(|known| known.as_raw() == other.as_raw());
        let next: Vec<_> = others
            .iter()
            .filter(|other| !is_on_path(other) && canonical(other.subject()) == issuer)
            .collect();
        for other in next {
            let found = self.check_signature(last, &PublicKey::of(other.public_key()));
            let found = found.and_then(|()| check_validity_and_extensions(other, self.now));
            let found = found.and_then(|()| check_intermediate_ca(other, path)).and_then(|()| {
                if path.len() == PATH_LEN_MAX {
                    return Err(Untrusted::TooLong { subject: java_name(path[0].subject()) });
                }
                path.push(other);
                self.extend(path).inspect_err(|_| {
                    path.pop();
                })
            });
            match found {
                Ok(anchor) => return Ok(anchor),
                // The peer sent an untrusted root CA. Instead of reporting that root as self-signed, report
                // `UnknownIssuer` for the certificate that it issued.
                Err(Untrusted::SelfSigned { .. }) => {}
                Err(other) => fault = Some(other),
            }
        }
        let (subject, issuer_name) = (java_name(last.subject()), java_name(last.issuer()));
        Err(fault.unwrap_or(match canonical(last.subject()) == issuer {
            true => Untrusted::SelfSigned { subject },
            false => Untrusted::UnknownIssuer { subject, issuer: issuer_name },
        }))
    }

    fn check_signature(
        &mut self,
        certificate: &X509Certificate<'_>,
        issuer: &PublicKey,
    ) -> Result<(), Untrusted> {
        let subject = java_name(certificate.subject());
        self.checks += 1;
        if self.checks > CHECKS_MAX {
            return Err(Untrusted::TooLong { subject });
        }
        let signed = issuer.verify_signature(
            &certificate.signature_algorithm,
            certificate.tbs_certificate.as_ref(),
            &certificate.signature_value.data,
        );
        signed.map_err(|fault| match fault {
            BadSignature::Mismatch => {
                Untrusted::WrongSignature { subject, issuer: java_name(certificate.issuer()) }
            }
            BadSignature::Unsupported(algorithm) => Untrusted::UnknownAlgorithm { subject, algorithm },
        })
    }
}

/// Checks the validity period and critical extensions. Applies to every certificate that is not itself in the
/// trust store.
fn check_validity_and_extensions(certificate: &X509Certificate<'_>, now: i64) -> Result<(), Untrusted> {
    let subject = || java_name(certificate.subject());
    let validity = certificate.validity();
    if now > validity.not_after.timestamp() {
        return Err(Untrusted::Expired { subject: subject(), since: date(validity.not_after) });
    }
    if now < validity.not_before.timestamp() {
        return Err(Untrusted::NotYetValid { subject: subject(), from: date(validity.not_before) });
    }
    let is_unknown = |extension: &ParsedExtension<'_>| {
        matches!(
            extension,
            ParsedExtension::UnsupportedExtension { .. }
                | ParsedExtension::ParseError { .. }
                | ParsedExtension::PolicyConstraints(_)
                | ParsedExtension::PolicyMappings(_)
                | ParsedExtension::NSCertType(_)
        )
    };
    match certificate
        .iter_extensions()
        .find(|extension| extension.critical && is_unknown(extension.parsed_extension()))
    {
        Some(extension) => {
            Err(Untrusted::UnknownExtension { subject: subject(), extension: extension.oid.to_id_string() })
        }
        None => Ok(()),
    }
}

/// Checks that a trust anchor may issue certificates. As in Java, its name constraints and path length
/// constraint are ignored, because a certificate in the trust store is fully trusted.
fn check_anchor(anchor: &Anchor) -> Result<(), Untrusted> {
    let certificate = parse(&anchor.certificate).ok_or(Untrusted::Malformed)?;
    // Certificates before version 3 have no extensions to mark a CA.
    if certificate.version() == X509Version::V3
        && !(certificate.is_ca() && allows(&certificate, KeyUsage::key_cert_sign))
    {
        return Err(Untrusted::NotAnAuthority { subject: java_name(certificate.subject()) });
    }
    Ok(())
}

/// Checks that an intermediate CA certificate sent by the peer is allowed to be the issuer of the last
/// certificate in `path`.
fn check_intermediate_ca(
    certificate: &X509Certificate<'_>,
    path: &[&X509Certificate<'_>],
) -> Result<(), Untrusted> {
    let no_authority = || Err(Untrusted::NotAnAuthority { subject: java_name(certificate.subject()) });
    let Ok(Some(constraints)) = certificate.basic_constraints() else { return no_authority() };
    // Count the CAs between this one and the leaf. Self-issued certificates (key rollovers) do not count.
    let below = path.iter().skip(1).filter(|below| below.subject() != below.issuer()).count();
    let is_too_long = constraints
        .value
        .path_len_constraint
        .is_some_and(|max| below > usize::try_from(max).unwrap_or(usize::MAX));
    let may_sign = allows(certificate, KeyUsage::key_cert_sign);
    if !constraints.value.ca || is_too_long || !may_sign {
        return no_authority();
    }
    check_names(certificate, path)
}

fn check_names(issuer: &X509Certificate<'_>, path: &[&X509Certificate<'_>]) -> Result<(), Untrusted> {
    let constraints = match issuer.name_constraints() {
        Ok(Some(constraints)) => constraints,
        Ok(None) => return Ok(()),
        Err(_) => return Err(Untrusted::Malformed),
    };
    for (at, certificate) in path.iter().enumerate() {
        let is_self_issued_ca = at > 0 && certificate.subject() == certificate.issuer();
        if !is_self_issued_ca && let Some(name) = constraints::first_violation(constraints.value, certificate)
        {
            let (subject, issuer) = (java_name(certificate.subject()), java_name(issuer.subject()));
            return Err(Untrusted::ForbiddenName { subject, name, issuer });
        }
    }
    Ok(())
}

/// Checks that a certificate's usage extensions permit `purpose`.
pub(crate) fn check_usage(certificate: &X509Certificate<'_>, purpose: Purpose) -> Result<(), Untrusted> {
    let name = match purpose {
        Purpose::Client => "clients",
        Purpose::Server => "servers",
    };
    let wrong = |extension| {
        Err(Untrusted::WrongUsage { subject: java_name(certificate.subject()), purpose: name, extension })
    };
    if !allows(certificate, KeyUsage::digital_signature) {
        return wrong("keyUsage");
    }
    if !netscape_type_allows(certificate, purpose) {
        return wrong("nsCertType");
    }
    match certificate.extended_key_usage() {
        Ok(Some(usage)) => {
            let usage = usage.value;
            let allows = match purpose {
                Purpose::Client => usage.client_auth,
                // Microsoft's and Netscape's "server gated cryptography" OIDs are older equivalents of
                // `serverAuth`.
                Purpose::Server => {
                    let gated = [oid!(1.3.6.1.4.1.311.10.3.3), oid!(2.16.840.1.113730.4.1)];
                    usage.server_auth || usage.other.iter().any(|usage| gated.contains(usage))
                }
            };
            if usage.any || allows { Ok(()) } else { wrong("extendedKeyUsage") }
        }
        Ok(None) => Ok(()),
        Err(_) => Err(Untrusted::Malformed),
    }
}

/// Returns whether the key usage extension permits a use. Without the extension, every use is permitted.
fn allows(certificate: &X509Certificate<'_>, is_set: fn(&KeyUsage) -> bool) -> bool {
    certificate.iter_extensions().all(|extension| match extension.parsed_extension() {
        ParsedExtension::KeyUsage(usage) => is_set(usage),
        _ => true,
    })
}

/// Returns whether a certificate's Netscape certificate type extension permits `purpose`. That extension is a
/// legacy equivalent of extended key usage.
fn netscape_type_allows(certificate: &X509Certificate<'_>, purpose: Purpose) -> bool {
    let bit = match purpose {
        Purpose::Client => 0x80,
        Purpose::Server => 0x40,
    };
    // Java accepts a bit string of any length, unlike x509-parser, and ignores a value that it cannot parse.
    certificate.iter_extensions().filter(|extension| extension.oid == OID_X509_EXT_CERT_TYPE).all(
        |extension| {
            match Der(extension.value).expect(BIT_STRING) {
                // The first byte counts the unused bits.
                Ok(bits) => bits.get(1).is_some_and(|first| first & bit != 0),
                Err(_) => true,
            }
        },
    )
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;
    use crate::options::{Prefix, StoreOptions};
    use crate::store::{StoreRole, open};

    pub(super) fn fixture(name: &str) -> std::path::PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name)
    }

    pub(super) fn certificate(name: &str) -> CertificateDer<'static> {
        let location = Some(fixture(&format!("certificates/{name}.pem")));
        let options = StoreOptions { location, ..StoreOptions::default() };
        let store = open(Prefix::Client, StoreRole::Trust, &options).unwrap().unwrap();
        store.trusted.into_iter().next().unwrap().certificate
    }

    /// A Unix timestamp in 2030.
    pub(super) const NOW: i64 = 1_900_000_000;

    #[test]
    fn certificates_are_accepted_and_rejected_as_in_zookeeper() {
        let mut checked = 0;
        for line in fs::read_to_string(fixture("verdicts")).unwrap().lines() {
            let words: Vec<_> = line.split(' ').collect();
            let [client, server, store, holder, others @ ..] = &words[..] else { panic!("{line}") };
            let (anchors, _) = Anchors::new([certificate(store)]);
            let others: Vec<_> = others.iter().map(|name| certificate(name)).collect();
            for (expected, purpose) in [(client, Purpose::Client), (server, Purpose::Server)] {
                let verdict = anchors.check(&certificate(holder), &others, purpose, None, &[], NOW);
                assert_eq!(verdict.is_ok(), *expected == "trusted", "{line}: {purpose:?}: {verdict:?}");
                checked += 1;
            }
        }
        assert!(checked > 80, "{checked}");
    }

    #[test]
    fn subject_names_are_formatted_like_java() {
        let names = fs::read_to_string(fixture("names")).unwrap();
        for line in names.lines() {
            let (file, expected) = line.split_once(".pem ").unwrap();
            let certificate = certificate(file);
            assert_eq!(java_name(parse(&certificate).unwrap().subject()), expected, "{file}");
        }
    }

    #[test]
    fn message_for_a_rejected_certificate_states_the_cause() {
        for (store, chain, expected) in [
            ("ca", &["expired"][..], "the certificate CN=expired expired on 2020-01-01 00:00 UTC"),
            (
                "ca",
                &["future"],
                "the certificate CN=future is not valid before 2100-01-01 00:00 UTC; check the system clock",
            ),
            (
                "other-ca",
                &["plain"],
                "the certificate CN=zk1.example.com was issued by CN=Test CA,O=Zabra, which is not in the trust store",
            ),
            (
                "ca",
                &["self-signed"],
                "the certificate CN=zk1.example.com is self-signed and not in the trust store",
            ),
            (
                "renewed-ca",
                &["plain"],
                "the signature of the certificate CN=zk1.example.com does not match the key of its issuer CN=Test CA,O=Zabra; \
                 check whether the CA was recreated with a new key",
            ),
            (
                "no-ca",
                &["from-no-ca"],
                "CN=No CA issued a certificate, but is not a CA or may not issue it (basicConstraints, keyUsage)",
            ),
            (
                "ca",
                &["for-clients"],
                "the certificate CN=client cannot be used by servers: its extendedKeyUsage does not allow it",
            ),
            (
                "ca",
                &["forbidden-name", "between-names"],
                "the certificate CN=forbidden has the name DNSName(a.example.org), which violates the name constraints of CN=Between names",
            ),
            (
                "ca",
                &["critical"],
                "the certificate CN=critical has an unsupported critical extension (1.2.3.4)",
            ),
        ] {
            let (anchors, _) = Anchors::new([certificate(store)]);
            let others: Vec<_> = chain[1..].iter().map(|name| certificate(name)).collect();
            let refused =
                anchors.check(&certificate(chain[0]), &others, Purpose::Server, None, &[], NOW).unwrap_err();
            assert_eq!(refused.to_string(), expected);
        }
    }
}
