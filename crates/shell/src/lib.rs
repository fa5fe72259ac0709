//! `zabra shell`: zkCli's commands and options, plus extensions. It runs interactively on a terminal, reads
//! commands from standard input, or runs a single command. It has two modes (see [`ShellMode`]): zkCli emulation
//! for `bin/zkCli.sh`, and a native one.
//!
//! [`commands`] holds the command table. Each command receives a [`commands::Call`] and prints text or JSON
//! through its [`output::Out`].

#![allow(
    rustdoc::private_intra_doc_links,
    reason = "this crate is internal, and its overview is for contributors"
)]

mod arguments;
mod command_line;
mod commands;
mod confirm;
mod fault;
mod format;
mod hints;
mod interactive;
mod mode;
mod options;
mod output;
mod parse;
mod past_commands;
mod path;
mod session;
mod styled;
mod walk;
mod watches;
mod words;

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Runtime;
use zabra_cli::escape::escaped;
use zabra_cli::exit::{Code, Failure};
use zabra_cli::quorum::Quorum;
use zabra_cli::stdio::{Lines, print_stderr};
use zabra_cli::target::{TargetSource, hosts};
use zabra_client::Dial;
use zabra_types::KeeperError;

use self::command_line::{HELP, ShellAction};
use self::commands::{Call, Command, SessionUse, find, suggest_command, usage};
use self::fault::{Fault, FaultLocation, keeper_message};
use self::options::Options;
use self::output::{Out, Screen};
use self::past_commands::PastCommands;
use self::session::{ShellSession, State};
use self::watches::Watches;

pub use self::arguments::{ShellArguments, clap_command};
pub use self::commands::equivalent_command;
pub use self::mode::ShellMode;

/// A running shell.
#[derive(Debug)]
pub(crate) struct Shell {
    options: Options,
    screen: Arc<Screen>,
    link: ShellSession,
    /// The watches set by this shell.
    pub(crate) watches: Watches,
    history: PastCommands,
    /// Only [`Self::record_result`] changes it.
    exit_code: u8,
    input: InputSource,
    should_exit: bool,
    /// Whether the session has created an ephemeral node.
    holds_ephemerals: bool,
    /// Whether the shell has already told the user which server it is modifying. If the user did not specify
    /// a server, the shell prints the address once, before the first write command.
    target_announced: bool,
}

/// The source of the shell's commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InputSource {
    /// A single command, from the command-line arguments.
    OneShot,
    /// Non-interactive standard input.
    Piped,
    /// An interactive terminal.
    Terminal,
}

