//! `tree` draws a subtree, and `view` pretty-prints a node's data.

use serde_json::json;

use super::show;
use super::subtree::{ReadOptions, Subtree, SubtreeItem};
use super::view;
use crate::commands::{Argument, Call, Command, CommandFuture, Origin, SessionUse};
use crate::format::{self, counted};
use crate::parse::{Grammar, Opt};
use crate::{Shell, path};

/// The `tree` and `view` commands.
pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "tree",
        usage: "[--data] [--depth N] [--width N] [path]",
        about: "Show a node and everything below it as a tree",
        grammar: Grammar {
            options: &[
                Opt::long("data", "Show a preview of each node's data"),
                Opt::long_valued("depth", "N", "Show at most N levels"),
                Opt::long_valued("width", "N", "Show at most N children per node [default: 100]"),
            ],
            ..Grammar::NONE
        },
        arguments: &[Argument::Path],
        arguments_min: 0,
        origin: Origin::Zabra,
        session: SessionUse::Needed,
        run: tree,
    },
    Command {
        name: "view",
        usage: "[--as text|json|hex] path",
        about: "Pretty-print a node's data: JSON indented, other text unchanged, binary data in hex",
        grammar: Grammar { options: &[Opt::long_valued("as", "FORM", "text, json or hex")], ..Grammar::NONE },
        arguments: &[Argument::Path],
        arguments_min: 1,
        origin: Origin::Zabra,
        session: SessionUse::Needed,
        run: view::view,
    },
];

/// The default number of children that `tree` shows per znode. The limit keeps one znode with many children
/// from dominating the output.
const WIDTH: usize = 100;
/// The maximum length of the data preview, in characters.
const PREVIEW: usize = 40;

fn tree<'a>(shell: &'a mut Shell, call: &'a Call) -> CommandFuture<'a> {
    Box::pin(async move {
        let root = call.optional(1).unwrap_or("/");
        path::check(root)?;
        let want = ReadOptions {
            data: call.has("data"),
            depth_max: call.count("depth")?,
            children_max: Some(call.count("width")?.unwrap_or(WIDTH)),
            ..ReadOptions::default()
        };
        let client = shell.client()?;
        let mut subtree = Subtree::new(client.clone(), root, want);
        // For each ancestor level, whether its most recent node was the last of its siblings.
        let mut lasts: Vec<bool> = Vec::new();
        let (mut nodes, mut bytes, mut ephemerals, mut hidden) = (0_usize, 0_u64, 0_u64, false);
        while let Some(step) = subtree.next().await? {
            let node = match step {
                SubtreeItem::Node(node) => node,
                SubtreeItem::More { depth, count } => {
                    hidden = true;
                    let line = call.out.line().plain(&format!("{}└── ", indent(&lasts, depth)));
                    call.out.styled(line.dim(&format!("… {count} more")))?;
                    continue;
                }
            };
            nodes += 1;
            bytes += u64::try_from(node.stat.data_length).unwrap_or(0);
            ephemerals += u64::from(node.stat.ephemeral_owner != 0);
            if call.out.is_json() {
                let mut value = json!({ "path": node.path, "depth": node.depth, "stat": node.known_stat().map(format::stat_json) });
                if want.data {
                    format::put_data(&mut value, node.data.as_deref());
                }
                call.out.json(&value)?;
                continue;
            }
            let name = if node.depth == 0 { root } else { node.path.rsplit('/').next().unwrap_or_default() };
            let branch = match node.depth {
                0 => String::new(),
                depth => format!("{}{}", indent(&lasts, depth), if node.is_last { "└── " } else { "├── " }),
            };
            let line = call.out.line().plain(&branch);
            let mut line = if node.stat.num_children > 0 { line.name(name) } else { line.plain(name) };
            let mut details = show::details(&node.stat);
            if want.depth_max == Some(node.depth) && node.stat.num_children > 0 {
                hidden = true;
                let children = node.stat.num_children;
                details.push(if children == 1 {
                    "1 child".to_owned()
                } else {
                    format!("{children} children")
                });
            }
            if node.refused.is_some() {
                details.push("no read permission".to_owned());
            }
            if !details.is_empty() {
                line = line.dim(&format!("  ({})", details.join(", ")));
            }
            if let Some(data) = node.data.as_deref().filter(|data| !data.is_empty()) {
                line = line.plain(&format!("  {}", show::preview(data, PREVIEW)));
            }
            call.out.styled(line)?;
            lasts.truncate(node.depth);
            lasts.push(node.is_last);
        }
        // Servers before 3.6 do not support `getAllChildrenNumber`.
        let all = if hidden { client.all_children_number(root).await.ok() } else { None };
        let shown = match all.and_then(|below| usize::try_from(below).ok()) {
            Some(below) => format!("{nodes} of {} shown", counted(below + 1, "node")),
            None if hidden => format!("{} shown, not all", counted(nodes, "node")),
            None => counted(nodes, "node"),
        };
        let total = format!("{shown}, {} of data, {ephemerals} ephemeral", show::size(bytes));
        call.out.styled(call.out.line().dim(&total))?;
        call.note_skipped(subtree.refused());
        Ok(())
    })
}

/// Returns the prefix that indents a line of `tree` output to `depth`, with a vertical line for each ancestor
/// that has further siblings.
fn indent(lasts: &[bool], depth: usize) -> String {
    let above = lasts.get(1..depth).unwrap_or_default();
    above.iter().map(|last| if *last { "    " } else { "│   " }).collect()
}
