//! OCSP stapling: sends an OCSP response with the server's certificate, so that clients need not query the
//! responder.

use std::sync::Arc;

use parking_lot::Mutex;
use rustls::pki_types::UnixTime;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::certificate::parse;
use crate::verify::{Anchors, RevocationChecker};

/// Staples an OCSP response to the certificate that `keys` selects. If no response is available, the
/// certificate is sent without one.
#[derive(Debug)]
pub(crate) struct Stapler {
    keys: Arc<dyn ResolvesServerCert>,
    /// The trusted CA certificates. They are used to find the issuer of the server's certificate when the key
    /// store does not contain it.
    anchors: Arc<Anchors>,
    revocation: Arc<RevocationChecker>,
    /// The most recent stapling error, kept to avoid logging it repeatedly.
    last_error: Mutex<Option<String>>,
}

impl Stapler {
    pub(crate) fn new(
        keys: Arc<dyn ResolvesServerCert>,
        anchors: Arc<Anchors>,
        revocation: Arc<RevocationChecker>,
    ) -> Self {
        Self { keys, anchors, revocation, last_error: Mutex::default() }
    }

    fn ocsp_response(&self, key: &CertifiedKey) -> Result<Vec<u8>, String> {
        let own = key.cert.first().and_then(parse).ok_or("the certificate is malformed")?;
        let issuer = self
            .anchors
            .issuer_of(&own, &key.cert[1..])
            .ok_or("the certificate's issuer is in neither the key store nor the trust store")?;
        self.revocation.staple(&own, &issuer, UnixTime::now().as_secs().cast_signed())
    }
}

impl ResolvesServerCert for Stapler {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let key = self.keys.resolve(hello)?;
        let response = self.ocsp_response(&key);
        let before = std::mem::replace(&mut *self.last_error.lock(), response.as_ref().err().cloned());
        if let Err(why) = &response
            && before.as_ref() != Some(why)
        {
            tracing::warn!(why, "OCSP stapling failed; sending the certificate without an OCSP response");
        }
        Some(Arc::new(CertifiedKey { ocsp: response.ok(), ..CertifiedKey::clone(&key) }))
    }
}
