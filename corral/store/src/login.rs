//! Logins for ZooKeeper's digest scheme.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use zabra_client::{Acl, Perms};

/// The user name of hosts, whose password is the cloud's key.
pub(crate) const USER: &str = "corral";

pub(crate) fn login(user: &str, password: &str) -> String {
    format!("{user}:{password}")
}

/// Returns the hash by which an ACL entry names a login. The scheme prescribes SHA-1.
pub(crate) fn digest_hash(user: &str, password: &str) -> String {
    STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, login(user, password).as_bytes()))
}

/// Returns the ACL entry for the hosts of the cloud that has this key.
pub(crate) fn host_acl(key: &str) -> Acl {
    Acl::new(Perms::ALL, "digest", &format!("{USER}:{}", digest_hash(USER, key)))
}
