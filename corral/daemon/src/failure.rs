//! The error type of the daemon and the command line.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// The explanation of an error for which [`is_not_http`] holds.
pub const NOT_HTTP: &str = "the answer is not plain HTTP. If the port uses TLS, use https:// in the endpoint";

/// Returns whether the HTTP client's error means that the server answered an `http://` request in another protocol.
pub fn is_not_http(endpoint: &str, reason: &str) -> bool {
    endpoint.starts_with("http://") && reason.contains("invalid HTTP version")
}

/// The reason why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The API or the command line rejected the request, for the given reason.
    #[error("{0}")]
    Refused(String),
    /// The API cannot be reached.
    #[error("cannot reach Corral at {endpoint}: {reason}. Is `corral up` running?")]
    Unreachable {
        /// The API's URL.
        endpoint: String,
        /// The HTTP client's error.
        reason: String,
    },
    /// The server did not answer an `http://` request in HTTP, which usually means that it expects TLS.
    #[error("cannot reach Corral at {0}: {NOT_HTTP}")]
    NotHttp(String),
    /// Neither the data directory nor the environment provides an API endpoint.
    #[error("there is no cloud in {}. To use a cloud in another directory, pass --data DIR or set CORRAL_DATA; for a remote one, set CLOUDSTACK_ENDPOINT, CLOUDSTACK_KEY and CLOUDSTACK_SECRET. Otherwise, start one with `corral up`", .0.display())]
    NoCloud(PathBuf),
    /// The connection to the ensemble was lost or libvirt was slow, and a retry may succeed.
    #[error("{0}")]
    Interrupted(String),
    /// A problem on the local machine.
    #[error("{0}")]
    Local(String),
}

impl Failure {
    /// Describes a request that got no valid HTTP response.
    pub fn unreachable(endpoint: &str, reason: String) -> Self {
        if is_not_http(endpoint, &reason) {
            return Self::NotHttp(endpoint.to_owned());
        }
        Self::Unreachable { endpoint: endpoint.to_owned(), reason }
    }

    /// Describes a data directory that is a file, or lies below one.
    pub(crate) fn not_a_directory(data: &Path) -> Self {
        Self::Local(format!("{} is not a directory; name a directory with --data", data.display()))
    }

    /// Wraps a local error, including its chain of causes.
    pub fn local(error: impl Error) -> Self {
        let mut text = error.to_string();
        let mut source = error.source();
        while let Some(cause) = source {
            text.push_str(&format!(": {cause}"));
            source = cause.source();
        }
        Self::Local(text)
    }

    /// Returns a function that wraps an I/O error with the action and the file's path.
    pub fn file(doing: &str, path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        let (doing, path) = (doing.to_owned(), path.into());
        move |error| Self::Local(format!("cannot {doing} {}: {error}", path.display()))
    }

    /// Prints the failure to stderr, and returns the process's exit code.
    pub fn report(&self) -> ExitCode {
        crate::output::print_notice(format_args!("{self}"));
        ExitCode::FAILURE
    }
}

impl From<corral_agent::Error> for Failure {
    fn from(error: corral_agent::Error) -> Self {
        match error {
            corral_agent::Error::Store(error) if error.is_interruption() => error.into(),
            error if error.is_libvirt_timeout() => Self::Interrupted(error.to_string()),
            error => Self::local(error),
        }
    }
}

impl From<corral_store::Error> for Failure {
    fn from(error: corral_store::Error) -> Self {
        let text = format!("the cluster state cannot be read or written: {error}");
        if error.is_interruption() { Self::Interrupted(text) } else { Self::Local(text) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_message_suggests_https_when_a_plain_http_request_reaches_a_tls_port() {
        let text = |endpoint| Failure::unreachable(endpoint, "invalid HTTP version".into()).to_string();
        assert!(text("http://localhost:1").contains("use https://"));
        assert!(text("https://localhost:1").contains("Is `corral up` running?"));
    }
}
