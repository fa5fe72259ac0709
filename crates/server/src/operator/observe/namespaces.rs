//! The namespaces with their usage, and the requests that this server has refused in them.

use std::sync::atomic::Ordering::Relaxed;

use zabra_admin_api::Namespace;
use zabra_tree::{NamespaceDefinition, Size};
use zabra_types::Identity;

use crate::state::database::Database;

/// Describes the namespaces that `is_wanted` accepts, ordered by name. `show` formats an identity, which can contain a
/// password's hash.
pub(crate) fn select(
    db: &Database,
    is_wanted: impl Fn(&NamespaceDefinition) -> bool,
    show: impl Fn(&Identity) -> String,
) -> Vec<Namespace> {
    describe(db, is_wanted, |identities| identities.iter().map(&show).collect())
}

/// Like [`select`] for all namespaces, without the members and readers, for the callers that poll.
pub(crate) fn usage(db: &Database) -> Vec<Namespace> {
    describe(db, |_| true, |_| Vec::new())
}

fn describe(
    db: &Database,
    is_wanted: impl Fn(&NamespaceDefinition) -> bool,
    show: impl Fn(&[Identity]) -> Vec<String>,
) -> Vec<Namespace> {
    let (namespaces, sizes) = {
        let tree = db.tree.read();
        let sizes: Vec<Size> = tree.namespaces().iter().map(|it| tree.size_of(it)).collect();
        (tree.namespaces().clone(), sizes)
    };
    let describe = |(namespace, size): (&zabra_tree::Namespace, Size)| {
        let definition = &namespace.definition;
        Namespace {
            name: definition.name.clone(),
            path: definition.path.clone(),
            members: show(&definition.members),
            readers: show(&definition.readers),
            znodes: size.znodes.cast_unsigned(),
            znodes_max: definition.znodes_max,
            bytes: size.bytes.cast_unsigned(),
            bytes_max: definition.bytes_max,
            refused_access: namespace.refusals.access.load(Relaxed),
            refused_size: namespace.refusals.size.load(Relaxed),
        }
    };
    namespaces.iter().zip(sizes).filter(|(it, _)| is_wanted(&it.definition)).map(describe).collect()
}
