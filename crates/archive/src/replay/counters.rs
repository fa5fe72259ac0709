//! Finds the sequence counter values that parent znodes reached after the restore point, so that a restored
//! ensemble never reuses a sequential znode name.

use std::collections::BTreeMap;
use std::ops::ControlFlow::Continue;

use zabra_proto::Txn;
use zabra_tree::{Tree, TreeLoader, TreeOptions};
use zabra_types::{StatPersisted, Zxid};

use super::source::{ReplayError, Source, Step, scan};

/// The id of the open ACL in a snapshot.
const OPEN_ACL: i64 = -1;

/// Finds the highest sequence counter that each znode of `tree` reached in the later transactions of
/// `source`. Returns the counters as a tree for [`Tree::raise_sequence_counters`], along with the error if
/// some transactions could not be read.
pub fn later_counters(source: &dyn Source, tree: &Tree, progress: &dyn Fn()) -> (Tree, Option<ReplayError>) {
    // The root has the empty path, as in a snapshot.
    let mut counters = BTreeMap::from([(String::new(), 0)]);
    let start = source.bases().iter().rposition(|base| base.zxid <= tree.last_zxid()).unwrap_or(0);
    let scanned = scan(source, start, |step| {
        if let Step::Txn(entry) = step
            && entry.zxid > tree.last_zxid()
        {
            note(&entry.decode()?.1, tree, &mut counters);
            progress();
        }
        Ok(Continue(()))
    });
    // A path sorts after all of its ancestors, which is the order that the loader needs.
    let mut loader = TreeLoader::new(TreeOptions::default());
    let loaded = counters.iter().try_for_each(|(path, &cversion)| {
        loader.node(path, None, OPEN_ACL, &StatPersisted { cversion, ..StatPersisted::default() })
    });
    match loaded.and_then(|()| loader.finish(Zxid::ZERO, None)) {
        Ok(counters) => (counters, scanned.err()),
        Err(error) => (Tree::new(TreeOptions::default()), Some(ReplayError::Unreadable(error.to_string()))),
    }
}

fn note(txn: &Txn<'_>, tree: &Tree, counters: &mut BTreeMap<String, i32>) {
    let create = match txn {
        Txn::Create(create) | Txn::CreateContainer(create) | Txn::CreateTtl(create, _) => create,
        Txn::Multi(subs) if !subs.iter().any(|sub| matches!(sub.txn, Txn::Error { .. })) => {
            return subs.iter().for_each(|sub| note(&sub.txn, tree, counters));
        }
        _ => return,
    };
    let Some((parent, _)) = create.path.rsplit_once('/') else { return };
    if let Some(counter) = counters.get_mut(parent) {
        *counter = create.parent_cversion.max(*counter);
    } else if tree.get(parent).is_some() {
        counters.insert(parent.to_owned(), create.parent_cversion);
        for (end, _) in parent.match_indices('/') {
            counters.entry(parent[..end].to_owned()).or_default();
        }
    }
}
