//! `import`: creates a subtree from an export file.

use serde_json::json;
use zabra_client::{Client, Pending};
use zabra_restore::{
    AclSteps, Import, ImportNode, ImportRefusal, Room, acl_growth, ancestors, data_growth, znode_size,
};
use zabra_types::{Acl, KeeperError, Perms, Stat};

use super::import_plan::{FileNode, ImportPlan, MAX_IN_FLIGHT, existing};
use super::progress::Progress;
use super::write::Writer;
use crate::Shell;
use crate::commands::{Argument, Call, Command, CommandFuture, Origin, SessionUse};
use crate::fault::Fault;
use crate::format::counted;
use crate::parse::{Grammar, Opt};
use crate::session::fault_of;

/// The `import` command.
pub(super) const COMMANDS: &[Command] = &[Command {
    name: "import",
    usage: "[--skip|--overwrite] [--acls] [--accept-exposure] [--accept-masked] [--parents] [--dry-run] file [path]",
    about: "Create the nodes of an export file, at their original path or at another one",
    grammar: Grammar {
        options: &[
            Opt::long("skip", "Skip nodes that already exist"),
            Opt::long("overwrite", "Overwrite the data of existing nodes"),
            Opt::long(
                "acls",
                "Also give overwritten nodes the file's ACLs, even with old passwords. Implies --accept-exposure",
            ),
            Opt::long("accept-exposure", "Import even if that may reopen access"),
            Opt::long("accept-masked", "Create nodes even if the export has masked their password hashes"),
            Opt::long("parents", "Create missing parents of the path"),
        ],
        destructive: true,
        ..Grammar::NONE
    },
    arguments: &[Argument::Free, Argument::Path],
    arguments_min: 1,
    origin: Origin::Zabra,
    session: SessionUse::Needed,
    run: import,
}];

fn import<'a>(shell: &'a mut Shell, call: &'a Call) -> CommandFuture<'a> {
    Box::pin(async move {
        let file = call.argument(1);
        if call.has("skip") && call.has("overwrite") {
            return Err(Fault::misuse("--skip and --overwrite cannot be used together"));
        }
        if file == "-" && shell.reads_commands() {
            return Err(Fault::misuse(
                "Cannot import from standard input while shell commands are also read from it",
            )
            .at(1));
        }
        let mut plan = ImportPlan::read(file, call.optional(2), &Progress::unknown(&call.out, "reading"))?;
        let client = shell.client()?;
        plan.compare(&client, &Progress::with_total(&call.out, plan.nodes.len(), "checking")).await?;
        let ImportPlan { target, nodes, ephemerals, .. } = &plan;
        let new: Vec<_> = nodes.iter().filter(|it| it.live_acl.is_none()).map(|it| &it.node).collect();
        let old: Vec<_> = nodes.iter().filter(|it| it.live_acl.is_some()).collect();
        // The root always exists, so it is not a conflict.
        let in_the_way = old.iter().find(|it| &*it.node.path != "/");
        if let Some(first) = in_the_way.filter(|_| !call.has("skip") && !call.has("overwrite")) {
            let fault = Fault::keeper(KeeperError::NodeExists, Some(&first.node.path));
            return Err(
                fault.hint(format!("{} of the nodes already exist; use --skip or --overwrite", old.len()))
            );
        }
        let old = if call.has("overwrite") { old } else { Vec::new() };
        check_acls_and_room(call, &client, &plan, &old).await?;
        let overwritten: Vec<_> = old.iter().map(|it| &it.node).collect();
        let writer = Writer::check(shell, &new, &overwritten).await?;
        if *ephemerals > 0 {
            call.out.note(format!(
                "{} left out: ephemeral nodes belong to their session and cannot be imported",
                counted(*ephemerals, "ephemeral node")
            ));
        }
        if call.has("dry-run") {
            for node in new {
                call.out.text_or_json(
                    format!("would create {}", node.path),
                    || json!({ "wouldCreate": node.path }),
                )?;
            }
            for FileNode { node, .. } in old {
                call.out
                    .text_or_json(format!("would set {}", node.path), || json!({ "wouldSet": node.path }))?;
            }
            return Ok(());
        }
        let parent = target.rsplit_once('/').map_or("", |(parent, _)| parent);
        if call.has("parents") && !parent.is_empty() {
            client.ensure_path(parent).await.map_err(|error| fault_of(&error, Some(parent)))?;
        }
        let (created, set) = (new.len(), old.len());
        let progress = Progress::with_total(&call.out, created + set, "importing");
        let option = if call.has("overwrite") { "overwrite" } else { "skip" };
        call.set_partial_result(format!("if part of {target} was imported, repeat with `import --{option}`"));
        writer.create_all(&new, &progress).await.map_err(|fault| match fault.keeper {
            Some((KeeperError::NoNode, _)) if !parent.is_empty() => {
                fault.hint(format!("--parents creates {parent}"))
            }
            _ => fault,
        })?;
        set_all(&client, &old, call.has("acls"), &progress).await?;
        drop(progress);
        let text = match set {
            0 => format!("created {} below {target}", counted(created, "node")),
            _ => format!("created {} and overwrote {set} below {target}", counted(created, "node")),
        };
        call.out.text_or_json(
            text,
            || json!({ "created": created, "set": set, "leftOut": ephemerals, "path": target }),
        )
    })
}

