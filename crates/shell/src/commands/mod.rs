//! Definitions of the shell commands: their names, arguments and implementations.

pub(crate) mod acl;
pub(crate) mod change;
mod config;
mod extra;
mod quota;
mod read;
mod session;
mod tree;
mod watch;

use std::future::Future;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};

use serde_json::Value;
use zabra_cli::suggest::closest_match;
use zabra_cli::table::padded;
use zabra_types::Acl;

use super::Shell;
use super::fault::Fault;
use super::format;
use super::mode::ShellMode;
use super::output::Out;
use super::parse::{Grammar, Opt, Parsed, parse};

/// The definition of a shell command.
#[derive(Debug)]
pub(crate) struct Command {
    /// The command name.
    pub(crate) name: &'static str,
    /// The argument synopsis in the usage list. For zkCli's commands it matches zkCli's text.
    pub(crate) usage: &'static str,
    /// A one-line description.
    pub(crate) about: &'static str,
    /// The command's options.
    pub(crate) grammar: Grammar,
    /// The kinds of positional arguments that the command accepts, in order.
    pub(crate) arguments: &'static [Argument],
    /// The minimum number of arguments that the command requires. If fewer are given, the shell prints the
    /// command's usage text.
    pub(crate) arguments_min: usize,
    /// Whether the command comes from zkCli or is a Zabra extension.
    pub(crate) origin: Origin,
    /// Whether the command requires a ZooKeeper session.
    pub(crate) session: SessionUse,
    /// The function that runs the command.
    pub(crate) run: CommandFn,
}

/// The kind of a positional argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Argument {
    /// A znode path.
    Path,
    /// A keyword that must be one of the listed words.
    Word(&'static [&'static str]),
    /// The name of a command.
    Command,
    /// Znode data.
    Data,
    /// An access control list.
    Acl,
    /// Arbitrary text.
    Free,
}

/// The source of a shell command: zkCli or a Zabra extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A zkCli command.
    ZkCli,
    /// A zkCli command whose usage text also lists its options.
    ZkCliWithOptions,
    /// A command that exists only in zkCli releases older or newer than the one this shell emulates.
    OtherZkCli,
    /// A Zabra extension.
    Zabra,
}

/// Whether a shell command requires a ZooKeeper session, and how the shell behaves if there is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionUse {
    /// The command needs a session. Without one, the shell prints `Not connected` instead of running the
    /// command.
    Needed,
    /// The command runs even without a session. In zkCli mode, the shell then prints `Not connected` if there
    /// is still no session when the command ends.
    Reported,
    /// The command does not use the session.
    Unused,
}

/// The future of a running command.
pub(crate) type CommandFuture<'a> = Pin<Box<dyn Future<Output = Result<(), Fault>> + Send + 'a>>;
/// A function that starts a command.
pub(crate) type CommandFn = for<'a> fn(&'a mut Shell, &'a Call) -> CommandFuture<'a>;

/// An invocation of a command.
#[derive(Debug)]
pub(crate) struct Call {
    /// The command being invoked.
    pub(crate) command: &'static Command,
    /// The parsed options and arguments.
    pub(crate) parsed: Parsed,
    /// The destination for the command's output.
    pub(crate) out: Out,
    /// The state that the command leaves behind if it fails or is interrupted now.
    partial_result: Mutex<Option<String>>,
}

impl Command {
    /// Returns the usage text that zkCli shows for an invalid invocation. For some commands it lists the
    /// options (`CommandUsageHelper`).
    pub(crate) fn usage_text(&self) -> String {
        let head = format!("{} {}", self.name, self.usage);
        if self.origin != Origin::ZkCliWithOptions {
            return head;
        }
        format!("{head}\n{}\n", options_text(self.grammar.options))
    }

    /// Returns whether this is a Zabra extension that no zkCli release has.
    pub(crate) fn is_extension(&self) -> bool {
        self.origin == Origin::Zabra
    }

    /// Parses an invocation into options and arguments. The first word is the command name.
    pub(crate) fn parse(&'static self, words: &[String], manner: ShellMode) -> Result<Parsed, Fault> {
        let strict = !manner.ignores_bad_arguments();
        let grammar = Grammar { anything: self.grammar.anything && !strict, ..self.grammar };
        let mut parsed = parse(&grammar, words).map_err(|fault| match self.is_extension() {
            true => fault.without_class(),
            false => fault,
        })?;
        if let Some(word) = parsed.word(2).filter(|_| LEGACY_WATCH.contains(&self.name)) {
            // Old scripts use `get path watch`. zkCli treats any third word as `-w`.
            let place = if strict { parsed.argument_position(2) } else { Some(2) };
            if let Some(place) = place.filter(|_| !strict || LEGACY_WATCH_WORDS.contains(&word)) {
                let mut words = words.to_vec();
                words[place] = "-w".to_owned();
                parsed = parse(&grammar, &words)?;
                parsed.legacy = true;
            }
        }
        if strict && parsed.words.len() > self.arguments.len() + 1 {
            return Err(self.extra_arguments_error(&parsed));
        }
        if parsed.words.len() <= self.arguments_min {
            let missing =
                match self.arguments.get(parsed.words.len().saturating_sub(1)).or(self.arguments.last()) {
                    Some(Argument::Path) => "a path".to_owned(),
                    Some(Argument::Word(words)) => format!("one of {}", words.join(", ")),
                    Some(Argument::Command) => "a command".to_owned(),
                    Some(Argument::Data) => "data".to_owned(),
                    Some(Argument::Acl) => "an access control list".to_owned(),
                    Some(Argument::Free) | None => "an argument".to_owned(),
                };
            return Err(Fault::new(self.usage_text())
                .at(words.len())
                .hint(format!("{missing} is missing here")));
        }
        Ok(parsed)
    }

