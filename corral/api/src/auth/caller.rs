//! The authenticated caller and their access rights.

use corral_model::{AccessState, AccountId, DomainId, ProjectRole, Role, UserId, World};

use crate::error::ApiError;

/// The authenticated user who sent a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Caller {
    pub(crate) user: UserId,
    pub(crate) account: AccountId,
    pub(crate) domain: DomainId,
    pub(crate) role: Role,
    /// Whether the caller may only view what `role` can view, without secrets.
    pub(crate) is_read_only: bool,
}

impl Caller {
    /// Looks up a user. Fails unless both the user and their account are enabled.
    pub(crate) fn new(world: &World, id: UserId) -> Result<Self, ApiError> {
        let user = world.users.get(&id).filter(|user| user.standing == AccessState::Enabled);
        let user = user.ok_or_else(ApiError::unauthorized)?;
        let account = world
            .accounts
            .get(&user.account)
            .filter(|it| it.standing == AccessState::Enabled && it.project.is_none());
        let account = account.ok_or_else(ApiError::unauthorized)?;
        Ok(Self {
            user: id,
            account: user.account,
            domain: account.domain,
            role: account.role,
            is_read_only: account.is_read_only,
        })
    }

    /// Returns whether the caller may view and change the resources of an account or a project.
    pub(crate) fn may_use(&self, world: &World, owner: AccountId) -> bool {
        self.may_administer(world, owner) || self.project_role(world, owner).is_some()
    }

    /// Like [`may_use`](Self::may_use), but false for a regular member of a project.
    pub(crate) fn may_administer(&self, world: &World, owner: AccountId) -> bool {
        self.role == Role::Admin
            || owner == self.account
            // A root administrator's VMs, images and jobs have powers over the whole cloud.
            || world.accounts.get(&owner).is_some_and(|it| it.role != Role::Admin && self.may_manage(world, it.domain))
            || self.project_role(world, owner) == Some(ProjectRole::Admin)
    }

    fn project_role(&self, world: &World, project: AccountId) -> Option<ProjectRole> {
        let account = world.accounts.get(&project).filter(|it| !it.is_being_deleted())?;
        account.project.as_ref()?.role_of(self.account, self.user)
    }

    /// Returns whether the caller may view and change the accounts of a domain.
    pub(crate) fn may_manage(&self, world: &World, domain: DomainId) -> bool {
        match self.role {
            Role::Admin => true,
            Role::DomainAdmin => is_within(world, domain, self.domain),
            Role::User => false,
        }
    }
}

/// Returns whether `domain` is `other` or one of its descendants.
pub(crate) fn is_within(world: &World, domain: DomainId, other: DomainId) -> bool {
    let parent = |domain: &DomainId| world.domains.get(domain).and_then(|domain| domain.parent);
    std::iter::successors(Some(domain), parent).take(world.domains.len() + 1).any(|above| above == other)
}
