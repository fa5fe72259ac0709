//! Supervises one restic process.

use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::process::Command;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};
use zabra_system::proc_files::{self, Io};

use crate::shared::process::task::TaskPrograms;
use crate::shared::process::{Event, Process, STDERR_KEPT, take_lines};
use crate::storage::backups::repository::scratch;
use crate::storage::work::progress::Progress;

/// How long an interrupted restic may take to remove its lock, before it is killed.
const INTERRUPT_TIMEOUT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The number of bytes that restic must read or write to count as active. Its status lines take fewer.
const ACTIVITY_BYTES: u64 = 256 << 10;

/// The maximum size in bytes of the output that is held in memory. It is enough for 100,000 snapshots.
const TEXT_BYTES_MAX: usize = 128 << 20;

/// The use of restic's stdout.
#[derive(Clone, Copy)]
pub(super) enum Output<'a> {
    /// Returns the whole output as text.
    Text,
    /// Reports progress from the status lines, and returns only the summary of `backup --json`.
    Status(&'a Progress),
    /// Writes the output to the file `path`. `bytes` is the maximum size of that file.
    File { path: &'a Path, bytes: u64, progress: &'a Progress },
    /// Returns only the SHA-256 digest of the output, which may have this many bytes.
    Digest(u64),
    /// Ignores the output, and passes each line of stderr to a function. The outcome has only the first and last lines.
    Errors(&'a (dyn Fn(&str) + Sync)),
}

/// The conditions under which restic is interrupted.
pub(super) struct Limits<'a, F> {
    /// How long restic may do nothing.
    pub(super) silence: Duration,
    /// Receives each line of stderr, and returns whether restic cannot succeed any more.
    pub(super) is_hopeless: &'a mut (dyn FnMut(&str) -> bool + Send),
    /// Completes if anything else shows that restic cannot succeed.
    pub(super) hopeless: F,
}

/// The reason why the supervision ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Exited(ExitStatus),
    Stalled(Duration),
    /// restic was retrying an operation that cannot succeed.
    Hopeless,
    TooLarge,
}

#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) end: End,
    pub(super) stdout: Vec<u8>,
    pub(super) stderr: String,
}

/// A process that is interrupted when this value is dropped. A killed restic would leave its lock behind, and other
/// hosts could not remove that lock for half an hour.
struct Interruptible(Option<Process>);

impl Interruptible {
    fn interrupt(&mut self) -> Option<impl Future<Output = ()> + use<>> {
        let mut running = self.0.take()?;
        // The id is absent once the process has been reaped, so it cannot belong to another process.
        let pid = Pid::from_raw(running.child().id()?.try_into().ok()?)?;
        kill_process(pid, Signal::INT).ok()?;
        Some(async move { drop(timeout(INTERRUPT_TIMEOUT, running.child().wait()).await) })
    }
}

impl Drop for Interruptible {
    fn drop(&mut self) {
        if let Some((exit, runtime)) = self.interrupt().zip(Handle::try_current().ok()) {
            runtime.spawn(exit);
        }
    }
}

/// Runs `command` until it exits or reaches one of its limits.
pub(super) async fn run(
    programs: &TaskPrograms,
    mut command: Command,
    output: Output<'_>,
    Limits { silence, is_hopeless, hopeless }: Limits<'_, impl Future<Output = ()>>,
) -> std::io::Result<Outcome> {
    if let Output::File { path, .. } = output {
        command.stdout(scratch::create(path)?);
    }
    let mut guard = Interruptible(None);
    let process = guard.0.insert(programs.spawn(&mut command).await?);
    let (mut activity, mut polled) = (Activity::new(process.child().id()), Instant::now());
    let (mut summary, mut unreported, mut digest, mut digested) = (Vec::new(), Vec::new(), Sha256::new(), 0);
    let mut hopeless = Box::pin(hopeless);
    let end = loop {
        let event = tokio::select! {
            event = process.next(POLL_INTERVAL) => event?,
            () = &mut hopeless => break End::Hopeless,
        };
        let (stdout, stderr) = (&mut process.stdout, &process.stderr);
        match (event, output) {
            (Event::Exited(status), _) => break End::Exited(status),
            (Event::Silence, _) => {}
            (Event::Stderr(offset), _) => {
                let mut must_end = false;
                unreported.extend_from_slice(&stderr[offset..]);
                take_lines(&mut unreported, b'\n', |line| {
                    let line = String::from_utf8_lossy(&line[..line.len() - 1]);
                    if let Output::Errors(report) = output {
                        report(&line);
                    }
                    must_end |= is_hopeless(&line);
                });
                unreported.truncate(STDERR_KEPT);
                if must_end {
                    break End::Hopeless;
                }
            }
            (Event::Stdout, Output::Status(progress)) => take_lines(stdout, b'\n', |line| {
                match serde_json::from_slice::<Value>(line) {
                    Ok(status) if status["message_type"] == "summary" => summary = line.to_vec(),
                    Ok(status) => {
                        let count = |name| status[name].as_u64().unwrap_or(0);
                        progress.set(count("bytes_done"), count("total_bytes"));
                        activity.record(&count("bytes_done").to_be_bytes());
                    }
                    // Other commands print the elapsed time, and then their counters.
                    Err(_) => activity.record(line.rsplit(|byte| *byte == b']').next().unwrap_or(line)),
                }
            }),
            (Event::Stdout, Output::Digest(bytes)) => {
                digest.update(&stdout[..]);
                digested += stdout.len() as u64;
                stdout.clear();
                activity.record(&digested.to_be_bytes());
                if digested > bytes {
                    break End::TooLarge;
                }
            }
            // The status lines show the elapsed time, so only the kernel's counters count as activity.
            (Event::Stdout, Output::Errors(_)) => stdout.clear(),
            (Event::Stdout, _) => activity.record(&stdout.len().to_be_bytes()),
        }
        if stdout.len() > TEXT_BYTES_MAX {
            break End::TooLarge;
        }
        if polled.elapsed() < POLL_INTERVAL {
            continue;
        }
        polled = Instant::now();
        if let Output::File { path, bytes, progress } = output {
            let length = std::fs::metadata(path)?.len();
            progress.set(length, bytes);
            activity.record(&length.to_be_bytes());
            if length > bytes {
                break End::TooLarge;
            }
        }
        if activity.idle() > silence {
            break End::Stalled(silence);
        }
    };
    let [stdout, stderr] = [&mut process.stdout, &mut process.stderr].map(std::mem::take);
    if let Some(exit) = guard.interrupt() {
        exit.await;
    }
    let end = match output {
        Output::File { path, bytes, .. } if std::fs::metadata(path)?.len() > bytes => End::TooLarge,
        _ => end,
    };
    let stdout = match output {
        Output::Status(_) => summary,
        Output::Digest(_) => digest.finalize().to_vec(),
        _ => stdout,
    };
    Ok(Outcome { end, stdout, stderr: String::from_utf8_lossy(&stderr).into_owned() })
}

