//! The worker processes that run the competing test clients.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use zabra_testkit::ZooKeeperInstall;

use crate::Failure;

/// Maximum time for a worker to start.
const START_TIMEOUT: Duration = Duration::from_secs(180);

/// A client library and its recipes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Library {
    /// zabra-recipes.
    Rust,
    /// Curator.
    Curator,
    /// kazoo.
    Kazoo,
}

impl Library {
    /// All libraries.
    pub(crate) const ALL: [Self; 3] = [Self::Rust, Self::Curator, Self::Kazoo];

    /// Returns the library's name, which is also the prefix of its workers' names.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Rust => "rust",
            Self::Curator => "curator",
            Self::Kazoo => "kazoo",
        }
    }

    fn command(self, zookeeper: &ZooKeeperInstall) -> Result<Command, Failure> {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("workers");
        Ok(match self {
            Self::Rust => {
                let mut command = Command::new(std::env::current_exe()?);
                command.arg("contend");
                command
            }
            Self::Curator => {
                let mut command = zookeeper.java(128);
                command.arg(folder.join("Contender.java"));
                command
            }
            Self::Kazoo => {
                let mut command = Command::new(zookeeper.kazoo_python());
                command.arg(folder.join("contender.py"));
                command
            }
        })
    }
}

/// A worker process that runs several clients.
#[derive(Debug)]
pub(crate) struct Worker {
    /// The library that the worker uses.
    pub(crate) library: Library,
    /// The worker's name, such as `kazoo-1`.
    pub(crate) name: String,
    child: Child,
    orders: ChildStdin,
    answers: Receiver<String>,
    log: PathBuf,
}

/// The counters that a worker reports after a scenario.
#[derive(Clone, Debug, Default)]
pub(crate) struct WorkerSummary {
    values: BTreeMap<String, u64>,
}

impl WorkerSummary {
    /// Returns the reported value for `key`, or 0 if there is none.
    pub(crate) fn number(&self, key: &str) -> u64 {
        self.values.get(key).copied().unwrap_or(0)
    }
}

impl Worker {
    /// Spawns a worker, with its standard error redirected to a file in `logs`. Call [`Worker::wait_ready`]
    /// before using it.
    pub(crate) fn start(
        (library, number): (Library, usize),
        zookeeper: &ZooKeeperInstall,
        witness: SocketAddr,
        logs: &Path,
    ) -> Result<Self, Failure> {
        let name = format!("{}-{number}", library.name());
        let log = logs.join(format!("{name}.log"));
        let mut child = library
            .command(zookeeper)?
            .args([&name, &witness.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(&log)?)
            .spawn()
            .map_err(|error| format!("starting {name}: {error}"))?;
        let orders = child.stdin.take().ok_or("the worker has no stdin pipe")?;
        let stdout = child.stdout.take().ok_or("the worker has no stdout pipe")?;
        let (answer, answers) = channel();
        thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                if answer.send(line).is_err() {
                    return;
                }
            }
        });
        Ok(Self { library, name, child, orders, answers, log })
    }

    /// Waits until the worker reports that it is ready.
    pub(crate) fn wait_ready(&self) -> Result<(), Failure> {
        match self.answers.recv_timeout(START_TIMEOUT) {
            Ok(line) if line == "ready" => Ok(()),
            other => Err(format!("{} did not start: {other:?}\n{}", self.name, self.log_tail()).into()),
        }
    }

    /// Returns the process id.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends the worker process a command with the name and parameters of the scenario to run.
    pub(crate) fn order(&mut self, order: &str) -> Result<(), Failure> {
        Ok(writeln!(self.orders, "{order}")?)
    }

    /// Waits for the worker to finish its scenario. Fails if the worker times out, dies or reports a failure.
    pub(crate) fn wait_done(&self, deadline: Instant) -> Result<WorkerSummary, String> {
        let left = deadline.saturating_duration_since(Instant::now());
        let line = match self.answers.recv_timeout(left) {
            Ok(line) => line,
            Err(RecvTimeoutError::Timeout) => return Err(format!("{} is stuck", self.name)),
            Err(RecvTimeoutError::Disconnected) => {
                return Err(format!("{} died\n{}", self.name, self.log_tail()));
            }
        };
        let words = line.strip_prefix("done").ok_or_else(|| format!("{}: {line}", self.name))?;
        let pairs = words.split_whitespace().filter_map(|word| word.split_once('='));
        let values = pairs.filter_map(|(key, value)| Some((key.to_owned(), value.parse().ok()?)));
        Ok(WorkerSummary { values: values.collect() })
    }

    /// Returns the last lines of the worker's standard error.
    pub(crate) fn log_tail(&self) -> String {
        const LINES: usize = 15;
        let log = std::fs::read(&self.log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<_> = log.lines().collect();
        lines[lines.len().saturating_sub(LINES)..].join("\n")
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
