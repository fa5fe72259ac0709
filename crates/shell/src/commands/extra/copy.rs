//! `cp` and `mv`: copy or move a subtree.

use serde_json::json;
use zabra_cli::export::is_system;
use zabra_client::{Client, Error, Transaction};
use zabra_restore::{AclPool, MaskedHash, moved};
use zabra_types::KeeperError;

use super::progress::Progress;
use super::subtree::{ReadOptions, Subtree, SubtreeItem};
use super::write::{NewNode, NodeKind, Writer, path_of};
use crate::commands::change::IMPOSSIBLE_VERSION;
use crate::commands::{Argument, Call, Command, CommandFuture, Origin, SessionUse};
use crate::fault::Fault;
use crate::format::counted;
use crate::parse::{Grammar, Opt};
use crate::session::fault_of;
use crate::{Shell, path};

/// The `cp` and `mv` commands.
pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "cp",
        usage: "[--parents] [--dry-run] source target",
        about: "Copy a node and everything below it, with data and ACLs; the target must not exist",
        grammar: Grammar { options: &[PARENTS], destructive: true, ..Grammar::NONE },
        arguments: &[Argument::Path, Argument::Path],
        arguments_min: 2,
        origin: Origin::Zabra,
        session: SessionUse::Needed,
        run: copy,
    },
    Command {
        name: "mv",
        usage: "[--parents] [--dry-run] source target",
        about: "Move a node and everything below it, atomically unless the subtree is large",
        grammar: Grammar { options: &[PARENTS], destructive: true, ..Grammar::NONE },
        arguments: &[Argument::Path, Argument::Path],
        arguments_min: 2,
        origin: Origin::Zabra,
        session: SessionUse::Needed,
        run: copy,
    },
];

const PARENTS: Opt = Opt::long("parents", "Create missing parents of the target");

/// The maximum size in bytes of a copy or move that runs as one atomic transaction. By default, servers
/// accept up to 1 MiB per request.
const ATOMIC_BYTES_MAX: usize = 512 << 10;
const ATOMIC_NODES_MAX: usize = 1000;

fn copy<'a>(shell: &'a mut Shell, call: &'a Call) -> CommandFuture<'a> {
    Box::pin(async move {
        let moving = call.command.name == "mv";
        let (source, target) = (call.argument(1), call.argument(2));
        path::check(source)?;
        path::check(target)?;
        check_paths(source, target, moving)?;
        let client = shell.client()?;
        let progress = Progress::for_subtree(&call.out, &client, source, "reading").await;
        let plan = CopyPlan::read(&client, source, target, moving, progress).await?;
        check_target(&client, target, call.has("parents")).await?;
        let new: Vec<_> = plan.new.iter().collect();
        let writer = Writer::check(shell, &new, &[]).await?;
        let at_once = plan.fits_one_transaction(&writer).await?;
        for path in &plan.skipped_ephemerals {
            call.out.note(format!("skipped {path} because it is ephemeral"));
        }
        if call.has("dry-run") {
            if at_once {
                plan.dry_run(&client, target, moving).await?;
            }
            for node in &plan.new {
                call.out.text_or_json(
                    format!("would create {}", node.path),
                    || json!({ "wouldCreate": node.path }),
                )?;
            }
            for (path, _) in plan.old().rev().filter(|_| moving) {
                call.out.text_or_json(format!("would delete {path}"), || json!({ "wouldDelete": path }))?;
            }
            return Ok(());
        }
        if let (true, Some((parent, _))) =
            (call.has("parents"), target.rsplit_once('/').filter(|(parent, _)| !parent.is_empty()))
        {
            client.ensure_path(parent).await.map_err(|error| fault_of(&error, Some(parent)))?;
        }
        if at_once {
            plan.commit_atomically(&client, moving).await?;
        } else {
            call.out
                .note("the subtree is too large for one transaction: other clients may see a partial result");
            call.set_partial_result(format!("{source} is unchanged, and {target} may be an incomplete copy"));
            writer.create_all(&new, &Progress::with_total(&call.out, plan.new.len(), "creating")).await?;
            if moving {
                call.set_partial_result(format!(
                    "keep {target}: all nodes were copied there, and some of them may be gone from {source}"
                ));
                let progress = Progress::with_total(&call.out, plan.new.len(), "deleting");
                writer.delete_all(new.len(), |at| plan.source_of(new.len() - 1 - at), &progress).await?;
            }
        }
        let did = if moving { "moved" } else { "copied" };
        call.out.text_or_json(format!("{did} {} to {target}", counted(plan.new.len(), "node")), || {
            json!({ did: plan.new.len(), "from": source, "to": target, "leftOut": plan.skipped_ephemerals, "atOnce": at_once })
        })
    })
}

/// The nodes to create and, for a move, to delete.
#[derive(Debug)]
struct CopyPlan<'a> {
    source: &'a str,
    target: &'a str,
    new: Vec<NewNode>,
    /// The data version that the source of each new node had when it was read.
    versions: Vec<i32>,
    skipped_ephemerals: Vec<String>,
}

