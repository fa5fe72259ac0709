//! Human-readable explanations of TLS handshake failures.

use std::error::Error as StdError;

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, OtherError};

/// Explains why a TLS connection failed and what to check. Accepts a rustls error or an I/O error that wraps
/// one; other errors are formatted unchanged.
pub fn explain(error: &(dyn StdError + 'static)) -> String {
    let mut next = Some(error);
    while let Some(cause) = next {
        if let Some(error) = cause.downcast_ref::<Error>() {
            return explain_tls(error);
        }
        // `io::Error::source` skips the wrapped error, so use `get_ref` to reach it.
        let inner = cause.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        next = inner.map(|inner| inner as &(dyn StdError + 'static)).or_else(|| cause.source());
    }
    error.to_string()
}

fn explain_tls(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::Other(OtherError(cause))) => cause.to_string(),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the peer does not use TLS on this port".to_owned()
        }
        Error::NoCertificatesPresented => {
            "the peer sent no certificate, but clientAuth requires one; the peer has no certificate at all, or none from a CA in our trust \
             store"
                .to_owned()
        }
        Error::PeerIncompatible(reason) => {
            format!("there is no TLS version or cipher suite in common with the peer ({reason:?})")
        }
        Error::AlertReceived(alert) => format!("the peer rejected the connection: {}", explain_alert(*alert)),
        other => other.to_string(),
    }
}

fn explain_alert(alert: AlertDescription) -> String {
    let meaning = match alert {
        AlertDescription::CertificateRequired => {
            "it requires a client certificate and received none; we have no certificate at all, or none from a CA in its trust store"
        }
        // Java sends this alert when the client presents no certificate.
        AlertDescription::BadCertificate => {
            "it requires a client certificate and received none, or cannot parse ours; check that our certificate is from a CA in its trust store"
        }
        AlertDescription::CertificateUnknown | AlertDescription::UnsupportedCertificate => {
            "it does not trust our certificate; see its log, and check that its trust store has our CA"
        }
        AlertDescription::CertificateExpired => "our certificate has expired",
        AlertDescription::CertificateRevoked => "our certificate is revoked",
        AlertDescription::UnknownCA => "the issuer of our certificate is not in the peer's trust store",
        AlertDescription::HandshakeFailure => {
            "it supports none of our cipher suites, or it requires a client certificate and received no acceptable one"
        }
        AlertDescription::ProtocolVersion => "it supports none of our TLS versions",
        AlertDescription::DecryptError => {
            "the peer could not verify a signature; our certificate may not match our private key"
        }
        _ => return format!("{alert:?}"),
    };
    format!("{meaning} ({alert:?})")
}
