//! Refusals, with the codes that clients know.

use std::fmt;

use corral_model::{Failure, FailureKind};

/// Why a command was refused. Its code is the HTTP status, too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub(crate) code: u16,
    pub(crate) text: String,
}

impl ApiError {
    /// A parameter is missing, cannot be read, names nothing, or the object is in no state for it.
    pub(crate) fn parameter(text: impl fmt::Display) -> Self {
        Self { code: 431, text: text.to_string() }
    }

    /// A parameter with an index and a field, such as `tags[0].key`, cannot be read.
    pub(crate) fn map(text: impl fmt::Display) -> Self {
        Self { code: 430, text: text.to_string() }
    }

    /// Nothing has this id. Clients look for these words.
    pub(crate) fn no_such(name: &str, value: impl fmt::Display) -> Self {
        Self::parameter(format_args!(
            "Invalid parameter {name} value={value} due to incorrect long value format, or entity does not exist"
        ))
    }

    /// Who asks has not proved who he is. Which part was wrong is nobody's business.
    pub(crate) fn unauthorized() -> Self {
        Self { code: 401, text: "unable to verify user credentials and/or request signature".into() }
    }

    /// A password stands in an address.
    pub(crate) fn only_by_post() -> Self {
        Self { code: 405, text: "login takes POST only".into() }
    }

    /// There is no such command for who asks.
    pub(crate) fn unknown_command(name: &str) -> Self {
        Self {
            code: 432,
            text: format!("The given command '{name}' does not exist or is not available for you"),
        }
    }

    /// The request has more than `max` parameters.
    pub(crate) fn too_many_parameters(max: usize) -> Self {
        Self { code: 413, text: format!("the request has more than {max} parameters; send fewer") }
    }

    /// It belongs to somebody else.
    pub(crate) fn denied(text: impl fmt::Display) -> Self {
        Self { code: 531, text: text.to_string() }
    }

    /// Something else still needs it.
    pub(crate) fn in_use(text: impl fmt::Display) -> Self {
        Self { code: 536, text: text.to_string() }
    }

    /// Something that is nobody's fault here.
    pub(crate) fn internal(text: impl fmt::Display) -> Self {
        Self { code: 530, text: text.to_string() }
    }

    /// The number that the original server gives beside the code.
    pub(crate) const fn detail(&self) -> u16 {
        match self.code {
            431 => 4350,
            531 => 4365,
            530 | 533 | 534 => 4250,
            _ => 9999,
        }
    }
}

impl From<corral_store::Error> for ApiError {
    fn from(error: corral_store::Error) -> Self {
        Self::internal(format_args!("the ensemble did not do it: {error}"))
    }
}

impl From<&Failure> for ApiError {
    fn from(failure: &Failure) -> Self {
        let code = match failure.kind {
            FailureKind::Refused => 431,
            FailureKind::NoRoom => 533,
            FailureKind::Unavailable => 534,
            FailureKind::Host => 530,
        };
        Self { code, text: failure.text.clone() }
    }
}