/// Tracks when a process last made progress. restic prints none while it loads its index or writes its last packs, so
/// the kernel's I/O counters count too.
struct Activity {
    pid: Option<u32>,
    at: Instant,
    state: Vec<u8>,
    transferred: u64,
}

impl Activity {
    fn new(pid: Option<u32>) -> Self {
        Self { pid, at: Instant::now(), state: Vec::new(), transferred: 0 }
    }

    fn record(&mut self, state: &[u8]) {
        if self.state != state {
            (self.at, self.state) = (Instant::now(), state.to_vec());
        }
    }

    fn idle(&mut self) -> Duration {
        let counters = self.pid.and_then(|pid| proc_files::read::<Io>(format!("/proc/{pid}/io")).ok());
        let transferred = counters.map_or(0, |io| io.rchar + io.wchar);
        if transferred >= self.transferred + ACTIVITY_BYTES {
            (self.at, self.transferred) = (Instant::now(), transferred);
        }
        self.at.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn shell(script: &str, output: Output<'_>, silence: Duration) -> Outcome {
        let programs = TaskPrograms::default();
        let mut command = crate::shared::process::command("sh");
        command.args(["-c", script]);
        let is_hopeless = &mut |line: &str| line.contains("hopeless");
        let limits = Limits { silence, is_hopeless, hopeless: std::future::pending() };
        run(&programs, command, output, limits).await.unwrap()
    }

    #[tokio::test]
    async fn program_runs_at_a_lower_priority() {
        let wanted = (rustix::process::getpriority_process(None).unwrap() + 10).min(19);
        // The 19th field is the nice value. The tests must not need the program `nice`.
        let read = "read -r stat < /proc/$$/stat; set -- $stat";
        let script = format!("until {read}; [ ${{19}} = {wanted} ]; do sleep 0.5; done");
        let outcome = shell(&script, Output::Text, Duration::from_secs(30)).await;
        assert!(matches!(outcome.end, End::Exited(it) if it.success()), "{outcome:?}");
    }

    #[tokio::test]
    async fn status_lines_without_progress_count_as_a_stall() {
        let (progress, silence) = (Progress::default(), Duration::from_secs(1));
        let script = r#"i=0; while :; do i=$((i+1))
            echo "{\"seconds_elapsed\":$i,\"bytes_done\":5,\"total_bytes\":10}"; sleep 0.1; done"#;
        assert_eq!(shell(script, Output::Status(&progress), silence).await.end, End::Stalled(silence));
    }

    #[tokio::test]
    async fn hopeless_process_is_interrupted_before_it_is_killed() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("unlocked");
        let script = format!(
            "trap 'touch {}; exit' INT; echo hopeless >&2; while :; do sleep 0.1; done",
            file.display()
        );
        assert_eq!(shell(&script, Output::Text, Duration::MAX).await.end, End::Hopeless);
        assert!(file.exists());
    }

    #[test]
    fn process_is_interrupted_even_if_its_parent_ignores_sigint() {
        let script = r#"trap '' INT; exec "$0" hopeless_process_is_interrupted_before_it_is_killed"#;
        let mut command = std::process::Command::new("sh");
        let output = command.args(["-c", script]).arg(std::env::current_exe().unwrap()).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
    }

    #[tokio::test]
    async fn download_may_not_exceed_its_size() {
        let (file, progress) = (tempfile::NamedTempFile::new().unwrap(), Progress::default());
        let output = Output::File { path: file.path(), bytes: 4, progress: &progress };
        assert!(
            matches!(shell("echo abc", output, Duration::MAX).await.end, End::Exited(it) if it.success())
        );
        for script in ["echo abcd", "while :; do echo a; sleep 0.01; done"] {
            assert_eq!(shell(script, output, Duration::MAX).await.end, End::TooLarge);
        }
    }
}
