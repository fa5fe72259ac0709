//! Ordered, resumable traversal of a subtree, in short time slices.
//!
//! The only state kept between slices is the last path visited, so an abandoned walk needs no cleanup. Each
//! slice holds the tree lock for only a few milliseconds.

use std::iter::successors;
use std::time::{Duration, Instant};
use std::vec::IntoIter;

use zabra_tree::NodeRef;
use zabra_types::Perms;

use super::view::View;

/// How long a tree walk may run before it pauses to let writes proceed. For a znode with very many children,
/// the limit is extended to twice the time needed to fetch their names.
const SLICE_TIME: Duration = Duration::from_millis(5);
/// Number of znodes visited between checks of whether the walk's time budget is used up.
const CLOCK_INTERVAL: u64 = 64;
/// The size in bytes of the path and data from which a znode is considered slow to search or copy. After visiting such a
/// znode, a tree walk immediately checks whether its time is up.
const LONG_DATA: usize = 16 << 10;
/// The minimum number of child names that a tree walk fetches and sorts in one batch. Every fetch has to scan
/// all children, so larger batches (the child count divided by `NAMES_SHARE`) are used for a znode with many
/// children.
const NAMES_MIN: usize = 1000;
const NAMES_SHARE: usize = 16;

/// A page of child names.
#[derive(Debug)]
pub(super) struct Names<'t> {
    /// The names, in sorted order.
    pub(super) names: Vec<&'t str>,
    /// Total number of matching children, including those in `names`.
    pub(super) matching: usize,
}

/// Returns the first `limit` child names that sort after `after` and start with `prefix`.
pub(super) fn names<'t>(node: NodeRef<'t>, after: &str, prefix: &str, limit: usize) -> Names<'t> {
    let (mut names, mut matching, mut bound) = (Vec::new(), 0, None);
    for name in node.cached_children().filter(|name| *name > after && name.starts_with(prefix)) {
        matching += 1;
        // Most names of a large directory then need only one more comparison.
        if bound.is_none_or(|bound| name < bound) {
            names.push(name);
            if names.len() / 2 > limit {
                bound = Some(*names.select_nth_unstable(limit).1);
                names.truncate(limit);
            }
        }
    }
    if limit < names.len() {
        names.select_nth_unstable(limit);
        names.truncate(limit);
    }
    names.sort_unstable();
    Names { names, matching }
}

/// The znodes that a walk may reach.
pub(super) trait Reachable {
    /// Looks up a znode, unless a namespace keeps the caller out. The cost grows with the length of the path.
    fn look_up(&self, path: &str) -> Option<NodeRef<'_>>;

    /// Returns whether the namespaces let the caller read at `path`.
    fn admits(&self, path: &str) -> bool;
}

impl Reachable for View<'_> {
    fn look_up(&self, path: &str) -> Option<NodeRef<'_>> {
        self.find(path).ok()
    }

    fn admits(&self, path: &str) -> bool {
        self.enter(path, Perms::READ).is_ok()
    }
}

/// One level of the walk: the children of a znode that have not been visited yet.
struct Level<'t> {
    /// The length of the znode's path, which is 0 for the root of the tree.
    path_len: usize,
    node: NodeRef<'t>,
    names: IntoIter<&'t str>,
    /// The last child name in the current batch. The next batch of names starts after this one.
    last: &'t str,
    has_more: bool,
}

impl<'t> Level<'t> {
    fn new(path: &str, node: NodeRef<'t>) -> Self {
        let path_len = path.trim_end_matches('/').len();
        Self { path_len, node, names: IntoIter::default(), last: "", has_more: true }
    }

    /// Returns whether the next name needs a scan of very many children.
    fn needs_long_fetch(&self) -> bool {
        self.names.len() == 0 && self.has_more && self.node.num_children() as usize > NAMES_MIN
    }

    /// Returns the name of the next child to visit, fetching another batch from the tree if necessary.
    fn next(&mut self) -> Option<&'t str> {
        if self.names.len() == 0 && self.has_more {
            let limit = NAMES_MIN.max(self.node.num_children() as usize / NAMES_SHARE);
            let Names { names, matching } = names(self.node, self.last, "", limit);
            self.has_more = names.len() < matching;
            self.last = names.last().unwrap_or(&self.last);
            self.names = names.into_iter();
        }
        self.names.next()
    }
}

/// Returns the levels of a walk from `root` that has just visited `after`. If that znode has been deleted, its name still
/// locates the next sibling.
///
/// Only the deepest znode is looked up, and the others are its ancestors. Looking up each would be quadratic in the depth.
fn resume<'t>(
    tree: &'t impl Reachable,
    root: &str,
    after: &'t str,
    enter: impl Fn(&str, NodeRef<'_>) -> bool,
) -> Vec<Level<'t>> {
    let slashes = after.match_indices('/').map(|(at, _)| at.max(1));
    let mut ends: Vec<_> = slashes.chain([after.len()]).filter(|&end| end >= root.len()).collect();
    ends.dedup();
    let look_up = |end: usize| tree.look_up(&after[..end]);
    let existing = match look_up(after.len()) {
        Some(_) => ends.len(),
        None => ends.partition_point(|&end| look_up(end).is_some()),
    };
    let deepest = ends[..existing].last().and_then(|&end| look_up(end));
    let nodes: Vec<_> = successors(deepest, |node| Some(node.parent())).take(existing).collect();
    let mut levels = Vec::new();
    for (node, end) in nodes.into_iter().rev().zip(ends) {
        let (path, below) = after.split_at(end);
        if !tree.admits(path) || !enter(path, node) {
            break;
        }
        let last = below.trim_start_matches('/').split('/').next().unwrap_or_default();
        levels.push(Level { last, ..Level::new(path, node) });
    }
    levels
}

