//! Verification of HTTPS servers whose self-signed certificate is in the trust store.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};

use super::verifier::{check_handshake, check_host, to_rustls_error};
use super::{Purpose, Untrusted, check_usage, check_validity_and_extensions};
use crate::certificate::parse;
use crate::name::{alternative_names, host_names};

/// A certificate verifier that accepts a server whose own certificate is in the trust store, as curl does.
///
/// Such a certificate may be marked as a CA and may name its host only in the common name, both of which webpki
/// rejects. Its dates, usage and host name are still checked. All other certificates go to another verifier, so that
/// Java's laxer rules do not apply to public CAs.
#[derive(Debug)]
pub struct PinnedVerifier {
    trusted: Vec<CertificateDer<'static>>,
    other: Arc<dyn ServerCertVerifier>,
}

impl PinnedVerifier {
    /// Creates a verifier that trusts the server certificates in `trusted` directly, and passes all other
    /// certificates to the verifier `other`.
    pub fn new(trusted: Vec<CertificateDer<'static>>, other: Arc<dyn ServerCertVerifier>) -> Self {
        Self { trusted, other }
    }

    fn is_pinned(&self, certificate: &CertificateDer<'_>) -> bool {
        self.trusted.iter().any(|trusted| trusted.as_ref() == certificate.as_ref())
    }
}

fn check_pinned(certificate: &CertificateDer<'_>, host: &str, now: i64) -> Result<(), Untrusted> {
    let parsed = parse(certificate).ok_or(Untrusted::Malformed)?;
    check_validity_and_extensions(&parsed, now)?;
    check_usage(&parsed, Purpose::Server)?;
    // curl also accepts an IP address in the common name.
    if alternative_names(&parsed).is_empty() && host_names(&parsed).iter().any(|name| name == host) {
        return Ok(());
    }
    check_host(certificate, host)
}

impl ServerCertVerifier for PinnedVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        stapled: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.is_pinned(certificate) {
            return self.other.verify_server_cert(certificate, others, host, stapled, now);
        }
        check_pinned(certificate, &host.to_str(), now.as_secs().cast_signed()).map_err(to_rustls_error)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.is_pinned(certificate) {
            return check_handshake(message, certificate, signed, false);
        }
        self.other.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.is_pinned(certificate) {
            return check_handshake(message, certificate, signed, true);
        }
        self.other.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.other.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::RootCertStore;
    use rustls::client::WebPkiServerVerifier;

    use super::*;
    use crate::protocols::provider;
    use crate::verify::tests::{NOW, certificate};

    #[test]
    fn self_signed_certificate_is_accepted_only_if_trusted_unexpired_and_matching_host() {
        for (trusted, presented, host, now, expected) in [
            ("self-signed-ca", "self-signed-ca", "zk1.example.com", NOW, true),
            ("self-signed", "self-signed", "zk1.example.com", NOW, true),
            ("self-signed-ca", "self-signed-ca", "zk2.example.com", NOW, false),
            ("self-signed-ca", "self-signed-ca", "zk1.example.com", 0, false),
            ("expired-self-signed", "expired-self-signed", "expired", NOW, false),
            ("ca", "self-signed-ca", "zk1.example.com", NOW, false),
        ] {
            let mut roots = RootCertStore::empty();
            roots.add(certificate("ca")).unwrap();
            let other = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::new(provider()));
            let verifier = PinnedVerifier::new(vec![certificate(trusted)], other.build().unwrap());
            let name = ServerName::try_from(host).unwrap();
            let now = UnixTime::since_unix_epoch(Duration::from_secs(now.cast_unsigned()));
            let verdict = verifier.verify_server_cert(&certificate(presented), &[], &name, &[], now);
            assert_eq!(verdict.is_ok(), expected, "{trusted} {presented} {host}: {verdict:?}");
        }
    }
}
