//! OCSP requests and responses (RFC 6960).
//!
//! As in Java, a request has no nonce. A response is accepted if it is signed by the certificate's issuer, or
//! by a responder that the issuer has certified for OCSP signing.

use ring::digest;
use thiserror::Error;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension, X509Extension};
use x509_parser::oid_registry::asn1_rs::oid;
use x509_parser::prelude::FromDer;
use x509_parser::time::ASN1Time;
use x509_parser::x509::AlgorithmIdentifier;

use super::CLOCK_SKEW;
use super::crl::serial;
use crate::error::StoreFault;
use crate::signature::PublicKey;
use crate::store::der::{BIT_STRING, CONTEXT_0, CONTEXT_1, Der, INTEGER, OCTET_STRING, SEQUENCE, encode};
use crate::verify::check_validity_and_extensions;

const ENUMERATED: u8 = 0x0a;
/// The DER-encoded `AlgorithmIdentifier` of SHA-1. OCSP requests identify the issuer by SHA-1 hashes, because
/// every responder supports them.
const SHA1: &[u8] = b"\x30\x09\x06\x05\x2b\x0e\x03\x02\x1a\x05\x00";
/// `id-pkix-ocsp-basic`, the only response type in use.
const BASIC: &str = "1.3.6.1.5.5.7.48.1.1";

/// An OCSP request for the status of one certificate.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct OcspRequest {
    issuer_name: Vec<u8>,
    issuer: PublicKey,
    serial: Vec<u8>,
}

/// The certificate status in an OCSP response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OcspStatus {
    Good,
    Revoked,
    Unknown,
}

/// An OCSP response whose signature has been verified.
#[derive(Debug)]
pub(crate) struct OcspResponse {
    pub(super) status: OcspStatus,
    /// The raw response, for stapling.
    pub(super) bytes: Vec<u8>,
    this_update: i64,
    next_update: i64,
}

/// The reason why an OCSP response was rejected.
#[derive(Debug, PartialEq, Eq, Error)]
pub(crate) enum OcspError {
    #[error("the OCSP response is malformed")]
    Malformed,
    #[error("the OCSP responder returned an error ({0})")]
    Declined(&'static str),
    #[error(
        "the OCSP response is not signed by the certificate's issuer or by a responder that the issuer authorized"
    )]
    WrongSigner,
    #[error("the OCSP response is for a different certificate")]
    OtherCertificate,
    #[error("the OCSP response has an unsupported critical extension")]
    UnknownExtension,
}

impl From<StoreFault> for OcspError {
    fn from(_: StoreFault) -> Self {
        Self::Malformed
    }
}

impl OcspResponse {
    /// Returns whether this OCSP response takes precedence over `other`. That is the case if only this
    /// response reports the certificate as revoked, and it is at least as recent as `other`.
    pub(super) fn refutes(&self, other: &Self) -> bool {
        self.status == OcspStatus::Revoked
            && other.status != OcspStatus::Revoked
            && other.this_update <= self.this_update
    }

    pub(crate) fn is_valid_at(&self, now: i64) -> bool {
        (self.this_update - CLOCK_SKEW..=self.next_update + CLOCK_SKEW).contains(&now)
    }
}

impl OcspRequest {
    pub(crate) fn for_certificate(certificate: &X509Certificate<'_>, issuer: &PublicKey) -> Self {
        Self {
            issuer_name: certificate.issuer().as_raw().to_vec(),
            issuer: issuer.clone(),
            serial: certificate.raw_serial().to_vec(),
        }
    }

