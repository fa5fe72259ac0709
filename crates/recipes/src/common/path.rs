//! Path helpers.

pub(crate) use zabra_types::child_path as join;

use super::{Error, Result};

/// Validates a znode path and returns it.
pub(crate) fn checked(path: String) -> Result<String> {
    match zabra_types::validate_path(&path) {
        Ok(()) => Ok(path),
        Err(source) => Err(Error::BadPath { path, source }),
    }
}

/// Returns the last component of a path.
pub(crate) fn name_of(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or("")
}

/// Returns every ancestor of `path` except the root, from the top down, followed by `path` itself.
pub(crate) fn prefixes(path: &str) -> impl Iterator<Item = &str> {
    path.char_indices()
        .skip(1)
        .filter(|&(_, c)| c == '/')
        .map(|(at, _)| &path[..at])
        .chain((path != "/").then_some(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_and_nested_paths_are_split_and_joined_correctly() {
        let cases: &[(&str, &[&str])] = &[("/", &[]), ("/a", &["/a"]), ("/a/b/c", &["/a", "/a/b", "/a/b/c"])];
        for (path, expected) in cases {
            assert_eq!(prefixes(path).collect::<Vec<_>>(), *expected, "{path}");
        }
        assert_eq!((join("/", "a").as_str(), join("/a", "b").as_str()), ("/a", "/a/b"));
        assert_eq!((name_of("/a/b"), name_of("/"), name_of("a")), ("b", "", "a"));
    }
}
