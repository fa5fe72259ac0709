//! Settings that can differ between clones of one client: chroot, retry policy, session pinning and default
//! ACL.

use crate::core::Incarnation;
use crate::{Acl, Error, RetryPolicy};
use std::borrow::Cow;
use std::sync::Arc;
use zabra_proto::AclEntry;
use zabra_types::validate_path;

/// The settings that can differ between clones of one client. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    /// The prefix for all paths, if any. Always a valid path other than `/`.
    pub(crate) chroot: Option<Arc<str>>,
    /// The retry policy, if any.
    pub(crate) retry: Option<Arc<RetryPolicy>>,
    /// The session that `Client::pinned` bound this client to, if any. Once that session ends, requests fail
    /// instead of using a new session.
    pub(crate) pinned: Option<Incarnation>,
    /// The default ACL for new nodes. `None` means `world:anyone` with all permissions.
    pub(crate) acl: Option<Arc<[Acl]>>,
}

impl View {
    /// Returns a copy of these settings with `path` appended to the chroot.
    pub(crate) fn below(&self, path: &str) -> Result<Self, Error> {
        let full = self.full(path)?;
        let chroot = if full == "/" { None } else { Some(Arc::from(&*full)) };
        Ok(Self { chroot, ..self.clone() })
    }

    /// Returns a copy of these settings without the chroot.
    pub(crate) fn without_chroot(&self) -> Self {
        Self { chroot: None, ..self.clone() }
    }

    /// Returns the default ACL in its wire representation.
    pub(crate) fn acl_entries(&self) -> Vec<AclEntry<'_>> {
        match &self.acl {
            Some(acl) => acl.iter().map(AclEntry::of).collect(),
            None => vec![AclEntry::OPEN],
        }
    }

    /// Validates `path` and returns the server-side path, including the chroot.
    pub(crate) fn full<'a>(&self, path: &'a str) -> Result<Cow<'a, str>, Error> {
        validate_path(path).map_err(|source| Error::BadPath { path: path.to_owned(), source })?;
        Ok(self.prefixed(path))
    }

    /// Validates the path of a sequential create, which may end in a slash, and returns the server-side path,
    /// including the chroot.
    pub(crate) fn full_sequential<'a>(&self, path: &'a str) -> Result<Cow<'a, str>, Error> {
        let bad = |source| Error::BadPath { path: path.to_owned(), source };
        validate_path(&format!("{path}1")).map_err(bad)?;
        Ok(self.prefixed(path))
    }

    fn prefixed<'a>(&self, path: &'a str) -> Cow<'a, str> {
        match &self.chroot {
            None => Cow::Borrowed(path),
            Some(chroot) if path == "/" => Cow::Owned(chroot.as_ref().to_owned()),
            Some(chroot) => Cow::Owned(format!("{chroot}{path}")),
        }
    }

    /// Strips the chroot from a server-side path. A path outside the chroot, which can only be under
    /// `/zookeeper`, is returned unchanged.
    pub(crate) fn strip<'a>(&self, full: &'a str) -> &'a str {
        self.within(full).unwrap_or(full)
    }

    /// Strips the chroot from a server-side path. Returns `None` for a path outside the chroot.
    pub(crate) fn within<'a>(&self, full: &'a str) -> Option<&'a str> {
        let Some(chroot) = &self.chroot else { return Some(full) };
        match full.strip_prefix(&**chroot)? {
            "" => Some("/"),
            rest => rest.starts_with('/').then_some(rest),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chroot_is_added_to_outgoing_paths_and_removed_from_returned_paths() {
        let root = View::default();
        let app = root.below("/app").unwrap();
        let inner = app.below("/x").unwrap();
        let cases = [
            (&root, "/", "/"),
            (&root, "/a", "/a"),
            (&app, "/", "/app"),
            (&app, "/a/b", "/app/a/b"),
            (&inner, "/", "/app/x"),
            (&inner, "/a", "/app/x/a"),
        ];
        for (view, path, full) in cases {
            assert_eq!(view.full(path).unwrap(), full);
            assert_eq!(view.strip(full), path);
        }
        assert_eq!(app.strip("/apple"), "/apple");
        assert_eq!(app.strip("/zookeeper/config"), "/zookeeper/config");
        assert_eq!(app.below("/").unwrap().full("/a").unwrap(), "/app/a");
        assert_eq!(inner.without_chroot().full("/a").unwrap(), "/a");
    }

    #[test]
    fn only_sequential_paths_may_end_in_a_slash() {
        let view = View::default();
        assert!(matches!(view.full("/a/"), Err(Error::BadPath { .. })));
        assert_eq!(view.full_sequential("/a/").unwrap(), "/a/");
        for bad in ["", "a", "/a//", "//"] {
            assert!(view.full(bad).is_err() && view.full_sequential(bad).is_err(), "{bad:?}");
        }
    }
}
