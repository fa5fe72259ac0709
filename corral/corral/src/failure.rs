//! Why a command ends without success.

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;

/// Why a command ends without success.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The API refused something.
    #[error("{0}")]
    Refused(String),
    /// The API cannot be reached.
    #[error("cannot reach Corral at {endpoint}: {reason}. Is `corral up` running?")]
    Unreachable { endpoint: String, reason: String },
    /// Nothing says where the API is.
    #[error("there is no cloud in {}: start one with `corral up`, or set CLOUDSTACK_ENDPOINT, CLOUDSTACK_KEY and CLOUDSTACK_SECRET", .0.display())]
    NoCloud(PathBuf),
    /// Something of the machine is not as it must be.
    #[error("{0}")]
    Machine(String),
}

impl Failure {
    /// Something that failed on this machine, with everything that led to it.
    pub(crate) fn machine(error: impl Error) -> Self {
        let mut text = error.to_string();
        let mut source = error.source();
        while let Some(cause) = source {
            text.push_str(&format!(": {cause}"));
            source = cause.source();
        }
        Self::Machine(text)
    }

    /// A failure with a file.
    pub(crate) fn file(doing: &str, path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        let (doing, path) = (doing.to_owned(), path.into());
        move |error| Self::Machine(format!("cannot {doing} {}: {error}", path.display()))
    }

    pub(crate) fn report(&self) -> ExitCode {
        crate::output::remark(format_args!("{self}"));
        ExitCode::FAILURE
    }
}

impl From<corral_agent::Error> for Failure {
    fn from(error: corral_agent::Error) -> Self {
        Self::machine(error)
    }
}

impl From<corral_store::Error> for Failure {
    fn from(error: corral_store::Error) -> Self {
        Self::Machine(format!("the records cannot be read or written: {error}"))
    }
}
