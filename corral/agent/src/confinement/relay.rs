//! The process that serves one export of a storage host to one VM.
//!
//! Every user can read QEMU's command line, so QEMU cannot keep the export's token secret from the other VMs of its host.
//! The relay holds the token instead, and accepts only the connections of the VM's user.

use std::net::{SocketAddr, TcpListener};

use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::guest::without_token;
use crate::nbd_proxy::Proxy;

/// The user and group `nobody`.
const NOBODY: u32 = 65_534;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Relay {
    server: SocketAddr,
    export: String,
    /// The address to which QEMU connects.
    pub(super) address: SocketAddr,
    pid: u32,
}

impl Relay {
    pub(super) fn start(
        user: u32,
        server: SocketAddr,
        export: &str,
        address: SocketAddr,
    ) -> Result<Self, Error> {
        let start = || {
            let listener = TcpListener::bind(address)?;
            let relay = Self { server, export: export.into(), address: listener.local_addr()?, pid: 0 };
            let mut command = Proxy::Relay { user, server, export: export.into() }.command(listener)?;
            let child = command.arg(relay.label()).current_dir("/").uid(NOBODY).gid(NOBODY).spawn()?;
            std::io::Result::Ok(Self { pid: child.id().unwrap_or_default(), ..relay })
        };
        start().map_err(|error| {
            let export = without_token(export);
            Error::Confinement(format!("cannot relay the export {export} of {server} at {address}: {error}"))
        })
    }

    pub(super) fn restart(&self, user: u32) -> Result<Self, Error> {
        Self::start(user, self.server, &self.export, self.address)
    }

    pub(super) fn serves(&self, server: SocketAddr, export: &str) -> bool {
        self.server == server && self.export == export
    }

    /// Returns the argument that identifies the process. Earlier releases start a `qemu-nbd` with the same argument.
    fn label(&self) -> String {
        let (host, port, export) = (self.server.ip(), self.server.port(), without_token(&self.export));
        format!("driver=nbd,server.type=inet,server.host={host},server.port={port},export={export}")
    }

    /// Compares the command line too, because another process may have got the id.
    pub(super) fn is_running(&self) -> bool {
        let command = std::fs::read_to_string(format!("/proc/{}/cmdline", self.pid)).unwrap_or_default();
        command.split('\0').any(|argument| argument == self.label())
    }

    pub(super) fn stop(&self) {
        if let Some(pid) = Pid::from_raw(self.pid.cast_signed()).filter(|_| self.is_running()) {
            // The relay may have exited in the meantime.
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}