/// How long to wait for the connection before showing the first prompt.
const INITIAL_CONNECT_WAIT: Duration = Duration::from_millis(500);
/// How long a command waits for a server connection before the shell prints a notice explaining the wait.
const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(2);
/// How long an error waits for the request that finds its cause. Ctrl-C does not interrupt that request.
const HINT_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a shell in the given mode. `words` are the arguments after the subcommand name.
pub fn run(manner: ShellMode, words: &[OsString]) -> Result<(), Failure> {
    let words: Result<Vec<_>, _> = words.iter().map(|word| word.clone().into_string()).collect();
    let words = words
        .map_err(|word| Failure::new(Code::Invocation, format!("{} is not UTF-8", word.to_string_lossy())))?;
    let asked = match manner {
        ShellMode::Native => command_line::read(&words)?,
        ShellMode::ZkCli => {
            let asked = command_line::read_as_zkcli(&words, |note| print_stderr(&format!("zabra: {note}")));
            asked.map_err(|failure| {
                print_stderr(failure.text());
                failure.mark_reported()
            })?
        }
    };
    let options = match asked {
        ShellAction::Shell(options) => *options,
        ShellAction::Help => return zabra_cli::stdio::print(HELP),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(|error| Failure::new(Code::Unexpected, format!("cannot start: {error}")))?;
    let code = start(&runtime, options);
    runtime.shutdown_timeout(Duration::from_millis(100));
    match code? {
        0 => Ok(()),
        127 => Err(Failure::new(Code::CommandNotFound, "").mark_reported()),
        Fault::MISUSE => Err(Failure::new(Code::Invocation, "").mark_reported()),
        _ => Err(Failure::new(Code::Unexpected, "").mark_reported()),
    }
}

/// Returns the text that the `version` command shows.
pub(crate) fn version() -> String {
    zabra_system::version::full()
}

fn start(runtime: &Runtime, mut options: Options) -> Result<u8, Failure> {
    let screen = Arc::new(Screen::new());
    let command = options.command.take();
    options.json |= command.iter().flatten().take_while(|word| *word != "--").any(|word| word == "--json");
    let way = match (&command, io::stdin().is_terminal() && io::stdout().is_terminal()) {
        (Some(_), _) => InputSource::OneShot,
        (None, true) => InputSource::Terminal,
        (None, false) => InputSource::Piped,
    };
    let (manner, servers) = (options.mode, options.target.servers.clone());
    let out = Out::new(Arc::clone(&screen), manner, options.json);
    // Commands that zkCli does not have print only their results, without zkCli's banner, even in zkCli mode.
    let own = command
        .as_deref()
        .and_then(<[_]>::first)
        .and_then(|name| find(name))
        .is_some_and(Command::is_extension);
    let framed = manner.prints_zkcli_framing() && !own;
    let said = if framed { out.text(format!("Connecting to {servers}")) } else { Ok(()) };
    let said = said.and_then(|()| screen.flush());
    let opened = said.and_then(|()| {
        runtime.block_on(async {
            let watches = Watches::new(out.clone(), way == InputSource::Terminal);
            watches.set_printing(framed || !manner.prints_zkcli_framing());
            let mut link = ShellSession::new(options.clone(), watches.clone())?;
            link.open(&servers).await?;
            Ok((watches, link))
        })
    });
    let (watches, link) = match opened {
        Ok(opened) => opened,
        Err(fault) => {
            print_fault(&out, &fault);
            return Ok(manner.exit_code(&fault));
        }
    };
    let mut shell = Shell {
        options,
        screen,
        link,
        watches,
        history: PastCommands::default(),
        exit_code: 0,
        input: way,
        should_exit: false,
        holds_ephemerals: false,
        target_announced: false,
    };
    match command {
        Some(words) => runtime.block_on(shell.one_shot(&words)),
        None if way == InputSource::Terminal => interactive::run(runtime, &mut shell)?,
        None => shell.piped(runtime)?,
    }
    runtime.block_on(shell.end());
    Ok(shell.exit_code)
}

/// Builds the error for a command that cannot reach any server.
fn unreachable_error(call: &Call, server: &str, obstacle: &str) -> Fault {
    let obstacle = strip_address(obstacle, server);
    if call.mode().uses_java_messages() {
        let path = call.optional(1).filter(|path| path.starts_with('/'));
        let lost = keeper_message("ConnectionLoss", path);
        return Fault::new(format!("{lost}\nzabra: cannot reach {server}: {obstacle}"));
    }
    let fault = Fault::new(format!("cannot reach {server}: {obstacle}"));
    if obstacle.contains("refused") {
        return fault.hint(
            "start a server with `zabra server`, or choose another server with -s HOST:PORT or ZABRA_SERVER",
        );
    }
    fault.hint(format!("`zabra status {}` shows the status of each server", hosts(server).join(",")))
}

/// Strips the leading `host:port: ` from a connection error message if the connect string lists only one
/// server, since the address is then redundant.
fn strip_address<'a>(obstacle: &'a str, server: &str) -> &'a str {
    match hosts(server).as_slice() {
        [host] => obstacle.strip_prefix(host).and_then(|rest| rest.strip_prefix(": ")).unwrap_or(obstacle),
        _ => obstacle,
    }
}

/// Prints an error and its hint.
fn print_fault(out: &Out, fault: &Fault) {
    if fault.is_output_closed || fault.text.is_empty() {
        return;
    }
    if out.is_json() {
        out.note(fault.json());
        return;
    }
    out.note(&fault.text);
    if let Some(hint) = fault.hint.as_deref().filter(|_| !out.mode().uses_java_messages()) {
        out.note(format!("  {hint}"));
    }
}

impl Shell {
    /// Returns the client. Its requests wait for the connection to be established.
    pub(crate) fn client(&self) -> Result<zabra_client::Client, Fault> {
        self.link.client()
    }

    /// Returns a connector for opening extra connections to servers, with the same transport settings, such
    /// as TLS, as the shell's session.
    pub(crate) fn dial(&self) -> Arc<dyn Dial> {
        self.link.dial()
    }

    /// Returns the connect string (the list of servers) in its original, unparsed form.
    pub(crate) fn server(&self) -> &str {
        self.link.server()
    }

