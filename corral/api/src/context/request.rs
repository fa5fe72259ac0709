//! The context passed to command handlers, with helpers for lookups and access checks.

use corral_model::{
    Account, AccountId, DomainId, HasSecret, HostId, Job, JobCommand, JobId, Purpose, Transaction, Versioned,
    Vm, VmId, World, Zone, ZoneId, path,
};
use corral_store::Sealer;
use uuid::Uuid;

use crate::auth::caller::{Caller, is_within};
use crate::context::acting::Label;
use crate::context::api::Api;
use crate::error::ApiError;
use crate::parameters::Parameters;

/// A command's parameters, its caller, and the current cluster state.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    /// The host that the API runs on.
    pub(crate) host: Option<HostId>,
    pub(crate) sealer: &'a Sealer,
    pub(crate) world: &'a World,
    pub(crate) caller: Caller,
    pub(crate) parameters: &'a Parameters,
    pub(crate) label: Label,
}

impl<'a> Request<'a> {
    pub(crate) fn new(api: &'a Api, world: &'a World, caller: Caller, parameters: &'a Parameters) -> Self {
        let label = api.acting.as_ref().map(|it| Label { command: it.command, event: it.event.name });
        Self {
            host: api.host,
            sealer: api.store.sealer(),
            world,
            caller,
            parameters,
            label: label.unwrap_or_default(),
        }
    }

    /// Returns the request with another event type than the one that its command declares.
    pub(crate) const fn with_event(&self, event: &'static str) -> Self {
        Self { label: Label { event, ..self.label }, ..*self }
    }

    pub(crate) fn zone(&self) -> Result<(ZoneId, &'a Zone), ApiError> {
        self.world
            .zone()
            .ok_or_else(|| ApiError::internal("the cloud is not set up yet: the cluster state has no zone"))
    }

    /// Seals the secret of a record that is about to be stored. At format version 2 the secret stays in plain text,
    /// because hosts of an earlier release must be able to read it.
    pub(crate) fn protect<T: HasSecret>(&self, record: T) -> T {
        if self.world.has_format_3() { self.sealer.sealed(record) } else { record }
    }

    /// Returns a VM's user data in base64.
    pub(crate) fn user_data(&self, vm: &Vm) -> Result<Option<String>, ApiError> {
        let opened = vm.seed.user_data.as_ref().map(|data| self.sealer.open(Purpose::USER_DATA, data));
        Ok(opened.transpose()?)
    }

    /// Rejects a `zoneid` parameter that is not the ID of the only zone.
    pub(crate) fn check_zone(&self) -> Result<(), ApiError> {
        self.check_zone_in("zoneid")
    }

    /// Rejects a list of zone IDs in parameter `name` that contains any but the only zone.
    pub(crate) fn check_zone_in(&self, name: &str) -> Result<(), ApiError> {
        let zone = self.zone()?.0.to_string();
        match self.parameters.list(name).into_iter().find(|named| *named != zone) {
            Some(other) => Err(ApiError::no_such(name, other)),
            None => Ok(()),
        }
    }

    /// Extends `transaction` so that it also creates an asynchronous job that runs `command` on the resource
    /// `target` and is owned by the caller. Returns the job's ID and the transaction.
    pub(crate) fn add_job<C: JobCommand>(
        &self,
        transaction: Transaction,
        target: C::Target,
        command: &C,
        created_ms: i64,
    ) -> Result<(JobId, Transaction), ApiError> {
        let (id, (zone, _)) = (Uuid::new_v4().into(), self.zone()?);
        let job = self.new_job(target, command, created_ms);
        Ok((id, transaction.create(job.znode(zone, id), &job)))
    }

    /// Returns the record of a job that runs `command` on `target` and is owned by the caller.
    pub(crate) fn new_job<C: JobCommand>(&self, target: C::Target, command: &C, created_ms: i64) -> Job {
        Job::new(target, command, self.caller.account, self.user_name(), created_ms)
    }

    /// Returns the caller's user name, which is recorded in jobs and shown by `listEvents`.
    pub(crate) fn user_name(&self) -> Option<String> {
        self.world.users.get(&self.caller.user).map(|user| user.name.clone())
    }

    /// Fails unless the caller may access the resources of `owner`.
    pub(crate) fn check_access(&self, owner: AccountId) -> Result<(), ApiError> {
        if self.caller.may_use(self.world, owner) {
            Ok(())
        } else {
            Err(ApiError::denied("the resource belongs to another account, which you may not manage"))
        }
    }

