//! Replaces a member's tree.

use std::sync::atomic::Ordering::Relaxed;

use zabra_tree::Tree;
use zabra_types::SessionId;

use super::requests;
use crate::state::Core;
use crate::state::serving::ServingState;

/// Disconnects all clients, puts a [placeholder](Tree::placeholder) in the place of the tree, and returns the tree. The
/// caller frees it and loads another, so that the server never needs memory for two.
///
/// The caller must ensure that no snapshot is being written, and that the Zab state machine waits for the new tree.
pub(crate) fn vacate_tree(core: &Core, serving_state: &mut ServingState) -> Tree {
    requests::disconnect_before_reload(core, serving_state);
    // Some connections may only have been asked to close once they are answered.
    core.conns
        .all()
        .into_iter()
        .filter(|conn| conn.session() != SessionId::NONE)
        .for_each(|conn| conn.abort());
    let mut tree = core.db.tree.write();
    let placeholder = tree.placeholder();
    std::mem::replace(&mut *tree, placeholder)
}

/// Replaces the data tree. The caller must hold the `serving_state` lock, and no clients may be connected.
pub(crate) fn replace_tree(core: &Core, tree: Tree) {
    if let Some(feed) = &core.feed {
        feed.restart_after(tree.last_zxid());
    }
    swap_tree(core, tree);
}

/// Replaces the data tree like [`replace_tree`], but does not update the archiver's transaction queue. The
/// caller must do that if the history has changed.
pub(crate) fn swap_tree(core: &Core, mut tree: Tree) {
    crate::ttl::warn_if_unrecognized(&tree);
    if let Some(ensemble) = &core.ensemble {
        ensemble.update_config_znode(&mut tree);
    }
    let before = {
        let mut current = core.db.tree.write();
        core.memory.is_tree_new.store(true, Relaxed);
        std::mem::replace(&mut *current, tree)
    };
    core.storage.integrity.fails_digest.store(false, Relaxed);
    core.memory.discard(before);
}
