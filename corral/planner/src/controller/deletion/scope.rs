//! The accounts and domains that a deletion covers, and the reasons to refuse it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{
    Account, AccountId, DomainId, NetworkId, Remote, SecurityGroup, SecurityGroupId, Versioned, World,
};

use crate::protection;

/// The accounts, projects and domains that one deletion removes.
#[derive(Debug)]
pub struct DeletionScope<'a> {
    world: &'a World,
    /// The accounts and projects.
    pub accounts: BTreeMap<AccountId, &'a Versioned<Account>>,
    /// The domains. The set is empty for the deletion of an account or project.
    pub domains: BTreeSet<DomainId>,
}

impl<'a> DeletionScope<'a> {
    /// Returns the scope of one account or project.
    pub fn of_account(world: &'a World, id: AccountId) -> Self {
        let accounts = world.accounts.get(&id).map(|account| (id, account)).into_iter().collect();
        Self { world, accounts, domains: BTreeSet::new() }
    }

    /// Returns the scope of a domain and its subdomains.
    pub fn of_domain(world: &'a World, id: DomainId) -> Self {
        let is_below = |domain: &DomainId| {
            let upwards = core::iter::successors(Some(*domain), |id| world.domains.get(id)?.parent);
            // The bound ends the loop even if damaged records form a cycle.
            upwards.take(world.domains.len()).any(|above| above == id)
        };
        let domains: BTreeSet<_> = world.domains.keys().copied().filter(is_below).collect();
        let accounts = world.accounts.specs().filter(|(_, it)| domains.contains(&it.domain)).collect();
        Self { world, accounts, domains }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.accounts.is_empty() && self.domains.is_empty()
    }

    pub(super) fn has(&self, owner: AccountId) -> bool {
        self.accounts.contains_key(&owner)
    }

    /// Checks that no resource is protected, and that no other account depends on one.
    ///
    /// # Errors
    /// The reason to refuse the deletion, for the user.
    pub fn check(&self) -> Result<(), String> {
        self.check_unprotected()?;
        self.check_unshared()
    }

    /// Like [`check`](Self::check), and also checks that the API's preparations are still in place.
    pub(super) fn check_marked(&self) -> Result<(), String> {
        if let Some(account) = self.accounts.values().find(|account| !account.is_being_deleted()) {
            return Err(format!("{} was enabled or created in the meantime", account.name));
        }
        for (_, other) in self.world.accounts.specs().filter(|(id, _)| !self.has(*id)) {
            if other.project.iter().flat_map(|project| &project.members).any(|it| self.has(it.account)) {
                return Err(format!("the account was added to the project {} in the meantime", other.name));
            }
        }
        self.check()
    }

    fn check_unprotected(&self) -> Result<(), String> {
        let mut vms = self.world.vms.specs().filter(|(_, it)| self.has(it.account));
        vms.try_for_each(|(_, vm)| protection::check_vm(vm))?;
        let mut volumes = self.world.data_volumes.specs().filter(|(_, it)| self.has(it.account));
        volumes.try_for_each(|(_, volume)| protection::check_volume(volume))
    }

    fn check_unshared(&self) -> Result<(), String> {
        let world = self.world;
        let (own, others): (Vec<_>, Vec<_>) =
            self.security_groups().partition(|(_, it)| self.has(it.account));
        for (_, vm) in world.vms.specs().filter(|(_, vm)| !self.has(vm.account)) {
            if let Some(template) = world.templates.get(&vm.template).filter(|it| self.has(it.account)) {
                return Err(format!(
                    "a VM of another account uses the template {}, and could not be restored without it; if that \
                     is acceptable, delete the template first",
                    template.name
                ));
            }
            if let Some(iso) =
                vm.cd.isos().filter_map(|id| world.templates.get(&id)).find(|it| self.has(it.account))
            {
                return Err(format!(
                    "a VM of another account has the ISO {} attached; detach it first",
                    iso.name
                ));
            }
            let mut affinities = vm.groups.iter().filter_map(|id| world.groups.get(id));
            let affinity = affinities.find(|it| self.has(it.account)).map(|it| &it.name);
            let security = own.iter().find(|(id, _)| vm.security_groups.contains(id)).map(|(_, it)| &it.name);
            if let Some(name) = affinity.or(security) {
                return Err(format!(
                    "a VM of another account is in the group {name}; remove the VM from it first"
                ));
            }
        }
        for rule in others.iter().flat_map(|(_, it)| it.ingress.values().chain(it.egress.values())) {
            if let Some((_, group)) = own.iter().find(|(id, _)| rule.remote == Remote::Group(*id)) {
                return Err(format!(
                    "a rule of another account uses the security group {}; revoke that rule first",
                    group.name
                ));
            }
        }
        Ok(())
    }

    /// Iterates over the security groups of all accounts.
    pub(super) fn security_groups(
        &self,
    ) -> impl Iterator<Item = (SecurityGroupId, &'a Versioned<SecurityGroup>)> + use<'a> {
        let world = self.world;
        let shared = world.zone().and_then(|(zone, _)| world.nets.get(&NetworkId::default_of(zone)));
        shared.into_iter().flat_map(|entry| &entry.groups).map(|(&id, group)| (id, group))
    }
}