    /// Builds the error for extra arguments.
    fn extra_arguments_error(&self, parsed: &Parsed) -> Fault {
        let first = self.arguments.len() + 1;
        let words: Vec<_> = parsed.words.iter().skip(first).map(|(_, word)| word.as_str()).collect();
        let noun = if words.len() == 1 { "argument" } else { "arguments" };
        let fault = Fault::new(format!("unexpected {noun} {}; nothing was done", words.join(" ")));
        let hint = if self.arguments.contains(&Argument::Data) {
            "put data that contains spaces in quotes".to_owned()
        } else {
            format!("usage: {} {}", self.name, self.usage).trim_end().to_owned()
        };
        Fault { place: parsed.argument_position(first).into(), ..fault }.hint(hint)
    }
}

/// The commands that accept the deprecated form `COMMAND path watch`, which is equivalent to `-w`.
const LEGACY_WATCH: [&str; 3] = ["get", "ls", "stat"];
/// The words that old scripts commonly append to a command to set a watch, as in `get /a true`. The modern
/// equivalent is `-w`.
const LEGACY_WATCH_WORDS: [&str; 3] = ["watch", "true", "1"];

impl Call {
    pub(crate) const fn new(command: &'static Command, parsed: Parsed, out: Out) -> Self {
        Self { command, parsed, out, partial_result: Mutex::new(None) }
    }

    /// Describes the state that the following writes leave behind if they do not finish.
    pub(crate) fn set_partial_result(&self, text: String) {
        *self.partial_result.lock().unwrap_or_else(PoisonError::into_inner) = Some(text);
    }

    /// Prints that description, after the command has failed or was interrupted.
    pub(crate) fn report_partial_result(&self) {
        if let Some(text) = self.partial_result.lock().unwrap_or_else(PoisonError::into_inner).take() {
            self.out.note(text);
        }
    }

    /// Returns whether an option was given.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.parsed.has(name)
    }

    /// Returns a required argument, counting from 1, or an empty string if it is missing.
    pub(crate) fn argument(&self, index: usize) -> &str {
        self.parsed.word(index).unwrap_or_default()
    }

    /// Returns an optional argument, counting from 1.
    pub(crate) fn optional(&self, index: usize) -> Option<&str> {
        self.parsed.word(index)
    }

    /// Returns the shell's mode.
    pub(crate) fn mode(&self) -> ShellMode {
        self.out.mode()
    }

    /// Parses an argument as an ACL. In zkCli mode, invalid entries only produce a warning.
    pub(crate) fn acl(&self, index: usize) -> Result<Vec<Acl>, Fault> {
        let mut wrong = Vec::new();
        let acl = format::parse_acl(self.argument(index), |line| wrong.push(line));
        match wrong.first() {
            Some(first) if !self.mode().ignores_bad_arguments() => {
                let fault = Fault::misuse(first.trim_start());
                let fault = Fault { place: self.parsed.argument_position(index).into(), ..fault };
                let hint = "expected an ACL such as world:anyone:cdrwa";
                Err(match self.command.arguments.contains(&Argument::Data) {
                    true => fault.hint(format!("{hint}; put data that contains spaces in quotes")),
                    false => fault.hint(hint),
                })
            }
            _ => {
                wrong.into_iter().for_each(|line| self.out.note(line));
                Ok(acl)
            }
        }
    }

    /// Reports a command failure for which zkCli would still exit successfully. In zkCli mode, prints the
    /// message and returns `Ok`. In native mode, returns the message as an error.
    pub(crate) fn failed(&self, text: impl Into<String>, json: &Value) -> Result<(), Fault> {
        let text = text.into();
        if self.mode().treats_some_failures_as_success() {
            self.out.note(text);
            return self.out.json(json);
        }
        self.out.json(json)?;
        Err(Fault::new(text))
    }

    /// Reports on standard error how many nodes were skipped for lack of permission, if any.
    pub(crate) fn note_skipped(&self, nodes: usize) {
        if nodes > 0 {
            let nodes = format::counted(nodes, "node");
            self.out.note(format!(
                "(skipped {nodes} that this session may not read, including any descendants; use addauth to log in)"
            ));
        }
    }

    /// Reports skipped nodes like [`Self::note_skipped`], and returns an error if there were any, as Unix
    /// `find` and `ls -R` do.
    pub(crate) fn fail_if_skipped(&self, nodes: usize) -> Result<(), Fault> {
        self.note_skipped(nodes);
        if nodes > 0 { Err(Fault::new("")) } else { Ok(()) }
    }

    /// Parses the value of a long option as a count.
    pub(crate) fn count(&self, name: &str) -> Result<Option<usize>, Fault> {
        let Some(value) = self.parsed.value(name) else { return Ok(None) };
        value
            .parse()
            .map(Some)
            .map_err(|_| self.bad_value(name, format!("--{name} must be a number, not {value}")))
    }

    /// Builds a usage error with the message `text`, and marks the value of option `name` as the offending
    /// word in the command line.
    pub(crate) fn bad_value(&self, name: &str, text: impl Into<String>) -> Fault {
        let fault = Fault::misuse(text);
        match self.parsed.value_position(name) {
            Some(place) => fault.at(place),
            None => fault,
        }
    }

    /// Parses an option's value as a number. `java_type` names the Java type in the error message.
    pub(crate) fn number<N: std::str::FromStr>(
        &self,
        name: &str,
        java_type: &str,
    ) -> Result<Option<N>, Fault> {
        let Some(value) = self.parsed.value(name) else { return Ok(None) };
        let article = if java_type.starts_with('i') { "an" } else { "a" };
        value.parse().map(Some).map_err(|_| {
            let fault = Fault::misuse(format!("-{name} argument must be {article} {java_type} value"));
            Fault { place: self.parsed.value_position(name).into(), ..fault }
        })
    }
}

