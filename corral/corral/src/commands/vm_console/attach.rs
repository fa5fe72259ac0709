//! `corral attach`: connects the terminal, or pipes, to a VM's serial port.

use std::io::{self, ErrorKind, IsTerminal as _, Read as _, Write as _};
use std::time::Duration;

use clap::Args;
use corral_daemon::Failure;
use corral_model::ConsoleKind;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::timeout;

use super::connection::{Machine, Output, block_on};
use crate::client::Client;
use crate::output::print_notice;

/// The byte that Ctrl-] sends.
const ESCAPE: u8 = 0x1d;

/// The number of reads from stdin that may wait to be sent.
const INPUT_QUEUE: usize = 256;

/// Undoes the modes that a program in the guest may have left on: colours, a hidden cursor, no line wrapping,
/// application cursor keys, mouse reports and bracketed paste. Then starts a new line.
const RESET_MODES: &[u8] = b"\x1b[0m\x1b[?25h\x1b[?7h\x1b[?1;1000;1002;1003;1006;2004l\r\n";

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    machine: String,
    /// Disconnects another user of the console
    #[arg(long)]
    force: bool,
    /// After the end of piped input, exits once the VM has printed nothing for this long
    #[arg(long, value_name = "SECONDS", default_value_t = 3, value_parser = zabra_cli::duration::seconds(0..=u32::MAX))]
    linger: u32,
}

/// Keeps the terminal in raw mode until it is dropped.
struct RawMode(Termios);

impl RawMode {
    fn enter() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        Ok(Self(before))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // Flushing discards unread input, such as the terminal's answers to the guest, which the shell would run.
        let _ = tcsetattr(io::stdin(), OptionalActions::Flush, &self.0);
        if io::stdout().is_terminal() {
            let _ = print(RESET_MODES);
        }
    }
}

pub(crate) fn run(client: &Client, arguments: &Arguments) -> Result<(), Failure> {
    let machine = Machine::find(client, &arguments.machine)?;
    block_on(attach(&machine, arguments))
}

async fn attach(machine: &Machine, arguments: &Arguments) -> Result<(), Failure> {
    let (mut output, mut input) = machine.open(ConsoleKind::Serial, arguments.force).await?;
    let is_terminal = io::stdin().is_terminal();
    // The handlers come first, so that no signal can leave the terminal in raw mode.
    let signalled = any_signal().map_err(Failure::local)?;
    if is_terminal {
        print_notice(format_args!(
            "attached to {}. Press Enter for a prompt, and Ctrl-] to detach",
            machine.name
        ));
    }
    let _raw = is_terminal.then(RawMode::enter).transpose().map_err(Failure::local)?;
    let ((sender, mut typed), (escape, escaped)) = (mpsc::channel(INPUT_QUEUE), oneshot::channel());
    std::thread::spawn(move || read_input(&sender, is_terminal.then_some(escape)));
    let (printed, linger) = (Notify::new(), Duration::from_secs(arguments.linger.into()));
    let send = async {
        while let Some(data) = typed.recv().await {
            input.send(data).await;
        }
        while !is_terminal && timeout(linger, printed.notified()).await.is_ok() {}
    };
    let detached = async {
        if escaped.await.is_err() {
            std::future::pending::<()>().await;
        }
        // Keys that were typed just before the escape key still get a moment to be sent.
        tokio::time::sleep(Duration::from_millis(200)).await;
    };
    tokio::select! {
        ended = show(&mut output, &printed) => ended,
        () = send => Ok(()),
        () = detached => Ok(()),
        () = signalled => Err(Failure::Local(format!("detached from {} by a signal", machine.name))),
    }
}

/// Copies the console's output to stdout.
async fn show(output: &mut Output, printed: &Notify) -> Result<(), Failure> {
    while let Some(data) = output.next().await? {
        match tokio::task::spawn_blocking(move || print(&data)).await.map_err(Failure::local)? {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => break,
            written => written.map_err(Failure::file("write to", "stdout"))?,
        }
        printed.notify_one();
    }
    Ok(())
}

fn print(data: &[u8]) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(data).and_then(|()| stdout.flush())
}

/// Reads stdin until its end. With `escape`, stdin is a terminal, and reading also ends at the escape key.
fn read_input(sender: &mpsc::Sender<Vec<u8>>, mut escape: Option<oneshot::Sender<()>>) {
    let mut buffer = [0; 4096];
    loop {
        let data = match io::stdin().read(&mut buffer) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Ok(0) | Err(_) => return,
            Ok(len) => &buffer[..len],
        };
        if escape.is_none() {
            let Ok(()) = sender.blocking_send(data.to_vec()) else { return };
            continue;
        }
        let end = data.iter().position(|&byte| byte == ESCAPE);
        // The escape key must work even if the guest reads nothing, so excess keys are dropped.
        let _ = sender.try_send(data[..end.unwrap_or(data.len())].to_vec());
        if let Some(escape) = escape.take_if(|_| end.is_some()) {
            let _ = escape.send(());
            return;
        }
    }
}

/// Installs handlers for the signals that would end the process, and returns a future that waits for one.
fn any_signal() -> io::Result<impl Future<Output = ()>> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let (mut hangup, mut quit) = (signal(SignalKind::hangup())?, signal(SignalKind::quit())?);
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
            _ = quit.recv() => {}
        }
    })
}
