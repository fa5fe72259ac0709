//! Tab completion and highlighting for the line editor: commands, options, and paths from the live tree.

use std::time::Duration;

use nu_ansi_term::{Color, Style};
use reedline::{Completer, CompletionResult, Highlighter, Span, StyledText, Suggestion};
use tokio::runtime::Handle;
use zabra_cli::escape::is_terminal_control;

use super::super::commands::{Argument, Command, all, find};
use super::super::parse::{DRY_RUN, JSON};
use super::super::path::child;
use super::super::session::SessionHandle;
use super::super::words::{UnclosedQuote, quoted, split};

/// Timeout for fetching child names to complete.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(2);

/// The line editor's tab completer.
pub(super) struct Completions {
    runtime: Handle,
    link: SessionHandle,
}

/// The word at the cursor and the kind of completion that it needs.
#[derive(Debug, PartialEq, Eq)]
struct CursorWord {
    /// The text typed so far.
    text: String,
    start: usize,
    wanted: CompletionKind,
}

#[derive(Debug, PartialEq, Eq)]
enum CompletionKind {
    Command,
    Option(&'static str),
    Path,
    Word(&'static [&'static str]),
    Nothing,
}

impl Completions {
    pub(super) fn new(runtime: Handle, link: SessionHandle) -> Self {
        Self { runtime, link }
    }

    /// Returns the znode paths that start with `text`.
    fn paths(&self, text: &str) -> Vec<String> {
        let Some(slash) = text.rfind('/') else { return Vec::new() };
        let (parent, prefix) = (if slash == 0 { "/" } else { &text[..slash] }, &text[slash + 1..]);
        let Some(client) = self.link.client_now() else { return Vec::new() };
        let names = self
            .runtime
            .block_on(async { tokio::time::timeout(COMPLETION_TIMEOUT, client.children(parent)).await });
        // Ignore timeouts and missing paths silently.
        let Ok(Ok(names)) = names else { return Vec::new() };
        // The editor does not escape suggestions, so drop names with control characters.
        let names = names.iter().filter(|name| !name.contains(is_terminal_control));
        names.filter(|name| name.starts_with(prefix)).map(|name| child(parent, name)).collect()
    }
}

impl Completer for Completions {
    fn complete(&mut self, line: &str, position: usize) -> CompletionResult {
        let Some(before) = line.get(..position) else { return CompletionResult::fresh(Vec::new()) };
        let place = cursor_word(before);
        let span = Span::new(place.start, position);
        let suggestion = |value: String, about: Option<&str>, append_whitespace| Suggestion {
            value,
            description: about.map(str::to_owned),
            span,
            append_whitespace,
            ..Suggestion::default()
        };
        CompletionResult::fresh(match place.wanted {
            CompletionKind::Command => all()
                .into_iter()
                .filter(|command| command.name.starts_with(&place.text))
                .map(|command| suggestion(command.name.to_owned(), Some(command.about), true))
                .collect(),
            CompletionKind::Option(command) => options(command)
                .filter(|(typed, _)| typed.starts_with(&place.text))
                .map(|(typed, help)| suggestion(typed, Some(help), true))
                .collect(),
            CompletionKind::Word(words) => words
                .iter()
                .filter(|word| word.starts_with(&place.text))
                .map(|word| suggestion((*word).to_owned(), None, true))
                .collect(),
            CompletionKind::Path => self
                .paths(&place.text)
                .into_iter()
                .map(|path| suggestion(quoted(&path), None, false))
                .collect(),
            CompletionKind::Nothing => Vec::new(),
        })
    }
}

fn options(command: &str) -> impl Iterator<Item = (String, &'static str)> {
    let command = find(command);
    let own = command.map_or_default(|command| command.grammar.options);
    let dry_run = command.is_some_and(|command| command.grammar.destructive).then_some(&DRY_RUN);
    own.iter().chain([&JSON]).chain(dry_run).map(|option| (option.typed(), option.help))
}

