//! The registry of the authentication schemes enabled on this server.

use crate::{DigestAlgorithm, digest, ensemble, ip, ip_identity, sasl, x509};
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::net::IpAddr;
use zabra_types::{AuthSchemes, Identity};

/// The maximum total size in bytes of a connection's authenticated identities. The size is limited because
/// learners send the identities with every forwarded write, and every ACL check compares them.
const IDENTITIES_LEN_MAX: usize = 64 << 10;

/// Authentication settings.
#[derive(Clone, PartialEq, Eq)]
pub struct AuthOptions {
    /// Whether the `digest` scheme is enabled (`zookeeper.DigestAuthenticationProvider.enabled`).
    pub digest_enabled: bool,
    /// The hash algorithm of the `digest` scheme (`zookeeper.DigestAuthenticationProvider.digestAlg`).
    pub digest_algorithm: DigestAlgorithm,
    /// `zookeeper.DigestAuthenticationProvider.superDigest`: a comma-separated list of the digest identities
    /// that have super user rights.
    pub super_digest: Option<String>,
    /// The names in `zookeeper.ensembleAuthName`, or `None` if the ensemble provider is not configured. An
    /// empty set accepts any name.
    pub ensemble: Option<BTreeSet<String>>,
    /// Settings for SASL users.
    pub sasl: SaslOptions,
    /// Settings for the `x509` scheme, or `None` if client certificates are not verified.
    pub x509: Option<X509Options>,
}

/// Settings for clients that authenticate with SASL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SaslOptions {
    /// Whether the `sasl` scheme is registered, which allows ACL entries for SASL users. Clients can
    /// authenticate with SASL even if it is not.
    pub in_acls: bool,
    /// The super users named by `zookeeper.superUser` and related properties.
    pub super_users: BTreeSet<String>,
    /// `zookeeper.letAnySaslUserDoX`: an ACL entry for this name matches every SASL user.
    pub wildcard_user: Option<String>,
}

/// Settings for clients that authenticate with a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct X509Options {
    /// `zookeeper.X509AuthenticationProvider.superUser`: the certificate subject that has super user rights.
    pub super_user: Option<String>,
}

impl Default for AuthOptions {
    /// Returns ZooKeeper's defaults.
    fn default() -> Self {
        Self {
            digest_enabled: true,
            digest_algorithm: DigestAlgorithm::default(),
            super_digest: None,
            ensemble: None,
            sasl: SaslOptions::default(),
            x509: None,
        }
    }
}

impl fmt::Debug for AuthOptions {
    /// Redacts the super user's digest, which could be cracked offline if it reached a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthOptions")
            .field("digest_enabled", &self.digest_enabled)
            .field("digest_algorithm", &self.digest_algorithm)
            .field("super_digest", &self.super_digest.as_ref().map(|_| "***"))
            .field("ensemble", &self.ensemble)
            .field("sasl", &self.sasl)
            .field("x509", &self.x509)
            .finish()
    }
}

/// The reason why an auth packet was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthRejection {
    /// The scheme is unknown, the credentials are invalid, or the connection's identities would exceed 64
    /// KiB. The server responds with `AuthFailed` and closes the connection.
    #[error("authentication failed")]
    Failed,
    /// The client expects a different ensemble. The server closes the connection without a response, so that
    /// the client tries the next server.
    #[error("the client expects a different ensemble")]
    WrongEnsemble,
}

/// The registered providers.
///
/// `ip` is always registered, `digest` unless it is disabled, and `ensemble`, `sasl` and `x509` when they are
/// configured. Mirrors `ProviderRegistry`.
#[derive(Clone, Debug, Default)]
pub struct Providers {
    options: AuthOptions,
}