    /// Encodes the `OCSPRequest`.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let hash =
            |bytes| encode(OCTET_STRING, digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, bytes).as_ref());
        let id = [SHA1, &hash(&self.issuer_name), &hash(self.issuer.bits()), &encode(INTEGER, &self.serial)]
            .concat();
        // Wrap the fields in CertID, Request, requestList, TBSRequest and OCSPRequest. Each contains only the
        // previous one.
        (0..5).fold(id, |inner, _| encode(SEQUENCE, &inner))
    }

    /// Parses and verifies an `OCSPResponse` to this request.
    pub(crate) fn parse_response(&self, bytes: &[u8], now: i64) -> Result<OcspResponse, OcspError> {
        let mut data = self.signed_data(basic_response(bytes)?, now)?;
        if data.is_next(CONTEXT_0) {
            let _version = data.any()?;
        }
        let (_responder, _produced_at) = (data.any()?, data.any()?);
        let mut singles = data.enter(SEQUENCE)?;
        check_extensions(data)?;
        while !singles.is_empty() {
            let mut single = singles.enter(SEQUENCE)?;
            if !self.matches_cert_id(single.enter(SEQUENCE)?)? {
                continue;
            }
            let status = match single.any()?.0 {
                0x80 => OcspStatus::Good,
                0xa1 => OcspStatus::Revoked,
                0x82 => OcspStatus::Unknown,
                _ => return Err(OcspError::Malformed),
            };
            let from = next::<ASN1Time, _>(&mut single)?.timestamp();
            let until = match single.is_next(CONTEXT_0) {
                true => next::<ASN1Time, _>(&mut single.enter(CONTEXT_0)?)?.timestamp(),
                false => from,
            };
            check_extensions(single)?;
            return Ok(OcspResponse { status, bytes: bytes.to_vec(), this_update: from, next_update: until });
        }
        Err(OcspError::OtherCertificate)
    }

    /// Returns the `ResponseData` of a `BasicOCSPResponse` after verifying that it was signed by the
    /// certificate's issuer or by a responder that the issuer authorized.
    fn signed_data<'a>(&self, mut basic: Der<'a>, now: i64) -> Result<Der<'a>, OcspError> {
        let whole = basic.0;
        let data = basic.enter(SEQUENCE)?;
        let message = &whole[..whole.len() - basic.0.len()];
        let algorithm: AlgorithmIdentifier<'_> = next(&mut basic)?;
        let [0, signature @ ..] = basic.expect(BIT_STRING)? else { return Err(OcspError::Malformed) };
        let has_signed = |key: &PublicKey| key.verify_signature(&algorithm, message, signature).is_ok();
        if has_signed(&self.issuer) {
            return Ok(data);
        }
        let mut others = if basic.is_empty() { basic } else { basic.enter(CONTEXT_0)?.enter(SEQUENCE)? };
        while !others.is_empty() {
            let responder: X509Certificate<'_> = next(&mut others)?;
            if self.is_responder(&responder, now) && has_signed(&PublicKey::of(responder.public_key())) {
                return Ok(data);
            }
        }
        Err(OcspError::WrongSigner)
    }

    /// Returns whether the issuing CA has authorized the certificate `responder` to sign OCSP responses on
    /// its behalf.
    fn is_responder(&self, responder: &X509Certificate<'_>, now: i64) -> bool {
        let (message, signature) = (responder.tbs_certificate.as_ref(), &responder.signature_value.data);
        matches!(responder.extended_key_usage(), Ok(Some(usage)) if usage.value.ocsp_signing)
            && check_validity_and_extensions(responder, now).is_ok()
            && self.issuer.verify_signature(&responder.signature_algorithm, message, signature).is_ok()
    }

    /// Returns whether a `CertID` identifies the requested certificate.
    fn matches_cert_id(&self, mut id: Der<'_>) -> Result<bool, OcspError> {
        let hash = match id.enter(SEQUENCE)?.oid()?.as_str() {
            "1.3.14.3.2.26" => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            "2.16.840.1.101.3.4.2.1" => &digest::SHA256,
            _ => return Ok(false),
        };
        Ok(id.expect(OCTET_STRING)? == digest::digest(hash, &self.issuer_name).as_ref()
            && id.expect(OCTET_STRING)? == digest::digest(hash, self.issuer.bits()).as_ref()
            && serial(id.expect(INTEGER)?) == serial(&self.serial))
    }
}

/// Returns the URL of a certificate's OCSP responder. As in Java, the first is used if there are several.
pub(crate) fn responder(certificate: &X509Certificate<'_>) -> Option<String> {
    certificate.extensions().iter().find_map(|extension| {
        let ParsedExtension::AuthorityInfoAccess(access) = extension.parsed_extension() else { return None };
        access.iter().find_map(|way| match way.access_location {
            GeneralName::URI(url) if way.access_method == oid!(1.3.6.1.5.5.7.48.1) => Some(url.to_owned()),
            _ => None,
        })
    })
}

