//! Command-line definitions.

#![allow(
    rustdoc::broken_intra_doc_links,
    rustdoc::invalid_html_tags,
    reason = "these doc comments are --help text, not Markdown"
)]

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::error::{ContextKind, ContextValue};
use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use zabra_cli::aliases::with_synonyms;
use zabra_shell::ShellArguments;
use zabra_tools::commands::archive::ArchiveCommand;
use zabra_tools::commands::ask::AskArguments;
use zabra_tools::commands::backup::BackupArguments;
use zabra_tools::commands::bench::BenchCommand;
use zabra_tools::commands::clients::{CloseSessionArguments, LimitCommand};
use zabra_tools::commands::connection_check::ConnectionCheckArguments;
use zabra_tools::commands::console::ConsoleArguments;
use zabra_tools::commands::data::DataCommand;
use zabra_tools::commands::digest::DigestArguments;
use zabra_tools::commands::ensemble::EnsembleCommand;
use zabra_tools::commands::history::HistoryArguments;
use zabra_tools::commands::migrate::MigrateCommand;
use zabra_tools::commands::namespace::NamespaceCommand;
use zabra_tools::commands::reload::ReloadArguments;
use zabra_tools::commands::restore::RestoreArguments;
use zabra_tools::commands::status::StatusArguments;
use zabra_tools::commands::top::TopArguments;

use crate::container::ContainerArguments;
use crate::script::ScriptCommand;
use crate::server::ServerArguments;

