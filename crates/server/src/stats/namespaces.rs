//! Statistics per namespace, which is the first component of a path.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;

use super::{Counter, Distribution};

/// Maximum number of namespaces tracked. Clients can create any number and each takes about 12 KiB, so
/// further namespaces are not counted.
const NAMESPACES_MAX: usize = 256;

/// Statistics for one top-level znode and its subtree.
#[derive(Debug, Default)]
pub(crate) struct Namespace {
    /// The top-level znode's name.
    pub(crate) name: Box<str>,
    /// The size in bytes of each read under this top-level znode, counting the path, data and Stat.
    pub(crate) reads: Distribution,
    /// The size in bytes of each write under this top-level znode, counting the path and data.
    pub(crate) writes: Distribution,
    /// Writes refused because of a hard quota.
    pub(crate) quota_exceeded: Counter,
}

/// The statistics of all namespaces that have been accessed.
#[derive(Debug, Default)]
pub(crate) struct Namespaces(RwLock<HashMap<Box<str>, Arc<Namespace>>>);

impl Namespaces {
    /// Returns a namespace's statistics, creating them if needed. Returns `None` if `NAMESPACES_MAX` other
    /// namespaces are already tracked.
    pub(crate) fn get(&self, name: &str) -> Option<Arc<Namespace>> {
        if let Some(namespace) = self.0.read().get(name) {
            return Some(Arc::clone(namespace));
        }
        let mut namespaces = self.0.write();
        if namespaces.len() >= NAMESPACES_MAX && !namespaces.contains_key(name) {
            return None;
        }
        let new = || Arc::new(Namespace { name: name.into(), ..Namespace::default() });
        Some(Arc::clone(namespaces.entry(name.into()).or_insert_with(new)))
    }

    /// Returns all namespaces, sorted by name.
    pub(crate) fn all(&self) -> Vec<Arc<Namespace>> {
        let mut all: Vec<_> = self.0.read().values().cloned().collect();
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }

    /// Removes all namespaces.
    pub(crate) fn reset(&self) {
        self.0.write().clear();
    }
}

/// Returns the first component of a path, or `None` for the root.
pub(crate) fn namespace_of(path: &str) -> Option<&str> {
    path.strip_prefix('/')?.split('/').next().filter(|name| !name.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_namespace_of_a_path_is_its_first_component() {
        for (path, name) in [("/", None), ("", None), ("/a", Some("a")), ("/a/b/c", Some("a")), ("a", None)] {
            assert_eq!(namespace_of(path), name, "{path}");
        }
    }

    #[test]
    fn number_of_namespaces_tracked_in_metrics_is_limited() {
        let namespaces = Namespaces::default();
        for number in 0..NAMESPACES_MAX {
            assert!(namespaces.get(&number.to_string()).is_some());
        }
        assert!(namespaces.get("more").is_none());
        assert!(namespaces.get("7").is_some());
        assert_eq!(namespaces.all().len(), NAMESPACES_MAX);
    }
}
