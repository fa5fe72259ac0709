//! Errors as Python's exceptions, which are in `zabra/exceptions.py` under the names that kazoo has for them.

use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use zabra_client::{Error, Outcome};

/// Why an operation failed: what Python needs to choose the exception.
#[derive(Debug)]
pub(crate) struct Failure {
    /// ZooKeeper's word for it, or one of ours.
    name: &'static str,
    text: String,
    outcome: Outcome,
    /// Which operation of a transaction was refused.
    index: Option<usize>,
}

impl Failure {
    /// A connection failed before anything could be changed.
    pub(crate) const fn connection_loss(text: String) -> Self {
        Self { name: "ConnectionLoss", text, outcome: Outcome::DidNotHappen, index: None }
    }

    /// The exception.
    pub(crate) fn to_python(&self, py: Python<'_>) -> PyErr {
        static MAKE: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
        let outcome = match self.outcome {
            Outcome::DidNotHappen => "did not happen",
            Outcome::Happened => "happened",
            Outcome::Unknown => "unknown",
        };
        let made = MAKE
            .import(py, "zabra.exceptions", "exception_of")
            .and_then(|make| make.call1((self.name, &self.text, outcome, self.index)));
        made.map_or_else(|error| error, PyErr::from_value)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let name = match &error {
            Error::Keeper { error, .. } => error.name(),
            Error::Multi(refused) => refused.error.name(),
            Error::ConnectionLost { .. } => "ConnectionLoss",
            Error::SessionExpired { .. } => "SessionExpired",
            Error::SessionClosed { .. } => "ConnectionClosed",
            Error::AuthFailed { .. } => "AuthFailed",
            Error::BadPath { .. } | Error::BadArgument(_) | Error::TooLarge { .. } => "BadArguments",
            Error::NotConnected { .. } | Error::CannotConnect { .. } => "OperationTimeout",
            _ => "",
        };
        let index = if let Error::Multi(refused) = &error { Some(refused.index) } else { None };
        Self { name, text: error.to_string(), outcome: error.outcome(), index }
    }
}

impl From<zabra_recipes::Error> for Failure {
    fn from(error: zabra_recipes::Error) -> Self {
        match error {
            zabra_recipes::Error::Client(error) => error.into(),
            error => {
                let name = match &error {
                    zabra_recipes::Error::Lost(_) => "Lost",
                    zabra_recipes::Error::Malformed { .. } => "Malformed",
                    zabra_recipes::Error::BadPath { .. } | zabra_recipes::Error::BadArgument(_) => {
                        "BadArguments"
                    }
                    _ => "",
                };
                Self { name, text: error.to_string(), outcome: error.outcome(), index: None }
            }
        }
    }
}

impl From<zabra_embedded::Error> for Failure {
    fn from(error: zabra_embedded::Error) -> Self {
        // Its `Debug` is the sentence with all causes.
        Self { name: "Server", text: format!("{error:?}"), outcome: Outcome::DidNotHappen, index: None }
    }
}
