//! Resolves members' canonical host names for use in their principals (`kerberos.canonicalizeHostNames`).

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::timeout;
use zabra_tls::confirmed_name;

use crate::transport::run_blocking;

/// How long to wait for a DNS lookup of a host's canonical name before falling back to the cached name.
const CACHED_LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

/// A resolver for canonical host names. If DNS lookups fail, it returns the last known names so that ensemble
/// members can still log in to each other.
#[derive(Clone, Debug, Default)]
pub(super) struct CanonicalNames(Arc<Mutex<BTreeMap<String, String>>>);

impl CanonicalNames {
    /// Returns the canonical name of `host`, found by resolving it to an IP address and doing a reverse DNS
    /// lookup. Returns `host` unchanged if no name is found. As in Java, an IPv4 address is preferred.
    pub(super) async fn resolve(self, host: String) -> String {
        let asked = host.trim_matches(['[', ']']).to_owned();
        let name = run_blocking(move || {
            confirmed_name((asked, 0).to_socket_addrs().ok()?.min_by_key(SocketAddr::is_ipv6)?.ip())
        });
        self.resolve_or_cached(host, async { name.await.ok().flatten() }).await
    }

    async fn resolve_or_cached(&self, host: String, lookup: impl Future<Output = Option<String>>) -> String {
        let known = self.0.lock().get(&host).cloned();
        let answer = match known {
            Some(_) => timeout(CACHED_LOOKUP_TIMEOUT, lookup).await.ok().flatten(),
            None => lookup.await,
        };
        let Some(name) = answer else { return known.unwrap_or(host) };
        self.0.lock().insert(host, name.clone());
        name
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn cached_canonical_host_name_is_used_while_dns_lookups_fail() {
        let (names, host) = (CanonicalNames::default(), || "alias".to_owned());
        assert_eq!(names.resolve_or_cached(host(), ready(None)).await, "alias");
        assert_eq!(names.resolve_or_cached(host(), ready(Some("zk1".to_owned()))).await, "zk1");
        assert_eq!(names.resolve_or_cached(host(), ready(None)).await, "zk1");
        assert_eq!(names.resolve_or_cached(host(), pending()).await, "zk1");
        assert_eq!(names.resolve_or_cached(host(), ready(Some("zk2".to_owned()))).await, "zk2");
    }
}