/// Formats options like commons-cli's help: sorted case-insensitively, with three spaces before each
/// description.
pub(crate) fn options_text<'a>(options: impl IntoIterator<Item = &'a Opt>) -> String {
    let mut rows: Vec<_> = options
        .into_iter()
        .map(|option| {
            (
                option.name.to_lowercase(),
                format!("{}{}", option.typed(), if option.value.is_some() { " <arg>" } else { "" }),
                option.help,
            )
        })
        .collect();
    rows.sort();
    let rows: Vec<_> = rows.into_iter().map(|(_, typed, help)| [typed, help.to_owned()]).collect();
    let lines: Vec<_> = padded(&rows, 3).iter().map(|line| format!(" {}", line.trim_end())).collect();
    lines.join("\n")
}

/// Returns all commands, sorted by name as in the usage list.
pub(crate) fn all() -> Vec<&'static Command> {
    let groups: [&'static [Command]; 8] = [
        session::COMMANDS,
        read::COMMANDS,
        change::COMMANDS,
        tree::COMMANDS,
        acl::COMMANDS,
        config::COMMANDS,
        quota::COMMANDS,
        watch::COMMANDS,
    ];
    let mut all: Vec<_> = groups.into_iter().chain(extra::GROUPS).flatten().collect();
    all.sort_by_key(|command| command.name);
    all
}

/// Looks up a command by name.
pub(crate) fn find(name: &str) -> Option<&'static Command> {
    all().into_iter().find(|command| command.name == name)
}

/// Command names that users may know from other programs, each paired with the equivalent command to suggest
/// in this shell.
const FOREIGN_COMMANDS: [(&str, &str); 16] = [
    ("cat", "get"),
    ("cd", "ls"),
    ("chmod", "setAcl"),
    ("copy", "cp"),
    ("del", "delete or deleteall"),
    ("dir", "ls"),
    ("ll", "ls"),
    ("man", "help"),
    ("mkdir", "create"),
    ("move", "mv"),
    ("put", "set"),
    ("rename", "mv"),
    ("rm", "delete or deleteall"),
    ("rmdir", "delete"),
    ("touch", "create"),
    ("vi", "edit"),
];

/// Returns the command that the user probably meant by the unknown command `name`, if any.
pub(crate) fn suggest_command(name: &str) -> Option<&'static str> {
    if let Some((_, here)) = FOREIGN_COMMANDS.iter().find(|(elsewhere, _)| *elsewhere == name) {
        return Some(here);
    }
    let names: Vec<_> = all().iter().map(|command| command.name).collect();
    closest_match(name, &names)
}

/// Returns the shell command that a user means by `name`, if `name` is one or is known from other programs.
pub fn equivalent_command(name: &str) -> Option<&'static str> {
    let foreign = || FOREIGN_COMMANDS.iter().find(|(elsewhere, _)| *elsewhere == name)?.1.split(' ').next();
    find(name).map(|command| command.name).or_else(foreign)
}

/// Returns the command list that zkCli prints for an unknown command.
pub(crate) fn usage() -> String {
    let mut text = String::from("ZooKeeper -server host:port -client-configuration properties-file cmd args");
    for command in all() {
        if matches!(command.origin, Origin::ZkCli | Origin::ZkCliWithOptions) {
            text.push_str(&format!("\n\t{} {}", command.name, command.usage));
        }
    }
    text
}
