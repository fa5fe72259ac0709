//! `zabra completions`: what makes a command line complete zabra's words.

use clap::{Arg, Command, CommandFactory as _};
use clap_complete::Shell;

use crate::cli::Cli;
use crate::exit::Failure;
use crate::shell::commands::all;
use crate::shell::parse::{DRY_RUN, JSON};
use crate::stdio::print;

/// Prints the script for a command line's program.
pub(crate) fn run(shell: Shell) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut described(), "zabra", &mut script);
    print(String::from_utf8_lossy(&script).trim_end())
}

/// The command line with the shell's own commands, which the shell otherwise reads by itself.
pub(crate) fn described() -> Command {
    let commands = all().into_iter().map(|command| {
        let dry_run = command.grammar.destructive.then_some(&DRY_RUN);
        let options = command.grammar.options.iter().chain([&JSON]).chain(dry_run).map(|option| {
            let arg = Arg::new(option.name).help(option.help).num_args(usize::from(option.value.is_some()));
            match option.name.chars().next() {
                Some(letter) if option.name.len() == 1 => arg.short(letter),
                _ => arg.long(option.name),
            }
        });
        Command::new(command.name).about(command.about).args(options).disable_help_flag(true)
    });
    let shell = Command::new("shell")
        .about("Talk to a server")
        .arg(Arg::new("server").short('s').long("server").value_name("SERVER").help("The servers, host:port"))
        .arg(Arg::new("json").long("json").num_args(0).help("Answers as JSON"))
        .subcommands(commands)
        .disable_help_subcommand(true);
    let rest = Cli::command();
    let others =
        rest.get_subcommands().filter(|command| command.get_name() != "shell" && !command.is_hide_set());
    Command::new("zabra").version(env!("CARGO_PKG_VERSION")).subcommands(others.cloned()).subcommand(shell)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shells_commands_are_completed_too() {
        // Also sees that no two options of a command are the same.
        described().debug_assert();
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut described(), "zabra", &mut script);
            let script = String::from_utf8(script).unwrap();
            assert!(script.contains("deleteall") && script.contains("ensemble"), "{shell}");
            assert!(!script.contains("zkcli"), "{shell}");
        }
    }
}
