//! Remembers a network's gateway revision. Computing it serializes all rules, which can have megabytes, and the
//! controller needs it in every round in which a job waits for the gateway.

use core::sync::atomic::{AtomicU64, Ordering};

/// A revision, with a hash of its inputs other than the rules. Replace it with the default when a rule changes.
#[derive(Debug, Default)]
pub struct RevisionCache {
    /// 0 if nothing is cached.
    key: AtomicU64,
    revision: AtomicU64,
}

impl RevisionCache {
    /// Concurrent callers share an unchanging network, so they all store the same pair.
    pub(crate) fn get_or_compute(&self, key: u64, compute: impl FnOnce() -> u64) -> u64 {
        if key == 0 || self.key.load(Ordering::Acquire) != key {
            self.revision.store(compute(), Ordering::Relaxed);
            self.key.store(key, Ordering::Release);
        }
        self.revision.load(Ordering::Relaxed)
    }
}

/// A clone starts empty, because its owner may change the rules directly.
impl Clone for RevisionCache {
    fn clone(&self) -> Self {
        Self::default()
    }
}

/// The cache does not distinguish networks.
impl PartialEq for RevisionCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for RevisionCache {}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use serde_json::json;
    use uuid::Uuid;

    use super::*;
    use crate::{NetworkSpec, Resource as _, World};

    #[test]
    fn revision_is_computed_once_for_each_key() {
        let cache = RevisionCache::default();
        let revisions =
            [(1, 10), (1, 11), (2, 12)].map(|(key, revision)| cache.get_or_compute(key, || revision));
        assert_eq!(revisions, [10, 10, 12]);
    }

    #[test]
    fn cached_revision_follows_the_rules_and_the_allocation() {
        let (id, mut world, mut last) = (Uuid::max(), World::default(), 0);
        let rule = |name| json!({ "account": id, "created_ms": 0, "action": { "acl": { "name": name, "description": "", "rules": {} } } });
        let rule_path = NetworkSpec::rule_path(id.into(), id.into(), id.into());
        let status_path = NetworkSpec::status_path(id.into(), id.into());
        for (path, record) in
            [(&rule_path, rule("a")), (&rule_path, rule("b")), (&status_path, json!({ "vni": 1 }))]
        {
            world.apply_znode(path, Some((record.to_string().as_bytes(), 0))).unwrap();
            let network = world.nets.values().next().unwrap();
            assert_ne!(core::mem::replace(&mut last, network.gateway_revision()), last);
            assert_eq!(network.clone().gateway_revision(), last);
        }
    }
}