/// Finds the word that the user is typing, and determines whether to complete it as a command, option, path
/// or keyword. `before` is the text to the left of the cursor.
fn cursor_word(before: &str) -> CursorWord {
    let (words, text, start) = match split(before) {
        Ok(mut words) => match words.last().filter(|word| word.span.end == before.len()) {
            Some(_) => {
                let last = words.pop();
                let (text, start) = last.map_or_default(|word| (word.text, word.span.start));
                (words, text, start)
            }
            None => (words, String::new(), before.len()),
        },
        Err(UnclosedQuote(at)) => {
            // This is the first unclosed quote, so the text before it splits cleanly.
            let words = split(&before[..at]).unwrap_or_default();
            (words, before[at + 1..].to_owned(), at)
        }
    };
    let wanted = match words.first().map(|word| find(&word.text)) {
        None => CompletionKind::Command,
        Some(None) => CompletionKind::Path,
        Some(Some(command)) if text.starts_with('-') => CompletionKind::Option(command.name),
        Some(Some(command)) => {
            argument(command, words.iter().skip(1).map(|word| word.text.as_str()).collect())
        }
    };
    let wanted = match wanted {
        // As in zkCli, any word that starts with a slash is completed as a path.
        CompletionKind::Nothing if text.starts_with('/') => CompletionKind::Path,
        wanted => wanted,
    };
    CursorWord { text, start, wanted }
}

/// Returns the kind of completion for the next word of `command`, given the `words` already typed after its
/// name.
fn argument(command: &'static Command, words: Vec<&str>) -> CompletionKind {
    let mut arguments = 0;
    let mut value_due = false;
    for word in words {
        let option = word.strip_prefix('-').map(|name| name.trim_start_matches('-'));
        let option =
            option.and_then(|name| command.grammar.options.iter().find(|option| option.name == name));
        if value_due {
            value_due = false;
        } else if let Some(option) = option {
            value_due = option.value.is_some();
        } else if !word.starts_with('-') {
            arguments += 1;
        }
    }
    if value_due {
        return CompletionKind::Nothing;
    }
    match command.arguments.get(arguments) {
        Some(Argument::Path) => CompletionKind::Path,
        Some(Argument::Word(words)) => CompletionKind::Word(words),
        Some(Argument::Command) => CompletionKind::Command,
        Some(Argument::Free | Argument::Data | Argument::Acl) | None => CompletionKind::Nothing,
    }
}

/// Syntax highlighting for the input line: unknown commands are red and options are cyan.
pub(super) struct Colours;

impl Highlighter for Colours {
    fn highlight(&self, line: &str, cursor: usize) -> StyledText {
        let mut styled = StyledText::new();
        let mut end = 0;
        for (index, word) in split(line).unwrap_or_default().into_iter().enumerate() {
            styled.push((Style::new(), line[end..word.span.start].to_owned()));
            // Do not flag a command name while it is still being typed.
            let typing = cursor <= word.span.end;
            let style = if index == 0 && find(&word.text).is_none() && !typing {
                Style::new().fg(Color::Red)
            } else if index == 0 {
                Style::new().bold()
            } else if word.text.starts_with('-') {
                Style::new().fg(Color::Cyan)
            } else {
                Style::new()
            };
            styled.push((style, line[word.span.clone()].to_owned()));
            end = word.span.end;
        }
        styled.push((Style::new(), line[end..].to_owned()));
        styled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tab_completion_depends_on_the_word_at_the_cursor() {
        for (before, text, start, wanted) in [
            ("", "", 0, CompletionKind::Command),
            ("l", "l", 0, CompletionKind::Command),
            ("ls ", "", 3, CompletionKind::Path),
            ("ls /a", "/a", 3, CompletionKind::Path),
            ("ls -", "-", 3, CompletionKind::Option("ls")),
            ("ls -R /a", "/a", 6, CompletionKind::Path),
            ("get \"/with sp", "/with sp", 4, CompletionKind::Path),
            ("create /a ", "", 10, CompletionKind::Nothing),
            ("create -t ", "", 10, CompletionKind::Nothing),
            ("create -t 5 /a", "/a", 12, CompletionKind::Path),
            ("create /a /b", "/b", 10, CompletionKind::Path),
            ("printwatches o", "o", 13, CompletionKind::Word(&["on", "off"])),
            ("help g", "g", 5, CompletionKind::Command),
            ("nonsense /a", "/a", 9, CompletionKind::Path),
        ] {
            assert_eq!(cursor_word(before), CursorWord { text: text.to_owned(), start, wanted }, "{before}");
        }
    }

    #[test]
    fn tab_completion_suggests_the_options_of_a_command() {
        let offered: Vec<_> = options("delete").map(|(typed, _)| typed).collect();
        assert_eq!(offered, ["-v", "--json", "--dry-run"]);
    }
}
