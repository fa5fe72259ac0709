#![no_main]
#![expect(dead_code)]

// These modules are private, so they are compiled here.
#[path = "../../crates/shell/src/commands/extra/export_format.rs"]
mod export_format;
#[path = "../../crates/shell/src/format.rs"]
#[expect(unused_imports)]
mod format;
#[path = "../../crates/shell/src/commands/extra/relocation.rs"]
mod relocation;

// They need only these types. The real module would add the whole shell to the build.
mod write {
    #[derive(Debug)]
    pub(crate) struct NewNode {
        pub(crate) path: String,
        pub(crate) data: Option<Box<[u8]>>,
        pub(crate) acl: Vec<zabra_types::Acl>,
        pub(crate) kind: NodeKind,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(crate) enum NodeKind {
        Persistent,
        Container,
        Ttl(std::time::Duration),
    }
}

use export_format::Document;
use write::NodeKind;
use zabra_cli::export::{TAIL, head, node_line};
use zabra_types::{Acl, EphemeralOwner, Perms, Stat, validate_path};

/// Panics if a znode changes when it is exported and imported.
fn export_and_import(path: &str, data: Option<&[u8]>, acl: &[Acl], kind: NodeKind) {
    let owner = match kind {
        NodeKind::Persistent => EphemeralOwner::Persistent,
        NodeKind::Container => EphemeralOwner::Container,
        NodeKind::Ttl(ttl) => {
            // No server has such a znode.
            let Ok(ms) = i64::try_from(ttl.as_millis()) else { return };
            EphemeralOwner::Ttl(ms)
        }
    };
    let line = node_line(path, data, acl, &Stat::default(), owner);
    assert!(!line.contains('\n'));
    let file = format!("{}\n{line}\n{TAIL}\n", head(path, "now"));
    let document = Document::read(file.as_bytes()).expect("an export can be read");
    let [node] = &document.nodes[..] else { panic!("{file} has one znode") };
    assert_eq!((&*document.path, &*node.path, &node.ephemeral_owner), (path, path, &None));
    assert_eq!(
        (node.bytes(), node.acl(), node.kind()),
        (Ok(data.map(Vec::from)), Ok(acl.to_vec()), Ok(kind))
    );
}

/// Panics if an import would lose a znode, write outside `target`, or create a child before its parent.
fn plan(document: &Document, target: &str) {
    let Ok(plan) = relocation::plan_import(document, target) else { return };
    assert_eq!(plan.nodes.len() + plan.ephemerals, document.nodes.len());
    let is_within = |path: &str, root: &str| std::path::Path::new(path).starts_with(root);
    for (index, node) in plan.nodes.iter().enumerate() {
        assert!(validate_path(&node.path).is_ok() && is_within(&node.path, target), "{node:?}");
        assert!(!plan.nodes[..index].iter().any(|earlier| is_within(&earlier.path, &node.path)), "{node:?}");
    }
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let document = Document::read(bytes);
    if let Ok(document) = &document {
        plan(document, "/");
        plan(document, "/imported/here");
    }
    for node in document.iter().flat_map(|document| &document.nodes) {
        if let (Ok(data), Ok(acl), Ok(kind)) = (node.bytes(), node.acl(), node.kind()) {
            export_and_import(&node.path, data.as_deref(), &acl, kind);
        }
    }
    let text = &*String::from_utf8_lossy(bytes);
    export_and_import(text, Some(bytes), &[Acl::new(Perms::READ, "x509", text)], NodeKind::Persistent);
});
