//! The options with which the shell was started. `command_line` parses them.

use std::time::Duration;

use zabra_cli::client_configuration::ConnectArguments;
use zabra_cli::credentials::Credentials;
use zabra_cli::target::Target;

use super::mode::ShellMode;

/// The shell's startup options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Options {
    /// Whether the shell behaves natively or emulates zkCli.
    pub(crate) mode: ShellMode,
    /// The servers to connect to, with an optional chroot.
    pub(crate) target: Target,
    /// The requested session timeout.
    pub(crate) timeout: Duration,
    /// Whether a read-only server is acceptable.
    pub(crate) read_only: bool,
    /// Whether to wait for the connection before running anything, and fail if it times out.
    pub(crate) wait_for_connection: bool,
    /// The client configuration file, and whether to use TLS.
    pub(crate) connect: ConnectArguments,
    /// The credentials with which every session authenticates.
    pub(crate) credentials: Option<Credentials>,
    /// Whether to print JSON.
    pub(crate) json: bool,
    /// A single command to run instead of reading commands from standard input.
    pub(crate) command: Option<Vec<String>>,
}

/// The option names, used to suggest corrections for typos.
pub(crate) const KNOWN_OPTIONS: [&str; 13] = [
    "-server",
    "--server",
    "-timeout",
    "--timeout",
    "-client-configuration",
    "--client-configuration",
    "-waitforconnection",
    "--waitforconnection",
    "--read-only",
    "--secure",
    "--auth",
    "--json",
    "--help",
];

/// Returns whether a word is one of the shell's startup options.
pub(crate) fn is_known(word: &str) -> bool {
    KNOWN_OPTIONS.contains(&word.split('=').next().unwrap_or(word))
}
