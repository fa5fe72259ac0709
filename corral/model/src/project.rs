//! Projects: accounts without users, whose resources the members share.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::id::{AccountId, UserId};
use crate::notes::Notes;
use crate::suspended::Suspended;

/// The part of a project that an ordinary [`Account`](crate::Account) lacks. The project's id, name, domain and state are
/// those of the account that holds it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Project {
    /// The project's description.
    pub display_text: String,
    /// The members, in the order in which they joined. At least one is an administrator, except after a restore.
    pub members: Vec<ProjectMember>,
    /// The members that a restore has suspended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspended: Option<Suspended<Vec<ProjectMember>>>,
    /// The accounts whose quota the project counts against, if they are not exactly those of its administrators.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub charged: Option<BTreeSet<AccountId>>,
    /// The project's tags.
    #[serde(default, skip_serializing_if = "Notes::is_empty")]
    pub notes: Notes,
}

/// A member of a project: all users of an account, or one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectMember {
    /// The member's account, which is in the project's domain.
    pub account: AccountId,
    /// The user, or `None` if the whole account is a member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<UserId>,
    /// The member's permissions.
    pub role: ProjectRole,
}

impl ProjectMember {
    /// Returns whether one user is covered by both members.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.account == other.account
            && (self.user.is_none() || other.user.is_none() || self.user == other.user)
    }
}

/// The permissions of a project's member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProjectRole {
    /// May use the project's resources.
    Regular,
    /// May also change the project and its members.
    Admin,
}

impl Project {
    /// Returns the role of a user of `account`, or `None` if neither the user nor the account is a member.
    pub fn role_of(&self, account: AccountId, user: UserId) -> Option<ProjectRole> {
        let covers = |it: &&ProjectMember| it.account == account && it.user.is_none_or(|only| only == user);
        self.members.iter().find(covers).map(|member| member.role)
    }

    /// Iterates over the members that are administrators.
    pub fn admins(&self) -> impl Iterator<Item = &ProjectMember> {
        self.members.iter().filter(|member| member.role == ProjectRole::Admin)
    }

    fn admin_accounts(&self) -> BTreeSet<AccountId> {
        self.admins().map(|member| member.account).collect()
    }

    /// Returns the accounts whose quota the project counts against.
    pub fn charged_accounts(&self) -> BTreeSet<AccountId> {
        self.charged.clone().unwrap_or_else(|| self.admin_accounts())
    }

    /// Returns the project with other members. It starts to count against an administrator only if `accepts` is true for
    /// that account. Former administrators are released once it counts against a current one.
    #[must_use]
    pub fn with_members(&self, members: Vec<ProjectMember>, accepts: impl Fn(AccountId) -> bool) -> Self {
        let (before, changed) = (self.charged_accounts(), Self { members, ..self.clone() });
        let admins = changed.admin_accounts();
        let charged: BTreeSet<_> =
            admins.iter().copied().filter(|&it| before.contains(&it) || accepts(it)).collect();
        let charged = if charged.is_empty() { before } else { charged };
        Self { charged: (charged != admins).then_some(charged), ..changed }
    }
}
