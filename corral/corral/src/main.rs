//! The `corral` binary: runs a cloud on this machine and provides its command line.

#[macro_use]
mod output;

mod alerts;
mod bootstrap;
mod cli;
mod client;
mod commands;
mod commitment;
mod config;
mod console;
mod doctor;
mod down;
mod download;
mod encryption;
mod encryption_status;
mod ensemble;
mod events;
mod failure;
mod files;
mod guest_range;
mod hello;
mod help;
mod http;
mod https;
mod hypervisor;
mod image;
mod input;
mod ipmitool;
mod key_pair;
mod keys;
mod listen;
mod logging;
mod lookup;
mod manual;
mod metrics;
mod mirror;
mod network;
mod power;
mod progress;
mod quota;
mod rebalance;
mod run;
mod scope;
mod serial_log;
mod server;
mod set;
mod setup;
mod size;
mod storage;
mod terminal;
mod top;
mod topology;
mod transport;
mod up;
mod vm_console;

use std::process::ExitCode;

use cli::Command;

fn main() -> ExitCode {
    let installed = config::installed();
    let cli = config::parse(std::env::args_os().collect(), installed).unwrap_or_else(|error| error.exit());
    let data = &cli.data.clone().unwrap_or_else(|| config::default_data(&cli.command, installed));
    let client =
        || if cli.data.is_some() { client::Client::from_data_dir(data) } else { client::Client::find(data) };
    let done = match cli.command {
        Command::Up(options) => up::run(data, &options),
        Command::Doctor { json, options } => doctor::run(data, &options, json),
        Command::Down { force, all } => client().and_then(|named| down::run(data, &named, force, all)),
        Command::Setup(_) if cli.data.is_some() => Err(failure::Failure::Local(format!(
            "the service's data directory is set in {}; omit --data and unset CORRAL_DATA",
            config::INSTALLED
        ))),
        Command::Setup(options) => setup::run(&options),
        Command::Completions { shell } => {
            say!("{}", manual::completions(shell));
            Ok(())
        }
        Command::ManPages { directory } => manual::write_man_pages(&directory),
        Command::Key => {
            say!("{}", keys::CloudKey::generate().expose());
            Ok(())
        }
        Command::Mirror(arguments) => client().and_then(|client| mirror::run(client, &arguments)),
        Command::Top(options) => client().and_then(|client| top::run(client, &options)),
        Command::Env => client().map(|client| client.print_environment()),
        Command::Console => client().and_then(|client| client.print_console()),
        command => client().and_then(|client| commands::run(&client, data, command)),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}
