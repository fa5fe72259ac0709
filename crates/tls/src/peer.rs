//! The peer's certificate and identity after the handshake.

use regex::Regex;
use rustls::pki_types::CertificateDer;
use thiserror::Error;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use crate::certificate::parse;
use crate::error::TlsError;
use crate::name::{address, alternative_names, host_names, java_name};
use crate::options::{IdentityOptions, IdentitySource};
use crate::verify::{Untrusted, check_host};

/// The certificate chain of a TLS peer. The handshake has proved that the peer holds the private key of the
/// leaf certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub(crate) certificate: CertificateDer<'static>,
    /// The certificates that the peer sent in addition to its leaf certificate.
    pub(crate) others: Vec<CertificateDer<'static>>,
}

/// The error when no ACL identity can be derived from a trusted certificate.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("cannot derive an x509 identity from the certificate {subject}: {reason}")]
pub struct IdentityError {
    /// The subject of the certificate.
    pub subject: String,
    /// A description of the problem.
    pub reason: String,
}

impl Peer {
    /// Creates a peer from a connection's `peer_certificates()`. Returns `None` if the peer sent no
    /// certificate.
    pub fn of(certificates: Option<&[CertificateDer<'_>]>) -> Option<Self> {
        let mut all = certificates?.iter().map(|certificate| certificate.clone().into_owned());
        Some(Self { certificate: all.next()?, others: all.collect() })
    }

    /// Returns the subject, formatted like Java's `X500Principal.getName()`.
    pub fn subject(&self) -> String {
        parse(&self.certificate).map_or_default(|certificate| java_name(certificate.subject()))
    }

    /// Returns the host names and IP addresses that the certificate is valid for.
    pub fn hosts(&self) -> Vec<String> {
        parse(&self.certificate).map_or_default(|certificate| host_names(&certificate))
    }

    /// Checks that the peer's certificate is valid for one of the given host names or IP addresses.
    ///
    /// # Errors
    /// Fails if the certificate matches none of the hosts. The error names the last one.
    pub fn check_name<'a>(&self, hosts: impl IntoIterator<Item = &'a str>) -> Result<(), Untrusted> {
        let mut fault = Untrusted::Malformed;
        for host in hosts {
            match check_host(&self.certificate, host) {
                Ok(()) => return Ok(()),
                Err(other) => fault = other,
            }
        }
        Err(fault)
    }
}

/// Extracts a client's identity from its certificate according to [`IdentityOptions`].
#[derive(Clone, Debug)]
pub(crate) struct IdentityExtractor {
    /// The rule for selecting the subject alternative name that identifies a client, or `None` to use the
    /// certificate's subject as the identity.
    alternative: Option<SanSelector>,
}

#[derive(Clone, Debug)]
struct SanSelector {
    kind: u8,
    filter: Regex,
    extract: Regex,
    group: usize,
}

impl IdentityExtractor {
    pub(crate) fn new(options: &IdentityOptions) -> Result<Self, TlsError> {
        if options.source == IdentitySource::Subject {
            return Ok(Self { alternative: None });
        }
        let setting = |name: &str| format!("ssl.x509.clientCertId{name}");
        let regex = |name: &str, text: &str| {
            Regex::new(text).map_err(|error| {
                TlsError::setting(setting(name), format!("is not a valid regular expression: {error}"))
            })
        };
        let kind = options.match_type.filter(|kind| *kind <= 8).ok_or_else(|| {
            let text = "must be a subject alternative name type: 1 (email), 2 (DNS), 4 (directory name), 6 (URI) or 7 (IP address)";
            TlsError::setting(setting("SanMatchType"), text)
        })?;
        let extract = regex("SanExtractRegex", &options.extract_regex)?;
        if options.extract_group >= extract.captures_len() {
            let text = format!("{} has no group {}", options.extract_regex, options.extract_group);
            return Err(TlsError::setting(setting("SanExtractMatcherGroupIndex"), text));
        }
        let filter = regex("SanMatchRegex", &options.match_regex)?;
        Ok(Self { alternative: Some(SanSelector { kind, filter, extract, group: options.extract_group }) })
    }

    pub(crate) fn name(&self, peer: &Peer) -> Result<String, IdentityError> {
        let wrong = |subject: String, reason: &str| Err(IdentityError { subject, reason: reason.to_owned() });
        let Some(certificate) = parse(&peer.certificate) else {
            return wrong(String::new(), "it is malformed");
        };
        let subject = java_name(certificate.subject());
        let Some(alternative) = &self.alternative else { return Ok(subject) };
        let mut names = alternative.names(&certificate);
        match (names.pop(), names.is_empty()) {
            (Some(name), true) => {
                let captures = alternative.extract.captures(&name);
                match captures.and_then(|captures| Some(captures.get(alternative.group)?.as_str().to_owned()))
                {
                    Some(name) => Ok(name),
                    None => wrong(
                        subject,
                        "ssl.x509.clientCertIdSanExtractRegex does not match its alternative name",
                    ),
                }
            }
            (None, _) => {
                wrong(subject, "none of its alternative names matches ssl.x509.clientCertIdSanMatchRegex")
            }
            (Some(_), false) => {
                wrong(subject, "several of its alternative names match ssl.x509.clientCertIdSanMatchRegex")
            }
        }
    }
}

impl SanSelector {
    fn names(&self, certificate: &X509Certificate<'_>) -> Vec<String> {
        let name = |name: &GeneralName<'_>| {
            let (kind, text) = match name {
                GeneralName::RFC822Name(text) => (1, (*text).to_owned()),
                GeneralName::DNSName(text) => (2, (*text).to_owned()),
                GeneralName::DirectoryName(name) => (4, java_name(name)),
                GeneralName::URI(text) => (6, (*text).to_owned()),
                GeneralName::IPAddress(bytes) => (7, address(bytes)?.to_string()),
                GeneralName::RegisteredID(oid) => (8, oid.to_id_string()),
                _ => return None,
            };
            (kind == self.kind && self.filter.is_match(&text)).then_some(text)
        };
        alternative_names(certificate).iter().filter_map(name).collect()
    }
}
