//! Load generators for an ensemble. See `load/README.md`.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use zabra_testkit::{ZooKeeperInstall, try_eventually};

use crate::Failure;

/// The client library that a load generator uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Library {
    Kazoo,
    Java,
}

impl Library {
    /// Returns the root znode under which this library's clients write.
    pub(crate) const fn root(self) -> &'static str {
        match self {
            Self::Kazoo => "/load-kazoo",
            Self::Java => "/load-java",
        }
    }

    fn command(self, zookeeper: &ZooKeeperInstall) -> Command {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("load");
        match self {
            Self::Kazoo => {
                let mut command = Command::new(zookeeper.kazoo_python());
                command.arg(folder.join("load.py"));
                command
            }
            Self::Java => {
                let mut command = zookeeper.java(128);
                command.arg(folder.join("Load.java"));
                command
            }
        }
    }
}

/// A line of output from a load generator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Report {
    /// All of the load generator's clients have established sessions.
    Ready,
    /// An interval in which a client received no acknowledgement, in milliseconds since the Unix epoch.
    Gap { client: usize, from: u64, to: u64 },
    /// A write failed with an error such as connection loss, so the client does not know whether it was
    /// applied.
    Error { at: u64, what: String },
    /// A consistency guarantee was violated.
    Violation(String),
    /// A client has finished.
    Done(ClientSummary),
}

/// The final report of one load generator client: its session ids and which of its writes were acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClientSummary {
    pub(crate) client: usize,
    /// The client's session id at the start and at the end.
    pub(crate) sessions: [String; 2],
    pub(crate) acknowledged: Vec<RangeInclusive<u32>>,
    pub(crate) unknown: Vec<RangeInclusive<u32>>,
}

impl Report {
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        let kind = words.next()?;
        if kind == "ready" {
            return Some(Self::Ready);
        }
        let client: usize = words.next()?.parse().ok()?;
        Some(match kind {
            "gap" => Self::Gap { client, from: words.next()?.parse().ok()?, to: words.next()?.parse().ok()? },
            "error" => Self::Error { at: words.next()?.parse().ok()?, what: words.collect() },
            "broken" => Self::Violation(line.to_owned()),
            "done" => Self::Done(ClientSummary {
                client,
                sessions: [words.next()?.to_owned(), words.next()?.to_owned()],
                acknowledged: ranges(words.next()?)?,
                unknown: ranges(words.next()?)?,
            }),
            _ => return None,
        })
    }
}

fn ranges(text: &str) -> Option<Vec<RangeInclusive<u32>>> {
    if text == "-" {
        return Some(Vec::new());
    }
    let range = |span: &str| {
        let (first, last) = span.split_once('-')?;
        Some(first.parse().ok()?..=last.parse().ok()?)
    };
    text.split(',').map(range).collect()
}

/// A running load generator. Dropping it kills the process.
#[derive(Debug)]
pub(crate) struct Load {
    library: Library,
    child: Child,
    reports: Arc<Mutex<Vec<Report>>>,
    reader: Option<JoinHandle<()>>,
}

impl Load {
    /// Starts `clients` clients that each send `rate` writes per second, and waits until they all have
    /// sessions. A client reports a stall whenever none of its writes is acknowledged for at least `gap`.
    pub(crate) fn start(
        library: Library,
        zookeeper: &ZooKeeperInstall,
        servers: &[SocketAddr],
        clients: usize,
        rate: u32,
        gap: Duration,
    ) -> Result<Self, Failure> {
        let hosts: Vec<String> = servers.iter().map(SocketAddr::to_string).collect();
        let mut child = library
            .command(zookeeper)
            .arg(hosts.join(","))
            .arg(library.root())
            .args([clients.to_string(), rate.to_string(), gap.as_millis().to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| format!("starting the clients of {library:?}: {error}"))?;
        let reports = Arc::new(Mutex::new(Vec::new()));
        let stdout = child.stdout.take().ok_or("the load generator has no stdout pipe")?;
        let collected = Arc::clone(&reports);
        let reader = thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                let report = Report::parse(&line)
                    .unwrap_or_else(|| Report::Violation(format!("unparsable output: {line}")));
                collected.lock().unwrap_or_else(PoisonError::into_inner).push(report);
            }
        });
        let load = Self { library, child, reports, reader: Some(reader) };
        try_eventually("the sessions of the clients", || {
            load.reports().contains(&Report::Ready).then_some(())
        })?;
        Ok(load)
    }

    pub(crate) const fn library(&self) -> Library {
        self.library
    }

    /// Returns the reports received so far.
    pub(crate) fn reports(&self) -> Vec<Report> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Stops the clients gracefully and returns all reports.
    pub(crate) fn finish(mut self) -> Result<Vec<Report>, Failure> {
        drop(self.child.stdin.take());
        let status = self.child.wait()?;
        if let Some(reader) = self.reader.take() {
            reader.join().map_err(|_| "the thread reading the clients' output panicked")?;
        }
        if !status.success() {
            return Err(format!("the clients of {:?} exited with {status}", self.library).into());
        }
        Ok(self.reports())
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_lines_of_the_load_generator_are_parsed() {
        for (line, want) in [
            ("ready", Some(Report::Ready)),
            ("gap 1 20 30", Some(Report::Gap { client: 1, from: 20, to: 30 })),
            ("error 0 7 CONNECTIONLOSS", Some(Report::Error { at: 7, what: "CONNECTIONLOSS".into() })),
            ("broken 0 7 lost", Some(Report::Violation("broken 0 7 lost".into()))),
            (
                "done 2 ab ab 0-3,5-5 -",
                Some(Report::Done(ClientSummary {
                    client: 2,
                    sessions: ["ab".into(), "ab".into()],
                    acknowledged: vec![0..=3, 5..=5],
                    unknown: Vec::new(),
                })),
            ),
            ("gap 1 20", None),
            ("done 2 ab ab 0-x -", None),
            ("", None),
        ] {
            assert_eq!(Report::parse(line), want, "{line}");
        }
    }
}