impl<'a> CopyPlan<'a> {
    async fn read(
        client: &Client,
        source: &'a str,
        target: &'a str,
        moving: bool,
        progress: Progress,
    ) -> Result<Self, Fault> {
        let mut plan =
            Self { source, target, new: Vec::new(), versions: Vec::new(), skipped_ephemerals: Vec::new() };
        let want = ReadOptions { data: true, acl: true, ..ReadOptions::default() };
        let (mut subtree, mut acls) = (Subtree::new(client.clone(), source, want), AclPool::default());
        while let Some(step) = subtree.next().await? {
            let SubtreeItem::Node(node) = step else { continue };
            progress.advance(1);
            if let Some(error) = node.refused {
                return Err(fault_of(&error, Some(&node.path)));
            }
            if is_system(&node.path, source) {
                continue;
            }
            if node.stat.ephemeral_owner != 0 {
                if moving {
                    let text = format!(
                        "{} is ephemeral and cannot be moved; it belongs to session {:#x}",
                        node.path, node.stat.ephemeral_owner
                    );
                    return Err(Fault::new(text).hint("`cp` skips ephemeral nodes"));
                }
                plan.skipped_ephemerals.push(node.path);
                continue;
            }
            MaskedHash::refuse(&node.acl).map_err(|masked| {
                Fault::new(format!("nothing was changed: the ACL of {} {masked}", node.path))
                    .hint("use addauth to log in as a user with that permission")
            })?;
            plan.versions.push(node.stat.version);
            plan.new.push(NewNode {
                path: moved(&node.path, source, target).into(),
                data: node.data.as_deref().map(Into::into),
                acl: acls.share(&node.acl),
                kind: NodeKind::Persistent,
            });
        }
        if plan.new.is_empty() {
            return Err(Fault::new(format!("{source} is ephemeral: there is nothing to copy")));
        }
        Ok(plan)
    }

    /// Returns the path and the data version of the source of a new node.
    fn source_of(&self, at: usize) -> (String, i32) {
        (moved(&self.new[at].path, self.target, self.source), self.versions[at])
    }

    /// Returns the sources of all new nodes, parents first.
    fn old(&self) -> impl DoubleEndedIterator<Item = (String, i32)> {
        (0..self.new.len()).map(|at| self.source_of(at))
    }

    async fn fits_one_transaction(&self, writer: &Writer) -> Result<bool, Fault> {
        if self.new.len() > ATOMIC_NODES_MAX {
            return Ok(false);
        }
        let len = writer.transaction_len(&self.new, self.old().map(|(path, _)| path));
        Ok(len <= ATOMIC_BYTES_MAX && writer.accepts(len).await?)
    }

    /// Has the server validate the copy or move without applying it. A version check that always fails is
    /// appended to the transaction, so it cannot commit.
    async fn dry_run(&self, client: &Client, target: &str, moving: bool) -> Result<(), Fault> {
        let mut transaction = client.transaction();
        let mut before = 0;
        // With --parents, missing ancestors are created first.
        let ends = target.char_indices().skip(1).filter(|(_, c)| *c == '/').map(|(at, _)| at);
        for parent in ends.map(|at| &target[..at]) {
            if client.exists(parent).await.map_err(|error| fault_of(&error, Some(parent)))?.is_none() {
                transaction = transaction.create(parent, "");
                before += 1;
            }
        }
        let all = before + 2 * self.new.len();
        match self.add_to(transaction, moving).check("/", IMPOSSIBLE_VERSION).commit().await {
            Err(Error::Multi(refused)) if refused.index == all => Ok(()),
            Err(error) => Err(fault_of(&error, path_of(&error))),
            Ok(_) => Ok(()),
        }
    }

    /// Adds the operations of the copy or move to `transaction`, with version checks so that it fails if a
    /// source node changed after it was read.
    fn add_to(&self, transaction: Transaction, moving: bool) -> Transaction {
        let created = self.new.iter().fold(transaction, |transaction, node| node.create_in(transaction));
        if moving {
            self.old().rev().fold(created, |transaction, (path, version)| transaction.delete(path, version))
        } else {
            self.old().fold(created, |transaction, (path, version)| transaction.check(path, version))
        }
    }

    async fn commit_atomically(&self, client: &Client, moving: bool) -> Result<(), Fault> {
        self.add_to(client.transaction(), moving).commit().await.map_err(|error| {
            let fault = fault_of(&error, path_of(&error));
            match error.keeper() {
                Some(KeeperError::BadVersion | KeeperError::NotEmpty | KeeperError::NoNode) => {
                    fault.hint("the subtree was modified concurrently; nothing was done")
                }
                _ => fault.hint("nothing was done"),
            }
        })?;
        Ok(())
    }
}

fn check_paths(source: &str, target: &str, moving: bool) -> Result<(), Fault> {
    let is_below = |path: &str, above: &str| {
        above == "/" || path.strip_prefix(above).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    if source == "/" && moving {
        return Err(Fault::misuse("The root cannot be moved").at(1));
    }
    // Copying a subtree into itself would include the copy.
    if is_below(target, source) {
        return Err(Fault::misuse(format!("{target} is inside {source}")).at(2));
    }
    Ok(())
}

/// Checks that the destination znode does not exist yet. Unless `parents` is set, also checks that the
/// destination's parent exists.
async fn check_target(client: &Client, target: &str, parents: bool) -> Result<(), Fault> {
    let exists = |path: String| async move {
        let there = client.exists(&path).await;
        there.map_err(|error| fault_of(&error, Some(&path)))
    };
    if exists(target.to_owned()).await?.is_some() {
        return Err(Fault::keeper(KeeperError::NodeExists, Some(target)).at(2));
    }
    let parent = target.rsplit_once('/').map_or("", |(parent, _)| parent);
    if !parents && !parent.is_empty() && exists(parent.to_owned()).await?.is_none() {
        return Err(Fault::keeper(KeeperError::NoNode, Some(parent)).at(2).hint("--parents creates it"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subtree_cannot_be_copied_into_itself() {
        for (source, target, moving, allowed) in [
            ("/a", "/b", true, true),
            ("/a", "/ab", true, true),
            ("/a", "/a", false, false),
            ("/a", "/a/b", false, false),
            ("/a/b", "/a", false, true),
            ("/", "/a", false, false),
            ("/", "/a", true, false),
        ] {
            assert_eq!(check_paths(source, target, moving).is_ok(), allowed, "{source} {target}");
        }
    }
}