/// Walks the subtree at `root` depth-first, visiting parents first and children in name order. If `after` is
/// given, the walk resumes after that path. The children of a znode are skipped unless `enter` returns true
/// for it, even when resuming below that znode. The walk pauses when `visit` returns true or its time is up,
/// and then returns the last visited path.
///
/// Where a namespace keeps the caller out, `visit` gets only the path, which the parent's listing shows too, and the walk
/// does not descend.
pub(super) fn walk(
    tree: &impl Reachable,
    root: &str,
    after: Option<&str>,
    enter: impl Fn(&str, NodeRef<'_>) -> bool,
    mut visit: impl FnMut(&str, Option<NodeRef<'_>>) -> bool,
) -> Option<String> {
    let node = tree.look_up(root)?;
    if after.is_none() && visit(root, Some(node)) {
        return Some(root.to_owned());
    }
    // `after` may come from a client.
    let is_below = |after: &&str| {
        let below = after.strip_prefix(root.trim_end_matches('/'));
        below.is_some_and(|below| below.starts_with('/') && !below.contains("//") && !below.ends_with('/'))
    };
    let start = after.filter(is_below).unwrap_or(root);
    let (mut levels, mut path) = (resume(tree, root, start, &enter), start.to_owned());
    let (began, mut visited, mut fetching) = (Instant::now(), 0_u64, Duration::ZERO);
    while let Some(level) = levels.last_mut() {
        let fetch_began = level.needs_long_fetch().then(Instant::now);
        if visited > 0 && fetch_began.is_some_and(|now| now - began >= SLICE_TIME) {
            return Some(path);
        }
        let name = level.next();
        fetching += fetch_began.map_or_default(|start| start.elapsed());
        let Some(name) = name else {
            levels.pop();
            continue;
        };
        path.truncate(level.path_len);
        path.extend(["/", name]);
        // The tree lock is held throughout, so the child still exists.
        let node = tree.look_up(&path);
        visited += 1;
        let pauses = visit(&path, node);
        let should_check_clock = visited.is_multiple_of(CLOCK_INTERVAL)
            || path.len() + node.and_then(|it| it.data()).map_or(0, <[u8]>::len) >= LONG_DATA;
        if pauses || (should_check_clock && began.elapsed() >= SLICE_TIME.max(fetching * 2)) {
            return Some(path);
        }
        if let Some(node) = node.filter(|node| node.num_children() > 0 && enter(&path, *node)) {
            levels.push(Level::new(&path, node));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use zabra_tree::{Tree, TreeOptions};

    use super::*;
    use crate::testing::create_node;

    /// A tree that counts its lookups, and whose `/a/hidden` is in a foreign namespace.
    struct Counted(Tree, Cell<usize>);

    impl Reachable for Counted {
        fn look_up(&self, path: &str) -> Option<NodeRef<'_>> {
            self.1.update(|count| count + 1);
            self.0.get(path).filter(|_| self.admits(path))
        }

        fn admits(&self, path: &str) -> bool {
            !path.starts_with("/a/hidden")
        }
    }

    fn tree_of(paths: &[impl AsRef<str>]) -> Counted {
        let mut tree = Tree::new(TreeOptions::default());
        paths.iter().for_each(|path| create_node(&mut tree, path.as_ref(), b""));
        Counted(tree, Cell::new(0))
    }

    /// Returns the paths that follow `after`, from a walk that pauses after each znode and does not enter `/a/closed`.
    fn rest(tree: &Counted, root: &str, after: Option<&str>) -> Vec<String> {
        let step = |after: Option<&str>| walk(tree, root, after, |path, _| path != "/a/closed", |_, _| true);
        successors(step(after), |after| step(Some(after))).collect()
    }

    #[test]
    fn lookups_of_a_resumed_walk_do_not_grow_with_the_depth() {
        let paths: Vec<_> = (1..=200).map(|depth| "/n".repeat(depth)).collect();
        let tree = tree_of(&paths);
        assert_eq!(rest(&tree, "/n", None), paths);
        assert!(tree.1.get() <= 5 * paths.len(), "{} lookups", tree.1.get());
    }

    #[test]
    fn page_has_the_first_names_of_a_shuffled_directory() {
        let tree = tree_of(&Vec::from_iter((0..500).map(|number| format!("/n{:03}", number * 137 % 500))));
        for limit in [0, 1, 7, 399, 400] {
            let page = names(tree.0.get("/").unwrap(), "n099", "n", limit);
            let expected: Vec<_> = (100..500).take(limit).map(|number| format!("n{number}")).collect();
            assert_eq!(page.names, expected);
            assert_eq!(page.matching, 400);
        }
    }

    #[test]
    fn walk_resumes_after_any_path() {
        let tree = tree_of(&[
            "/a",
            "/a/b",
            "/a/b/c",
            "/a/closed",
            "/a/closed/x",
            "/a/hidden",
            "/a/hidden/x",
            "/a/z",
        ]);
        let all = ["/a", "/a/b", "/a/b/c", "/a/closed", "/a/hidden", "/a/z"];
        assert_eq!(rest(&tree, "/a", None), all);
        assert_eq!(rest(&tree, "/", None)[1..=all.len()], all);
        for (after, next) in [
            ("/a/b/a", 2),
            ("/a/b/c/gone/too", 3),
            ("/a/closed/a", 4),
            ("/a/hidden/a", 5),
            ("/a/zz", 6),
            ("/ab", 1),
            ("/a//b", 1),
            ("é", 1),
        ] {
            assert_eq!(rest(&tree, "/a", Some(after)), all[next..], "{after}");
        }
    }
}
