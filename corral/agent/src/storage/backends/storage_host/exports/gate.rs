//! Keeps the gate in front of the daemon. The gate owns the TCP port, and the daemon listens only on a Unix socket.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use corral_model::DiskId;
use tokio::time::{Instant, sleep};

use super::{Daemon, Exports, PID_FILE, parse_export_id};
use crate::confinement::nbd_proxy::Proxy;
use crate::error::Error;

/// How long the gate of a daemon that has just ended may keep the port.
const PORT_TIMEOUT: Duration = Duration::from_secs(2);

impl Exports {
    /// Ends a daemon that a release before 0.1.4 has started. It survives upgrades, has no gate, and reveals the tokens of
    /// its exports to every client. If it exports volumes, it keeps running, and those volumes are returned.
    ///
    /// # Errors
    /// Such a daemon does not respond or does not exit.
    pub async fn end_daemon_without_gate(&self) -> Result<BTreeSet<DiskId>, Error> {
        let mut daemon = self.daemon.lock().await;
        if daemon.is_private || !has_own_port(&daemon.directory.join(PID_FILE)) {
            return Ok(BTreeSet::new());
        }
        let volumes: BTreeSet<_> =
            daemon.ids().await?.iter().filter_map(|id| Some(parse_export_id(id)?.0)).collect();
        if volumes.is_empty() {
            tracing::info!("ending the idle qemu-storage-daemon, so that it stops listing its exports");
            daemon.qmp = None;
            Self::stop_daemon(&daemon.directory).await?;
        }
        Ok(volumes)
    }
}

impl Daemon {
    pub(super) fn nbd_socket(&self) -> PathBuf {
        self.directory.join("exports.nbd")
    }

    /// Waits until the port is free for the gate of a new daemon.
    pub(super) async fn await_port(&self) -> Result<(), Error> {
        let deadline = Instant::now() + PORT_TIMEOUT;
        loop {
            match TcpListener::bind(self.address) {
                Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {
                    sleep(Duration::from_millis(10)).await;
                }
                bound => return bound.map(drop).map_err(|error| self.port_failure(&error)),
            }
        }
    }

    /// Starts the gate of the running daemon, unless the gate is running.
    pub(super) fn keep_gate(&self) -> Result<(), Error> {
        if !self.wants_gate {
            return Ok(());
        }
        let start = || {
            let mut command = Proxy::Gate(self.nbd_socket()).command(TcpListener::bind(self.address)?)?;
            command.stdout(File::open(self.directory.join(PID_FILE))?).spawn()
        };
        match start() {
            Err(error) if error.kind() != ErrorKind::AddrInUse => Err(self.port_failure(&error)),
            _ => Ok(()),
        }
    }

    fn port_failure(&self, error: &io::Error) -> Error {
        Error::Storage(format!("cannot serve disks at {}: {error}", self.address))
    }
}

/// Returns whether the daemon of `pid_file` listens on the TCP port itself.
fn has_own_port(pid_file: &Path) -> bool {
    fs::read_to_string(pid_file)
        .and_then(|pid| fs::read_to_string(format!("/proc/{}/cmdline", pid.trim())))
        .is_ok_and(|command| command.contains("--nbd-server\0addr.type=inet,"))
}
