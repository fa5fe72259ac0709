//! The checks and transactions that firewall, port forwarding and load balancer rules have in common.
//!
//! Each change to the set of an address's rules also rewrites the address's record, which lists the IDs of those rules. Of
//! two concurrent changes, one therefore fails and is planned again. The list also reveals a rule that has not reached this
//! server's cache yet, so conflict checks never miss a rule.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use corral_model::{
    AccountId, Cidr, FirewallRule, NetworkId, NetworkSpec, Notes, PublicAddress, PublicAddressId,
    Resource as _, Rule, RuleAction, RuleId, Traffic, Transaction, Versioned, Vm, VmId, VmState, World, path,
};
use corral_planner::integrity::{address_of, public_ports};
use uuid::Uuid;

use crate::change::operation::pending_resources;
use crate::context::networks::{NetworkView, address_in, is_held};
use crate::context::request::Request;
use crate::error::ApiError;
use crate::list::List;
use crate::parameters::Parameters;
use crate::parameters::addressing::{self, describe_traffic, ports_overlap};
use crate::time::now_ms;

/// The maximum number of rules that one account can have in one network.
const RULES_MAX: usize = 500;

/// An allocated public address that the caller may change.
#[derive(Clone, Copy)]
pub(super) struct Address<'a> {
    pub(super) id: PublicAddressId,
    pub(super) spec: &'a Versioned<PublicAddress>,
    pub(super) ip: Ipv4Addr,
    /// The network or VPC whose gateway has the address.
    pub(super) network: NetworkView<'a>,
    /// The network whose NICs receive the connections. In a VPC this is a tier, or the VPC until a tier is chosen.
    pub(super) inner: NetworkView<'a>,
}

impl<'a> Address<'a> {
    /// Looks up the public IP address whose ID is in parameter `name`. Fails if the request's `networkid`
    /// parameter is neither the address's network nor a tier of its VPC.
    pub(super) fn requested(request: &Request<'a>, name: &str) -> Result<Self, ApiError> {
        let address = Self::find(request, name, request.parameters.required_id(name)?)?;
        let (world, tiers) = (request.world, address.network.tiers(request.world));
        match request.parameters.if_declared("networkid", Parameters::id::<NetworkId>)? {
            Some(tier) if tiers.iter().any(|it| it.id == tier) => Ok(address.in_tier(world, Some(tier))),
            None if address.network.is_vpc() => {
                let vm = request.parameters.if_declared("virtualmachineid", Parameters::id::<VmId>)?;
                let mut of_vm = vm.into_iter().flat_map(|vm| world.nics_of(vm)).map(|nic| nic.network);
                let only = tiers.first().filter(|_| tiers.len() == 1).map(|tier| tier.id);
                let tier = of_vm.find(|&it| tiers.iter().any(|tier| tier.id == it));
                Ok(address.in_tier(world, tier.or(address.spec.tier).or(only)))
            }
            Some(other) if address.network.is_vpc() => Err(ApiError::parameter(format_args!(
                "the address {} belongs to the VPC {}, of which the network {other} is not a tier",
                address.ip, address.network.name
            ))),
            Some(other) if other != address.network.id => Err(ApiError::parameter(format_args!(
                "the address {} belongs to the network {}, not to networkid={other}",
                address.ip, address.network.name
            ))),
            _ => Ok(address),
        }
    }

    /// Looks up a public IP address by ID. `name` is the API parameter's name, used in error messages.
    pub(super) fn find(request: &Request<'a>, name: &str, id: PublicAddressId) -> Result<Self, ApiError> {
        let addresses = &request.world.public_addresses;
        let spec = addresses
            .spec(id)
            .filter(|spec| is_held(request.world, spec))
            .ok_or_else(|| ApiError::no_such(name, id))?;
        request.check_access(spec.account)?;
        let network = NetworkView::find_with_vpcs(request.world, spec.network)
            .ok_or_else(|| ApiError::no_such("networkid", spec.network))?;
        let allocation = addresses.status(id).ok_or_else(|| {
            ApiError::parameter(format_args!(
                "the address {id} is not allocated yet; wait for its job to finish"
            ))
        })?;
        Ok(Self { id, spec, ip: allocation.address, network, inner: network })
    }

