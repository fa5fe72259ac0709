//! Runs a binary in a temporary directory with an empty environment.

use std::fs::{self, File, Permissions};
use std::io::{Read, Seek, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use crate::Result;

/// The timeout for one command or one wait. It is generous because CI machines may be overloaded.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A binary and its working directory, which is deleted on drop.
pub(crate) struct Program {
    binary: PathBuf,
    directory: TempDir,
}

/// The result of a command that has exited.
pub(crate) struct Output {
    command: String,
    /// The exit code, or `None` if a signal ended the command.
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// A child process that is stopped on drop.
pub(crate) struct Process(Child);

impl Program {
    pub(crate) fn new(binary: PathBuf) -> Result<Self> {
        Ok(Self { binary, directory: tempfile::tempdir()? })
    }

    /// Puts the binary into the working directory and opens that to all users, for a program that changes its user.
    pub(crate) fn for_any_user(mut self) -> Result<Self> {
        let copy = self.directory().join(self.binary.file_name().unwrap_or_default());
        // If this process wrote the copy, another thread's child could inherit the open file and make it "busy".
        if fs::hard_link(&self.binary, &copy).is_err()
            && !Command::new("cp").arg(&self.binary).arg(&copy).status()?.success()
        {
            return Err(format!("cannot copy {} to {}", self.binary.display(), copy.display()).into());
        }
        fs::set_permissions(self.directory(), Permissions::from_mode(0o755))?;
        self.binary = copy;
        Ok(self)
    }

    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Writes a file into the working directory.
    pub(crate) fn write(&self, name: &str, text: &str) -> Result<()> {
        Ok(fs::write(self.directory().join(name), text)?)
    }

    /// Runs the binary with whitespace-separated arguments. `%20` stands for a space within an argument.
    pub(crate) fn run(&self, arguments: &str) -> Result<Output> {
        self.run_with(arguments, "", &[])
    }

    /// Runs the binary with the given standard input and environment variables.
    pub(crate) fn run_with(
        &self,
        arguments: &str,
        input: &str,
        variables: &[(&str, &str)],
    ) -> Result<Output> {
        // Files cannot fill up as pipes do, so no reader threads are needed.
        let (mut stdin, stdout, stderr) =
            (tempfile::tempfile()?, tempfile::tempfile()?, tempfile::tempfile()?);
        stdin.write_all(input.as_bytes())?;
        stdin.rewind()?;
        let mut command = self.command(arguments);
        command
            .envs(variables.iter().copied())
            .stdin(stdin)
            .stdout(stdout.try_clone()?)
            .stderr(stderr.try_clone()?);
        let mut process = Process(command.spawn()?);
        let name = self.binary.file_name().unwrap_or_default().display();
        let command = format!("{name} {arguments} {input}").trim().replace('\n', "; ");
        let status =
            poll(&format!("`{command}` to exit"), Duration::from_millis(3), || Ok(process.0.try_wait()?))?;
        Ok(Output { command, code: status.code(), stdout: contents(stdout)?, stderr: contents(stderr)? })
    }

    /// Starts a long-running command and waits until the `is_ready` callback reports that it is ready.
    pub(crate) fn start(
        &self,
        arguments: &str,
        mut is_ready: impl FnMut() -> Result<bool>,
    ) -> Result<Process> {
        let (stdout, stderr) = (self.directory().join("stdout"), self.directory().join("stderr"));
        let mut command = self.command(arguments);
        command.stdin(Stdio::null()).stdout(File::create(stdout)?).stderr(File::create(&stderr)?);
        let mut process = Process(command.spawn()?);
        wait_for(&format!("`{arguments}` to become ready"), || match process.0.try_wait()? {
            Some(status) => {
                Err(format!("`{arguments}` ended with {status}: {}", fs::read_to_string(&stderr)?).into())
            }
            None => Ok(is_ready()?.then_some(())),
        })?;
        Ok(process)
    }

    /// Returns everything that the most recently started process has written to standard output so far.
    pub(crate) fn printed(&self) -> Result<String> {
        Ok(fs::read_to_string(self.directory().join("stdout"))?)
    }

    fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(&self.binary);
        // Variables such as ZABRA_SERVER or CLOUDSTACK_ENDPOINT would point the commands at a real deployment.
        command.env_clear().env("HOME", self.directory()).env("TZ", "UTC").current_dir(self.directory());
        command.args(arguments.split_whitespace().map(|word| word.replace("%20", " ")));
        command
    }
}

impl Output {
    /// Returns standard output, or an error if the command failed.
    pub(crate) fn success(self) -> Result<String> {
        match self.code {
            Some(0) => Ok(self.stdout),
            code => {
                Err(format!("`{}` exited with {code:?}: {}{}", self.command, self.stdout, self.stderr).into())
            }
        }
    }

    /// Returns the JSON documents on standard output, or an error if there are none.
    pub(crate) fn documents(&self) -> Result<Vec<Value>> {
        match serde_json::Deserializer::from_str(&self.stdout)
            .into_iter()
            .collect::<serde_json::Result<Vec<_>>>()
        {
            Ok(documents) if !documents.is_empty() => Ok(documents),
            _ => Err(format!("`{}` did not print JSON: {}{}", self.command, self.stdout, self.stderr).into()),
        }
    }

    /// Returns the JSON document that a command printed. Fails unless the command succeeded and printed
    /// exactly one.
    pub(crate) fn json(self) -> Result<Value> {
        let command = self.command.clone();
        Ok(serde_json::from_str(&self.success()?)
            .map_err(|error| format!("`{command}` did not print JSON: {error}"))?)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            // SIGTERM first, because `zabra ensemble up` has to stop its servers.
            let _ = zabra_testkit::signal(self.0.id(), "TERM");
            if wait_for("a process to stop", || Ok(self.0.try_wait()?)).is_err() {
                let _ = self.0.kill();
                let _ = self.0.wait();
            }
        }
    }
}

/// Calls `attempt` until it returns a value or the timeout expires. `event` describes the awaited event for
/// the timeout error.
pub(crate) fn wait_for<T>(event: &str, attempt: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    poll(event, Duration::from_millis(50), attempt)
}

fn poll<T>(event: &str, interval: Duration, mut attempt: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        if let Some(value) = attempt()? {
            return Ok(value);
        }
        sleep(interval);
    }
    Err(format!("timed out after {TIMEOUT:?} waiting for {event}").into())
}

fn contents(mut file: File) -> Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
