//! The tree as one caller may see it. The inspector reaches znodes only through a [`View`], which keeps the tree private,
//! so that each lookup passes the namespaces first.
//!
//! Refusals are not counted here, because an open page repeats its requests every few seconds.

use zabra_auth::Providers;
use zabra_node::{Use, Visitor, acl};
use zabra_tree::{NodeAcl, NodeRef};
use zabra_types::{EphemeralOwner, Identity, KeeperError, Perms};

use super::Inspector;
use crate::operator::authority::{ListPaths, Permit};
use crate::state::database::TreeReadGuard;
use crate::state::settings::Rules;

/// The locked tree, and the identities of the caller.
pub(super) struct View<'a> {
    tree: TreeReadGuard<'a>,
    rules: &'a Rules,
    who: &'a [Identity],
}

impl Inspector {
    /// Locks the tree for reading. Fails while the tree is being replaced, because all znodes and all namespaces would
    /// seem to be gone.
    pub(super) fn view<'a>(&'a self, who: &'a [Identity]) -> Result<View<'a>, KeeperError> {
        let tree = self.core.db.tree.read();
        if tree.is_placeholder() {
            return Err(KeeperError::RuntimeInconsistency);
        }
        Ok(View { tree, rules: &self.core.rules, who })
    }
}

impl View<'_> {
    /// Looks up a znode. Its ACL is left to [`Self::allows`].
    ///
    /// # Errors
    /// `NoAuth` if a namespace keeps the caller from reading the path, whether or not the znode exists. Otherwise `NoNode`.
    pub(super) fn find(&self, path: &str) -> Result<NodeRef<'_>, KeeperError> {
        self.enter(path, Perms::READ)?;
        self.tree.get(path).ok_or(KeeperError::NoNode)
    }

    /// Checks that no namespace keeps the caller from using `want` at `path`.
    pub(super) fn enter(&self, path: &str, want: Perms) -> Result<(), KeeperError> {
        let wanted = if want == Perms::READ { Use::Read } else { Use::Write };
        self.visitor().may(path, wanted).then_some(()).ok_or(KeeperError::NoAuth)
    }

    /// Like [`Self::enter`], for deleting the znode at `path`. Only the super user deletes a top znode.
    pub(super) fn enter_to_delete(&self, path: &str) -> Result<(), KeeperError> {
        if self.is_top(path) && !self.rules.options.skip_acl && !self.visitor().is_super() {
            return Err(KeeperError::NoAuth);
        }
        self.enter(path, Perms::DELETE)
    }

    /// Returns whether the namespaces and `list`, as the ACL of `path`, grant `want` to the caller.
    pub(super) fn allows(&self, path: &str, list: NodeAcl<'_>, want: Perms) -> bool {
        self.enter(path, want).is_ok()
            && acl::check(list, want, self.who, &self.rules.schemes, self.rules.options.skip_acl)
    }

    /// Looks up a znode that the caller may read.
    ///
    /// # Errors
    /// `NoNode`, `NoAuth`.
    pub(super) fn read(&self, path: &str) -> Result<NodeRef<'_>, KeeperError> {
        let node = self.find(path)?;
        self.allows(path, node.acl(), Perms::READ).then_some(node).ok_or(KeeperError::NoAuth)
    }

    /// Returns whether `path` is the top znode of a namespace.
    pub(super) fn is_top(&self, path: &str) -> bool {
        self.tree.namespaces().containing(path.as_bytes()).is_some_and(|it| it.definition.path == path)
    }

    /// Looks up any znode, for a caller that may see all paths.
    pub(super) fn listed(&self, path: &str, _: &Permit<ListPaths>) -> Option<Listed<'_>> {
        self.tree.get(path).map(Listed)
    }

    fn visitor(&self) -> Visitor<'_, Providers> {
        self.rules.visitor(self.tree.namespaces(), self.who)
    }
}

/// A znode without its data and its ACL.
#[derive(Clone, Copy)]
pub(super) struct Listed<'a>(NodeRef<'a>);

impl<'a> Listed<'a> {
    pub(super) fn owner(self) -> EphemeralOwner {
        self.0.owner()
    }

    pub(super) fn czxid(self) -> i64 {
        self.0.czxid()
    }

    pub(super) fn ctime(self) -> i64 {
        self.0.persisted().ctime
    }

    pub(super) fn children(self) -> impl Iterator<Item = &'a str> {
        self.0.children()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    #[test]
    fn only_a_view_looks_up_znodes() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/src/operator/inspect");
        let mut with_lookups = Vec::new();
        for file in fs::read_dir(directory).unwrap().map(Result::unwrap) {
            let text: String = fs::read_to_string(file.path()).unwrap().split_whitespace().collect();
            if ["tree.get", "tree.read().get"].iter().any(|lookup| text.contains(lookup)) {
                with_lookups.push(file.file_name().into_string().unwrap());
            }
        }
        with_lookups.sort_unstable();
        // The index of ephemeral znodes is shared by all callers, and is shown only with the right to list paths.
        assert_eq!(with_lookups, ["ephemerals.rs", "view.rs"]);
    }
}
