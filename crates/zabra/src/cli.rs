//! What can be typed.

#![allow(
    rustdoc::broken_intra_doc_links,
    rustdoc::invalid_html_tags,
    reason = "what is said of arguments is help for people, not markdown"
)]

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::bench::BenchCommand;
use crate::client_configuration::ConnectArguments;
use zabra_auth::DigestAlgorithm;

use crate::container::ContainerArguments;
use crate::data::DataCommand;
use crate::ensemble::{JoinArguments, PlanArguments, RecoverArguments, RetireArguments, Wish};
use crate::script::ScriptCommand;

/// Apache ZooKeeper's job, done in Rust.
#[derive(Debug, Parser)]
#[command(name = "zabra", version, about, long_about = None, propagate_version = true)]
pub(crate) struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Cli {
    /// Reads the command line, where servers may also be named as zkCli has it, with one dash.
    pub(crate) fn read() -> Self {
        let mut words: Vec<OsString> = std::env::args_os().collect();
        stand_in_for_scripts(&mut words);
        if words.get(1).is_some_and(|command| command == "ask" || command == "status" || command == "bench") {
            words.iter_mut().filter(|word| *word == "-server").for_each(|word| *word = "--server".into());
        }
        Self::parse_from(words)
    }
}

/// Turns the names of the scripts into commands, for a container of our image, where they are links to the program.
fn stand_in_for_scripts(words: &mut Vec<OsString>) {
    let name_of =
        |word: Option<&OsString>| word.and_then(|program| Some(Path::new(program).file_name()?.to_owned()));
    // The official image's, which runs the words behind it.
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

/// The commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a server: standalone on 127.0.0.1:2181 with no argument, or as a zoo.cfg says
    Server(ServerArguments),
    /// Do what zkServer.sh does, in a container of our image
    #[command(hide = true)]
    Container(ContainerArguments),
    /// Talk to a server: interactively, with one command, or with commands from standard input
    Shell(ShellArguments),
    /// Do what zkCli does, word for word: for bin/zkCli.sh
    #[command(name = "zkcli", hide = true)]
    ZkCli(ShellArguments),
    /// Run a local ensemble of several servers; change the members of any running one
    #[command(subcommand)]
    Ensemble(EnsembleCommand),
    /// Tell how servers are, as zkServer.sh status does
    Status(StatusArguments),
    /// Ask a server with a four-letter word, such as ruok, srvr or mntr
    Ask(AskArguments),
    /// Tell step by step why a connection fails, or that it works
    ConnectionCheck(ConnectionCheckArguments),
    /// The same with TLS, whether the settings say so or not
    TlsCheck(ConnectionCheckArguments),
    /// Look at, check, cut and clean up snapshots and transaction logs
    #[command(subcommand)]
    Data(DataCommand),
    /// Measure any server that speaks the ZooKeeper protocol
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Print the identity of a user for ACLs and superDigest, as DigestAuthenticationProvider does
    Digest(DigestArguments),
    /// Write the manual pages into a directory, for packages
    #[command(hide = true)]
    ManPages {
        /// An existing directory
        dir: PathBuf,
    },
    /// Answer the scripts in bin/
    #[command(subcommand, hide = true)]
    Script(ScriptCommand),
    /// Print which release of Apache ZooKeeper this speaks for, as zkServer.sh version does
    Version,
    /// Print a shell completion script
    Completions(CompletionsArguments),
}

/// Arguments of `zabra completions`.
#[derive(Args, Debug)]
#[command(after_help = "\
bash  zabra completions bash > ~/.local/share/bash-completion/completions/zabra
zsh   zabra completions zsh > a folder of $fpath, as _zabra
fish  zabra completions fish > ~/.config/fish/completions/zabra.fish")]
pub(crate) struct CompletionsArguments {
    /// The command line's program
    #[arg(value_name = "SHELL")]
    pub(crate) shell: clap_complete::Shell,
}

