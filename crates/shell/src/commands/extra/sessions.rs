//! `sessions`: lists connected sessions and their ephemeral nodes.

use std::collections::BTreeMap;

use serde_json::json;
use zabra_cli::target::hosts;
use zabra_probe as probe;

use super::show;
use super::subtree::{ReadOptions, Subtree, SubtreeItem};
use crate::Shell;
use crate::commands::{Argument, Call, Command, CommandFuture, Origin, SessionUse};
use crate::fault::Fault;
use crate::parse::{Grammar, Opt};

/// The `sessions` command.
pub(super) const COMMANDS: &[Command] = &[Command {
    name: "sessions",
    usage: "[--all] [session]",
    about: "Show the sessions and their ephemeral nodes",
    grammar: Grammar {
        options: &[Opt::long("all", "List all nodes of each session, not only the first 10")],
        ..Grammar::NONE
    },
    arguments: &[Argument::Free],
    arguments_min: 0,
    origin: Origin::Zabra,
    session: SessionUse::Needed,
    run: sessions,
}];

/// The default number of nodes shown per session.
const NODES_MAX: usize = 10;

/// The information collected about a session.
#[derive(Debug, Default, PartialEq, Eq)]
struct SessionInfo {
    client: Option<String>,
    server: Option<String>,
    timeout_ms: Option<u64>,
    ephemerals: Vec<String>,
}

fn sessions<'a>(shell: &'a mut Shell, call: &'a Call) -> CommandFuture<'a> {
    Box::pin(async move {
        let client = shell.client()?;
        let mut known: BTreeMap<i64, SessionInfo> = BTreeMap::new();
        let mut subtree = Subtree::new(client.clone(), "/", ReadOptions::default());
        while let Some(step) = subtree.next().await? {
            let SubtreeItem::Node(node) = step else { continue };
            if node.stat.ephemeral_owner != 0 {
                known.entry(node.stat.ephemeral_owner).or_default().ephemerals.push(node.path);
            }
        }
        let dial = shell.dial();
        let mut silent = Vec::new();
        for server in hosts(shell.server()) {
            match probe::send_four_letter_word(&*dial, &server, "cons").await {
                Ok(answer) if answer.contains("not executed") => {
                    silent.push(format!("{server} does not allow cons: add this four-letter word to its 4lw.commands.whitelist"));
                }
                Ok(answer) => add_connections(&mut known, &server, &answer),
                Err(error) => silent.push(format!("{server}: {error}")),
            }
        }
        let own = client.session_id().raw();
        known.entry(own).or_default();
        if let Some(wanted) = call.optional(1) {
            let wanted = wanted.trim_start_matches("0x").to_lowercase();
            known.retain(|session, _| format!("{session:x}") == wanted);
            if known.is_empty() {
                return Err(Fault::new(format!("No information about session 0x{wanted}")).at(1));
            }
        }
        for (session, known) in &known {
            print(call, *session, known, *session == own)?;
        }
        for line in &silent {
            call.out.note(format!(
                "({line}; this list omits that server's sessions that have no ephemeral nodes)"
            ));
        }
        call.note_skipped(subtree.refused());
        Ok(())
    })
}

fn print(call: &Call, session: i64, known: &SessionInfo, own: bool) -> Result<(), Fault> {
    if call.out.is_json() {
        return call.out.json(&json!({
            "session": show::session(session),
            "client": known.client,
            "server": known.server,
            "timeoutMs": known.timeout_ms,
            "own": own,
            "ephemerals": known.ephemerals,
        }));
    }
    let mut details = Vec::new();
    details.extend(known.client.clone());
    details.extend(known.server.as_ref().map(|server| format!("at {server}")));
    details.extend(known.timeout_ms.map(|timeout| format!("timeout {timeout} ms")));
    details.extend(own.then(|| "this shell".to_owned()));
    let details = if details.is_empty() { String::new() } else { format!("  ({})", details.join(", ")) };
    call.out.styled(call.out.line().name(&show::session(session)).dim(&details))?;
    let shown = if call.has("all") { usize::MAX } else { NODES_MAX };
    for path in known.ephemerals.iter().take(shown) {
        call.out.text(format!("  {path}"))?;
    }
    match known.ephemerals.len().saturating_sub(shown) {
        0 => Ok(()),
        more => call.out.styled(call.out.line().dim(&format!("  … {more} more"))),
    }
}

/// Parses the output of `cons`, whose lines look like
/// ` /127.0.0.1:5[1](queued=0,recved=1,sent=1,sid=0x1,lop=PING,est=1,to=30000,…)`.
fn add_connections(known: &mut BTreeMap<i64, SessionInfo>, server: &str, answer: &str) {
    for line in answer.lines() {
        let Some((address, fields)) = line.trim().trim_start_matches('/').split_once('[') else { continue };
        let value = |key: &str| {
            let fields = fields.split_once('(').map_or(fields, |(_, fields)| fields).trim_end_matches(')');
            fields.split(',').find_map(|field| field.strip_prefix(key)?.strip_prefix('='))
        };
        let session = value("sid").and_then(|sid| u64::from_str_radix(sid.trim_start_matches("0x"), 16).ok());
        // Skip connections without a session, such as the one that sent this `cons`.
        let Some(session) = session.filter(|session| *session != 0) else { continue };
        let entry = known.entry(session.cast_signed()).or_default();
        entry.client = Some(address.to_owned());
        entry.server = Some(server.to_owned());
        entry.timeout_ms = value("to").and_then(|timeout| timeout.parse().ok());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_of_the_cons_four_letter_word_is_parsed() {
        let answer = " /127.0.0.1:41318[1](queued=0,recved=3,sent=3,sid=0x100003d0d970000,lop=PING,est=1795,to=30000,lcxid=0x1)\n \
                      /0:0:0:0:0:0:0:1:5[0](queued=0,recved=1,sent=0)\n\n";
        let mut known = BTreeMap::new();
        add_connections(&mut known, "a:1", answer);
        let expected = SessionInfo {
            client: Some("127.0.0.1:41318".to_owned()),
            server: Some("a:1".to_owned()),
            timeout_ms: Some(30_000),
            ephemerals: Vec::new(),
        };
        assert_eq!(known.into_iter().collect::<Vec<_>>(), [(0x0100_003d_0d97_0000, expected)]);
    }
}
