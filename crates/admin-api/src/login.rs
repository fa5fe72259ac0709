//! Who asks, and what goes wrong.

use serde::{Deserialize, Serialize};

/// Who asks, and what that allows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Login {
    /// What the request proves to be, as `digest:ann`; passwords are not among it.
    pub identities: Vec<String>,
    /// Whether there is a login, beyond the address that the request comes from.
    pub is_logged_in: bool,
    /// Whether the server has checked the password. Other logins are accepted with any password, and only get what the
    /// ACLs of nodes grant them.
    #[serde(default)]
    pub is_verified: bool,
    /// Whether changes are let through. Whether a node may be changed, its access control list decides.
    pub may_change: bool,
    /// Why not, when they are not.
    pub why_not: Option<String>,
}

/// Why a request was not done.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Failure {
    /// The reason in a sentence.
    pub error: String,
    /// ZooKeeper's name for it, as `BadVersion`, when it has one.
    pub code: Option<String>,
}
