//! The side of `corral key rotate`.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::process::geteuid;
use tokio::time::{sleep, timeout};

use super::channel::{Progress, Request, ask};
use super::staging::{parse_key, require_encryption};
use crate::data_dir::keyring::Keyring;
use crate::data_dir::{api_file, has_cloud};
use crate::failure::Failure;

/// How long a running process may take to answer, which includes a restart.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a process may run without the socket, which it creates during its start.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the data directory may be unlocked during a restart.
const RESTART_TIMEOUT: Duration = Duration::from_secs(3);

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Returns the file with the API's CA for the new key.
pub fn new_authority(data: &Path) -> PathBuf {
    Keyring::of(data).api_authority()
}

impl Request {
    /// Sends the request to the process that uses the data directory `data`. Returns `None` if no process runs.
    pub fn send(&self, data: &Path) -> Result<Option<Progress>, Failure> {
        parse_key(&self.key)?;
        if !has_cloud(data) {
            return Err(Failure::Local(format!(
                "{} is not the data directory of a host. Run this command on each host, as root or with --data",
                data.display()
            )));
        }
        let owner = data.join("lock").metadata().map(|lock| lock.uid());
        if !geteuid().is_root() && owner.is_ok_and(|owner| owner != geteuid().as_raw()) {
            return Err(Failure::Local(
                "only root and Corral's own user can replace the key; use sudo".into(),
            ));
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.map_err(Failure::local)?.block_on(self.exchange(data))
    }

    async fn exchange(&self, data: &Path) -> Result<Option<Progress>, Failure> {
        let (started, mut last_running) = (Instant::now(), Instant::now());
        loop {
            let error = match timeout(ANSWER_TIMEOUT, ask(data, self)).await {
                Ok(Ok(answer)) => return answer.map(Some).map_err(Failure::Refused),
                Ok(Err(error)) => error,
                Err(elapsed) => elapsed.into(),
            };
            if !api_file::is_locked(data) {
                if last_running.elapsed() > RESTART_TIMEOUT {
                    return Ok(None);
                }
            } else if started.elapsed() > SOCKET_TIMEOUT
                && !Keyring::of(data).is_switching_to(&parse_key(&self.key)?)
                || started.elapsed() > ANSWER_TIMEOUT
            {
                return Err(Failure::Local(format!(
                    "Corral on this host does not answer ({error}). Read its log, and try again when it is ready"
                )));
            } else {
                last_running = Instant::now();
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Saves the new key on a host where Corral does not run.
    pub fn stage(&self, data: &Path) -> Result<(), Failure> {
        require_encryption(data)?;
        let lock = data.join("lock");
        let owner = lock.metadata().map_err(Failure::file("read", &lock))?.uid();
        if owner != geteuid().as_raw() {
            return Err(Failure::Local(format!(
                "Corral is not running, and could not read a key that this user saves. Run the command as user {owner}"
            )));
        }
        Keyring::of(data).stage(&parse_key(&self.key)?)
    }
}
