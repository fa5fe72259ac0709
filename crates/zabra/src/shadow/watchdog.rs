//! A second process that owns the scratch directory, and kills the shadow if that stops running.
//!
//! A process cannot react to SIGSTOP, or clean up after SIGKILL. The watchdog creates the directory itself, so it can
//! never remove another. It prints the directory's name, and then reads one byte at a time from the shadow.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{env, fs, thread};

use rustix::process::{Signal, getppid, kill_process};
use zabra_cli::exit::{Code, Failure};
use zabra_cli::stdio::{print, print_stderr};

/// How long the shadow may be silent while it is connected to the ensemble.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The message that the shadow is connected and running.
const ALIVE: u8 = b'.';
/// The message that the shadow has left the ensemble.
const LEFT: u8 = b'-';
const PREFIX: &str = "zabra-shadow-";

/// The shadow's handle to its watchdog. Dropping it removes the scratch directory.
#[derive(Debug)]
pub(super) struct Watchdog {
    child: Child,
    scratch: PathBuf,
}

impl Watchdog {
    /// Starts the watchdog, which creates the scratch directory in `parent`.
    pub(super) fn start(parent: &Path) -> Result<Self, Failure> {
        let failed =
            |error| Failure::new(Code::Incomplete, format!("cannot start the shadow's watchdog: {error}"));
        let mut child = Command::new(env::current_exe().map_err(failed)?)
            .args(["migrate", "shadow", "--watchdog", "--scratch"])
            .arg(parent)
            // Signals from the terminal go to the shadow's process group.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(failed)?;
        let line = child.stdout.take().and_then(|out| BufReader::new(out).lines().next()?.ok());
        let Some(name) = line.filter(|name| name.starts_with(PREFIX)) else {
            let _ = child.wait();
            return Err(Failure::new(
                Code::Invocation,
                "the shadow has no scratch directory, and was not started",
            ));
        };
        Ok(Self { child, scratch: parent.join(name) })
    }

    pub(super) fn scratch(&self) -> &Path {
        &self.scratch
    }

    /// Starts or restarts the watchdog's timer. Fails if the watchdog has ended.
    pub(super) fn reset(&mut self) -> io::Result<()> {
        self.send(ALIVE)
    }

    /// Stops the watchdog's timer.
    pub(super) fn disarm(&mut self) {
        // A watchdog that has ended has no timer.
        let _ = self.send(LEFT);
    }

    fn send(&mut self, message: u8) -> io::Result<()> {
        self.child.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write_all(&[message])
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // `wait` closes the pipe first. A service manager may have ended the watchdog before it could clean up.
        if !self.child.wait().is_ok_and(|status| status.code().is_some())
            && let Err(failure) = remove(&self.scratch)
        {
            print_stderr(failure.text());
        }
    }
}

/// Runs the watchdog process until the shadow closes the pipe, ends or stops responding.
pub(super) fn run(parent: &Path) -> Result<(), Failure> {
    let shadow = getppid();
    // The data includes secrets, so only the owner may read it.
    let permissions = fs::Permissions::from_mode(0o700);
    let scratch = tempfile::Builder::new().prefix(PREFIX).permissions(permissions).tempdir_in(parent);
    let scratch = scratch.map_err(|error| {
        let text = format!("cannot create a scratch directory: {error}; name another place with --scratch");
        Failure::new(Code::Invocation, text)
    })?;
    print(&scratch.path().file_name().unwrap_or_default().to_string_lossy())?;
    let (sender, messages) = mpsc::channel();
    thread::spawn(move || {
        io::stdin().lock().bytes().map_while(Result::ok).try_for_each(|byte| sender.send(byte))
    });
    let mut is_armed = false;
    let is_silent = loop {
        match messages.recv_timeout(TIMEOUT) {
            Ok(message) => is_armed = message == ALIVE,
            Err(RecvTimeoutError::Timeout) if is_armed => break true,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break false,
        }
    };
    // After the shadow's end, this process has another parent.
    let killed =
        shadow.filter(|_| is_silent && getppid() == shadow).map(|pid| kill_process(pid, Signal::KILL));
    let removed = remove(&scratch.keep());
    if let Some(Ok(())) = killed {
        print_stderr(&format!(
            "zabra: killed the shadow, because it did not run for {} s and the leader was queuing transactions for it",
            TIMEOUT.as_secs()
        ));
    }
    removed
}

fn remove(scratch: &Path) -> Result<(), Failure> {
    // One of the shadow's threads may create a file during the first attempt.
    match fs::remove_dir_all(scratch).or_else(|_| fs::remove_dir_all(scratch)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            let text = format!(
                "cannot remove the scratch directory {}: {error}; remove it yourself",
                scratch.display()
            );
            Err(Failure::new(Code::Unexpected, text))
        }
        _ => Ok(()),
    }
}
