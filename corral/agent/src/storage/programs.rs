//! The interface through which storage runs `qemu-img`, and starts private storage daemons.

use std::ffi::OsString;
use std::fmt::Debug;
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::time::Duration;

use tokio::net::UnixStream;

use super::sandbox::{self, Program, Sandbox};
use crate::error::{Error, Operation};
use crate::shared::process::task::TaskPrograms;
use crate::shared::process::{Event, Process};

/// A function that removes the part of a program's stdout that it has processed.
pub(super) type Consume<'a> = &'a mut (dyn FnMut(&mut Vec<u8>) + Send);

/// A run of `qemu-img` that belongs to a task.
pub(super) struct Watched<'a> {
    pub(super) sandbox: &'a Sandbox,
    pub(super) arguments: Vec<OsString>,
    pub(super) task: &'a TaskPrograms,
    /// How long the program may print nothing.
    pub(super) silence: Duration,
    pub(super) consume: Consume<'a>,
}

/// QEMU's programs for disk images. Dropping a future kills its program.
pub(super) trait QemuPrograms: Debug + Send + Sync {
    /// Runs `qemu-img` outside a task, and fails unless it succeeds.
    fn run<'a>(&self, sandbox: &'a Sandbox, arguments: Vec<OsString>) -> Operation<'a, ()>;

    /// Runs `qemu-img`, and returns the part of its stdout that has not been consumed.
    fn watch<'a>(&self, run: Watched<'a>) -> Operation<'a, Vec<u8>>;

    /// Starts a `qemu-storage-daemon` that only the returned QMP stream reaches, and that ends with the returned process.
    fn start_daemon<'a>(
        &self,
        sandbox: &'a Sandbox,
        task: &'a TaskPrograms,
    ) -> Operation<'a, (Option<Process>, UnixStream)>;
}

/// The programs on this host's `PATH`.
#[derive(Debug)]
pub(super) struct InstalledPrograms;

impl QemuPrograms for InstalledPrograms {
    fn run<'a>(&self, sandbox: &'a Sandbox, arguments: Vec<OsString>) -> Operation<'a, ()> {
        Box::pin(sandbox.run(arguments))
    }

    fn watch<'a>(&self, run: Watched<'a>) -> Operation<'a, Vec<u8>> {
        let Watched { sandbox, arguments, task, silence, consume } = run;
        Box::pin(async move {
            let process = sandbox.start(arguments, Some(task)).await.map_err(sandbox::spawn_failure)?;
            let is_progress = |process: &mut Process, event: Event| {
                consume(&mut process.stdout);
                event == Event::Stdout
            };
            let output = process.watch(silence, is_progress).await.map_err(|error| match error.kind() {
                std::io::ErrorKind::TimedOut => failed(format!(
                    "no progress for {} s; a host or pool is not responding",
                    silence.as_secs()
                )),
                _ => failed(error.to_string()),
            })?;
            sandbox::check_exit(output.status, &output.stderr).map(|()| output.stdout)
        })
    }

    fn start_daemon<'a>(
        &self,
        sandbox: &'a Sandbox,
        task: &'a TaskPrograms,
    ) -> Operation<'a, (Option<Process>, UnixStream)> {
        let start = async move {
            let (own, other) = std::os::unix::net::UnixStream::pair()?;
            own.set_nonblocking(true)?;
            let mut command = sandbox.command(Program::StorageDaemon).await;
            command.args(["--chardev", "socket,id=control,fd=0", "--monitor", "chardev=control"]);
            command.stdin(OwnedFd::from(other)).stdout(Stdio::null()).stderr(Stdio::null());
            Ok((Some(task.spawn(&mut command).await?), UnixStream::from_std(own)?))
        };
        let failed = |error: std::io::Error| Error::Program {
            program: "qemu-storage-daemon",
            reason: error.to_string(),
        };
        Box::pin(async move { start.await.map_err(failed) })
    }
}

/// Returns the error for a failure of `qemu-img`.
pub(super) fn failed(reason: String) -> Error {
    Error::Program { program: "qemu-img", reason }
}