/// An enabled authentication provider, with its settings.
#[derive(Clone, Copy)]
enum Provider<'a> {
    Ip,
    Digest,
    Ensemble(&'a BTreeSet<String>),
    Sasl(&'a SaslOptions),
    X509(&'a X509Options),
}

impl Providers {
    /// Creates the registry with the providers that `options` enables.
    pub const fn new(options: AuthOptions) -> Self {
        Self { options }
    }

    /// Returns the names of the registered schemes.
    pub fn schemes(&self) -> impl Iterator<Item = &'static str> {
        [ip::SCHEME, digest::SCHEME, ensemble::SCHEME, sasl::SCHEME, x509::SCHEME]
            .into_iter()
            .filter(|scheme| self.exists(scheme))
    }

    /// Handles an auth packet and adds the authenticated identities to `identities`, skipping duplicates.
    ///
    /// `proof` is the packet's payload in the scheme's own format, or `None` if it is null.
    ///
    /// # Errors
    /// Returns [`AuthRejection`] and leaves `identities` unchanged if the packet is rejected.
    pub fn authenticate(
        &self,
        scheme: &str,
        proof: Option<&[u8]>,
        remote: IpAddr,
        identities: &mut Vec<Identity>,
    ) -> Result<(), AuthRejection> {
        match self.provider(scheme).ok_or(AuthRejection::Failed)? {
            Provider::Ip => add_identities(identities, [ip_identity(remote)])?,
            Provider::Digest => {
                // As in ZooKeeper, invalid UTF-8 is replaced with U+FFFD before hashing.
                let proof = String::from_utf8_lossy(proof.ok_or(AuthRejection::Failed)?);
                let id = self.options.digest_algorithm.identity(&proof);
                let is_super =
                    self.options.super_digest.as_deref().is_some_and(|list| digest::is_listed(&id, list));
                let super_user = is_super.then(|| Identity::new(Identity::SUPER, ""));
                let user = Identity { scheme: digest::SCHEME.into(), id };
                add_identities(identities, super_user.into_iter().chain([user]))?;
            }
            Provider::Ensemble(names) => {
                if !ensemble::accepts_name(names, proof.unwrap_or_default()) {
                    return Err(AuthRejection::WrongEnsemble);
                }
            }
            // The TLS handshake has already added the certificate's identity. As in ZooKeeper, the payload is ignored.
            Provider::X509(_) if identities.iter().any(|identity| identity.scheme == x509::SCHEME) => {}
            // An auth packet cannot replace a client certificate or a SASL exchange.
            Provider::Sasl(_) | Provider::X509(_) => return Err(AuthRejection::Failed),
        }
        Ok(())
    }

    /// Returns whether an auth packet contains a super user's name with the wrong password. The server still
    /// accepts such a packet, but grants no super user rights.
    pub fn is_wrong_super_password(&self, scheme: &str, proof: &[u8]) -> bool {
        let (digest::SCHEME, Some(list)) = (scheme, &self.options.super_digest) else { return false };
        let id = self.options.digest_algorithm.identity(&String::from_utf8_lossy(proof));
        list.split(',').any(|listed| digest::user_of(listed.trim()) == digest::user_of(&id))
            && !digest::is_listed(&id, list)
    }

    /// Adds the identities of a client that has authenticated with SASL as `user`.
    ///
    /// # Errors
    /// Fails and leaves `identities` unchanged if their total size would exceed 64 KiB.
    pub fn add_sasl_user(&self, user: &str, identities: &mut Vec<Identity>) -> Result<(), AuthRejection> {
        let is_super = self.options.sasl.super_users.contains(user);
        let super_user = is_super.then(|| Identity::new(Identity::SUPER, ""));
        add_identities(identities, [Identity::new(sasl::SCHEME, user)].into_iter().chain(super_user))
    }

    /// Returns the identities of a client whose certificate has the given subject. The list is empty if the
    /// `x509` scheme is not configured.
    pub fn certificate_identities(&self, subject: &str) -> Vec<Identity> {
        let Some(options) = &self.options.x509 else { return Vec::new() };
        let is_super = options.super_user.as_deref() == Some(subject);
        let super_user = is_super.then(|| Identity::new(Identity::SUPER, subject));
        super_user.into_iter().chain([Identity::new(x509::SCHEME, subject)]).collect()
    }

    fn provider(&self, scheme: &str) -> Option<Provider<'_>> {
        match scheme {
            ip::SCHEME => Some(Provider::Ip),
            digest::SCHEME => self.options.digest_enabled.then_some(Provider::Digest),
            ensemble::SCHEME => self.options.ensemble.as_ref().map(Provider::Ensemble),
            sasl::SCHEME => self.options.sasl.in_acls.then_some(Provider::Sasl(&self.options.sasl)),
            x509::SCHEME => self.options.x509.as_ref().map(Provider::X509),
            _ => None,
        }
    }
}

fn add_identities(
    identities: &mut Vec<Identity>,
    proved: impl IntoIterator<Item = Identity>,
) -> Result<(), AuthRejection> {
    let before = identities.len();
    for identity in proved {
        if !identities.contains(&identity) {
            identities.push(identity);
        }
    }
    let len: usize = identities.iter().map(|identity| identity.scheme.len() + identity.id.len()).sum();
    if len > IDENTITIES_LEN_MAX {
        identities.truncate(before);
        return Err(AuthRejection::Failed);
    }
    Ok(())
}

impl AuthSchemes for Providers {
    fn exists(&self, scheme: &str) -> bool {
        self.provider(scheme).is_some()
    }

    fn is_valid_id(&self, scheme: &str, id: &str) -> bool {
        match self.provider(scheme) {
            Some(Provider::Ip) => ip::is_valid_id(id),
            Some(Provider::Digest) => digest::is_valid_id(id),
            Some(Provider::Sasl(_)) => sasl::is_valid_id(id),
            Some(Provider::X509(_)) => x509::is_valid_id(id),
            Some(Provider::Ensemble(_)) | None => false,
        }
    }

