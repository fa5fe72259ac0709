//! The `--auth` option and its environment variable.

use std::fmt;

use clap::Args;

use crate::exit::{Code, Failure};

/// Environment variable for credentials. Unlike arguments, it is not visible to other users in the process
/// list.
const AUTH_VARIABLE: &str = "ZABRA_AUTH";

/// Authentication options.
#[derive(Args, Clone, Debug, Default)]
pub struct CredentialArguments {
    /// Credentials as for `addauth`, such as digest:super:PASSWORD [default: $ZABRA_AUTH]
    #[arg(long, value_name = "SCHEME:AUTH")]
    pub auth: Option<String>,
}

/// An authentication scheme and its secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The scheme, such as `digest`.
    pub scheme: String,
    /// The authentication data, such as `super:secret`.
    pub auth: String,
}

impl CredentialArguments {
    /// Returns the credentials from `--auth` or `ZABRA_AUTH`, if any.
    pub fn read(&self) -> Result<Option<Credentials>, Failure> {
        let (text, place) = match (&self.auth, std::env::var(AUTH_VARIABLE)) {
            (Some(text), _) => (text.clone(), "--auth"),
            (None, Ok(text)) if !text.is_empty() => (text, AUTH_VARIABLE),
            _ => return Ok(None),
        };
        match text.split_once(':') {
            Some((scheme, auth)) if !scheme.is_empty() => {
                Ok(Some(Credentials { scheme: scheme.to_owned(), auth: auth.to_owned() }))
            }
            // Do not echo the value, since it may be a password.
            _ => Err(Failure::new(
                Code::Invocation,
                format!("{place} must have the form SCHEME:AUTH, as in digest:super:PASSWORD"),
            )),
        }
    }
}

impl fmt::Debug for Credentials {
    /// Formats the credentials without the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({}:…)", self.scheme)
    }
}