    /// Directs the address of a VPC to `tier`.
    pub(super) fn in_tier(self, world: &'a World, tier: Option<NetworkId>) -> Self {
        Self { inner: tier.and_then(|tier| NetworkView::find(world, tier)).unwrap_or(self.inner), ..self }
    }

    /// Returns the tier to which the address is directed, or `None` outside VPCs. Fails if no tier has been chosen.
    pub(super) fn tier(&self) -> Result<Option<NetworkId>, ApiError> {
        if self.inner.is_vpc() {
            return Err(ApiError::parameter(format_args!(
                "{} belongs to the VPC {}; name the tier that receives its connections",
                self.ip, self.network.name
            ))
            .with_hint("networkid"));
        }
        Ok(self.network.is_vpc().then_some(self.inner.id))
    }

    /// Builds a port forwarding or load balancer rule of this address.
    pub(super) fn new_listener(&self, action: RuleAction) -> Result<Rule, ApiError> {
        Ok(Rule { tier: self.tier()?, ..new_rule(self.spec.account, action) })
    }

    /// Fails for the address of a VPC, whose ACLs take the place of firewall rules.
    pub(super) fn require_firewall(&self) -> Result<(), ApiError> {
        if self.network.is_vpc() {
            return Err(ApiError::parameter(format_args!(
                "{} belongs to the VPC {}, which has no firewall rules; allow the connections in the tier's ACL instead",
                self.ip, self.network.name
            )));
        }
        Ok(())
    }

    pub(super) fn rules(&self) -> impl Iterator<Item = (RuleId, &'a Versioned<Rule>)> + use<'a> {
        let id = self.id;
        self.network.rules().filter(move |(_, rule)| address_of(&rule.action) == Some(id))
    }

    fn rule_path(&self, id: RuleId) -> String {
        NetworkSpec::rule_path(self.network.zone, self.network.id, id)
    }

    /// Returns a transaction that replaces a public IP address's record with `spec`, and creates and deletes
    /// rules for that address. The transaction fails if the address has meanwhile gained a rule that is not
    /// in [`rules`](Self::rules).
    pub(super) fn write(
        &self,
        mut spec: PublicAddress,
        created: &[(RuleId, Rule)],
        deleted: &BTreeSet<RuleId>,
    ) -> Transaction {
        let cached: BTreeSet<_> = self.rules().map(|(id, _)| id).collect();
        let mut transaction = self.network.check_unchanged(Transaction::default());
        // Either the controller has deleted such a rule together with its VM, or the cache is behind.
        for &id in self.spec.rules.difference(&cached) {
            transaction = transaction.check_absent(self.rule_path(id));
        }
        for &id in deleted {
            transaction = transaction.delete(self.rule_path(id));
        }
        for (id, rule) in created {
            transaction = transaction.create(self.rule_path(*id), rule);
        }
        spec.rules = cached.difference(deleted).copied().chain(created.iter().map(|(id, _)| *id)).collect();
        transaction.set(PublicAddress::path(self.network.zone, self.id), self.spec, &spec)
    }

    /// Returns a transaction that creates the `rules`.
    pub(super) fn create_rules(&self, rules: &[(RuleId, Rule)]) -> Result<Transaction, ApiError> {
        check_rule_count(&self.network, self.spec.account, rules.len())?;
        Ok(self.write(self.spec.record.clone(), rules, &BTreeSet::new()))
    }

    /// Returns a transaction that deletes a rule, together with any firewall rule that was automatically
    /// created for it by the `openfirewall` parameter.
    pub(super) fn delete_rule(&self, id: RuleId) -> Transaction {
        let deleted = self.opened_by(id).map(|(opening, ..)| opening).chain([id]).collect();
        self.write(self.spec.record.clone(), &[], &deleted)
    }

    /// Iterates over the firewall rules that were automatically created for rule `id` by the `openfirewall`
    /// parameter.
    pub(super) fn opened_by(
        &self,
        id: RuleId,
    ) -> impl Iterator<Item = (RuleId, &'a Versioned<Rule>, &'a FirewallRule)> + use<'a> {
        self.rules().filter_map(move |(opening, rule)| match &rule.action {
            RuleAction::Firewall(firewall) if firewall.opened_by == Some(id) => {
                Some((opening, rule, firewall))
            }
            _ => None,
        })
    }

