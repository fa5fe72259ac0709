//! Authenticated identities and the interface to authentication providers.

use alloc::borrow::ToOwned;
use alloc::string::String;
use core::fmt;

/// An authenticated identity of a connection, such as its IP address, a user name or a certificate subject.
///
/// Mirrors the `Id` in a connection's `authInfo`. A connection can have several identities, and none is ever
/// removed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity {
    /// The authentication scheme: `ip`, `digest`, `super`, ...
    pub scheme: String,
    /// The identity, in a format defined by the scheme.
    pub id: String,
}

impl Identity {
    /// The scheme of the super user, who passes every ACL check.
    pub const SUPER: &'static str = "super";

    /// Creates the identity `scheme:id`.
    pub fn new(scheme: &str, id: &str) -> Self {
        Self { scheme: scheme.to_owned(), id: id.to_owned() }
    }

    /// Returns whether this is the super user, who passes every ACL check.
    pub fn is_super(&self) -> bool {
        self.scheme == Self::SUPER
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.scheme, self.id)
    }
}

/// The configured authentication providers, used to validate ACL entries and match identities against them.
///
/// `world` and `auth` are not providers, so these methods treat them as unknown schemes. Mirrors
/// `ProviderRegistry` and `ServerAuthenticationProvider`.
pub trait AuthSchemes {
    /// Returns whether a provider is registered for `scheme`.
    fn exists(&self, scheme: &str) -> bool;

    /// Returns whether `id` is valid in an ACL entry of `scheme`. Returns false if the scheme has no
    /// provider.
    fn is_valid_id(&self, scheme: &str, id: &str) -> bool;

    /// Returns whether the identity `connection_id` matches the ACL entry `acl_id`, both of `scheme`. Returns
    /// false if the scheme has no provider.
    fn matches(&self, scheme: &str, connection_id: &str, acl_id: &str) -> bool;

    /// Returns whether `scheme` authenticates users. When a client sets an ACL with an `auth` entry, the
    /// server replaces that entry with the client's identities from such schemes.
    fn authenticates(&self, scheme: &str) -> bool;

    /// Returns the user name that whoAmI reports for an identity, or an empty string if the scheme has no
    /// provider.
    fn user_name<'a>(&self, scheme: &str, id: &'a str) -> &'a str;
}

/// An empty set of authentication providers. With it, only `world` ACL entries match.
#[derive(Clone, Copy, Debug)]
pub struct NoSchemes;

impl AuthSchemes for NoSchemes {
    fn exists(&self, _: &str) -> bool {
        false
    }

    fn is_valid_id(&self, _: &str, _: &str) -> bool {
        false
    }

    fn matches(&self, _: &str, _: &str, _: &str) -> bool {
        false
    }

    fn authenticates(&self, _: &str) -> bool {
        false
    }

    fn user_name<'a>(&self, _: &str, _: &'a str) -> &'a str {
        ""
    }
}
