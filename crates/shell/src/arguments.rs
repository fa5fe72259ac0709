//! Defines the arguments of the `zabra shell` subcommand.

use std::ffi::OsString;

use clap::{Arg, ArgAction, Args, Command};

use crate::command_line::HELP;
use crate::commands::all;
use crate::parse::{DRY_RUN, JSON};

/// Arguments of `zabra shell`. The shell parses them itself, because zkCli's options use a single dash.
#[derive(Args, Debug)]
#[command(disable_help_flag = true, override_help = HELP)]
pub struct ShellArguments {
    /// zkCli options, followed by a command
    #[arg(value_name = "WORD", trailing_var_arg = true, allow_hyphen_values = true)]
    pub words: Vec<OsString>,
}

/// Describes the shell and its commands to clap, for completion scripts and manual pages.
pub fn clap_command() -> Command {
    let commands = all().into_iter().map(|command| {
        let dry_run = command.grammar.destructive.then_some(&DRY_RUN);
        let options = command.grammar.options.iter().chain([&JSON]).chain(dry_run).map(|option| {
            let arg = Arg::new(option.name).help(option.help);
            let arg = if option.value.is_some() { arg } else { arg.action(ArgAction::SetTrue) };
            match option.name.chars().next() {
                Some(letter) if option.name.len() == 1 => arg.short(letter),
                _ => arg.long(option.name),
            }
        });
        let usage = format!("zabra shell {} {}", command.name, command.usage).trim_end().to_owned();
        Command::new(command.name)
            .about(command.about)
            .override_usage(usage)
            .args(options)
            .disable_help_flag(true)
    });
    Command::new("shell")
        .about("Run client commands against a server")
        .arg(
            Arg::new("server")
                .short('s')
                .long("server")
                .value_name("SERVER")
                .help("Server addresses, as host:port"),
        )
        .arg(Arg::new("json").long("json").action(ArgAction::SetTrue).help("Print results as JSON"))
        .subcommands(commands)
        .disable_help_subcommand(true)
}
