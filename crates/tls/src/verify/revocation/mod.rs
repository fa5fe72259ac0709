//! Certificate revocation checking, enabled by the `ssl.crl` and `ssl.ocsp` settings and their `ssl.quorum`
//! equivalents.
//!
//! The order is the same as in Java. With OCSP enabled, a stapled response is tried first, then the OCSP
//! responder, then the issuer's CRL. Without OCSP, only the CRL is used. A certificate whose status cannot be
//! determined is rejected.

mod cache;
pub(crate) mod crl;
mod fetch;
pub(crate) mod ocsp;
mod policy;

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use x509_parser::certificate::X509Certificate;

use super::Untrusted;
use crate::error::TlsError;
use crate::name::java_name;
use crate::options::TlsOptions;
use crate::signature::PublicKey;
use cache::{FetchCache, Refresh};
use crl::Crl;
use fetch::fetch;
use ocsp::{OcspRequest, OcspResponse, OcspStatus};
use policy::RevocationPolicy;

/// The refresh policy for CRLs and stapled responses: hourly, or sooner if they expire.
const HOURLY_REFRESH: Refresh = Refresh::Background(Duration::from_secs(60 * 60));
/// The refresh policy for the OCSP status of peers' certificates. A response is reused for 10 seconds.
const PEER_OCSP_REFRESH: Refresh = Refresh::Blocking(Duration::from_secs(10));

/// The allowed difference in seconds between our clock and that of a CA or OCSP responder, as in Java.
const CLOCK_SKEW: i64 = 15 * 60;

type Fetch = fn(&str, Option<&[u8]>) -> io::Result<Vec<u8>>;

/// A revocation checker that fetches CRLs and OCSP responses on demand and caches them.
pub(crate) struct RevocationChecker {
    fetch: Fetch,
    uses_ocsp: bool,
    policy: RevocationPolicy,
    crls: Arc<FetchCache<CrlSource, Crl>>,
    ocsp_responses: Arc<FetchCache<OcspRequest, OcspResponse>>,
    staples: Arc<FetchCache<OcspRequest, OcspResponse>>,
}

/// The cache key of a CRL: its URL and the public key of the CA that must have signed it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct CrlSource {
    url: String,
    issuer: PublicKey,
}

impl fmt::Debug for RevocationChecker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Revocation").field("policy", &self.policy).finish_non_exhaustive()
    }
}

impl RevocationChecker {
    pub(crate) fn new(options: &TlsOptions) -> Result<Self, TlsError> {
        Ok(Self {
            fetch,
            uses_ocsp: options.ocsp,
            policy: options
                .security_properties
                .as_deref()
                .map(RevocationPolicy::load)
                .transpose()?
                .unwrap_or_default(),
            crls: FetchCache::new(HOURLY_REFRESH),
            ocsp_responses: FetchCache::new(PEER_OCSP_REFRESH),
            staples: FetchCache::new(HOURLY_REFRESH),
        })
    }

    /// Returns how many certificates of a chain to check for revocation, starting at the leaf: either only
    /// the leaf, or all of them.
    pub(super) fn depth(&self) -> usize {
        if self.policy.leaf_only { 1 } else { usize::MAX }
    }

    /// Checks that a certificate is not revoked. `stapled` is the OCSP response sent with it, or empty.
    pub(super) fn check(
        &self,
        certificate: &X509Certificate<'_>,
        issuer: &PublicKey,
        stapled: &[u8],
        now: i64,
    ) -> Result<(), Untrusted> {
        let by_crl = || self.is_revoked_by_crl(certificate, issuer, now);
        let is_revoked = if self.uses_ocsp {
            self.is_revoked_by_ocsp(certificate, issuer, stapled, now)
                .or_else(|ocsp| by_crl().map_err(|list| format!("OCSP: {ocsp}; CRL: {list}")))
        } else {
            by_crl()
        };
        let subject = || java_name(certificate.subject());
        match is_revoked {
            Ok(false) => Ok(()),
            Ok(true) => Err(Untrusted::Revoked { subject: subject() }),
            Err(why) => Err(Untrusted::RevocationUnknown { subject: subject(), why }),
        }
    }

    /// Returns the OCSP response to staple to our own certificate, or the reason why none is available.
    pub(crate) fn staple(
        &self,
        certificate: &X509Certificate<'_>,
        issuer: &PublicKey,
        now: i64,
    ) -> Result<Vec<u8>, String> {
        let request = OcspRequest::for_certificate(certificate, issuer);
        self.query_ocsp(&self.staples, certificate, &request, now).map(|answer| answer.bytes.clone())
    }

