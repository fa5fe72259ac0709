//! What can go wrong between this client and the daemon.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Why a call has no answer.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The daemon's socket cannot be reached.
    #[error("cannot reach libvirt at {}: {source}", .socket.display())]
    Connect {
        /// The socket.
        socket: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// The daemon wants a login that this client does not know.
    #[error("libvirt asks for a login that is not supported (method {0}); allow this user to use its socket")]
    Login(i32),
    /// The daemon refused the call.
    #[error("libvirt: {0}")]
    Refused(Refusal),
    /// The connection broke, or what came over it made no sense: what the call has done is not known.
    #[error("the connection to libvirt is closed: {0}")]
    Closed(String),
    /// The daemon has not answered in time. It may still carry out the call.
    #[error("libvirt has not answered within {} s; check that its daemon works", .0.as_secs())]
    Timeout(Duration),
    /// The answer made no sense.
    #[error("an answer of libvirt cannot be read: {0}")]
    BadAnswer(&'static str),
    /// The call is longer than the daemon accepts.
    #[error("a call of {0} bytes is too long for libvirt")]
    TooLong(usize),
}

/// What the daemon said when it refused a call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// The number of the reason, as in libvirt's `virErrorNumber`.
    pub code: i32,
    /// The reason in words.
    pub message: String,
}

impl Refusal {
    /// No such domain (`VIR_ERR_NO_DOMAIN`).
    pub const NO_DOMAIN: i32 = 42;
    /// No such network (`VIR_ERR_NO_NETWORK`).
    pub const NO_NETWORK: i32 = 43;
    /// The domain is in no state for it (`VIR_ERR_OPERATION_INVALID`).
    pub const INVALID_OPERATION: i32 = 55;
}

impl Error {
    /// Whether the daemon refused the call for this reason.
    pub fn is(&self, code: i32) -> bool {
        matches!(self, Self::Refused(refusal) if refusal.code == code)
    }
}
