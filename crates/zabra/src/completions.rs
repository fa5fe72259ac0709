//! `zabra completions`: generates shell completion scripts.

use clap::{Command, CommandFactory as _};
use clap_complete::Shell;
use zabra_cli::exit::Failure;
use zabra_cli::stdio::print;

use crate::cli::Cli;

/// Prints the completion script for `shell`.
pub(crate) fn run(shell: Shell) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut full_command(), "zabra", &mut script);
    print(String::from_utf8_lossy(&script).trim_end())
}

/// Returns the command-line definition with the subcommands of `zabra shell` added. The shell parses those
/// itself, so they are missing from the derived clap definition.
pub(crate) fn full_command() -> Command {
    let shell = zabra_shell::clap_command();
    let rest = Cli::command();
    let others =
        rest.get_subcommands().filter(|command| command.get_name() != "shell" && !command.is_hide_set());
    Command::new("zabra").version(env!("CARGO_PKG_VERSION")).subcommands(others.cloned()).subcommand(shell)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tab_completion_scripts_include_the_commands_of_the_zabra_shell() {
        // Also checks that no command has duplicate options.
        full_command().debug_assert();
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut full_command(), "zabra", &mut script);
            let script = String::from_utf8(script).unwrap();
            assert!(script.contains("deleteall") && script.contains("ensemble"), "{shell}");
            assert!(!script.contains("zkcli"), "{shell}");
        }
    }
}
