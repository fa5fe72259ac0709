//! Statistics per namespace, which is the first component of a path.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;

use super::{Counter, Distribution};

/// Maximum number of namespaces tracked. Clients can create any number and each takes up to 12 KiB for each
/// thread, so further namespaces are not counted.
const NAMESPACES_MAX: usize = 256;

/// The size of the hash table. Half of the slots stay empty, so every search ends.
const SLOTS: usize = 2 * NAMESPACES_MAX;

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

/// The statistics of all namespaces that have been accessed. Entries are never removed, so a lookup needs
/// no lock.
#[derive(Debug)]
pub(crate) struct Namespaces {
    slots: Box<[OnceLock<Box<Namespace>>; SLOTS]>,
    len: AtomicUsize,
    adding: Mutex<()>,
}

impl Default for Namespaces {
    fn default() -> Self {
        Self {
            slots: Box::new([const { OnceLock::new() }; SLOTS]),
            len: AtomicUsize::new(0),
            adding: Mutex::new(()),
        }
    }
}

impl Namespaces {
    /// Returns a namespace's statistics, creating them if needed. Returns `None` if `NAMESPACES_MAX` other
    /// namespaces are already tracked.
    pub(crate) fn get(&self, name: &[u8]) -> Option<&Namespace> {
        match self.slot(name).get() {
            // Another thread may have filled the slot with another name since the search.
            Some(namespace) if namespace.name.as_bytes() == name => Some(namespace),
            _ if self.len.load(Relaxed) >= NAMESPACES_MAX => None,
            _ => self.add(name),
        }
    }

    /// Returns the slot that holds `name`, or the empty slot where it belongs.
    fn slot(&self, name: &[u8]) -> &OnceLock<Box<Namespace>> {
        let mut at = name.iter().fold(0_usize, |hash, &byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
        at = at.wrapping_mul(0x9e37_79b1) >> 16;
        while self.slots[at % SLOTS].get().is_some_and(|namespace| namespace.name.as_bytes() != name) {
            at += 1;
        }
        &self.slots[at % SLOTS]
    }

    #[cold]
    fn add(&self, name: &[u8]) -> Option<&Namespace> {
        let text = str::from_utf8(name).ok()?;
        let _adding = self.adding.lock();
        let slot = self.slot(name);
        if slot.get().is_none() && self.len.load(Relaxed) < NAMESPACES_MAX {
            slot.get_or_init(|| Box::new(Namespace { name: text.into(), ..Namespace::default() }));
            self.len.fetch_add(1, Relaxed);
        }
        slot.get().map(AsRef::as_ref)
    }

    /// Returns all namespaces, sorted by name.
    pub(crate) fn all(&self) -> Vec<&Namespace> {
        let mut all: Vec<_> = self.slots.iter().filter_map(OnceLock::get).map(AsRef::as_ref).collect();
        all.sort_by(|a: &&Namespace, b| a.name.cmp(&b.name));
        all
    }

    /// Resets the statistics of all namespaces.
    pub(crate) fn reset(&self) {
        for namespace in self.all() {
            namespace.reads.reset();
            namespace.writes.reset();
            namespace.quota_exceeded.reset();
        }
    }
}

/// Returns the first component of a path, or `None` for the root.
#[inline]
pub(crate) fn namespace_of(path: &[u8]) -> Option<&[u8]> {
    path.strip_prefix(b"/")?.split(|&byte| byte == b'/').next().filter(|name| !name.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_namespace_of_a_path_is_its_first_component() {
        for (path, name) in [("/", None), ("", None), ("/a", Some("a")), ("/a/b/c", Some("a")), ("a", None)] {
            assert_eq!(namespace_of(path.as_bytes()), name.map(str::as_bytes), "{path}");
        }
    }

    #[test]
    fn number_of_namespaces_tracked_in_metrics_is_limited() {
        let namespaces = Namespaces::default();
        for number in 0..NAMESPACES_MAX {
            assert!(namespaces.get(number.to_string().as_bytes()).is_some());
        }
        assert!(namespaces.get(b"more").is_none());
        assert!(namespaces.get(b"7").is_some());
        assert_eq!(namespaces.all().len(), NAMESPACES_MAX);
    }
}