    /// Returns a transaction that creates a port forwarding or load balancer rule. Unless the request has
    /// `openfirewall=false`, it also opens the rule's ports to `sources`.
    pub(super) fn create_listener(
        &self,
        request: &Request<'_>,
        id: RuleId,
        rule: &Rule,
        sources: &[Cidr],
    ) -> Result<Transaction, ApiError> {
        let mut rules = vec![(id, rule.clone())];
        if request.parameters.flag("openfirewall", false) {
            self.require_firewall()?;
        }
        let opening = self.opening(id, &rule.action, sources);
        if let Some(opening) = opening.filter(|_| request.parameters.flag("openfirewall", true)) {
            let is_same = |rule: &Rule| {
                matches!(&rule.action, RuleAction::Firewall(other)
                    if (other.traffic, &other.sources) == (opening.traffic, &opening.sources))
            };
            if !self.rules().any(|(_, rule)| is_same(rule)) {
                rules.push((Uuid::new_v4().into(), new_rule(rule.account, RuleAction::Firewall(opening))));
            }
        }
        self.check_ports_free(id, &rule.action, self.create_rules(&rules)?)
    }

    /// Builds a firewall rule that opens the public ports of rule `id` to the address ranges in `sources`. If
    /// `sources` is empty, the ports are opened to everyone.
    pub(super) fn opening(&self, id: RuleId, action: &RuleAction, sources: &[Cidr]) -> Option<FirewallRule> {
        let (transport, ports) = public_ports(action).filter(|_| !self.network.is_vpc())?;
        Some(FirewallRule {
            address: self.id,
            traffic: Traffic::Ports { transport, ports: Some(ports) },
            sources: if sources.is_empty() { vec![Cidr::ALL] } else { sources.to_vec() },
            opened_by: Some(id),
        })
    }

    /// Fails if a public port that `action` needs is already used by static NAT, or by a rule other than
    /// `id`.
    pub(super) fn check_ports_free(
        &self,
        id: RuleId,
        action: &RuleAction,
        mut transaction: Transaction,
    ) -> Result<Transaction, ApiError> {
        let Some((transport, ports)) = public_ports(action) else { return Ok(transaction) };
        if self.spec.static_nat.is_some() {
            return Err(ApiError::conflict(format_args!(
                "static NAT uses all ports of {}; disable static NAT or use another address",
                self.ip
            )));
        }
        for (other_id, other) in self.rules().filter(|(other, _)| *other != id) {
            let overlapping = public_ports(&other.action).filter(|(_, used)| ports_overlap(*used, ports));
            let Some((other_transport, used)) = overlapping else { continue };
            if other_transport == transport {
                let used = describe_traffic(Traffic::Ports { transport, ports: Some(used) });
                // Vagrant tries another port, and docker-machine continues, only after CloudStack's words.
                return Err(ApiError::conflict(format_args!(
                    "The range specified, {}-{}, conflicts with rule {other_id} which has {used} on {}; choose other ports or delete that rule",
                    ports.first, ports.last, self.ip
                )));
            }
            // The protocol of a load balancer can change.
            transaction = transaction.check(self.rule_path(other_id), other);
        }
        Ok(transaction)
    }

