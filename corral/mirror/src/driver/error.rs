//! The errors of the driver.

use zabra_client::{Error as ClientError, KeeperError};

/// The reason why a mirror stopped leading.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The root znode belongs to something else.
    #[error("{0} holds data that is not from this version of `corral mirror`; choose an empty or new root")]
    ForeignRoot(String),
    /// The ensemble rejected the mirror's identity or ACLs.
    #[error("the ensemble refused access: {0}. {advice}", advice = advice_on(.0))]
    Denied(ClientError),
    /// This mirror's znode in the election no longer exists.
    #[error("this mirror is no longer the leader")]
    Deposed,
    /// A request to the ensemble failed.
    #[error("{0}")]
    Ensemble(ClientError),
    /// The election or the watch on the requests failed.
    #[error("{0}")]
    Recipe(zabra_recipes::Error),
}

fn advice_on(denial: &ClientError) -> &'static str {
    match denial.keeper() {
        Some(KeeperError::InvalidAcl) => {
            "Check that the ensemble supports the scheme and the ID of each --reader and --writer, and that the mirror has logged in"
        }
        _ => "Check that all mirrors log in as the same user",
    }
}

impl Error {
    pub(crate) fn is_permanent(&self) -> bool {
        match self {
            Self::ForeignRoot(_) | Self::Denied(_) => true,
            Self::Ensemble(error) => {
                use ClientError::{AuthFailed, BadPath, SessionClosed, TooLarge};
                matches!(error, AuthFailed { .. } | BadPath { .. } | SessionClosed { .. } | TooLarge { .. })
                    || error.keeper() == Some(KeeperError::Unimplemented)
            }
            Self::Deposed | Self::Recipe(_) => false,
        }
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        match error.keeper() {
            Some(KeeperError::NoAuth | KeeperError::InvalidAcl) => Self::Denied(error),
            _ => Self::Ensemble(error),
        }
    }
}

impl From<zabra_recipes::Error> for Error {
    fn from(error: zabra_recipes::Error) -> Self {
        match error {
            zabra_recipes::Error::Client(error) => error.into(),
            other => Self::Recipe(other),
        }
    }
}