    /// Returns a transaction that fails if `account` has been deleted.
    pub(crate) fn check_account_exists(account: AccountId) -> Transaction {
        Transaction::default().check_exists(path::account(account))
    }

    /// Looks up the VM whose ID is in parameter `name`, and checks that the caller may access it.
    pub(crate) fn vm(&self, name: &str) -> Result<(VmId, &'a Versioned<Vm>), ApiError> {
        let id: VmId = self.parameters.required_id(name)?;
        let vm = self.world.vms.spec(id);
        let vm = vm.ok_or_else(|| ApiError::no_such(name, id))?;
        self.check_access(vm.account)?;
        Ok((id, vm))
    }

    /// Returns the owner for a new resource: the account given by `account` and `domainid`, or else the
    /// caller's.
    pub(crate) fn owner(&self) -> Result<AccountId, ApiError> {
        match (self.parameters.text("account")?, self.parameters.id("domainid")?) {
            (Some(name), Some(domain)) => self.account(name, domain),
            (None, None) => Ok(self.caller.account),
            _ => Err(ApiError::parameter("account and domainid must be passed together")),
        }
    }

    /// Looks up an account by name and domain, and checks that the caller may access it.
    pub(crate) fn account(&self, name: &str, domain: DomainId) -> Result<AccountId, ApiError> {
        let is_it = |account: &Versioned<Account>| account.name == name && account.domain == domain;
        let account = self.world.accounts.iter().find(|(_, account)| is_it(account));
        let no_such = || ApiError::parameter(format_args!("there is no account {name} in domain {domain}"));
        let (&id, _) = account.ok_or_else(no_such)?;
        self.check_access(id)?;
        Ok(id)
    }

    /// Returns the filter that selects whose resources a list command shows, based on the `account`,
    /// `domainid`, `isrecursive` and `listall` parameters.
    pub(crate) fn owners(&self) -> Result<Owners<'a>, ApiError> {
        self.owners_by(&["id", "ids"])
    }

    /// Returns the filter that selects whose resources a list command shows. `ids` names the command's
    /// parameters that select resources by ID. If one of them is given, the list is not limited to the
    /// caller's own account by default.
    pub(crate) fn owners_by(&self, ids: &[&str]) -> Result<Owners<'a>, ApiError> {
        let parameters = self.parameters;
        let domain = parameters.id("domainid")?;
        if let Some(domain) = domain
            && !self.world.domains.contains_key(&domain)
        {
            return Err(ApiError::no_such("domainid", domain));
        }
        let names_one = ids.iter().any(|name| parameters.has(name));
        let shown = match (parameters.text("projectid")?, parameters.text("account")?, domain) {
            // `projectid=-1` means all projects. Corral has no projects, so nothing matches.
            (Some("-1"), _, _) => OwnerScope::Nothing,
            (Some(project), _, _) => return Err(ApiError::no_such("projectid", project)),
            (None, Some(name), Some(domain)) => OwnerScope::Account(self.account(name, domain)?),
            (None, Some(_), None) => return Err(ApiError::parameter("account requires domainid")),
            (None, None, Some(domain)) if parameters.flag("isrecursive", false) => OwnerScope::Below(domain),
            (None, None, Some(domain)) => OwnerScope::Domain(domain),
            // A resource requested by ID is listed regardless of its owner, if the caller may access it.
            (None, None, None) if names_one || parameters.flag("listall", false) => OwnerScope::Everything,
            (None, None, None) => OwnerScope::Account(self.caller.account),
        };
        Ok(Owners { world: self.world, caller: self.caller, shown })
    }
}

/// A filter that selects whose resources a list command returns. It matches the requested accounts that the
/// caller may access.
#[derive(Clone, Copy)]
pub(crate) struct Owners<'a> {
    world: &'a World,
    caller: Caller,
    shown: OwnerScope,
}

#[derive(Clone, Copy)]
enum OwnerScope {
    Nothing,
    Account(AccountId),
    Domain(DomainId),
    Below(DomainId),
    Everything,
}

impl Owners<'_> {
    pub(crate) fn include(&self, owner: AccountId) -> bool {
        let domain = self.world.accounts.get(&owner).map(|account| account.domain);
        let is_shown = match self.shown {
            OwnerScope::Nothing => false,
            OwnerScope::Account(account) => owner == account,
            OwnerScope::Domain(shown) => domain == Some(shown),
            OwnerScope::Below(shown) => domain.is_some_and(|domain| is_within(self.world, domain, shown)),
            OwnerScope::Everything => true,
        };
        is_shown && self.caller.may_use(self.world, owner)
    }
}