    fn is_revoked_by_ocsp(
        &self,
        certificate: &X509Certificate<'_>,
        issuer: &PublicKey,
        stapled: &[u8],
        now: i64,
    ) -> Result<bool, String> {
        let request = OcspRequest::for_certificate(certificate, issuer);
        match request.parse_response(stapled, now) {
            Ok(answer) if answer.is_valid_at(now) && answer.status != OcspStatus::Unknown => {
                Ok(answer.status == OcspStatus::Revoked)
            }
            _ if self.query_ocsp(&self.ocsp_responses, certificate, &request, now)?.status
                == OcspStatus::Revoked =>
            {
                Ok(true)
            }
            // If the responder is down, its last "good" response may be older than the CRL, so check the CRL
            // too.
            _ => Ok(!self.ocsp_responses.is_current(&request)
                && self.is_revoked_by_crl(certificate, issuer, now) == Ok(true)),
        }
    }

    /// Returns an OCSP response for a certificate, from the cache or from the OCSP responder. Only a response
    /// with the status "good" or "revoked" is returned.
    fn query_ocsp(
        &self,
        cache: &Arc<FetchCache<OcspRequest, OcspResponse>>,
        certificate: &X509Certificate<'_>,
        request: &OcspRequest,
        now: i64,
    ) -> Result<Arc<OcspResponse>, String> {
        let url = self.policy.responder.clone().or_else(|| ocsp::responder(certificate));
        let url = url.ok_or("the certificate has no OCSP responder URL, and ocsp.responderURL is not set")?;
        let (fetch, asked, at) = (self.fetch, request.clone(), url.clone());
        let latest = cache.latest(request);
        let fetch = move || {
            let bytes = fetch(&at, Some(&asked.encode())).map_err(|error| error.to_string())?;
            let answer = asked.parse_response(&bytes, now).map_err(|bad| bad.to_string())?;
            if latest.is_some_and(|latest| latest.refutes(&answer)) {
                return Err(
                    "the OCSP response is older than a previously received response with the status \"revoked\""
                        .to_owned(),
                );
            }
            Ok(answer)
        };
        match cache.get(request, |answer| answer.is_valid_at(now), fetch) {
            Ok(answer) if answer.status == OcspStatus::Unknown => {
                Err(format!("{url}: the responder does not know the certificate"))
            }
            answer => answer.map_err(|fault| format!("{url}: {fault}")),
        }
    }

