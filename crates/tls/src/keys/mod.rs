//! Loads the keys of a key store and selects one for each handshake. Mirrors Java's PKIX key manager, which
//! ZooKeeper uses.

mod private;
pub(crate) mod secp521r1;

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::client::ResolvesClientCert;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{SignatureScheme, SupportedCipherSuite};
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::X509Name;

use crate::certificate::{CertificateRole, CertificateSummary, chain_of, parse};
use crate::error::{StoreFault, TlsError};
use crate::name::{canonical, java_name, matches_host};
use crate::options::StoreOptions;
use crate::signature::PublicKey;
use crate::store::{KeyEntry, StoreRole, open};
use crate::verify::{Purpose, Untrusted, check_usage};

/// A usable key with its certificate chain.
#[derive(Debug)]
pub(crate) struct Key {
    pub(crate) certified: Arc<CertifiedKey>,
    pub(crate) summary: CertificateSummary,
    /// The result of checking whether this key's certificate may be used by a TLS server, according to its
    /// key usage extensions.
    pub(crate) for_servers: Result<(), Untrusted>,
    for_clients: bool,
    /// The normalized subject and issuer names of all certificates in this key's chain. They are compared
    /// with the CA names that a TLS peer says it accepts.
    names: Vec<Vec<String>>,
}

/// The usable keys of a key store. A server presents the first one by default.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keys(Arc<[Key]>);

impl Keys {
    /// Loads the key store. Skips unusable keys and adds a warning to `notices` for each. Fails if a key
    /// store is configured but has no usable key.
    pub(crate) fn load(
        prefix: &str,
        options: &StoreOptions,
        notices: &mut Vec<String>,
    ) -> Result<Self, TlsError> {
        let Some(store) = open(prefix, StoreRole::Key, options)? else {
            return Ok(Self::default());
        };
        let location = options.location.clone().unwrap_or_default();
        let error = |fault| TlsError::store(format!("{prefix}keyStore.location"), &location, fault);
        let (mut keys, mut skipped) = (Vec::new(), store.unreadable_keys);
        for entry in store.keys {
            match Key::new(entry) {
                Ok(key) => keys.push(key),
                Err(fault) => skipped.push(fault),
            }
        }
        if keys.is_empty() {
            let hint = if store.trusted.is_empty() {
                ""
            } else {
                ", only certificates; check that this is not the trust store"
            };
            return Err(error(skipped.into_iter().next().unwrap_or(StoreFault::NoKey(hint))));
        }
        notices.extend(skipped.into_iter().map(|fault| format!("{} (this key is skipped)", error(fault))));
        let now = SystemTime::now();
        keys.sort_by_key(|key| Reverse((key.rank(Purpose::Server, now), key.summary.not_after)));
        Ok(Self(keys.into()))
    }

    pub(crate) fn all(&self) -> &[Key] {
        &self.0
    }

    /// Returns the key to use when the peer lists no preferred CAs or host name.
    pub(crate) fn default_for(&self, purpose: Purpose) -> Option<&Key> {
        best(self.0.iter(), purpose, |_| ())
    }

    /// Returns whether a server with these keys can negotiate `suite`.
    pub(crate) fn can_serve(&self, suite: SupportedCipherSuite) -> bool {
        self.0.iter().any(|key| suite.usable_for_signature_algorithm(key.certified.key.algorithm()))
    }

    fn signing_with(&self, schemes: &[SignatureScheme]) -> impl Iterator<Item = &Key> {
        self.0.iter().filter(move |key| key.certified.key.choose_scheme(schemes).is_some())
    }
}

/// Selects the best key for a handshake. Keys are ranked first by whether their certificate permits
/// `purpose`, then by whether it is currently valid, then by `preference`, and finally by latest expiry.
fn best<'a, P: Ord>(
    keys: impl Iterator<Item = &'a Key>,
    purpose: Purpose,
    preference: impl Fn(&Key) -> P,
) -> Option<&'a Key> {
    let now = SystemTime::now();
    keys.min_by_key(|key| Reverse((key.rank(purpose, now), preference(key), key.summary.not_after)))
}

