//! The plain znodes in which ZooKeeper clients read and watch settings.
//!
//! They are a copy of the settings without the secrets. Corral never reads them back.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::settings::{self, Kind};
use corral_model::{Scope, ScopeKind, World, Write, path};

/// The data of znodes by path. Parents sort before their children.
pub type Tree = BTreeMap<String, Vec<u8>>;

/// Returns the znodes that should exist: every value of the cloud, and the own values of other scopes.
pub fn tree(world: &World) -> Tree {
    // The names are singular. Every release would take `/X/hosts/ID` for the record of a host.
    let directory = |kind: ScopeKind| format!("{}/{}", path::PUBLISHED_SETTINGS, kind.name());
    let parents = ScopeKind::ALL.into_iter().map(directory).chain([path::PUBLISHED_SETTINGS.into()]);
    let mut tree: Tree = parents.map(|path| (path, Vec::new())).collect();
    let public = || settings::ALL.iter().filter(|it| !it.is_secret && !matches!(it.kind, Kind::ReadOnly));
    for setting in public() {
        let (text, _) = world.setting_text(setting, Scope::Cloud);
        tree.insert(format!("{}/{}", directory(ScopeKind::Cloud), setting.name), text.as_bytes().into());
    }
    for record in world.settings.values() {
        let scope = record.scope;
        let (Some(id), Some(name)) = (scope.resource(), world.scope_name(scope)) else { continue };
        let parent = format!("{}/{id}", directory(scope.kind()));
        for setting in public().filter(|setting| setting.allows(scope.kind())) {
            let Some(text) = record.values.get(setting.name) else { continue };
            tree.insert(parent.clone(), name.as_bytes().into());
            tree.insert(format!("{parent}/{}", setting.name), text.as_bytes().into());
        }
    }
    tree
}

/// Returns the writes that turn `found` into `wanted`, in an order in which they can be applied.
pub fn changes(found: &Tree, wanted: &Tree) -> Vec<Write> {
    let updates = wanted.iter().filter_map(|(path, data)| match found.get(path) {
        None => Some(Write::Create { path: path.clone(), data: data.clone() }),
        Some(old) if old != data => Some(Write::Set { path: path.clone(), data: data.clone(), version: -1 }),
        Some(_) => None,
    });
    let gone = found.keys().rev().filter(|path| !wanted.contains_key(*path));
    updates.chain(gone.map(|path| Write::Delete { path: path.clone(), version: -1 })).collect()
}

#[cfg(test)]
mod tests {
    use corral_model::{Host, HostEntry, HostId, Versioned};

    use super::*;

    const HOST: HostId = HostId::from_bytes([1; 16]);

    fn world() -> World {
        let mut world = World::default();
        let host = Some(Versioned::new(Host { name: "ash".into(), ..Host::default() }, 0));
        world.hosts.insert(HOST, HostEntry { host, ..HostEntry::default() });
        world.override_setting(&settings::LOG_LEVEL, Scope::Host(HOST), "debug");
        world.override_setting(&settings::SETTINGS_READER_PASSWORD, Scope::Cloud, "hunter2");
        world
    }

    #[test]
    fn published_znodes_hold_no_secret_and_are_not_taken_for_records() {
        let (tree, mut reader) = (tree(&world()), world());
        assert_eq!(tree["/settings/cloud/log.level"], b"default");
        assert_eq!(tree[&format!("/settings/host/{HOST}")], b"ash");
        assert_eq!(tree[&format!("/settings/host/{HOST}/log.level")], b"debug");
        for (path, data) in &tree {
            assert!(!path.ends_with("reader.password") && data != b"hunter2", "{path}");
            reader.apply_znode(path, Some((data, 0))).unwrap();
            reader.apply_znode(path, None).unwrap();
        }
        assert_eq!(reader, world());
    }

    #[test]
    fn only_differences_are_written_and_children_are_deleted_before_their_parent() {
        let (with, without) = (tree(&world()), tree(&World::default()));
        let paths = |from, to| changes(from, to).iter().map(|it| it.path().into()).collect::<Vec<String>>();
        let (parent, child) = (format!("/settings/host/{HOST}"), format!("/settings/host/{HOST}/log.level"));
        assert!(paths(&with, &with).is_empty());
        assert_eq!(paths(&without, &with), [parent.clone(), child.clone()]);
        assert_eq!(paths(&with, &without), [child, parent]);
    }
}