    fn is_revoked_by_crl(
        &self,
        certificate: &X509Certificate<'_>,
        issuer: &PublicKey,
        now: i64,
    ) -> Result<bool, String> {
        let mut why = "the certificate has no CRL distribution point".to_owned();
        for url in crl::distribution_points(certificate) {
            let source = CrlSource { url, issuer: issuer.clone() };
            let (fetch, CrlSource { url, issuer }) = (self.fetch, source.clone());
            let fetch = move || crl::read(&fetch(&url, None).map_err(|error| error.to_string())?, &issuer);
            match self.crls.get(&source, |list| list.is_valid_at(now), fetch) {
                Ok(list) if list.covers(certificate) => return Ok(list.is_revoked(certificate)),
                Ok(_) => why = format!("{}: the CRL does not cover this certificate", source.url),
                Err(fault) => why = format!("{}: {fault}", source.url),
            }
        }
        Err(why)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::TcpListener;

    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::super::tests::{NOW, certificate, fixture};
    use super::*;
    use crate::certificate::parse;

    fn checker_with_fetch(fetch: Fetch) -> RevocationChecker {
        RevocationChecker { fetch, ..RevocationChecker::new(&TlsOptions::client()).unwrap() }
    }

    fn check(revocation: &RevocationChecker, name: &str, now: i64) -> Result<(), String> {
        let (ca, certificate) = (certificate("ca"), certificate(name));
        let issuer = PublicKey::of(parse(&ca).unwrap().public_key());
        revocation
            .check(&parse(&certificate).unwrap(), &issuer, &[], now)
            .map_err(|untrusted| untrusted.to_string())
    }

    #[test]
    fn crl_check_rejects_a_certificate_that_is_revoked_or_has_no_distribution_point() {
        let revocation = checker_with_fetch(|url, _| {
            assert_eq!(url, "http://authority.invalid/ca.crl");
            std::fs::read(fixture("ca.crl"))
        });
        assert_eq!(check(&revocation, "listed", NOW), Ok(()));
        assert_eq!(
            check(&revocation, "revoked", NOW),
            Err("the certificate CN=revoked is revoked".to_owned())
        );
        let unlisted = check(&revocation, "plain", NOW).unwrap_err();
        assert!(unlisted.ends_with("the certificate has no CRL distribution point"), "{unlisted}");
    }

    #[test]
    fn crl_in_pem_format_is_accepted() {
        let revocation = checker_with_fetch(|_, _| {
            let list = STANDARD.encode(std::fs::read(fixture("ca.crl"))?);
            Ok(format!("-----BEGIN X509 CRL-----\n{list}\n-----END X509 CRL-----\n").into_bytes())
        });
        assert_eq!(check(&revocation, "listed", NOW), Ok(()));
        assert!(check(&revocation, "revoked", NOW).unwrap_err().ends_with("is revoked"));
    }

    #[test]
    fn expired_or_wrongly_signed_crl_is_rejected() {
        let revocation = checker_with_fetch(|_, _| std::fs::read(fixture("ca.crl")));
        // A time after the CRL's `nextUpdate`.
        assert!(check(&revocation, "listed", 9_000_000_000).is_err());
        let revocation = checker_with_fetch(|_, _| std::fs::read(fixture("other-ca.crl")));
        let refused = check(&revocation, "listed", NOW).unwrap_err();
        assert!(refused.ends_with("ca.crl: the CRL is not signed by the certificate's issuer"), "{refused}");
        // The failure is cached, so the CRL is not fetched again immediately.
        assert_eq!(check(&revocation, "listed", NOW).unwrap_err(), refused);
    }

    #[test]
    fn crl_is_accepted_for_15_minutes_after_its_next_update_time() {
        let bytes = std::fs::read(fixture("ca.crl")).unwrap();
        let end = x509_parser::parse_x509_crl(&bytes).unwrap().1.next_update().unwrap().timestamp();
        let revocation = checker_with_fetch(|_, _| std::fs::read(fixture("ca.crl")));
        assert_eq!(check(&revocation, "listed", end + 900), Ok(()));
        assert!(check(&revocation, "listed", end + 901).is_err());
    }

    /// Reads a fixture generated with openssl by the `make` script in its directory.
    fn read_fixture(name: &str) -> io::Result<Vec<u8>> {
        std::fs::read(fixture(&format!("withdrawn/{name}.der")))
    }

    fn is_accepted(revocation: &RevocationChecker) -> bool {
        let (ca, holder) = (read_fixture("ca").unwrap().into(), read_fixture("holder").unwrap().into());
        let issuer = PublicKey::of(parse(&ca).unwrap().public_key());
        revocation.check(&parse(&holder).unwrap(), &issuer, &[], NOW).is_ok()
    }

    fn with_uncached_ocsp(fetch: Fetch) -> RevocationChecker {
        RevocationChecker {
            uses_ocsp: true,
            ocsp_responses: FetchCache::new(Refresh::Blocking(Duration::ZERO)),
            ..checker_with_fetch(fetch)
        }
    }

    #[test]
    fn crl_is_not_used_for_a_certificate_outside_its_scope() {
        assert!(is_accepted(&checker_with_fetch(|_, _| read_fixture("list-of-holders"))));
        assert!(!is_accepted(&checker_with_fetch(|_, _| read_fixture("list-of-authorities"))));
        assert!(!is_accepted(&checker_with_fetch(|_, _| read_fixture("list-of-elsewhere"))));
    }

    #[test]
    fn revocation_in_a_crl_overrides_a_cached_good_ocsp_response_when_the_responder_is_down() {
        let mut revocation = with_uncached_ocsp(|_, _| read_fixture("good"));
        assert!(is_accepted(&revocation));
        revocation.fetch =
            |_, question| question.map_or_else(|| read_fixture("list"), |_| Err(io::Error::other("down")));
        assert!(!is_accepted(&revocation));
    }

    #[test]
    fn older_ocsp_response_cannot_undo_a_revocation() {
        let mut revocation = with_uncached_ocsp(|_, _| read_fixture("revoked"));
        assert!(!is_accepted(&revocation));
        revocation.fetch = |_, _| read_fixture("good");
        assert!(!is_accepted(&revocation));
    }

    #[test]
    fn crls_are_fetched_over_http() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/ca.crl", listener.local_addr().unwrap());
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = [0; 4096];
            let len = io::Read::read(&mut stream, &mut request).unwrap();
            assert!(request[..len].starts_with(b"GET /ca.crl HTTP/1.1\r\n"));
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nlist").unwrap();
        });
        assert_eq!(fetch(&url, None).unwrap(), b"list");
        server.join().unwrap();
        assert!(fetch("ldap://127.0.0.1/", None).is_err());
    }
}