    /// Returns the command history.
    pub(crate) fn history(&mut self) -> &mut PastCommands {
        &mut self.history
    }

    /// Closes the current session and opens a new one.
    pub(crate) async fn connect(&mut self, server: &str) -> Result<(), Fault> {
        self.close().await;
        self.link.open(server).await
    }

    /// Closes the session.
    pub(crate) async fn close(&mut self) {
        self.link.close().await;
        self.watches.clear();
        self.holds_ephemerals = false;
    }

    /// Returns whether the user can be prompted for confirmation.
    pub(crate) fn can_ask(&self) -> bool {
        self.input != InputSource::Piped && self.screen.can_ask()
    }

    /// Returns whether standard input is used for commands, and is therefore unavailable for data.
    pub(crate) fn reads_commands(&self) -> bool {
        self.input != InputSource::OneShot
    }

    /// Makes the shell exit after the current command.
    pub(crate) fn request_exit(&mut self) {
        self.should_exit = true;
    }

    /// Records that the session owns an ephemeral node.
    pub(crate) fn note_ephemeral(&mut self) {
        self.holds_ephemerals = true;
    }

    /// Closes the session on exit, unless it owns ephemeral nodes. As with zkCli, those nodes then remain
    /// until the session expires.
    async fn end(&mut self) {
        self.link.leave(self.holds_ephemerals).await;
    }

    async fn one_shot(&mut self, words: &[String]) {
        // A closed output is not an error.
        let _ = self.execute(words, None).await;
        self.watches.flush_events();
        let _ = self.screen.flush();
    }

    /// Runs commands from standard input. Also used on terminals that do not support line editing.
    fn piped(&mut self, runtime: &Runtime) -> Result<(), Failure> {
        if self.prompts() && self.begin(runtime).is_err() {
            return Ok(());
        }
        self.run_stdin_lines(runtime)
    }

    /// Returns whether the shell prints a prompt before each command. Unless the output is JSON, it does so
    /// on a terminal, and in zkCli mode, where scripts expect the prompts.
    fn prompts(&self) -> bool {
        !self.options.json
            && (self.input == InputSource::Terminal || self.options.mode.prints_zkcli_framing())
    }

    /// Runs lines of standard input, without a line editor.
    fn run_stdin_lines(&mut self, runtime: &Runtime) -> Result<(), Failure> {
        let prompts = self.prompts();
        let mut lines = Lines::new(io::stdin().lock());
        loop {
            if prompts && self.screen.write_without_newline(&self.prompt()).is_err() {
                return Ok(());
            }
            let Some(line) = lines.next() else { break };
            let line = line
                .map_err(|error| Failure::new(Code::Unexpected, format!("cannot read commands: {error}")))?;
            if line.text.is_empty() || line.text.trim_start().starts_with('#') {
                continue;
            }
            if !line.is_utf8 {
                let number = line.number;
                self.out().note(format!(
                    "line {number} is not UTF-8, so some characters are replaced; save the command file as UTF-8"
                ));
            }
            let heard = runtime.block_on(self.run_typed(&line.text));
            if heard.is_err() || self.should_exit {
                return Ok(());
            }
        }
        if prompts && self.options.mode.prints_zkcli_framing() {
            // At the end of input, zkCli prints this message because it assumes that its line editor failed.
            let _ = self.screen.write_without_newline("JLine support is disabled\n");
        } else if prompts {
            let _ = self.screen.write_without_newline("\n");
        }
        Ok(())
    }

    /// Prints the greeting, then waits briefly for the connection so that the first prompt can show the
    /// session state.
    fn begin(&self, runtime: &Runtime) -> Result<(), Fault> {
        self.greet()?;
        if !runtime.block_on(self.link.wait_connected(INITIAL_CONNECT_WAIT))
            && !self.options.mode.prints_zkcli_framing()
        {
            self.out().note(format!("no connection yet: {}", self.link.handle().connect_error()));
        }
        Ok(())
    }

    fn greet(&self) -> Result<(), Fault> {
        if self.options.mode.prints_zkcli_framing() {
            self.screen.line(&"Welcome to ZooKeeper!")?;
            self.screen.line(&"JLine support is enabled")?;
        } else {
            self.screen.line(&format!(
                "zabra {}, using {}",
                env!("CARGO_PKG_VERSION"),
                self.options.target
            ))?;
            self.screen.line(&"Type `help` for a list of commands, Tab to complete, Ctrl-D to exit.")?;
        }
        self.screen.flush()
    }