/// A drop-in replacement for Apache ZooKeeper, written in Rust.
#[derive(Debug, Parser)]
#[command(name = "zabra", about, long_about = None)]
#[command(version = env!("VERSION_WITH_COMMIT"), propagate_version = true)]
pub(crate) struct Cli {
    /// The subcommand to run.
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Cli {
    /// Parses the command line, also accepting zkCli's single-dash `-server` option.
    pub(crate) fn read() -> Self {
        let mut words: Vec<OsString> = std::env::args_os().collect();
        map_script_names(&mut words);
        if words.get(1).is_some_and(|command| command == "ask" || command == "status" || command == "bench") {
            words.iter_mut().filter(|word| *word == "-server").for_each(|word| *word = "--server".into());
        }
        Self::from_words(&words).unwrap_or_else(|error| error.exit())
    }

    fn from_words(words: &[OsString]) -> Result<Self, clap::Error> {
        let matches = with_synonyms(Self::command()).try_get_matches_from(words);
        Self::from_arg_matches(&matches.map_err(|error| point_to_shell(error, words))?)
    }
}

/// Replaces clap's suggestions if the unknown first word is a command of the shell, as in `zabra ls /`.
fn point_to_shell(mut error: clap::Error, words: &[OsString]) -> clap::Error {
    if let Some(ContextValue::String(name)) = error.get(ContextKind::InvalidSubcommand)
        && error.kind() == clap::error::ErrorKind::InvalidSubcommand
        && words.get(1).is_some_and(|first| first == name.as_str())
        && let Some(command) = zabra_shell::equivalent_command(name)
    {
        error.remove(ContextKind::SuggestedSubcommand);
        let tip = format!("'{command}' is a command of the shell; run 'zabra shell {command} ...'");
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// Maps script names such as `zkCli.sh` to subcommands. In the container image, the scripts are links to this
/// binary.
fn map_script_names(words: &mut Vec<OsString>) {
    let name_of =
        |word: Option<&OsString>| word.and_then(|program| Some(Path::new(program).file_name()?.to_owned()));
    // The official image's entrypoint, which executes its arguments.
    if name_of(words.first()).is_some_and(|name| name == "docker-entrypoint.sh") && words.len() > 1 {
        words.remove(0);
    }
    let Some(name) = name_of(words.first()) else { return };
    if name == "zkCli.sh" {
        words.insert(1, "zkcli".into());
    } else if name == "zkServer.sh" && words.get(1).is_none_or(|command| command != "version") {
        words.insert(1, "container".into());
    }
}

/// The `zabra` subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a server from a zoo.cfg file, or standalone on 127.0.0.1:2181 by default
    Server(ServerArguments),
    /// Act as zkServer.sh in the Zabra container image
    #[command(hide = true)]
    Container(ContainerArguments),
    /// Run client commands interactively, from the command line, or from standard input
    Shell(ShellArguments),
    /// Emulate zkCli exactly (used by bin/zkCli.sh)
    #[command(name = "zkcli", hide = true)]
    ZkCli(ShellArguments),
    /// Run a local ensemble, or change the membership of any running ensemble
    #[command(subcommand)]
    Ensemble(EnsembleCommand),
    /// Check, rehearse and verify a migration from ZooKeeper
    #[command(subcommand)]
    Migrate(MigrateCommand),
    /// Give a team a subtree that only its members can use, up to a size
    #[command(subcommand)]
    Namespace(NamespaceCommand),
    /// Slow down clients, or cap their connections, watches and ephemeral znodes
    #[command(subcommand)]
    Limit(LimitCommand),
    /// End a client's session, on whichever member it is connected to
    CloseSession(CloseSessionArguments),
    /// Write an exact backup of a server, an ensemble or a data directory to a file
    Backup(BackupArguments),
    /// Restore all data or one subtree from a backup, an archive or a server's logs
    Restore(RestoreArguments),
    /// Show who changed a znode, how and when
    History(HistoryArguments),
    /// Show the status of servers, like zkServer.sh status
    Status(StatusArguments),
    /// Apply a changed zoo.cfg to running servers, and list what needs a restart
    Reload(ReloadArguments),
    /// Print all keys of zoo.cfg with their defaults and meanings, as Markdown
    ConfigKeys,
    /// Show the servers, busiest clients and busiest paths of an ensemble, live
    Top(TopArguments),
    /// Print a one-time login link for the web console
    Console(ConsoleArguments),
    /// Send a four-letter word, such as ruok, srvr or mntr, to a server
    Ask(AskArguments),
    /// Diagnose a connection to a server step by step
    ConnectionCheck(ConnectionCheckArguments),
    /// Like connection-check, but always use TLS
    TlsCheck(ConnectionCheckArguments),
    /// Inspect, compare, truncate and purge snapshots and transaction logs
    #[command(subcommand)]
    Data(DataCommand),
    /// Inspect and verify a continuous archive, and create proofs and keys
    #[command(subcommand)]
    Archive(ArchiveCommand),
    /// Benchmark any server that speaks the ZooKeeper protocol
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Print a user's digest for ACLs and superDigest, like DigestAuthenticationProvider
    Digest(DigestArguments),
    /// Write the man pages to a directory (for packaging)
    #[command(hide = true)]
    ManPages {
        /// Output directory, which must exist
        dir: PathBuf,
    },
    /// Helper commands for the scripts in bin/
    #[command(subcommand, hide = true)]
    Script(ScriptCommand),
    /// Print the compatible Apache ZooKeeper version, like zkServer.sh version
    Version,
    /// Print a shell completion script
    Completions(CompletionsArguments),
}

/// Arguments of `zabra completions`.
#[derive(Args, Debug)]
#[command(after_help = "\
bash  zabra completions bash > ~/.local/share/bash-completion/completions/zabra
zsh   zabra completions zsh > DIR/_zabra, where DIR is a directory in $fpath
fish  zabra completions fish > ~/.config/fish/completions/zabra.fish")]
pub(crate) struct CompletionsArguments {
    /// Shell to generate completions for
    #[arg(value_name = "SHELL")]
    pub(crate) shell: clap_complete::Shell,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Command, String> {
        let words: Vec<_> = line.split(' ').map(OsString::from).collect();
        let cli = Cli::from_words(&words).inspect_err(|error| assert_eq!(error.exit_code(), 2));
        cli.map(|cli| cli.command).map_err(|error| error.to_string())
    }

    #[test]
    fn shell_command_without_the_word_shell_gets_a_hint() {
        for (line, hint) in
            [("zabra ls /", "'zabra shell ls ...'"), ("zabra rm /a", "'zabra shell delete ...'")]
        {
            let error = parse(line).unwrap_err();
            assert!(error.contains(hint) && !error.contains("close-session"), "{error}");
        }
        for line in ["zabra stauts", "zabra limit get"] {
            assert!(!parse(line).unwrap_err().contains("zabra shell"), "{line}");
        }
    }

    #[test]
    fn limit_accepts_synonyms_and_durations_with_units() {
        assert!(matches!(parse("zabra limit ls"), Ok(Command::Limit(LimitCommand::List(_)))));
        assert!(matches!(parse("zabra limit rm a"), Ok(Command::Limit(LimitCommand::Remove { .. }))));
        let set = parse("zabra limit set a rate=1 --seconds 10m");
        assert!(matches!(set, Ok(Command::Limit(LimitCommand::Set { seconds: 600, .. }))), "{set:?}");
    }
}
