//! An index of recursive watches, used to find the watches set on the ancestors of a path.

use super::sparse::SparseMap;
use alloc::borrow::ToOwned;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use core::ops::Bound;

/// The paths with recursive watches, and the connections that set them.
///
/// For each event, all watched ancestors of its path are looked up here. The map's ordering leads from one
/// ancestor to the next, so the cost depends on the number of matches, not on the depth of the path. Nothing
/// is stored or hashed per path component.
#[derive(Debug, Default)]
pub(super) struct RecursiveWatches {
    paths: BTreeMap<Box<str>, SparseMap<1>>,
    /// The total length of the paths.
    texts_len: usize,
}

impl RecursiveWatches {
    /// Returns whether there are no recursive watches.
    pub(super) fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// Estimates the memory of the index in bytes.
    #[inline]
    pub(super) fn memory_bytes(&self) -> usize {
        /// A path's key and value in a B-tree whose nodes are half full.
        const ENTRY_LEN: usize = 80;
        self.texts_len + self.paths.len() * ENTRY_LEN
    }

    /// Records that connection `conn` has a persistent recursive watch on `path`.
    pub(super) fn add(&mut self, path: &str, conn: u32) {
        // A path without a leading slash cannot be an ancestor of any node.
        if path.starts_with('/') {
            match self.paths.get_mut(path) {
                Some(conns) => {
                    conns.set(conn, 1);
                }
                None => {
                    self.texts_len += path.len();
                    self.paths.entry(path.to_owned().into_boxed_str()).or_default().set(conn, 1);
                }
            }
        }
    }

    /// Removes the persistent recursive watch of connection `conn` on `path`.
    pub(super) fn remove(&mut self, path: &str, conn: u32) {
        if let Some(conns) = self.paths.get_mut(path) {
            conns.set(conn, 0);
            if conns.is_empty() {
                self.paths.remove(path);
                self.texts_len -= path.len();
            }
        }
    }

    /// Calls `found` with the connection id of each recursive watch that is set on an ancestor of `path`.
    /// Watches on `path` itself are not included.
    pub(super) fn ancestors(&self, path: &str, mut found: impl FnMut(u32)) {
        if !path.starts_with('/') {
            return;
        }
        let mut bound = Bound::Excluded(path);
        while let Some((known, conns)) = self.paths.range::<str, _>((Bound::Unbounded, bound)).next_back() {
            let shared = shared_len(known, path);
            if is_ancestor(known, path, shared) {
                conns.iter().for_each(|(conn, _)| found(conn));
                bound = Bound::Excluded(known);
            } else {
                // `known` is not an ancestor, so jump to the longest ancestor within the prefix that it
                // shares with `path`. A longer watched ancestor would sort between the two and would already
                // have been found.
                bound = Bound::Included(ancestor_within(path, shared));
            }
        }
    }
}

fn shared_len(one: &str, other: &str) -> usize {
    one.bytes().zip(other.bytes()).take_while(|(a, b)| a == b).count()
}

/// Returns whether the path `known` is an ancestor of `path`. The two paths must differ, and `shared` is the
/// length in bytes of their common prefix.
fn is_ancestor(known: &str, path: &str, shared: usize) -> bool {
    shared == known.len() && (known == "/" || path.as_bytes().get(shared) == Some(&b'/'))
}

/// Returns the deepest ancestor of `path` whose own path is at most `len` bytes long.
fn ancestor_within(path: &str, len: usize) -> &str {
    let end = path.len().min(len + 1);
    match path.as_bytes()[..end].iter().rposition(|&byte| byte == b'/') {
        None | Some(0) => "/",
        Some(slash) => &path[..slash],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::String;
    use alloc::vec::Vec;
    use proptest::prelude::*;

    #[test]
    fn recursive_watch_lookup_ignores_paths_that_only_resemble_an_ancestor() {
        let paths = ["/", "/a", "/a!", "/a!/b", "/a/b", "/a/b/", "/a/bc", "/a//b", "/b", "/a/b/c/d", "a", ""];
        let mut recursive = RecursiveWatches::default();
        for (conn, path) in paths.iter().enumerate() {
            recursive.add(path, conn as u32);
        }
        let cases: &[(&str, &[&str])] = &[
            ("/", &[]),
            ("/a", &["/"]),
            ("/a/b", &["/a", "/"]),
            ("/a/b/c", &["/a/b", "/a", "/"]),
            ("/a/b/c/d/e", &["/a/b/c/d", "/a/b", "/a", "/"]),
            ("/a/bc", &["/a", "/"]),
            ("/a/bcd/e", &["/a", "/"]),
            ("/a\u{1f}/x", &["/"]),
            ("/zzz/y", &["/"]),
        ];
        for (path, expected) in cases {
            let mut found = Vec::new();
            recursive.ancestors(path, |conn| found.push(paths[conn as usize]));
            assert_eq!(found, *expected, "{path}");
        }
    }

    fn path() -> impl Strategy<Value = String> {
        proptest::collection::vec("[!a-c/]{0,2}", 0..5)
            .prop_map(|parts| parts.iter().fold(String::new(), |path, part| path + "/" + part))
    }

    proptest! {
        #[test]
        fn lookup_of_recursive_watches_on_ancestors_finds_the_same_watches_as_a_linear_scan(watched in proptest::collection::vec(path(), 0..30), path in path()) {
            let mut recursive = RecursiveWatches::default();
            for (conn, path) in watched.iter().enumerate() {
                recursive.add(path, conn as u32);
            }
            let mut expected: Vec<u32> = (0..watched.len())
                .filter(|&conn| {
                    let ancestor = &*watched[conn];
                    let below = path.strip_prefix(ancestor);
                    ancestor == "/" && path.starts_with('/') && path != "/"
                        || !ancestor.is_empty() && below.is_some_and(|rest| rest.starts_with('/'))
                })
                .map(|conn| conn as u32)
                .collect();
            let mut found = Vec::new();
            recursive.ancestors(&path, |conn| found.push(conn));
            found.sort_unstable();
            expected.sort_unstable();
            expected.dedup();
            prop_assert_eq!(found, expected);
        }
    }
}
