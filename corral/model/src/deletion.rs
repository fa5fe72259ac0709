//! The jobs that delete an account, a project or a domain together with its resources.

use serde::{Deserialize, Serialize};

use crate::id::{AccountId, DomainId};
use crate::target::JobCommand;

/// The command of a job on an account or a project.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccountCommand {
    /// Deletes the resources, the users and the account, which must be [marked](crate::Account::is_being_deleted).
    Delete,
}

impl JobCommand for AccountCommand {
    type Target = AccountId;
}

/// The command of a job on a domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DomainCommand {
    /// Deletes the domain with its subdomains, and all their accounts and projects, which must be marked.
    Delete,
}

impl JobCommand for DomainCommand {
    type Target = DomainId;
}