/// Arguments of `zabra shell`, which reads them itself: zkCli's options have one dash.
#[derive(Args, Debug)]
#[command(disable_help_flag = true, override_help = crate::shell::HELP)]
pub(crate) struct ShellArguments {
    /// zkCli's options, then a command
    #[arg(value_name = "WORD", trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) words: Vec<OsString>,
}

/// Where a local ensemble is unless told otherwise.
pub(crate) const ENSEMBLE_DIR: &str = "./zabra-ensemble";

/// The commands on ensembles.
#[derive(Debug, Subcommand)]
pub(crate) enum EnsembleCommand {
    /// Start a local ensemble, make it first if there is none, and run it until Ctrl-C
    Up(UpArguments),
    /// Tell how the servers of a local ensemble are
    Status(EnsembleStatusArguments),
    #[command(flatten)]
    Change(Wish),
    /// Show the members of a running ensemble, and what a change of them would take
    Plan(PlanArguments),
    /// Form a new ensemble from what is left when a majority of the servers is lost for good
    Recover(RecoverArguments),
    /// Keep a server that left from ever being started again on its data
    Retire(RetireArguments),
}

/// Arguments of `zabra ask`.
#[derive(Args, Debug)]
#[command(
    override_usage = "zabra ask [-s SERVER] WORD\n       zabra ask SERVER WORD",
    after_help = "Without a server, it is the first one that `zabra shell` would talk to.\n\
                  The exit code is 0 when there was an answer, else 1. Servers answer srvr, and what their \
                  4lw.commands.whitelist lists."
)]
pub(crate) struct AskArguments {
    /// The server, host:port
    #[arg(long, short, value_name = "SERVER")]
    pub(crate) server: Option<String>,
    /// The word
    #[arg(value_name = "WORD", num_args = 1..=2, required = true)]
    pub(crate) words: Vec<String>,
    #[command(flatten)]
    pub(crate) connect: ConnectArguments,
}

