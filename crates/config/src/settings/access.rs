//! Authentication and authorization settings.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

pub use zabra_auth::DigestAlgorithm;

use zabra_tls::Secret;
use zabra_types::Identity;

/// ACL options, authentication providers and super users.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// Whether all ACL checks are disabled (`skipACL`).
    pub skip_acl: bool,
    /// Whether a learner checks ACLs before forwarding a write to the leader (`enableEagerACLCheck`).
    pub eager_acl_check: bool,
    /// The authentication providers to load in addition to `digest` and `ip` (`authProvider.N`), sorted by
    /// `N`.
    pub providers: Vec<AuthProvider>,
    /// The `digest` scheme.
    pub digest: DigestAuth,
    /// Super users for schemes other than `digest`.
    pub super_users: SuperUsers,
    /// The schemes that a session must authenticate with (`enforce.auth.*`, `sessionRequireClientSASLAuth`).
    /// `None` means that authentication is optional.
    pub enforced: Option<EnforcedAuth>,
    /// The ensemble names that clients may send with the `ensemble` authentication scheme
    /// (`ensembleAuthName`). If empty, any name is accepted.
    pub ensemble_names: BTreeSet<String>,
    /// Whether the admin server takes the client's address from `X-Forwarded-For`
    /// (`IPAuthenticationProvider.usexforwardedfor`).
    pub use_x_forwarded_for: bool,
    /// SASL settings for clients.
    pub sasl: Sasl,
}

impl Access {
    /// Returns whether a connection with these identities may send requests (`enforce.auth.*`).
    pub fn is_authenticated(&self, identities: &[Identity]) -> bool {
        self.enforced.as_ref().is_none_or(|enforced| enforced.is_met_by(identities))
    }

    /// Returns whether SASL is one of the enforced authentication schemes.
    pub fn requires_sasl(&self) -> bool {
        self.enforced.as_ref().is_some_and(|enforced| enforced.schemes.iter().any(|scheme| scheme == "sasl"))
    }
}

/// An `authProvider.N=class` entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthProvider {
    /// The part of the key after `authProvider.`, conventionally a number.
    pub suffix: String,
    /// The provider class.
    pub class: ProviderClass,
}

/// The provider classes that come with ZooKeeper.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProviderClass {
    /// Scheme `sasl`.
    Sasl,
    /// Scheme `x509`.
    X509,
    /// Scheme `ensemble`.
    Ensemble,
    /// Scheme `ip`.
    Ip,
    /// Scheme `digest`.
    Digest,
    /// ZooKeeper's example `KeyAuthenticationProvider`, whose scheme is `auth`.
    Key,
    /// A third-party class.
    Other(String),
}

impl ProviderClass {
    /// Parses a fully qualified Java class name.
    pub fn new(name: &str) -> Self {
        match name.strip_prefix("org.apache.zookeeper.server.auth.") {
            Some("SASLAuthenticationProvider") => Self::Sasl,
            Some("X509AuthenticationProvider") => Self::X509,
            Some("EnsembleAuthenticationProvider") => Self::Ensemble,
            Some("IPAuthenticationProvider") => Self::Ip,
            Some("DigestAuthenticationProvider") => Self::Digest,
            Some("KeyAuthenticationProvider") => Self::Key,
            _ => Self::Other(name.to_owned()),
        }
    }

    /// Returns the scheme that the class provides, or `None` for a third-party class.
    pub const fn scheme(&self) -> Option<&'static str> {
        match self {
            Self::Sasl => Some("sasl"),
            Self::X509 => Some("x509"),
            Self::Ensemble => Some("ensemble"),
            Self::Ip => Some("ip"),
            Self::Digest => Some("digest"),
            Self::Key => Some("auth"),
            Self::Other(_) => None,
        }
    }
}

/// The `digest` scheme. Mirrors `DigestAuthenticationProvider`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DigestAuth {
    /// Whether the scheme is enabled (`DigestAuthenticationProvider.enabled`).
    pub enabled: bool,
    /// The hash algorithm for digest ids (`DigestAuthenticationProvider.digestAlg`).
    pub algorithm: DigestAlgorithm,
    /// The super user's id: `super:` followed by the base64-encoded hash
    /// (`DigestAuthenticationProvider.superDigest`).
    pub super_digest: Option<Secret>,
}

impl Default for DigestAuth {
    fn default() -> Self {
        Self { enabled: true, algorithm: DigestAlgorithm::Sha1, super_digest: None }
    }
}

/// Super users for schemes other than `digest`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SuperUsers {
    /// The subject of the client certificate that has super user rights
    /// (`X509AuthenticationProvider.superUser`).
    pub x509: Option<String>,
    /// SASL ids (`superUser`, `superUser.*`).
    pub sasl: BTreeSet<String>,
}

/// The authentication schemes required of every session. Mirrors `AuthenticationHelper`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnforcedAuth {
    /// The accepted authentication schemes. A session must authenticate with at least one of them. Never
    /// empty.
    pub schemes: Vec<String>,
}

impl EnforcedAuth {
    /// Returns whether one of `identities` has an accepted scheme.
    pub fn is_met_by(&self, identities: &[Identity]) -> bool {
        identities.iter().any(|identity| self.schemes.contains(&identity.scheme))
    }
}

/// SASL settings for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sasl {
    /// The JAAS file (`java.security.auth.login.config`).
    pub login_config: Option<PathBuf>,
    /// The section of the JAAS file to use (`sasl.serverconfig`). `None` means `Server`.
    pub section: Option<String>,
    /// Whether a session stays open after SASL authentication fails (`allowSaslFailedClients`).
    pub allow_failed_clients: bool,
    /// Whether the operator has set `fips-mode=true`, as opposed to leaving it at that default.
    pub fips_requested: bool,
    /// The password of the user `super` in DIGEST-MD5 (`SASLAuthenticationProvider.superPassword`).
    pub super_password: Option<Secret>,
    /// Whether to remove the host from `name/host@REALM` (`kerberos.removeHostFromPrincipal`).
    pub remove_host: bool,
    /// Whether to remove the realm from `name@REALM` (`kerberos.removeRealmFromPrincipal`).
    pub remove_realm: bool,
    /// Whether host names in service principals are canonicalized through DNS
    /// (`kerberos.canonicalizeHostNames`).
    pub canonicalize_host_names: bool,
    /// The minimum time between Kerberos logins (`kerberos.minReLoginTimeMs`).
    pub relogin_min: Duration,
    /// The rules that map principals to user names (`security.auth_to_local`).
    pub auth_to_local: String,
    /// The realm of the server's principal (`server.realm`).
    pub server_realm: Option<String>,
    /// The value of `letAnySaslUserDoX`, a legacy option that grants access to every SASL user.
    pub let_any_user_do: Option<String>,
}

impl Default for Sasl {
    fn default() -> Self {
        Self {
            login_config: None,
            section: None,
            allow_failed_clients: false,
            fips_requested: false,
            super_password: None,
            remove_host: false,
            remove_realm: false,
            canonicalize_host_names: false,
            relogin_min: Duration::from_secs(60),
            auth_to_local: "DEFAULT".to_owned(),
            server_realm: None,
            let_any_user_do: None,
        }
    }
}