/// Fails if the import would write a masked ACL, may reopen access, or would not fit into a namespace.
async fn check_acls_and_room(
    call: &Call,
    client: &Client,
    plan: &ImportPlan,
    overwritten: &[&FileNode],
) -> Result<(), Fault> {
    let ImportPlan { target, nodes, .. } = plan;
    // The file may have the root, which is then no ancestor.
    let has_root = nodes.first().is_some_and(|first| &*first.node.path == "/");
    let paths = ancestors(target).chain((!has_root).then_some("/"));
    let asked: Vec<_> = paths.map(|path| (path, client.acl(path).send())).collect();
    let mut above = Vec::new();
    for (path, answer) in asked {
        above.push((path, existing(answer.await, path)?.map(|(acl, _)| acl)));
    }
    let above: Vec<_> =
        above.iter().map(|(path, acl)| ImportNode { path, saved: None, live: acl.as_deref() }).collect();
    let import = Import {
        overwrites: call.has("overwrite"),
        sets_acls: call.has("acls"),
        accepts_exposure: call.has("accept-exposure"),
        accepts_masked: call.has("accept-masked"),
    };
    import.check(nodes.iter().map(FileNode::for_check), &above).map_err(refused)?;

    let rooms = Room::read(client, target).await.map_err(|error| fault_of(&error, Some(target)))?;
    let parents = above.iter().filter(|it| call.has("parents") && it.live.is_none());
    let parents = parents.map(|it| (it.path, znode_size(it.path, 0, &[Acl::world(Perms::ALL)])));
    let created = nodes.iter().filter(|it| it.live_acl.is_none());
    let created = created
        .map(|FileNode { node, .. }| (&*node.path, znode_size(&node.path, node.bytes().len(), &node.acl)));
    let overwritten = overwritten.iter().map(|it| {
        let mut growth = data_growth(it.live_data_len as usize, it.node.bytes().len());
        if let Some(live) = it.live_acl.as_ref().filter(|_| import.sets_acls && it.has_acl) {
            growth += acl_growth(live, &it.node.acl);
        }
        (&*it.node.path, growth)
    });
    Room::check(&rooms, parents.chain(created).chain(overwritten))
        .map_err(|excess| Fault::new(format!("nothing was imported: {excess}")))
}

fn refused(refusal: ImportRefusal) -> Fault {
    match refusal {
        ImportRefusal::Masked(path, masked) => {
            Fault::new(format!("nothing was imported: the ACL of {path} {masked}"))
                .hint("export again with the ADMIN permission, put the real hash into the file, or pass --accept-masked for new nodes")
        }
        ImportRefusal::Exposure(text) => {
            Fault::new(format!("nothing was imported, because that may reopen access: {text}"))
                .hint("change the ACLs in the file or on the server, or pass --accept-exposure")
        }
    }
}

/// Sets the data of existing nodes and, if `sets_acls` is set, the ACLs that the file has for them.
async fn set_all(
    client: &Client,
    nodes: &[&FileNode],
    sets_acls: bool,
    progress: &Progress,
) -> Result<(), Fault> {
    let steps = |it: &&FileNode| match &it.live_acl {
        Some(live) if sets_acls && it.has_acl => AclSteps::new(live, &it.node.acl),
        _ => AclSteps::default(),
    };
    for nodes in nodes.chunks(MAX_IN_FLIGHT) {
        let (before, after) = nodes.iter().map(steps).map(|steps| (steps.before, steps.after)).unzip();
        finish(send_acls(client, nodes, before)).await?;
        let sent = nodes.iter().map(|FileNode { node, .. }| {
            let set = client.set(&*node.path, node.bytes());
            (&*node.path, if node.data.is_none() { set.null() } else { set }.send())
        });
        finish(sent.collect()).await?;
        finish(send_acls(client, nodes, after)).await?;
        progress.advance(nodes.len());
    }
    Ok(())
}

fn send_acls<'a>(
    client: &Client,
    nodes: &[&'a FileNode],
    acls: Vec<Option<Vec<Acl>>>,
) -> Vec<(&'a str, Pending<Stat>)> {
    let paths = nodes.iter().map(|it| &*it.node.path);
    paths.zip(acls).filter_map(|(path, acl)| Some((path, client.set_acl(path, acl?).send()))).collect()
}

async fn finish(requests: Vec<(&str, Pending<Stat>)>) -> Result<(), Fault> {
    for (path, request) in requests {
        request.await.map_err(|error| fault_of(&error, Some(path)))?;
    }
    Ok(())
}
