//! Authentication providers. A provider defines the credentials that a connection sends to authenticate, and
//! the ACL entries that the resulting identity matches.
//!
//! Start with [`Providers`], the registry, which is configured by [`AuthOptions`]. It implements
//! [`AuthSchemes`](zabra_types::AuthSchemes), which `node` uses to check ACLs. `world` and `auth` have no
//! providers: they only appear in ACLs, and a client cannot authenticate with them.
#![no_std]

extern crate alloc;

mod digest;
mod ensemble;
mod ip;
mod registry;
pub mod sasl;
mod session;
mod x509;

pub use digest::{DigestAlgorithm, UnknownAlgorithm};
pub use ip::ip_identity;
pub use registry::{AuthOptions, AuthRejection, Providers, SaslOptions, X509Options};
pub use session::toggle_password_mask;
