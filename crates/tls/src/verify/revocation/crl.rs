//! Certificate revocation lists (CRLs).

use std::collections::HashSet;

use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{DistributionPointName, GeneralName, ParsedExtension};
use x509_parser::prelude::FromDer as _;
use x509_parser::revocation_list::CertificateRevocationList;

use super::CLOCK_SKEW;
use crate::signature::PublicKey;

/// A parsed CRL whose signature has been verified.
#[derive(Debug)]
pub(crate) struct Crl {
    serials: HashSet<Vec<u8>>,
    /// The CRL's `nextUpdate` time, as a Unix timestamp.
    next_update: Option<i64>,
    scope: CrlScope,
}

/// The subset of a CA's certificates that a CRL covers (RFC 5280, 6.3.3).
#[derive(Debug, Default)]
struct CrlScope {
    only_leaf_certs: bool,
    only_ca_certs: bool,
    /// The distribution point URLs that this CRL declares. Unless the list is empty, the CRL applies only to
    /// certificates that contain one of these URLs.
    distribution_points: Vec<String>,
}

impl Crl {
    pub(crate) fn is_valid_at(&self, now: i64) -> bool {
        self.next_update.is_none_or(|until| now <= until + CLOCK_SKEW)
    }

    /// Returns whether this CRL applies to the certificate, meaning that the certificate would appear in this
    /// CRL if it were revoked.
    pub(crate) fn covers(&self, certificate: &X509Certificate<'_>) -> bool {
        let scope = &self.scope;
        let is_of_other_kind = if certificate.is_ca() { scope.only_leaf_certs } else { scope.only_ca_certs };
        !is_of_other_kind
            && (scope.distribution_points.is_empty()
                || distribution_points(certificate)
                    .iter()
                    .any(|place| scope.distribution_points.contains(place)))
    }

    pub(crate) fn is_revoked(&self, certificate: &X509Certificate<'_>) -> bool {
        self.serials.contains(serial(certificate.raw_serial()))
    }
}

/// Returns the URLs of a certificate's CRL distribution points.
pub(crate) fn distribution_points(certificate: &X509Certificate<'_>) -> Vec<String> {
    let mut found = Vec::new();
    for extension in certificate.extensions() {
        let ParsedExtension::CRLDistributionPoints(points) = extension.parsed_extension() else { continue };
        // Skip indirect CRLs, because verifying one would need another CA's key.
        for point in points.iter().filter(|point| point.crl_issuer.is_none()) {
            found.extend(urls(point.distribution_point.as_ref()));
        }
    }
    found
}

fn urls(point: Option<&DistributionPointName<'_>>) -> Vec<String> {
    let Some(DistributionPointName::FullName(names)) = point else { return Vec::new() };
    let url = |name: &GeneralName<'_>| match name {
        GeneralName::URI(url) => Some((*url).to_owned()),
        _ => None,
    };
    names.iter().filter_map(url).collect()
}

/// Strips leading zero bytes from a serial number, because encoders differ in whether they write them.
pub(super) fn serial(bytes: &[u8]) -> &[u8] {
    let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
    &bytes[zeros..]
}

/// Parses a CRL in DER or PEM form, and verifies that `issuer` signed it.
pub(crate) fn read(bytes: &[u8], issuer: &PublicKey) -> Result<Crl, String> {
    let of_pem = CertificateRevocationListDer::from_pem_slice(bytes).ok();
    let (_, list) = CertificateRevocationList::from_der(of_pem.as_deref().unwrap_or(bytes))
        .map_err(|_| "the downloaded response is not a valid CRL")?;
    let signature = issuer.verify_signature(
        &list.signature_algorithm,
        list.tbs_cert_list.as_ref(),
        &list.signature_value.data,
    );
    signature.map_err(|_| "the CRL is not signed by the certificate's issuer")?;
    let mut scope = CrlScope::default();
    for extension in list.extensions() {
        let is_partial = match extension.parsed_extension() {
            ParsedExtension::IssuingDistributionPoint(point) => {
                scope = CrlScope {
                    only_leaf_certs: point.only_contains_user_certs,
                    only_ca_certs: point.only_contains_ca_certs,
                    distribution_points: urls(point.distribution_point.as_ref()),
                };
                point.indirect_crl || point.only_contains_attribute_certs || point.only_some_reasons.is_some()
            }
            _ => extension.critical,
        };
        if is_partial {
            return Err("partial, delta and indirect CRLs, and CRLs with unknown critical extensions, are not supported".to_owned());
        }
    }
    Ok(Crl {
        serials: list
            .iter_revoked_certificates()
            .map(|revoked| serial(revoked.raw_serial()).to_vec())
            .collect(),
        next_update: list.next_update().map(|time| time.timestamp()),
        scope,
    })
}
