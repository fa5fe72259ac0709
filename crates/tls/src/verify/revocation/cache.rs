//! A cache of CRLs and OCSP responses, so that one fetch serves many TLS handshakes.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

/// How long a TLS handshake waits for a CRL or OCSP download, measured from the start of the download. A
/// result that arrives after this timeout is still cached for future handshakes.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The minimum delay between attempts to download a CRL or OCSP response, when the last attempt failed or no
/// valid copy is cached.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The maximum number of cached CRLs or OCSP responses. At this size, the cache evicts every entry that is
/// not currently being downloaded.
const ENTRIES_MAX: usize = 16_384;

/// The policy for refreshing a cached value that is still valid.
#[derive(Clone, Copy, Debug)]
pub(super) enum Refresh {
    /// Refresh after this interval, and use the old value until the new one arrives.
    Background(Duration),
    /// Refresh after this interval and wait for the result. The old value is used only if the fetch fails or
    /// times out.
    Blocking(Duration),
}

/// A cache that downloads each missing or outdated value on a separate thread.
pub(super) struct FetchCache<K, V> {
    refresh: Refresh,
    entries: Mutex<HashMap<K, Entry<V>>>,
    arrived: Condvar,
}

struct Entry<V> {
    value: Option<Arc<V>>,
    /// The error from the most recent fetch of this cache entry, or `None` if it did not fail.
    last_error: Option<String>,
    attempt: Attempt,
}

#[derive(Clone, Copy)]
enum Attempt {
    Never,
    Begun(Instant),
    Ended(Instant),
}

impl<K: Clone + Eq + Hash + Send + 'static, V: Send + Sync + 'static> FetchCache<K, V> {
    pub(super) fn new(refresh: Refresh) -> Arc<Self> {
        Arc::new(Self { refresh, entries: Mutex::default(), arrived: Condvar::new() })
    }

    /// Returns a cached value that satisfies `is_valid`, running `fetch` if a refresh is due. If there is no
    /// valid value, returns the reason.
    pub(super) fn get(
        self: &Arc<Self>,
        key: &K,
        is_valid: impl Fn(&V) -> bool,
        fetch: impl FnOnce() -> Result<V, String> + Send + 'static,
    ) -> Result<Arc<V>, String> {
        let mut entries = self.entries.lock();
        if entries.len() >= ENTRIES_MAX {
            entries.retain(|_, entry| matches!(entry.attempt, Attempt::Begun(_)));
        }
        let mut fetch = Some(fetch);
        loop {
            let entry = entries.entry(key.clone()).or_insert(Entry {
                value: None,
                last_error: None,
                attempt: Attempt::Never,
            });
            let known = entry.value.clone().filter(|known| is_valid(known));
            let (Refresh::Background(refresh) | Refresh::Blocking(refresh)) = self.refresh;
            let pause = if known.is_some() && entry.last_error.is_none() { refresh } else { RETRY_AFTER };
            let is_due = match entry.attempt {
                Attempt::Never => true,
                Attempt::Begun(_) => false,
                Attempt::Ended(at) => at.elapsed() >= pause,
            };
            if let Some(fetch) = fetch.take().filter(|_| is_due) {
                self.spawn_fetch(key.clone(), fetch)
                    .map_err(|error| format!("cannot start a thread for the request: {error}"))?;
                entry.attempt = Attempt::Begun(Instant::now());
            }
            let wants_newer = known.is_none() || matches!(self.refresh, Refresh::Blocking(_));
            match entry.attempt {
                Attempt::Begun(at) if wants_newer && at.elapsed() < WAIT_MAX => {
                    self.arrived.wait_until(&mut entries, at + WAIT_MAX);
                }
                Attempt::Begun(_) | Attempt::Never => {
                    return known.ok_or_else(|| {
                        "timed out waiting for a response to the revocation status request".to_owned()
                    });
                }
                Attempt::Ended(_) => {
                    let outdated =
                        "the CRL or OCSP response has expired or is not yet valid; check the system clocks";
                    return known.ok_or_else(|| entry.last_error.as_deref().unwrap_or(outdated).to_owned());
                }
            }
        }
    }

    /// Returns the most recently fetched value, even if it is no longer valid.
    pub(super) fn latest(&self, key: &K) -> Option<Arc<V>> {
        self.entries.lock().get(key)?.value.clone()
    }

    /// Returns whether the most recent fetch for `key` has completed and succeeded.
    pub(super) fn is_current(&self, key: &K) -> bool {
        let entries = self.entries.lock();
        entries
            .get(key)
            .is_some_and(|entry| matches!(entry.attempt, Attempt::Ended(_)) && entry.last_error.is_none())
    }

    fn spawn_fetch(
        self: &Arc<Self>,
        key: K,
        fetch: impl FnOnce() -> Result<V, String> + Send + 'static,
    ) -> std::io::Result<()> {
        let cache = Arc::clone(self);
        let work = move || {
            let fetched = fetch();
            if let Some(entry) = cache.entries.lock().get_mut(&key) {
                entry.attempt = Attempt::Ended(Instant::now());
                match fetched {
                    Ok(known) => (entry.value, entry.last_error) = (Some(Arc::new(known)), None),
                    Err(fault) => entry.last_error = Some(fault),
                }
            }
            cache.arrived.notify_all();
        };
        std::thread::Builder::new().name("revocation".to_owned()).spawn(work).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_revocation_data_is_not_fetched_again_while_fresh() {
        let cache = FetchCache::new(Refresh::Blocking(Duration::MAX));
        assert_eq!(cache.get(&"a", |_| true, || Ok(1)), Ok(1.into()));
        assert_eq!(cache.get(&"a", |_| true, || Ok(2)), Ok(1.into()));
        assert_eq!(cache.get(&"b", |_| true, || Ok(3)), Ok(3.into()));
    }

    #[test]
    fn cached_revocation_data_is_used_after_a_failed_fetch_only_if_it_is_still_valid() {
        let cache = FetchCache::new(Refresh::Blocking(Duration::ZERO));
        let down = || Err("down".to_owned());
        assert_eq!(cache.get(&"a", |_| true, || Ok(1)), Ok(1.into()));
        assert_eq!(cache.get(&"a", |_| true, || Ok(2)), Ok(2.into()));
        assert_eq!(cache.get(&"a", |_| true, down), Ok(2.into()));
        assert_eq!(cache.get(&"a", |_| false, down), Err("down".to_owned()));
    }
}