    /// Looks up the VM to which this public IP address will forward connections, and makes `transaction` fail
    /// if the VM changes concurrently. `name` is the API parameter's name, used in error messages. `guest_ip`
    /// is the VM's IP address as given by the client.
    pub(super) fn check_target(
        &self,
        request: &Request<'a>,
        (name, id): (&str, VmId),
        guest_ip: Option<Ipv4Addr>,
        transaction: Transaction,
    ) -> Result<Transaction, ApiError> {
        let vm = request.world.vms.spec(id).ok_or_else(|| ApiError::no_such(name, id))?;
        request.check_access(vm.account)?;
        if vm.account != self.spec.account {
            return Err(ApiError::denied(format_args!(
                "the VM {} and the address {} belong to different accounts",
                vm.name, self.ip
            )));
        }
        let Some(ip) = self.target_address(request.world, id, vm) else {
            let problem = match VmState::of(request.world, id) {
                VmState::Destroyed | VmState::Expunging => "is destroyed".into(),
                VmState::Error => "is in the Error state".into(),
                _ => format!("has no NIC in the network {}", self.inner.name),
            };
            return Err(ApiError::parameter(format_args!("the VM {} {problem}", vm.name)));
        };
        let nic = request.world.nics_of(id).find(|nic| nic.lease.address() == Some(ip)).map(|nic| nic.id);
        let is_secondary = |other| {
            request.world.secondary_addresses_of(id).any(|it| (Some(it.nic), it.lease.0) == (nic, other))
        };
        if let Some(other) = guest_ip.filter(|other| *other != ip && !is_secondary(*other)) {
            return Err(ApiError::parameter(format_args!(
                "the VM {} has the address {ip} in the network {}, not {other} as requested; first add a secondary address",
                vm.name, self.inner.name
            )).with_hint("addIpToNic"));
        }
        Ok(transaction.check(path::vm(self.network.zone, id), vm))
    }

    /// Like [`check_target`](Self::check_target), for the `virtualmachineid` and `vmguestip` parameters.
    pub(super) fn check_requested_target(
        &self,
        request: &Request<'a>,
        vm: VmId,
        transaction: Transaction,
    ) -> Result<Transaction, ApiError> {
        let guest_ip = addressing::address(request.parameters, "vmguestip")?;
        self.check_target(request, ("virtualmachineid", vm), guest_ip, transaction)
    }

    /// Returns the VM's private IP address in the network that this public address belongs to, or `None` if
    /// the VM cannot receive forwarded connections.
    pub(super) fn target_address(&self, world: &World, id: VmId, vm: &Vm) -> Option<Ipv4Addr> {
        let is_usable = vm.account == self.spec.account
            && !matches!(VmState::of(world, id), VmState::Destroyed | VmState::Expunging | VmState::Error)
            && vm.requested_nics(self.network.zone, id).any(|nic| nic.network == self.inner.id);
        address_in(world, id, self.inner.id).filter(|_| is_usable)
    }
}

pub(super) fn new_rule(account: AccountId, action: RuleAction) -> Rule {
    Rule { account, action, tier: None, created_ms: now_ms(), notes: Notes::default() }
}

/// Fails if adding `added` rules would exceed the limit on the rules that `account` may have in `network`.
pub(super) fn check_rule_count(
    network: &NetworkView<'_>,
    account: AccountId,
    added: usize,
) -> Result<(), ApiError> {
    if network.rules().filter(|(_, rule)| rule.account == account).count() + added > RULES_MAX {
        return Err(ApiError::limit(format_args!(
            "an account can have at most {RULES_MAX} rules in one network; delete some first"
        )));
    }
    Ok(())
}

pub(super) fn public_ip(world: &World, id: PublicAddressId) -> Option<Ipv4Addr> {
    Some(world.public_addresses.status(id)?.address)
}

/// Returns a function that gives the state of a listed rule.
pub(super) fn rule_states(world: &World) -> impl Fn(RuleId) -> &'static str {
    let pending = pending_resources(world);
    move |id| if pending.contains(&id.into()) { "Add" } else { ACTIVE }
}

/// The result of looking up a gateway rule: the rule, its network, and its kind-specific parameters of type
/// `T`.
#[derive(Clone)]
pub(super) struct Found<'a, T> {
    pub(super) id: RuleId,
    pub(super) network: NetworkView<'a>,
    pub(super) rule: &'a Versioned<Rule>,
    pub(super) action: &'a T,
}

/// A function that returns a rule's parameters if the rule is of one particular kind, such as a firewall
/// rule, and `None` otherwise.
pub(super) type Kind<T> = fn(&RuleAction) -> Option<&T>;

impl<'a, T> Found<'a, T> {
    /// Iterates over the rules of one kind in all networks.
    pub(super) fn all(world: &'a World, kind: Kind<T>) -> impl Iterator<Item = Self> {
        let networks = world.nets.keys().filter_map(|&id| NetworkView::find_with_vpcs(world, id));
        networks.flat_map(move |network| {
            network
                .rules()
                .filter_map(move |(id, rule)| Some(Self { id, network, rule, action: kind(&rule.action)? }))
        })
    }