/// Extracts the `BasicOCSPResponse` from an `OCSPResponse`.
fn basic_response(bytes: &[u8]) -> Result<Der<'_>, OcspError> {
    let mut response = Der(bytes).enter(SEQUENCE)?;
    match response.expect(ENUMERATED)? {
        [0] => {}
        [1] => return Err(OcspError::Declined("malformedRequest")),
        [2] => return Err(OcspError::Declined("internalError")),
        [3] => return Err(OcspError::Declined("tryLater")),
        [5] => return Err(OcspError::Declined("sigRequired")),
        [6] => return Err(OcspError::Declined("unauthorized")),
        _ => return Err(OcspError::Malformed),
    }
    let mut typed = response.enter(CONTEXT_0)?.enter(SEQUENCE)?;
    if typed.oid()? != BASIC {
        return Err(OcspError::Malformed);
    }
    Ok(typed.enter(OCTET_STRING)?.enter(SEQUENCE)?)
}

/// Rejects critical extensions at the end of a `ResponseData` or `SingleResponse`.
fn check_extensions(mut rest: Der<'_>) -> Result<(), OcspError> {
    let mut extensions = if rest.is_empty() { rest } else { rest.enter(CONTEXT_1)?.enter(SEQUENCE)? };
    while !extensions.is_empty() {
        if next::<X509Extension<'_>, _>(&mut extensions)?.critical {
            return Err(OcspError::UnknownExtension);
        }
    }
    Ok(())
}

/// Parses the next element as one of the `x509-parser` types.
fn next<'a, T: FromDer<'a, E>, E>(der: &mut Der<'a>) -> Result<T, OcspError> {
    let (rest, value) = T::from_der(der.0).map_err(|_| OcspError::Malformed)?;
    der.0 = rest;
    Ok(value)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::Index;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::verify::tests::{NOW, fixture};

    /// Reads a fixture generated with openssl by the `make` script in its directory.
    fn read_fixture(name: &str) -> Vec<u8> {
        std::fs::read(fixture(&format!("ocsp/{name}.der"))).unwrap()
    }

    fn sample_request() -> OcspRequest {
        let (issuer, holder) = (read_fixture("ca"), read_fixture("holder"));
        let issuer = PublicKey::of(X509Certificate::from_der(&issuer).unwrap().1.public_key());
        OcspRequest::for_certificate(&X509Certificate::from_der(&holder).unwrap().1, &issuer)
    }

    #[test]
    fn ocsp_request_is_encoded_as_in_openssl() {
        assert_eq!(sample_request().encode(), read_fixture("question"));
        assert_eq!(encode(INTEGER, &[7; 300])[..5], [INTEGER, 0x82, 1, 44, 7]);
    }

    #[test]
    fn ocsp_response_is_valid_only_for_its_certificate_and_period() {
        let bytes = read_fixture("answer");
        let answer = sample_request().parse_response(&bytes, NOW).unwrap();
        assert_eq!(answer.status, OcspStatus::Revoked);
        assert_eq!([0, NOW, 9_000_000_000].map(|now| answer.is_valid_at(now)), [false, true, false]);
        for other in [
            OcspRequest { serial: vec![9], ..sample_request() },
            OcspRequest { issuer_name: vec![9], ..sample_request() },
        ] {
            assert_eq!(other.parse_response(&bytes, NOW).unwrap_err(), OcspError::OtherCertificate);
        }
        // The responder's certificate has expired by then.
        assert_eq!(
            sample_request().parse_response(&bytes, 9_000_000_000).unwrap_err(),
            OcspError::WrongSigner
        );
        assert_eq!(
            sample_request().parse_response(b"\x30\x03\x0a\x01\x03", NOW).unwrap_err(),
            OcspError::Declined("tryLater")
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(6960), ..ProptestConfig::default() })]

        #[test]
        fn corrupted_ocsp_response_is_rejected_or_parses_to_the_same_status(at: Index, byte: u8) {
            let mut bytes = read_fixture("answer");
            let at = at.index(bytes.len());
            prop_assert!(sample_request().parse_response(&bytes[..at], NOW).is_err());
            let whole = sample_request().parse_response(&bytes, NOW).unwrap();
            bytes[at] = byte;
            if let Ok(answer) = sample_request().parse_response(&bytes, NOW) {
                prop_assert_eq!((answer.status, answer.this_update, answer.next_update), (whole.status, whole.this_update, whole.next_update));
            }
        }
    }
}