impl Key {
    pub(crate) fn new(
        KeyEntry { alias, key, linked_certificate: own, certificates }: KeyEntry,
    ) -> Result<Self, StoreFault> {
        let subject = |certificate| parse(certificate).map(|parsed| java_name(parsed.subject()));
        let named = own.as_ref().or(certificates.first()).and_then(subject);
        let named = named.ok_or(StoreFault::NoCertificate("certificate for its private key"))?;
        let key = private::load(&key).map_err(|kind| {
            let of = if own.is_some() { format!(" of {named}") } else { String::new() };
            let space = if alias.is_empty() { "" } else { " " };
StoreFault::Unsupported(format!( "the private key{space}{alias}{of} is {kind}; use RSA with 2048 to 4096 bits, EC on P-256, P-384 or P-521, or \
                 Ed25519"
            ))
        })?;
        let public = key.public_key().and_then(|info| PublicKey::of_der(&info));
        let chain = public.map_or_default(|public| chain_of(&public, own.as_ref(), &certificates));
        let parsed: Vec<_> = chain.iter().filter_map(parse).collect();
        let summary =
            chain.first().and_then(|leaf| CertificateSummary::of(CertificateRole::Own, &alias, leaf));
        let (Some(leaf), Some(summary)) = (parsed.first(), summary) else {
            return Err(StoreFault::Mismatch { alias, subject: named });
        };
        Ok(Self {
            summary,
            for_servers: check_usage(leaf, Purpose::Server),
            for_clients: check_usage(leaf, Purpose::Client).is_ok(),
            names: parsed.iter().flat_map(|one| [one.subject(), one.issuer()]).map(canonical).collect(),
            certified: Arc::new(CertifiedKey::new(chain.clone(), key)),
        })
    }

    fn rank(&self, purpose: Purpose, now: SystemTime) -> (bool, bool) {
        let fits = match purpose {
            Purpose::Server => self.for_servers.is_ok(),
            Purpose::Client => self.for_clients,
        };
        (fits, (self.summary.not_before..=self.summary.not_after).contains(&now))
    }

    /// Returns whether the TLS peer should accept this key's certificate chain: either the chain includes a
    /// CA in the peer's list `authorities`, or that list is empty.
    fn is_accepted_by(&self, authorities: &[Vec<String>]) -> bool {
        authorities.is_empty() || self.names.iter().any(|name| authorities.contains(name))
    }
}

fn canonical_names<'a>(encoded: impl IntoIterator<Item = &'a [u8]>) -> Vec<Vec<String>> {
    encoded
        .into_iter()
        .filter_map(|der| X509Name::from_der(der).ok())
        .map(|(_, name)| canonical(&name))
        .collect()
}

impl ResolvesServerCert for Keys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let authorities = hello.certificate_authorities().unwrap_or_default();
        let authorities = canonical_names(authorities.iter().map(AsRef::as_ref));
        let is_for_host = |key: &Key| {
            // With one key there is nothing to choose, so its certificate is not parsed.
            let host = hello.server_name().filter(|_| self.0.len() > 1);
            host.is_some_and(|host| {
                key.certified.cert.first().and_then(parse).is_some_and(|own| matches_host(&own, host))
            })
        };
        let preference = |key: &Key| (key.is_accepted_by(&authorities), is_for_host(key));
        let key = best(self.signing_with(hello.signature_schemes()), Purpose::Server, preference)?;
        Some(Arc::clone(&key.certified))
    }
}

impl ResolvesClientCert for Keys {
    fn resolve(&self, authorities: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let authorities = canonical_names(authorities.iter().copied());
        // Send only a certificate from a CA that the server lists. With `clientAuth=want`, a server accepts a
        // client without a certificate, but rejects one with an untrusted certificate.
        let accepted = self.signing_with(schemes).filter(|key| key.is_accepted_by(&authorities));
        let key = best(accepted, Purpose::Client, |_| ());
        if let (None, Some(Key { summary, .. })) = (key, self.default_for(Purpose::Client)) {
            tracing::warn!(
                "connecting without a client certificate: the server does not accept our certificate {}, issued by {}; check that the server's trust store \
                 has this CA",
                summary.subject,
                summary.issuer
            );
        }
        key.map(|key| Arc::clone(&key.certified))
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}
