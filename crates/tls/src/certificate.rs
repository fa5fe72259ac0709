//! Summarizes certificates and builds certificate chains.

use std::time::{Duration, SystemTime};

use rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;
use x509_parser::time::ASN1Time;

use crate::name::{canonical, host_names, java_name};
use crate::signature::PublicKey;

/// The role of a certificate: this process's own, or a trusted one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateRole {
    /// This process's own certificate, which it presents to peers.
    Own,
    /// A trusted certificate of a CA, or of another server or client.
    Trusted,
}

/// The main fields of a certificate in a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateSummary {
    /// Whether this is the process's own certificate or one from its trust store.
    pub role: CertificateRole,
    /// The alias of the certificate's entry in the store.
    pub alias: String,
    /// The subject, in the form used in ACLs.
    pub subject: String,
    /// The issuer's distinguished name.
    pub issuer: String,
    /// The host names and IP addresses that the certificate is valid for.
    pub hosts: Vec<String>,
    /// The start of the validity period.
    pub not_before: SystemTime,
    /// The end of the validity period.
    pub not_after: SystemTime,
    /// `not_after`, formatted for display.
    pub expires: String,
}

impl CertificateSummary {
    pub(crate) fn of(role: CertificateRole, alias: &str, certificate: &CertificateDer<'_>) -> Option<Self> {
        let certificate = parse(certificate)?;
        let validity = certificate.validity();
        Some(Self {
            role,
            alias: alias.to_owned(),
            subject: java_name(certificate.subject()),
            issuer: java_name(certificate.issuer()),
            hosts: host_names(&certificate),
            not_before: system_time(validity.not_before),
            not_after: system_time(validity.not_after),
            expires: date(validity.not_after),
        })
    }
}

pub(crate) fn date(time: ASN1Time) -> String {
    let date = time.to_datetime();
    format!(
        "{}-{:02}-{:02} {:02}:{:02} UTC",
        date.year(),
        u8::from(date.month()),
        date.day(),
        date.hour(),
        date.minute()
    )
}

/// Converts an ASN.1 time, clamping times before 1970 to the Unix epoch.
fn system_time(time: ASN1Time) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(u64::try_from(time.timestamp()).unwrap_or_default())
}

pub(crate) fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    X509Certificate::from_der(certificate).ok().filter(|(rest, _)| rest.is_empty()).map(|(_, parsed)| parsed)
}

/// Builds the certificate chain for the private key `key` from the certificates in `pool`, leaf first. If
/// several certificates match the key, the leaf is `assigned` (the key store's choice) if possible, and
/// otherwise the one that expires last.
pub(crate) fn chain_of(
    key: &PublicKey,
    assigned: Option<&CertificateDer<'_>>,
    pool: &[CertificateDer<'static>],
) -> Vec<CertificateDer<'static>> {
    let parsed: Vec<_> = pool.iter().filter_map(|der| Some((der, parse(der)?))).collect();
    let own =
        parsed.iter().filter(|(_, certificate)| PublicKey::of(certificate.public_key()) == *key).max_by_key(
            |(der, certificate)| (assigned == Some(der), certificate.validity().not_after.timestamp()),
        );
    let mut chain = Vec::new();
    let mut next = own;
    while let Some((der, certificate)) = next {
        chain.push((*der).clone());
        let issuer = canonical(certificate.issuer());
        if canonical(certificate.subject()) == issuer {
            break;
        }
        let named: Vec<_> = parsed
            .iter()
            .filter(|(der, other)| canonical(other.subject()) == issuer && !chain.contains(der))
            .collect();
        // After a CA key rollover, a store can have two certificates with the CA's name. Pick the one whose
        // key made the signature.
        let signer = named.iter().filter(|_| named.len() > 1).find(|(_, other)| {
            let (message, signature) =
                (certificate.tbs_certificate.as_ref(), &certificate.signature_value.data);
            PublicKey::of(other.public_key())
                .verify_signature(&certificate.signature_algorithm, message, signature)
                .is_ok()
        });
        next = signer.or(named.first()).copied();
    }
    chain
}