    fn matches(&self, scheme: &str, connection_id: &str, acl_id: &str) -> bool {
        match self.provider(scheme) {
            Some(Provider::Ip) => ip::matches(connection_id, acl_id),
            Some(Provider::Digest) => connection_id == acl_id,
            Some(Provider::Sasl(options)) => {
                connection_id == sasl::SUPER
                    || connection_id == acl_id
                    || options.wildcard_user.as_deref() == Some(acl_id)
            }
            Some(Provider::X509(options)) => {
                connection_id == acl_id || options.super_user.as_deref() == Some(connection_id)
            }
            Some(Provider::Ensemble(_)) | None => false,
        }
    }

    fn authenticates(&self, scheme: &str) -> bool {
        matches!(self.provider(scheme), Some(Provider::Digest | Provider::Sasl(_) | Provider::X509(_)))
    }

    fn user_name<'a>(&self, scheme: &str, id: &'a str) -> &'a str {
        match self.provider(scheme) {
            Some(Provider::Digest) => digest::user_of(id),
            Some(Provider::Ip | Provider::Ensemble(_) | Provider::Sasl(_) | Provider::X509(_)) => id,
            None => "",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;
    use alloc::vec;

    const REMOTE: IpAddr = IpAddr::V4(core::net::Ipv4Addr::new(10, 0, 0, 7));

    fn authenticate_with(
        options: AuthOptions,
        scheme: &str,
        proof: Option<&[u8]>,
    ) -> Result<Vec<Identity>, AuthRejection> {
        let mut identities = Vec::new();
        Providers::new(options).authenticate(scheme, proof, REMOTE, &mut identities)?;
        Ok(identities)
    }

    #[test]
    fn each_auth_packet_produces_the_expected_identity_or_error() {
        let user = Identity::new("digest", "u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=");
        let (defaults, super_user, off, blue) = (
            AuthOptions::default(),
            AuthOptions { super_digest: Some(user.id.clone()), ..AuthOptions::default() },
            AuthOptions { digest_enabled: false, ..AuthOptions::default() },
            AuthOptions { ensemble: Some(BTreeSet::from(["blue".into()])), ..AuthOptions::default() },
        );
        let cases: Vec<(&AuthOptions, &str, Option<&[u8]>, _)> = vec![
            (&defaults, "digest", Some(b"u:p"), Ok(vec![user.clone()])),
            (&defaults, "digest", None, Err(AuthRejection::Failed)),
            (&super_user, "digest", Some(b"u:p"), Ok(vec![Identity::new("super", ""), user])),
            (&off, "digest", Some(b"u:p"), Err(AuthRejection::Failed)),
            (&defaults, "ip", None, Ok(vec![Identity::new("ip", "10.0.0.7")])),
            (&defaults, "world", Some(b"anyone"), Err(AuthRejection::Failed)),
            (&defaults, "auth", Some(b""), Err(AuthRejection::Failed)),
            (&defaults, "super", Some(b""), Err(AuthRejection::Failed)),
            (&defaults, "ensemble", Some(b"blue"), Err(AuthRejection::Failed)),
            (&blue, "ensemble", Some(b"blue"), Ok(vec![])),
            (&blue, "ensemble", None, Ok(vec![])),
            (&blue, "ensemble", Some(b"red"), Err(AuthRejection::WrongEnsemble)),
        ];
        for (options, scheme, proof, expected) in cases {
            assert_eq!(authenticate_with(options.clone(), scheme, proof), expected, "{scheme} {proof:?}");
        }
    }

    #[test]
    fn sasl_login_gives_the_user_an_identity_that_is_checked_against_acls() {
        let log_in = |providers: &Providers, user| {
            let mut identities = Vec::new();
            providers.add_sasl_user(user, &mut identities).map(|()| identities)
        };
        let (bob, root) = (Identity::new("sasl", "bob"), Identity::new("sasl", "root"));
        assert_eq!(log_in(&Providers::default(), "bob"), Ok(vec![bob.clone()]));
        assert!(!Providers::default().exists("sasl"));
        let sasl = SaslOptions {
            in_acls: true,
            super_users: BTreeSet::from(["root".into()]),
            wildcard_user: Some("anybody".into()),
        };
        let providers = Providers::new(AuthOptions { sasl, ..AuthOptions::default() });
        assert_eq!(log_in(&providers, "bob"), Ok(vec![bob]));
        assert_eq!(log_in(&providers, "root"), Ok(vec![root, Identity::new("super", "")]));
        for (id, acl, matches) in
            [("bob", "bob", true), ("bob", "eve", false), ("super", "eve", true), ("bob", "anybody", true)]
        {
            assert_eq!(providers.matches("sasl", id, acl), matches, "{id} {acl}");
        }
        assert!(providers.authenticates("sasl") && providers.user_name("sasl", "bob") == "bob");
        let claimed = providers.authenticate("sasl", Some(b"bob"), REMOTE, &mut Vec::new());
        assert_eq!(claimed, Err(AuthRejection::Failed), "an auth packet must not grant a SASL identity");
    }

    #[test]
    fn certificate_subject_becomes_an_x509_identity_that_matches_acl_entries_with_the_same_subject() {
        assert!(Providers::default().certificate_identities("CN=app").is_empty());
        let options = X509Options { super_user: Some("CN=admin".into()) };
        let providers = Providers::new(AuthOptions { x509: Some(options), ..AuthOptions::default() });
        let (app, admin) = (Identity::new("x509", "CN=app"), Identity::new("x509", "CN=admin"));
        assert_eq!(providers.certificate_identities("CN=app"), [app]);
        assert_eq!(providers.certificate_identities("CN=admin"), [Identity::new("super", "CN=admin"), admin]);
        assert!(
            providers.matches("x509", "CN=app", "CN=app") && !providers.matches("x509", "CN=app", "CN=b")
        );
        assert!(providers.authenticates("x509") && providers.is_valid_id("x509", "CN=app"));
        let claimed = providers.authenticate("x509", Some(b"CN=admin"), REMOTE, &mut Vec::new());
        assert_eq!(claimed, Err(AuthRejection::Failed), "an auth packet must not grant an x509 identity");
    }

    #[test]
    fn x509_auth_packet_requires_client_certificate_and_ignores_payload() {
        let options = X509Options { super_user: Some("CN=admin".into()) };
        let providers = Providers::new(AuthOptions { x509: Some(options), ..AuthOptions::default() });
        let mut identities = providers.certificate_identities("CN=app");
        for payload in [None, Some(&b""[..]), Some(b"CN=admin")] {
            assert_eq!(providers.authenticate("x509", payload, REMOTE, &mut identities), Ok(()));
            assert_eq!(identities, [Identity::new("x509", "CN=app")]);
        }
        let mut without_certificate = vec![ip_identity(REMOTE), Identity::new("sasl", "CN=app")];
        assert_eq!(
            providers.authenticate("x509", None, REMOTE, &mut without_certificate),
            Err(AuthRejection::Failed)
        );
    }

    #[test]
    fn repeated_authentication_adds_no_duplicate_identity() {
        let providers = Providers::default();
        let mut identities = vec![ip_identity(REMOTE)];
        for _ in 0..2 {
            providers.authenticate("ip", None, REMOTE, &mut identities).unwrap();
            providers.authenticate("digest", Some(b"u:p"), REMOTE, &mut identities).unwrap();
        }
        assert_eq!(identities.len(), 2);
    }

    #[test]
    fn total_size_of_a_connections_identities_is_limited() {
        let providers = Providers::default();
        let mut identities = vec![ip_identity(REMOTE)];
        let proofs = |len: usize| (0..).map(move |n| format!("{n:0len$}:p").into_bytes());
        let mut prove = |proof: &[u8]| providers.authenticate("digest", Some(proof), REMOTE, &mut identities);
        assert_eq!(prove(&vec![b'u'; 70_000]), Err(AuthRejection::Failed));
        let accepted = proofs(1000).take_while(|proof| prove(proof).is_ok()).count();
        assert_eq!(accepted, 63);
        assert_eq!(prove(b"u:p"), Ok(()), "a short identity still fits");
        assert_eq!(identities.len(), 65);
    }

    #[test]
    fn default_auth_providers_support_only_ip_and_digest_schemes() {
        let providers = Providers::default();
        assert_eq!(providers.schemes().collect::<Vec<_>>(), ["ip", "digest"]);
        for (scheme, exists, authenticates, user) in [
            ("ip", true, false, "a:b"),
            ("digest", true, true, "a"),
            ("world", false, false, ""),
            ("auth", false, false, ""),
            ("super", false, false, ""),
            ("sasl", false, false, ""),
        ] {
            assert_eq!(providers.exists(scheme), exists, "{scheme}");
            assert_eq!(providers.authenticates(scheme), authenticates, "{scheme}");
            assert_eq!(providers.user_name(scheme, "a:b"), user, "{scheme}");
        }
        assert!(providers.is_valid_id("digest", "a:b") && !providers.is_valid_id("world", "anyone"));
        assert!(providers.matches("ip", "10.0.0.7", "10.0.0.0/8"));
        assert!(!providers.matches("digest", "a:b", "a:c"));
    }

    #[test]
    fn debug_output_redacts_the_super_digest() {
        let options = AuthOptions { super_digest: Some("super:secret".into()), ..AuthOptions::default() };
        assert!(!format!("{:?}", Providers::new(options)).contains("secret"));
    }
}
