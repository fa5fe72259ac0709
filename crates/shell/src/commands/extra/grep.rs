//! `grep`: searches the data of nodes.

use regex::bytes::{Regex, RegexBuilder};
use serde_json::{Value, json};

use super::find::bad_pattern;
use super::subtree::{Node, ReadOptions, Subtree, SubtreeItem};
use crate::commands::{Argument, Call, Command, CommandFuture, Origin, SessionUse};
use crate::fault::Fault;
use crate::parse::{Grammar, Opt};
use crate::styled::Styled;
use crate::{Shell, path};

/// The `grep` command.
pub(super) const COMMANDS: &[Command] = &[Command {
    name: "grep",
    usage: "[-i] [-l] [-n] [--names] [--depth N] [--limit N] regex [path]",
    about: "Search node data for lines that match a regular expression",
    grammar: Grammar {
        options: &[
            Opt::flag("i", "Ignore case"),
            Opt::flag("l", "Print only the paths of matching nodes"),
            Opt::flag("n", "Print line numbers"),
            Opt::long("names", "Also search node names"),
            Opt::long_valued("depth", "N", "At most N levels below the path"),
            Opt::long_valued("limit", "N", "Stop after N nodes"),
        ],
        ..Grammar::NONE
    },
    arguments: &[Argument::Free, Argument::Path],
    arguments_min: 1,
    origin: Origin::Zabra,
    session: SessionUse::Needed,
    run: grep,
}];

fn grep<'a>(shell: &'a mut Shell, call: &'a Call) -> CommandFuture<'a> {
    Box::pin(async move {
        let pattern =
            RegexBuilder::new(call.argument(1)).case_insensitive(call.has("i")).multi_line(true).build();
        let pattern = pattern.map_err(|error| bad_pattern(&error).at(1))?;
        let root = call.optional(2).unwrap_or("/");
        path::check(root)?;
        let limit = call.count("limit")?.unwrap_or(usize::MAX);
        let want = ReadOptions { data: true, depth_max: call.count("depth")?, ..ReadOptions::default() };
        let mut subtree = Subtree::new(shell.client()?, root, want);
        let mut found = 0;
        while let Some(step) = subtree.next().await? {
            let SubtreeItem::Node(node) = step else { continue };
            let matches = Matches::of(&pattern, &node, call.has("names"));
            if matches.is_empty() {
                continue;
            }
            if found == limit {
                call.out.note(format!("(stopped after {limit})"));
                break;
            }
            found += 1;
            matches.print(call, &pattern, &node)?;
        }
        call.note_skipped(subtree.refused());
        // Like Unix grep, fail if nothing matched.
        if found == 0 { Err(Fault::new("")) } else { Ok(()) }
    })
}

/// The parts of one node's name and data that match the `grep` pattern.
#[derive(Debug, PartialEq, Eq)]
struct Matches {
    name: bool,
    /// The matching lines and their 1-based numbers.
    lines: Vec<(usize, String)>,
    /// Whether the data is binary and contains a match.
    binary: bool,
}

impl Matches {
    fn of(pattern: &Regex, node: &Node, names: bool) -> Self {
        let name = names && pattern.is_match(node.path.rsplit('/').next().unwrap_or_default().as_bytes());
        let (lines, binary) = in_data(pattern, node.data.as_deref().unwrap_or_default());
        Self { name, lines, binary }
    }

    fn is_empty(&self) -> bool {
        !self.name && !self.binary && self.lines.is_empty()
    }

    fn print(&self, call: &Call, pattern: &Regex, node: &Node) -> Result<(), Fault> {
        let path = &node.path;
        if call.out.is_json() {
            let lines: Vec<Value> =
                self.lines.iter().map(|(number, line)| json!({ "number": number, "text": line })).collect();
            return call
                .out
                .json(&json!({ "path": path, "name": self.name, "lines": lines, "binary": self.binary }));
        }
        if call.has("l") || self.name {
            call.out.text(path)?;
        }
        if call.has("l") {
            return Ok(());
        }
        if self.binary {
            call.out.styled(call.out.line().plain(&format!("{path}: ")).dim("binary data matches"))?;
        }
        for (number, line) in &self.lines {
            let start = call.out.line().plain(&format!("{path}:"));
            let start = if call.has("n") { start.dim(&format!("{number}:")) } else { start };
            call.out.styled(highlight(pattern, line, start))?;
        }
        Ok(())
    }
}

/// Searches a znode's data for `pattern`. Returns the matching lines if the data is text, and a flag that is
/// true if the data is binary and matches.
fn in_data(pattern: &Regex, data: &[u8]) -> (Vec<(usize, String)>, bool) {
    match str::from_utf8(data) {
        _ if data.is_empty() => (Vec::new(), false),
        Ok(text) if !text.contains('\0') => {
            let lines = text.lines().enumerate().filter(|(_, line)| pattern.is_match(line.as_bytes()));
            (lines.map(|(at, line)| (at + 1, line.to_owned())).collect(), false)
        }
        _ => (Vec::new(), pattern.is_match(data)),
    }
}

/// Appends `line` to the styled text `start`, highlighting every match of `pattern`.
fn highlight(pattern: &Regex, line: &str, start: Styled) -> Styled {
    let mut out = start.clone();
    let mut end = 0;
    for found in pattern.find_iter(line.as_bytes()) {
        // With Unicode mode off, a match can split a character; print the line without highlighting then.
        let (Some(before), Some(inside)) = (line.get(end..found.start()), line.get(found.range())) else {
            return start.plain(line);
        };
        out = out.plain(before).matched(inside);
        end = found.end();
    }
    out.plain(line.get(end..).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grep_searches_text_line_by_line_and_searches_binary_data_as_a_whole() {
        let pattern = RegexBuilder::new("^h[ei]").multi_line(true).build().unwrap();
        let cases = [
            (&b""[..], &[][..], false),
            (b"hello", &[(1, "hello")], false),
            (b"oh\nhi\nhe", &[(2, "hi"), (3, "he")], false),
            (b"\xff\nhe", &[], true),
            (b"no\0he", &[], false),
        ];
        for (data, lines, binary) in cases {
            let lines: Vec<_> = lines.iter().map(|(number, line)| (*number, (*line).to_owned())).collect();
            assert_eq!(in_data(&pattern, data), (lines, binary), "{data:?}");
        }
    }

    #[test]
    fn grep_command_highlights_matching_text() {
        let marked = |pattern: &str, line: &str, colours: bool| {
            highlight(&Regex::new(pattern).unwrap(), line, Styled::new(true, colours))
        };
        let wanted = Styled::new(true, true).plain("a").matched("bb").plain("a ").matched("b");
        assert_eq!(marked("b+", "abba b", true), wanted);
        assert_eq!(marked("b+", "abba", false), Styled::new(true, false).plain("abba"));
        assert_eq!(marked("(?-u)\\xa4", "ä", true), Styled::new(true, true).plain("ä"));
    }
}
