//! The `zabra` binary: argument parsing, command dispatch and exit codes, with one module per command.

mod allocator;
mod archiving;
mod cli;
mod completions;
mod container;
mod krb5_conf;
mod logging;
mod man_pages;
mod process;
mod reloading;
mod script;
mod server;
mod shadow;
mod start_checks;
mod startup_output;
mod unread_flags;

use std::process::ExitCode;

use zabra_config::Flags;

use zabra_cli::exit::Failure;
use zabra_cli::{client_configuration, stdio};
use zabra_shell::ShellMode;
use zabra_tools::commands::ensemble::EnsembleCommand;
use zabra_tools::commands::migrate::MigrateCommand;
use zabra_tools::commands::{ask, bench, connection_check, data, digest, ensemble, status};

fn main() -> ExitCode {
    allocator::configure();
    match run(cli::Cli::read().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

fn run(command: cli::Command) -> Result<(), Failure> {
    match &command {
        cli::Command::Server(_) | cli::Command::Container(_) => {
            krb5_conf::export_from_flags(&Flags::from_env())?
        }
        // These start servers, which must not inherit a client's file.
        cli::Command::Script(_) | cli::Command::Migrate(MigrateCommand::Shadow(_)) => {}
        _ => krb5_conf::export_from_flags(&client_configuration::environment())?,
    }
    if matches!(
        command,
        cli::Command::Backup(_)
            | cli::Command::Restore(_)
            | cli::Command::History(_)
            | cli::Command::Data(_)
            | cli::Command::Ensemble(EnsembleCommand::Histories(_) | EnsembleCommand::Recover(_))
    ) {
        process::shared_limit::protect();
    }
    match command {
        cli::Command::Server(arguments) => server::run(&arguments),
        cli::Command::Container(command) => container::run(&command),
        cli::Command::Bench(command) => bench::run(&command),
        cli::Command::Ensemble(command) => ensemble::run(&command),
        cli::Command::Migrate(MigrateCommand::Shadow(arguments)) => shadow::run(&arguments),
        cli::Command::Migrate(command) => {
            zabra_tools::commands::migrate::run(&command, start_checks::FOR_MIGRATION)
        }
        cli::Command::Namespace(command) => zabra_tools::commands::namespace::run(&command),
        cli::Command::Limit(command) => zabra_tools::commands::clients::limit(&command),
        cli::Command::CloseSession(arguments) => zabra_tools::commands::clients::close_session(&arguments),
        cli::Command::Backup(arguments) => zabra_tools::commands::backup::run(&arguments),
        cli::Command::Restore(arguments) => zabra_tools::commands::restore::run(&arguments),
        cli::Command::Reload(arguments) => zabra_tools::commands::reload::run(&arguments),
        cli::Command::ConfigKeys => stdio::print(zabra_config::reference().trim_end()),
        cli::Command::History(arguments) => zabra_tools::commands::history::run(&arguments),
        cli::Command::Status(arguments) => status::run(&arguments),
        cli::Command::Console(arguments) => zabra_tools::commands::console::run(&arguments),
        cli::Command::Top(arguments) => zabra_tools::commands::top::run(&arguments),
        cli::Command::ConnectionCheck(arguments) => {
            connection_check::run(&arguments, connection_check::Security::AsConfigured)
        }
        cli::Command::TlsCheck(arguments) => {
            connection_check::run(&arguments, connection_check::Security::Tls)
        }
        cli::Command::Shell(arguments) => zabra_shell::run(ShellMode::Native, &arguments.words),
        cli::Command::ZkCli(arguments) => zabra_shell::run(ShellMode::ZkCli, &arguments.words),
        cli::Command::Ask(arguments) => ask::run(&arguments),
        cli::Command::Digest(arguments) => digest::run(&arguments),
        cli::Command::Data(command) => data::run(&command),
        cli::Command::Archive(command) => zabra_tools::commands::archive::run(&command),
        cli::Command::ManPages { dir } => man_pages::run(&dir),
        cli::Command::Script(command) => script::run(&command),
        cli::Command::Completions(arguments) => completions::run(arguments.shell),
        cli::Command::Version => {
            stdio::print(&format!("Apache ZooKeeper, version {}", zabra_server::release()))
        }
    }
}
