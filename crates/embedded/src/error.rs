//! The error type of embedded servers.

use std::time::Duration;
use std::{fmt, io};

use thiserror::Error;
use zabra_config::ConfigError;
use zabra_server::{Standing, StartError};
use zabra_types::SessionId;

/// An error from starting or controlling an embedded server.
///
/// `Debug`, which `unwrap` prints in a failed test, shows a readable message with all its causes.
#[derive(Error)]
#[non_exhaustive]
pub enum Error {
    /// A port could not be reserved.
    #[error("cannot reserve a port on the loopback address for the embedded server")]
    Port(#[source] io::Error),
    /// The data directory could not be created or written.
    #[error("cannot create the data directory for the embedded server")]
    Directory(#[source] io::Error),
    /// The server's thread could not be started.
    #[error("cannot start a thread for the embedded server")]
    Thread(#[source] io::Error),
    /// The configuration is invalid.
    #[error("the configuration is invalid")]
    Config(#[source] ConfigError),
    /// The server did not start.
    #[error("the server did not start")]
    Start(#[source] StartError),
    /// The server failed while running, for example because the disk is full or a quorum port is in use.
    #[error("the server failed: {0}")]
    Failed(String),
    /// The server is not running, because it was stopped or killed.
    #[error("the server is not running")]
    NotRunning,
    /// The server is already running.
    #[error("the server is already running")]
    Running,
    /// The session is unknown or is already closing.
    #[error("there is no session {0}")]
    NoSession(SessionId),
    /// The session still existed on the server when the attempt to expire it timed out.
    #[error("session {session} still exists after {waited:?}")]
    StillThere {
        /// The session id.
        session: SessionId,
        /// The time spent waiting.
        waited: Duration,
    },
    /// The requested ensemble size is invalid. An ensemble must have between 2 and 100 servers.
    #[error("an ensemble must have 2 to 100 servers, not {0}")]
    Servers(usize),
    /// The ensemble did not start serving clients in time.
    #[error(
        "timed out after {waited:?} waiting for the ensemble to have a leader and for all running servers to serve; server states: {standings:?}"
    )]
    NoLeader {
        /// The time spent waiting.
        waited: Duration,
        /// The role of each server, or `None` for a server that is stopped or paused.
        standings: Vec<Option<Standing>>,
    },
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&zabra_types::chain(self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_includes_the_cause() {
        let taken = io::Error::from(io::ErrorKind::AddrInUse);
        let text = format!("{:?}", Error::Port(taken));
        assert_eq!(
            text,
            "cannot reserve a port on the loopback address for the embedded server: address in use"
        );
    }
}