    /// Prints the server address before the first command that modifies data, if the user did not specify a
    /// server. An interactive shell already shows the address in its greeting.
    fn announce_target(&mut self, call: &Call) {
        let named = self.options.target.origin == TargetSource::Named || self.input == InputSource::Terminal;
        let changes = call.command.grammar.destructive && !call.has("dry-run");
        if changes && !named && !call.out.is_json() && !std::mem::replace(&mut self.target_announced, true) {
            call.out.note(format!("on {}", self.options.target));
        }
    }

    /// Returns the prompt, in zkCli's format.
    fn prompt(&self) -> String {
        let (server, state, count) = (self.link.server(), self.link.state(), self.history.count());
        format!("[zk: {}({state}) {count}] ", escaped(server))
    }

    /// Runs a line and adds it to the history. Returns an error only if the output is closed.
    async fn run_typed(&mut self, line: &str) -> Result<(), Fault> {
        self.history.begin(line);
        let done = self.run_line(line).await;
        self.history.end();
        self.watches.flush_events();
        done.and_then(|()| self.screen.flush())
    }

    /// Runs a line and prints any error.
    pub(crate) async fn run_line(&mut self, line: &str) -> Result<(), Fault> {
        match words::split(line) {
            Ok(words) if words.is_empty() => Ok(()),
            Ok(words) => {
                let texts: Vec<_> = words.iter().map(|word| word.text.clone()).collect();
                let places = words.into_iter().map(|word| word.span).collect();
                self.execute(&texts, Some(InputLine { line: line.to_owned(), places })).await
            }
            Err(open) => {
                let fault = Fault::misuse("The quote is not closed");
                self.record_result(Some(&fault));
                let typed = InputLine { line: line.to_owned(), places: Vec::new() };
                print_fault(&self.out(), &fault);
                self.underline_error(&typed, open.0..line.len(), None);
                Ok(())
            }
        }
    }

    /// Updates the exit code after a command.
    fn record_result(&mut self, fault: Option<&Fault>) {
        let mode = self.options.mode;
        // On a terminal, the user has seen the failure.
        let is_final = self.exit_code != 0 && self.input == InputSource::Piped && mode.keeps_first_failure();
        if !is_final {
            self.exit_code = fault.map_or(0, |fault| mode.exit_code(fault));
        }
    }

    fn out(&self) -> Out {
        Out::new(Arc::clone(&self.screen), self.options.mode, self.options.json)
    }

    /// Runs a command, prints any error and records the exit code. Returns an error only if the output is
    /// closed.
    async fn execute(&mut self, words: &[String], typed: Option<InputLine>) -> Result<(), Fault> {
        let json =
            self.options.json || words.iter().take_while(|word| *word != "--").any(|word| word == "--json");
        let manner = self.options.mode;
        let out = Out::new(Arc::clone(&self.screen), manner, json);
        let fault = match self.process(words, &out).await {
            Ok(()) => {
                // `quit` keeps the exit code of the previous command.
                if !self.should_exit {
                    self.record_result(None);
                }
                return Ok(());
            }
            Err(fault) if fault.is_output_closed => return Err(fault),
            Err(fault) => fault,
        };
        self.record_result(Some(&fault));
        let java = manner.uses_java_messages() && self.input != InputSource::Terminal;
        if fault.code == 127 && java && !json {
            out.note(usage());
        }
        let fault = if java { fault } else { fault.without_class() };
        if self.input != InputSource::Terminal || json {
            print_fault(&out, &fault);
            return Ok(());
        }
        print_fault(&out, &Fault { hint: None, ..fault.clone() });
        let word = match &fault.place {
            FaultLocation::Unknown => None,
            FaultLocation::At(word) => Some(*word),
            FaultLocation::Word(said) => words.iter().position(|word| word == said),
        };
        match (&typed, word) {
            (Some(typed), Some(word)) => {
                let end = typed.line.trim_end().len();
                let place = typed.places.get(word).cloned().unwrap_or(end + 1..end + 2);
                self.underline_error(typed, place, fault.hint.as_deref());
            }
            _ => fault.hint.iter().for_each(|hint| out.note(format!("  {hint}"))),
        }
        Ok(())
    }

