//! The errors with which a server fails to start, or stops.

use std::io;
use std::path::PathBuf;

use thiserror::Error;
use zabra_config::{Endpoint, Refusal};
use zabra_net::sasl::SaslError;
use zabra_storage::{DirInUse, EpochError, RecoverError};
use zabra_system::processes;
use zabra_tls::TlsError;

/// The reason a server failed to start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The configuration uses features that this version does not support.
    #[error("{}", refusal_list(.0))]
    Refused(Vec<Refusal>),
    /// The data cannot be recovered, or the data directory is unusable.
    #[error("cannot start with the data in {}", .data_dir.display())]
    Data {
        /// The data directory.
        data_dir: PathBuf,
        /// The recovery error.
        source: RecoverError,
    },
    /// There is no database, and `db.autocreate=false` forbids starting with an empty one.
    #[error(
        "{} has no database, and db.autocreate=false requires one; \
         restore it, or create an empty file named initialize in dataLogDir to start with an empty database",
        .data_dir.display()
    )]
    NoDatabase {
        /// The data directory.
        data_dir: PathBuf,
    },
    /// An ensemble member's `acceptedEpoch` or `currentEpoch` file is unusable.
    #[error("cannot start with the data in {}", .data_dir.display())]
    Epochs {
        /// The data directory.
        data_dir: PathBuf,
        /// The problem with the epoch files.
        source: EpochError,
    },
    /// A key store or trust store cannot be used.
    #[error("cannot start with TLS")]
    Tls(#[source] TlsError),
    /// Reconfiguration is enabled, but the server cannot write its dynamic configuration files.
    #[error(
        "reconfigEnabled=true needs to write files next to {}: give the server's user write access to that directory, or \
         remove reconfigEnabled",
        .path.display()
    )]
    Members {
        /// The configuration file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The SASL configuration is invalid.
    #[error("cannot set up SASL authentication")]
    Sasl(#[source] SaslError),
    /// A thread cannot be started.
    #[error("cannot start a thread")]
    Thread(#[source] io::Error),
    /// The data directory is in use by another server or by a tool that modifies data.
    #[error("{in_use}; two servers on one directory would lose acknowledged writes")]
    InUse {
        /// The directory and the process that uses it.
        in_use: DirInUse,
    },
    /// The admin server cannot start.
    #[error(
        "cannot start the admin server on {endpoint}{}; set admin.serverPort to use another port, or admin.enableServer=false \
         to disable it",
        processes::bind_hint(source, endpoint.port)
    )]
    Admin {
        /// The address that could not be bound.
        endpoint: Endpoint,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A port cannot be bound.
    #[error("cannot listen on {endpoint} ({key}){}", processes::bind_hint(source, endpoint.port))]
    Bind {
        /// The configuration key that sets the port.
        key: &'static str,
        /// The address that could not be bound.
        endpoint: Endpoint,
        /// The underlying I/O error.
        source: io::Error,
    },
}

fn refusal_list(refusals: &[Refusal]) -> String {
    refusals.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

/// The error with which a running server stopped.
#[derive(Debug, Error)]
pub enum Stopped {
    /// The server hit a fatal error. Every write that it acknowledged is on disk.
    #[error("{0}")]
    Failed(String),
    /// Another program has deleted data files, or unmounted their volume, and the server could not write them again.
    #[error("{0}")]
    FilesMissing(String),
}
