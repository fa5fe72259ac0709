//! Passes the requests of `corral voters recover`, `restore` and `keep` to the `corral up` process of the same data directory.
//!
//! A cloud without a quorum cannot authenticate a change, and a process that waits for a quorum serves no API. The request
//! is therefore a file, which only a user with write access to the data directory can create.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tokio::sync::mpsc;

use super::records::{read_if_present, remove};
use crate::failure::Failure;
use crate::files::write_private;

const ANSWER: &str = "recover.answer";

/// How often each side looks for the other's file.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How often a host without a server checks for a request. Most requests are meant for voters.
pub(super) const SPARE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How long the process gets to accept a request.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(10);

/// A step of a command that replaces the history of the cluster state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// Describes the voters and this host's data, and changes nothing.
    Examine,
    /// Makes this host the only voter.
    Rebuild,
    /// Describes this host's retired data, and changes nothing. The argument names one of the directories.
    ListRetired,
    /// Makes this host the only voter, with the retired data that the argument names.
    Restore,
    /// Describes this host's history and those that conflict with it, and changes nothing.
    Compare,
    /// Makes this host's history replace those that conflict with it.
    Keep,
}

impl Recovery {
    const ALL: [Self; 6] =
        [Self::Examine, Self::Rebuild, Self::ListRetired, Self::Restore, Self::Compare, Self::Keep];

    fn file(self, data: &Path) -> PathBuf {
        data.join(match self {
            Self::Examine => "recover.examine",
            Self::Rebuild => "recover.rebuild",
            Self::ListRetired => "recover.list",
            Self::Restore => "recover.restore",
            Self::Compare => "recover.compare",
            Self::Keep => "recover.keep",
        })
    }

    /// Asks the process that uses the data directory `data` for this step, and returns its report.
    pub fn request(self, data: &Path, argument: &str) -> Result<String, Failure> {
        let is_running = || {
            let lock = File::open(data.join("lock")).map_err(Failure::file("read", data.join("lock")))?;
            Ok::<_, Failure>(lock.try_lock_shared().is_err())
        };
        let not_running = || {
            Failure::Local(format!(
                "Corral is not running with the data directory {}. Start Corral on this host as usual, and repeat this \
                 command while it waits for the other voters. To name another directory, pass --data",
                data.display()
            ))
        };
        if matches!(data.join("lock").try_exists(), Ok(false)) || !is_running()? {
            return Err(not_running());
        }
        let (request, answer, started) = (self.file(data), data.join(ANSWER), Instant::now());
        remove(&answer)?;
        // A link appears together with its text, and the process can read it whichever user has created it.
        remove(&request)?;
        let created = match argument {
            "" => File::create(&request).map(drop),
            _ => std::os::unix::fs::symlink(argument, &request),
        };
        created.map_err(Failure::file("write", &request))?;
        loop {
            std::thread::sleep(POLL_INTERVAL);
            if let Some(text) = read_if_present(&answer)? {
                remove(&answer)?;
                let result: Result<String, String> = serde_json::from_str(&text).map_err(Failure::local)?;
                return result.map_err(Failure::Refused);
            }
            if started.elapsed() > ACCEPT_TIMEOUT && std::fs::remove_file(&request).is_ok() {
                return Err(Failure::Local(
                    "Corral on this host did not accept the request. Run this command on a voter that was started with \
                     --hosts or --join"
                        .into(),
                ));
            }
            if !is_running()? {
                return Err(not_running());
            }
        }
    }

    /// Checks for a request after each `interval`, and sends a message if there is one, until the receiver is dropped.
    pub(super) fn watch(data: &Path, interval: impl Fn() -> Duration + Send + 'static) -> mpsc::Receiver<()> {
        let (files, (sender, receiver)) = (Self::ALL.map(|step| step.file(data)), mpsc::channel(1));
        // A sleeping thread wakes once for each check. A tokio timer wakes the runtime's threads several times.
        std::thread::spawn(move || {
            while !sender.is_closed() {
                std::thread::sleep(interval());
                if files.iter().any(|file| file.symlink_metadata().is_ok()) {
                    // If the channel is full, the receiver has yet to handle the previous message.
                    let _ = sender.try_send(());
                }
            }
        });
        receiver
    }

    /// Removes and returns the waiting request, with its argument.
    pub(super) fn take(data: &Path) -> Option<(Self, String)> {
        let step = Self::ALL.into_iter().find(|step| step.file(data).symlink_metadata().is_ok())?;
        let argument = step.file(data).read_link().unwrap_or_default().to_string_lossy().into_owned();
        std::fs::remove_file(step.file(data)).ok().map(|()| (step, argument))
    }

    pub(super) fn answer(data: &Path, result: Result<String, Failure>) -> Result<(), Failure> {
        write_private(&data.join(ANSWER), &serde_json::json!(result.map_err(|it| it.to_string())).to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn watch_reports_each_request_without_removing_it() {
        let data = tempfile::tempdir().unwrap();
        for step in Recovery::ALL {
            let mut requests = Recovery::watch(data.path(), || Duration::from_millis(1));
            File::create(step.file(data.path())).unwrap();
            requests.recv().await.unwrap();
            assert_eq!(Recovery::take(data.path()), Some((step, String::new())));
        }
    }
}