    async fn process(&mut self, words: &[String], out: &Out) -> Result<(), Fault> {
        let name = words.first().map_or_default(String::as_str);
        let Some(command) = find(name) else {
            let fault = Fault::unknown_command(name, out.mode());
            return Err(match suggest_command(name) {
                Some(near) => fault.hint(format!("did you mean {near}?")),
                None => fault.hint("`help` lists the commands"),
            });
        };
        if command.session == SessionUse::Needed && self.link.state().is_over() {
            if out.mode().treats_some_failures_as_success() {
                return out.text("Not connected");
            }
            return Err(Fault::new("Not connected").hint("use `connect` to open a new session"));
        }
        if command.session == SessionUse::Needed {
            // Wait so that the connection event is printed before the command's output.
            self.link.wait_connected(INITIAL_CONNECT_WAIT).await;
        }
        let parsed = command.parse(words, out.mode());
        let parsed = parsed.map_err(|fault| Fault { code: Fault::MISUSE, ..fault })?;
        let call = Call::new(command, parsed, out.clone());
        self.announce_target(&call);
        if let Err(fault) = self.run_call(command, &call).await {
            call.report_partial_result();
            return Err(if call.mode().makes_extra_checks() {
                self.add_cause_hint(fault, &call).await
            } else {
                fault
            });
        }
        if command.session == SessionUse::Reported
            && self.link.state().is_over()
            && out.mode().treats_some_failures_as_success()
        {
            out.text("Not connected")?;
        }
        Ok(())
    }

    /// Adds a hint to a server error, if there is one for it.
    async fn add_cause_hint(&self, fault: Fault, call: &Call) -> Fault {
        // The server has closed the session, so there may be no client.
        if matches!(fault.keeper, Some((KeeperError::SessionClosedRequireSaslAuth, _))) {
            return fault.hint(hints::LOGIN_REQUIRED);
        }
        let Ok(client) = self.client() else { return fault };
        match tokio::time::timeout(HINT_TIMEOUT, hints::explain(&fault, call, &client, self.server())).await {
            Ok(Some(hint)) => fault.hint(hint),
            _ => fault,
        }
    }

    /// Runs a command until it completes or the user interrupts it.
    async fn run_call(&mut self, command: &'static Command, call: &Call) -> Result<(), Fault> {
        let (server, watcher) = (self.link.server().to_owned(), self.link.handle());
        let dial = self.link.dial();
        let fails_if_unreachable =
            self.input != InputSource::Terminal && command.session == SessionUse::Needed;
        let running = (command.run)(self, call);
        tokio::pin!(running);
        let silence = tokio::time::sleep(WAIT_NOTICE_DELAY);
        tokio::pin!(silence);
        let mut told = false;
        loop {
            tokio::select! {
                done = &mut running => return done,
                () = &mut silence, if !told => {
                    told = true;
                    if watcher.state() == State::Connecting {
                        let obstacle = watcher.connect_error();
                        let obstacle = strip_address(&obstacle, &server);
                        call.out.note(format!("waiting for a connection to {server} ({obstacle}); press Ctrl-C to cancel"));
                    }
                }
                obstacle = watcher.unreachable(), if fails_if_unreachable => {
                    let obstacle = Quorum::explain_outage(&dial, &server).await.unwrap_or(obstacle);
                    return Err(unreachable_error(call, &server, &obstacle));
                }
                _ = tokio::signal::ctrl_c() => return Err(Fault::new("interrupted")),
            }
        }
    }

    /// Prints the typed line with the offending part underlined.
    fn underline_error(&self, typed: &InputLine, place: std::ops::Range<usize>, hint: Option<&str>) {
        if self.input != InputSource::Terminal || self.options.json {
            return;
        }
        let width = |range: std::ops::Range<usize>| {
            typed.line.get(range).map_or(1, |text| text.chars().count().max(1))
        };
        let before =
            typed.line.get(..place.start).map_or(typed.line.chars().count() + 1, |text| text.chars().count());
        let out = self.out();
        out.note(format!("  {}", typed.line));
        let marks = "^".repeat(width(place));
        let hint = hint.map_or_default(|hint| format!(" {hint}"));
        out.note(format!("  {}{marks}{hint}", " ".repeat(before)));
    }
}

/// An input line and the positions of its words.
#[derive(Debug)]
struct InputLine {
    line: String,
    places: Vec<std::ops::Range<usize>>,
}