/// Arguments of `zabra connection-check` and `zabra tls-check`.
#[derive(Args, Debug)]
#[command(after_help = "\
TLS and login are those of the client: -Dzookeeper.client.secure, -Dzookeeper.ssl.* and -Djava.security.auth.login.config in
CLIENT_JVMFLAGS, or the same in the file of --client-configuration.
With --as-server the stores are those that a server uses to reach the others, ssl.quorum.* in its zoo.cfg; SERVER is a quorum or
election port then. The exit code is 0 when every step succeeds, else 1.")]
pub(crate) struct ConnectionCheckArguments {
    /// The server, host:port
    #[arg(value_name = "SERVER")]
    pub(crate) server: String,
    /// Properties of the client, such as zookeeper.ssl.trustStore.location
    #[arg(long, value_name = "FILE", conflicts_with = "as_server")]
    pub(crate) client_configuration: Option<PathBuf>,
    /// Connect as the server with this configuration does
    #[arg(long, value_name = "CONFIG")]
    pub(crate) as_server: Option<PathBuf>,
    /// A JSON array instead of the lines
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `zabra digest`.
#[derive(Args, Debug)]
#[command(after_help = "\
What stands behind the arrow goes into an ACL, as in digest:USER:HASH:cdrwa, or into superDigest.")]
pub(crate) struct DigestArguments {
    /// user:password; - reads lines from standard input, out of sight of other users of the machine
    #[arg(value_name = "USER:PASSWORD", required = true)]
    pub(crate) users: Vec<String>,
    /// The servers' DigestAuthenticationProvider.digestAlg
    #[arg(long, default_value = "SHA1")]
    pub(crate) algorithm: DigestAlgorithm,
}

/// Arguments of `zabra ensemble up`.
#[derive(Args, Debug)]
#[command(after_help = "\
Every server is a process of its own and listens on 127.0.0.1 only. Its configuration, data and log are in
DIR/server.N. A later `up` with the same directory goes on with the same servers and data.
Each server has a console. DIR/zabra-auth holds the super user's login, for adding and removing servers.

The table goes to standard output, again each time something in it changes; everything else goes to standard error.")]
pub(crate) struct UpArguments {
    /// Servers that vote [default: 3, or what is there]
    #[arg(long, value_name = "N")]
    pub(crate) servers: Option<u16>,
    /// Servers that only observe [default: none, or what is there]
    #[arg(long, value_name = "N")]
    pub(crate) observers: Option<u16>,
    /// Where the ensemble is, or is to be
    #[arg(long, default_value = ENSEMBLE_DIR)]
    pub(crate) dir: PathBuf,
    /// Clients' ports from this one on, the other ports 100, 200 and 300 further; 0 is any that are free
    /// [default: 2181 if all are free, else any]
    #[arg(long, value_name = "PORT")]
    pub(crate) port_base: Option<u16>,
    /// One JSON object a line instead of the table
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `zabra ensemble status`.
#[derive(Args, Debug)]
pub(crate) struct EnsembleStatusArguments {
    /// Where the ensemble is
    #[arg(long, default_value = ENSEMBLE_DIR)]
    pub(crate) dir: PathBuf,
    /// A JSON object instead of the table
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `zabra status`.
#[derive(Args, Debug)]
#[command(after_help = "\
Without a server, they are those that `zabra shell` would talk to. With the address of a console, http://HOST:PORT or
http://USER:PASSWORD@HOST:PORT, one server tells of its whole ensemble, and what is wrong.
The exit code is 0 when all of them serve clients, else 1. Of the servers of an ensemble it also says, on standard error,
whether the ensemble works and how many more may fail.")]
pub(crate) struct StatusArguments {
    /// The servers, host:port, also with commas between them as in a connect string
    #[arg(value_name = "SERVER")]
    pub(crate) servers: Vec<String>,
    /// The same
    #[arg(long, short, value_name = "SERVER")]
    pub(crate) server: Vec<String>,
    /// A JSON array instead of the table
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) connect: ConnectArguments,
}

/// How the server's log looks.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(crate) enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

/// Arguments of `zabra server`.
#[derive(Args, Debug)]
#[command(after_help = "\
Without a file: standalone on 127.0.0.1:2181, data under ./zabra-data; --port and --data change that.
With --join: a new member of a running ensemble. The file is a zoo.cfg without the members then, or left out.
ZABRA_CONSOLE_PASSWORD sets the password of the console's user admin.
ZABRA_LOG sets what is logged (error, warn, info, debug, or per module).
-D flags in SERVER_JVMFLAGS, JVMFLAGS, JAVA_TOOL_OPTIONS and JDK_JAVA_OPTIONS count as they do for the Java server.")]
pub(crate) struct ServerArguments {
    /// A zoo.cfg file; or, as for ZooKeeper and on all addresses: PORT DATADIR [TICKTIME] [MAXCLIENTCNXNS]
    #[arg(value_name = "CONFIG", num_args = 0..=4)]
    pub(crate) config: Vec<OsString>,
    /// Without a file: the port for clients on 127.0.0.1, 0 for any that is free
    #[arg(long, conflicts_with = "config")]
    pub(crate) port: Option<u16>,
    /// Without a file: where the data is kept
    #[arg(long, value_name = "DIR", conflicts_with = "config")]
    pub(crate) data: Option<PathBuf>,
    /// Read and check the configuration, print what is remarkable about it, and stop
    #[arg(long)]
    pub(crate) check: bool,
    #[command(flatten)]
    pub(crate) join: JoinArguments,
    /// How the log looks
    #[arg(long, value_enum, default_value_t)]
    pub(crate) log_format: LogFormat,
    /// Has no effect but to stand in the list of processes, where scripts look for the genuine server's class
    #[arg(long, value_name = "NAME", hide = true)]
    pub(crate) known_as: Option<String>,
}
