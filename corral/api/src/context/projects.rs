//! Looks up projects, and builds the transactions that change them.

use std::collections::BTreeSet;

use corral_model::{
    Account, AccountId, Extract, Project, ProjectMember, Resource as _, Transaction, Versioned, World, path,
};

use crate::context::request::Request;
use crate::error::ApiError;

/// A project, with the account record that stores it.
#[derive(Clone, Copy)]
pub(crate) struct ProjectView<'a> {
    pub(crate) id: AccountId,
    pub(crate) account: &'a Versioned<Account>,
    pub(crate) project: &'a Project,
}

impl<'a> ProjectView<'a> {
    pub(crate) fn find(world: &'a World, id: AccountId) -> Option<Self> {
        let account = world.accounts.get(&id)?;
        Some(Self { id, account, project: account.project.as_deref()? })
    }

    pub(crate) fn all(world: &'a World) -> impl Iterator<Item = Self> {
        world.accounts.keys().filter_map(|&id| Self::find(world, id))
    }

    /// Returns the project's record with other contents.
    pub(crate) fn with_project(&self, project: Project) -> Account {
        Account { project: Some(project.into()), ..self.account.record.clone() }
    }

    /// Returns a transaction that replaces the project's record. Fails if no administrator would be left.
    pub(crate) fn replace(&self, request: &Request<'_>, new: &Account) -> Result<Transaction, ApiError> {
        let (id, name) = (self.id, &self.account.name);
        // A restore may have suspended all administrators.
        let [had_admin, has_admin] = [Some(self.project), new.project.as_deref()]
            .map(|it| it.is_some_and(|it| it.admins().next().is_some()));
        let project = new.project.as_deref().filter(|_| has_admin || !had_admin).ok_or_else(|| {
            ApiError::parameter(format_args!(
                "the project {name} would have no administrator; make another member an administrator first, or \
                 delete the project"
            ))
        })?;
        let [before, after] = [(&self.account.record, self.project), (new, project)]
            .map(|(account, project)| markers(id, account, project));
        let mut transaction = Transaction::default().set(path::account(id), self.account, new);
        transaction = before.difference(&after).cloned().fold(transaction, Transaction::delete);
        transaction = after.difference(&before).fold(transaction, |all, path| all.create(path.clone(), &id));
        if project.members.len() < self.project.members.len() {
            // A download URL needs no login, and the former member may know it.
            let zone = request.zone()?.0;
            for (job, known) in request.world.extracts.specs().filter(|(_, it)| it.account == id) {
                let expired = Extract { expires_ms: 0, ..known.record.clone() };
                transaction = transaction.set(Extract::path(zone, job), known, &expired);
            }
        }
        Ok(transaction)
    }

    /// Returns a transaction that replaces the project's members.
    pub(crate) fn replace_members(
        &self,
        request: &Request<'_>,
        members: Vec<ProjectMember>,
    ) -> Result<Transaction, ApiError> {
        self.replace(request, &self.with_project(self.with_members(request, members, None)))
    }

    /// Returns the project with other members. It starts to count against the quota of a new administrator, or of the
    /// `named` one, only if the caller belongs to that account or manages its domain. Removing the last member that the
    /// project counts against has the effect of naming each administrator.
    pub(crate) fn with_members(
        &self,
        request: &Request<'_>,
        members: Vec<ProjectMember>,
        named: Option<AccountId>,
    ) -> Project {
        let is_manager = request.caller.may_manage(request.world, self.account.domain);
        let charged = self.project.charged_accounts();
        let removes_charged = !members.iter().any(|member| charged.contains(&member.account));
        self.project.with_members(members, |account| {
            (is_manager || account == request.caller.account)
                && (removes_charged
                    || named == Some(account)
                    || self.project.admins().all(|it| it.account != account))
        })
    }
}

/// Returns the paths of the znodes that reserve a project's name, and that prevent the deletion of its domain and members.
pub(crate) fn markers(id: AccountId, account: &Account, project: &Project) -> BTreeSet<String> {
    let memberships = project.members.iter().map(|member| path::membership(member, id));
    memberships.chain([path::project_name(account.domain, &account.name)]).collect()
}

impl<'a> Request<'a> {
    /// Looks up the project whose ID is in parameter `name`, and checks that the caller may use it.
    pub(crate) fn project(&self, name: &str) -> Result<ProjectView<'a>, ApiError> {
        let id = self.project_id(name)?;
        ProjectView::find(self.world, id).ok_or_else(|| ApiError::no_such(name, id))
    }

    /// Like [`project`](Self::project), and checks that the caller may change the project and its members.
    pub(crate) fn administered_project(&self, name: &str) -> Result<ProjectView<'a>, ApiError> {
        let view = self.project(name)?;
        if !self.caller.may_administer(self.world, view.id) {
            return Err(ApiError::denied(format_args!(
                "only an administrator of the project {} can change it",
                view.account.name
            )));
        }
        Ok(view)
    }

    /// Returns a transaction that removes the members for which `leaves` is true from all projects. It must precede
    /// the deletion of their account or user.
    pub(crate) fn leave_projects(
        &self,
        leaves: impl Fn(&ProjectMember) -> bool,
    ) -> Result<Transaction, ApiError> {
        let mut transaction = Transaction::default();
        for view in ProjectView::all(self.world).filter(|view| view.project.members.iter().any(&leaves)) {
            let staying = view.project.members.iter().copied().filter(|member| !leaves(member)).collect();
            transaction.writes.extend(view.replace_members(self, staying)?.writes);
        }
        Ok(transaction)
    }
}