    /// Looks up the rule whose ID is in parameter `name`, and checks that the caller may access it.
    pub(super) fn requested(request: &Request<'a>, name: &str, kind: Kind<T>) -> Result<Self, ApiError> {
        Self::by_id(request, name, request.parameters.required_id(name)?, kind)
    }

    /// Like [`requested`](Self::requested). `name` is only used in error messages.
    pub(super) fn by_id(
        request: &Request<'a>,
        name: &str,
        id: RuleId,
        kind: Kind<T>,
    ) -> Result<Self, ApiError> {
        let found = Self::all(request.world, kind).find(|found| found.id == id);
        let found = found.ok_or_else(|| ApiError::no_such(name, id))?;
        request.check_access(found.rule.account)?;
        Ok(found)
    }

    /// Lists the rules of one kind, oldest first, with the filters that all kinds have.
    /// `address` is the name of the parameter that filters by public address.
    pub(super) fn listed(
        request: &Request<'a>,
        address: &str,
        kind: Kind<T>,
    ) -> Result<List<'a, Self>, ApiError> {
        let owners = request.owners_by(&["id", "networkid", address])?;
        // IPv6 rules have no address.
        let address = request.parameters.if_declared(address, Parameters::id)?;
        Ok(List::owned(request, owners, Self::all(request.world, kind), |found| found.rule.account)
            .ids(|found| found.id)
            .relation("networkid", |found, network: NetworkId| found.inner() == network)
            .filter(address, |found, &address| address_of(&found.rule.action) == Some(address))
            .tags(|found| Some(&found.rule.notes))
            .sorted_by(|found| (found.rule.created_ms, found.id)))
    }

    /// Returns the network whose NICs receive the rule's connections.
    pub(super) fn inner(&self) -> NetworkId {
        self.rule.tier.unwrap_or(self.network.id)
    }

    pub(super) fn path(&self) -> String {
        NetworkSpec::rule_path(self.network.zone, self.network.id, self.id)
    }

    /// Returns the rule with its parameters replaced by `action`.
    pub(super) fn with_action(&self, action: RuleAction) -> Rule {
        Rule { action, ..self.rule.record.clone() }
    }
}

/// The API state of a rule that the gateway has applied. Job results always show rules in this state, because
/// a job finishes only after the gateway has applied its rule.
pub(super) const ACTIVE: &str = "Active";

#[cfg(test)]
mod tests {
    use corral_model::{NetworkEntry, Write, ZoneId};
    use serde_json::json;

    use super::*;

    #[test]
    fn creating_rules_also_checks_that_listed_rules_missing_from_the_cache_do_not_exist() {
        let [any, uncached, cached] = [1, 2, 3].map(|byte| Uuid::from_bytes([byte; 16]));
        let spec = json!({"account": any, "network": any, "source_nat": false, "created_ms": 0, "rules": [uncached, cached]});
        let spec = Versioned::new(serde_json::from_value::<PublicAddress>(spec).unwrap(), 7);
        let action =
            FirewallRule { address: any.into(), traffic: Traffic::All, sources: vec![], opened_by: None };
        let rule = Versioned::new(new_rule(any.into(), RuleAction::Firewall(action)), 0);
        let entry = NetworkEntry { rules: [(cached.into(), rule)].into(), ..NetworkEntry::default() };
        let (ip, zone) = (Ipv4Addr::UNSPECIFIED, ZoneId::from(any));
        let network = NetworkView {
            id: any.into(),
            zone,
            name: "",
            account: None,
            range: Cidr::ALL,
            router: ip,
            entry: Some(&entry),
        };
        let address = Address { id: any.into(), spec: &spec, ip, network, inner: network };

        let writes = address.create_rules(&[]).unwrap().writes;
        let [_, Write::Create { path, .. }, Write::Delete { .. }, Write::Set { data, version: 7, .. }] =
            &writes[..]
        else {
            panic!("{writes:?}");
        };
        assert_eq!(*path, address.rule_path(uncached.into()));
        assert_eq!(serde_json::from_slice::<PublicAddress>(data).unwrap().rules, [cached.into()].into());
    }
}
