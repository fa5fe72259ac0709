//! `locks`: shows lock holders and waiters. Understands the znode layouts of Curator, kazoo and ZooKeeper's
//! lock recipe, which `zabra-recipes` also uses.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::{Value, json};
use zabra_admin_api::queues::{Claim, ClaimKind, holders, kind_of};
use zabra_cli::java_time;
use zabra_cli::table::padded;
use zabra_system::Clock;
use zabra_types::Stat;

use super::show;
use super::subtree::{ReadOptions, Subtree, SubtreeItem};
use crate::commands::{Argument, Call, Command, CommandFuture, Origin, SessionUse};
use crate::fault::Fault;
use crate::parse::{Grammar, Opt};
use crate::session::fault_of;
use crate::{Shell, format, path};

/// The `locks` command.
pub(super) const COMMANDS: &[Command] = &[Command {
    name: "locks",
    usage: "[--held] [path]",
    about: "Show the locks, leases and leader elections under a path, with their holders and waiters",
    grammar: Grammar { options: &[Opt::long("held", "Show only holders, not waiters")], ..Grammar::NONE },
    arguments: &[Argument::Path],
    arguments_min: 0,
    origin: Origin::Zabra,
    session: SessionUse::Needed,
    run: locks,
}];

/// The maximum length of the data preview, in characters.
const PREVIEW: usize = 40;

fn locks<'a>(shell: &'a mut Shell, call: &'a Call) -> CommandFuture<'a> {
    Box::pin(async move {
        let root = call.optional(1).unwrap_or("/");
        path::check(root)?;
        let client = shell.client()?;
        let mut subtree = Subtree::new(client.clone(), root, ReadOptions::default());
        let mut found: BTreeMap<String, Vec<Contender>> = BTreeMap::new();
        while let Some(step) = subtree.next().await? {
            let SubtreeItem::Node(node) = step else { continue };
            let Some((parent, name)) = node.path.rsplit_once('/') else { continue };
            // Lock holders and waiters are always ephemeral. Ignore persistent nodes that merely have a
            // similar name.
            if let (Some(claim), true) = (Claim::of(name), node.stat.ephemeral_owner != 0) {
                let parent = if parent.is_empty() { "/" } else { parent };
                let contender = Contender { claim, path: node.path.clone(), stat: node.stat, data: None };
                found.entry(parent.to_owned()).or_default().push(contender);
            }
        }
        if found.is_empty() {
            call.out.note(format!("no locks with holders or waiters found under {root}"));
        }
        for (path, mut contenders) in found {
            contenders
                .sort_by(|a, b| (&a.claim.sequence, a.stat.czxid).cmp(&(&b.claim.sequence, b.stat.czxid)));
            let kinds: Vec<_> = contenders.iter().map(|contender| contender.claim.kind).collect();
            let mut line = Vec::new();
            for (mut contender, holds) in contenders.into_iter().zip(holders(&kinds)) {
                if call.has("held") && !holds {
                    continue;
                }
                contender.data = match client.get(&contender.path).await {
                    Ok((data, _)) => Some(data),
                    // The node was deleted, or we lack read permission.
                    Err(error) if error.keeper().is_some() => None,
                    Err(error) => return Err(fault_of(&error, Some(&contender.path))),
                };
                line.push((contender, holds));
            }
            print(call, &path, &line)?;
        }
        call.note_skipped(subtree.refused());
        Ok(())
    })
}

/// A client that holds a lock or is waiting to acquire it.
#[derive(Debug)]
struct Contender {
    claim: Claim,
    path: String,
    stat: Stat,
    data: Option<Bytes>,
}

fn print(call: &Call, path: &str, line: &[(Contender, bool)]) -> Result<(), Fault> {
    let Some((first, _)) = line.first() else { return Ok(()) };
    let kinds: Vec<_> = line.iter().map(|(contender, _)| contender.claim.kind).collect();
    let kind = kind_of(&kinds).unwrap_or(first.claim.kind);
    if call.out.is_json() {
        let contenders: Vec<Value> =
            line.iter().map(|(contender, holds)| json_of(contender, *holds)).collect();
        return call.out.json(&json!({
            "path": path,
            "kind": kind.recipe_name(),
            "layout": first.claim.layout,
            "contenders": contenders,
        }));
    }
    let about = format!("  ({}, {})", kind.recipe_name(), first.claim.layout);
    call.out.styled(call.out.line().name(path).dim(&about))?;
    let rows: Vec<_> = line.iter().map(|(contender, holds)| Row::of(contender, *holds)).collect();
    let cells: Vec<_> = rows
        .iter()
        .map(|row| {
            [
                row.role.to_owned(),
                row.session.clone(),
                format!("in line since {}", row.since),
                row.data.clone(),
            ]
        })
        .collect();
    let role_width = rows.iter().map(|row| row.role.len()).max().unwrap_or(0);
    let has_data = rows.iter().any(|row| !row.data.is_empty());
    for (row, text) in rows.iter().zip(padded(&cells, 2)) {
        let (role, facts) = text.split_at(role_width);
        // If no row has data, remove the padding for the empty data column.
        let facts = if has_data { facts } else { facts.trim_suffix("  ") };
        let line = call.out.line().plain("  ");
        let line = if row.holds { line.green(role) } else { line.yellow(role) };
        call.out.styled(line.plain(facts).dim(&row.node))?;
    }
    Ok(())
}

/// A lock holder or waiter, formatted for display.
#[derive(Debug)]
struct Row {
    holds: bool,
    role: &'static str,
    session: String,
    since: String,
    data: String,
    node: String,
}

impl Row {
    fn of(contender: &Contender, holds: bool) -> Self {
        let role = match (holds, contender.claim.kind) {
            (true, ClaimKind::Read) => "reads",
            (true, ClaimKind::Leader) => "leads",
            (true, _) => "holds",
            (false, ClaimKind::Read) => "waits to read",
            (false, _) => "waits",
        };
        let since = contender.stat.ctime;
        let data = contender.data.as_deref().filter(|data| !data.is_empty());
        Self {
            holds,
            role,
            session: show::session(contender.stat.ephemeral_owner),
            since: format!(
                "{} ({})",
                java_time::sortable(since),
                show::duration_text(Clock::wall().millis().saturating_sub(since))
            ),
            data: data.map_or_default(|data| show::preview(data, PREVIEW)),
            node: contender.path.rsplit('/').next().unwrap_or_default().to_owned(),
        }
    }
}

fn json_of(contender: &Contender, holds: bool) -> Value {
    let mut value = json!({
        "node": contender.path,
        "holds": holds,
        "session": show::session(contender.stat.ephemeral_owner),
        "since": java_time::iso(contender.stat.ctime),
        "fence": format!("{:#x}", contender.stat.czxid),
    });
    if let (ClaimKind::Read | ClaimKind::Write, Value::Object(fields)) = (contender.claim.kind, &mut value) {
        fields.insert(
            "mode".to_owned(),
            if contender.claim.kind == ClaimKind::Read { "read" } else { "write" }.into(),
        );
    }
    format::put_data(&mut value, contender.data.as_deref());
    value
}
