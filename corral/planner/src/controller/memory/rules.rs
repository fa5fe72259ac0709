//! Makes a network's rules, security groups and static NAT follow the newest host.
//!
//! This is a three-way merge. The host decides about [inherited](RestoredNetwork::inherited) records and adds its own,
//! and whatever a user has created, changed or deleted since the restore stays that way.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::ToString as _;

use corral_model::{
    GroupRule, NetworkEntry, NetworkId, NetworkRole, NetworkSpec, PublicAddress, RememberedNetwork,
    Resource as _, RestoredNetwork, Rule, RuleAction, RuleId, SecurityGroup, Transaction, path,
};
use uuid::Uuid;

use super::Follower;

type Inherited = BTreeMap<Uuid, i32>;

impl<'w> Follower<'_, 'w> {
    pub(super) fn follow_rules(&mut self) {
        let world = self.world;
        for (id, known) in self.networks() {
            let (before, entry) = (self.origin(id), &world.nets[&id]);
            let mut origin = before.clone();
            if self.has_newer_rules(id) && known.compared_zxid == before.zxid {
                self.merge_rules((id, entry), known, &before.inherited, &mut origin);
                self.merge_groups(entry, known, &before.inherited, &mut origin);
                // Otherwise the next round continues.
                if self.round.has_room() {
                    self.merge_spec((id, entry), known, &mut origin);
                    self.merge_public_addresses((id, entry), known, &mut origin);
                    self.note_conflicts((id, entry), known, &mut origin);
                    (origin.zxid, origin.is_confirmed) = (self.memory.zxid, true);
                }
            } else if world.restored_network(id).is_some() {
                origin.is_confirmed |= known.rules.is_empty() && known.groups.is_empty();
            }
            if origin != before || self.round.has_decided() {
                self.write_origin(id, &origin);
                self.round.end_decision_about(self.host);
            }
        }
    }

    fn merge_rules(
        &mut self,
        (network, entry): (NetworkId, &NetworkEntry),
        known: &RememberedNetwork,
        inherited: &Inherited,
        origin: &mut RestoredNetwork,
    ) {
        for (&id, rule) in &known.rules {
            let path = NetworkSpec::rule_path(self.round.zone, network, id);
            let all = match (entry.rules.get(&id), rule, inherited.get(&id.into())) {
                _ if !self.round.has_room() => return,
                (None, Some(rule), None) => {
                    origin.inherited.insert(id.into(), 0);
                    Transaction::default().create(path, rule)
                }
                (Some(stored), None, Some(_)) => Transaction::default().delete_unchanged(path, stored),
                (Some(stored), Some(rule), Some(&version)) if stored.version == version => {
                    if stored.record == *rule {
                        continue;
                    }
                    origin.inherited.insert(id.into(), version + 1);
                    Transaction::default().set(path, stored, rule)
                }
                (Some(stored), Some(rule), Some(_)) => match merged_acl(stored, rule, inherited) {
                    Some(merged) if merged != stored.record => {
                        Transaction::default().set(path, stored, &merged)
                    }
                    _ => continue,
                },
                _ => continue,
            };
            origin.changed_rules += 1;
            self.round.push(all);
        }
    }

    fn merge_groups(
        &mut self,
        entry: &NetworkEntry,
        known: &RememberedNetwork,
        inherited: &Inherited,
        origin: &mut RestoredNetwork,
    ) {
        let merged = |stored: &BTreeMap<RuleId, GroupRule>, known: &BTreeMap<RuleId, GroupRule>| {
            let kept = stored
                .iter()
                .filter(|&(&id, _)| known.contains_key(&id) || !inherited.contains_key(&id.into()));
            let new = known.iter().filter(|&(&id, _)| !inherited.contains_key(&id.into()));
            kept.chain(new).map(|(&id, &rule)| (id, rule)).collect::<BTreeMap<_, _>>()
        };
        for (&id, group) in &known.groups {
            let (path, stored) = (NetworkSpec::group_path(self.round.zone, id), entry.groups.get(&id));
            let all = match (stored, group, inherited.contains_key(&id.into())) {
                _ if !self.round.has_room() => return,
                (None, Some(group), false) => {
                    let has_name = |it: &SecurityGroup| {
                        it.account == group.account && it.name.eq_ignore_ascii_case(&group.name)
                    };
                    let mut group = group.clone();
                    if entry.groups.values().any(|it| has_name(it)) {
                        group.name = format!("{}-{:.8}", group.name, id.to_string());
                    }
                    let name =
                        path::catalog_name("securitygroups", group.account, &group.name.to_ascii_lowercase());
                    Transaction::default().create(name, &id).create(path, &group)
                }
                (Some(stored), group, true) => {
                    // A deleted group stays, because recorded VMs may be in it. Its egress rules keep them confined.
                    let after = SecurityGroup {
                        ingress: merged(
                            &stored.ingress,
                            group.as_ref().map_or(&BTreeMap::new(), |it| &it.ingress),
                        ),
                        egress: merged(
                            &stored.egress,
                            group.as_ref().map_or(&stored.egress, |it| &it.egress),
                        ),
                        ..stored.record.clone()
                    };
                    if after == stored.record {
                        continue;
                    }
                    Transaction::default().set(path, stored, &after)
                }
                _ => continue,
            };
            let rules = group.iter().flat_map(|it| it.ingress.keys().chain(it.egress.keys()));
            origin.inherited.extend(rules.map(|&rule| (Uuid::from(rule), 0)));
            origin.inherited.insert(id.into(), stored.map_or(0, |it| it.version + 1));
            origin.changed_rules += 1;
            self.round.push(all);
        }
    }

    /// Follows the default egress policy, the IPv6 subnet, and the tiers of a VPC with their ACLs.
    fn merge_spec(
        &mut self,
        (id, entry): (NetworkId, &NetworkEntry),
        known: &RememberedNetwork,
        origin: &mut RestoredNetwork,
    ) {
        let Some(stored) = &entry.spec else { return };
        let is_untouched = origin.inherited.get(&id.into()) == Some(&stored.version);
        let mut spec = stored.record.clone();
        if let (NetworkRole::Vpc(vpc), Some(known)) = (&mut spec.role, known.spec.as_vpc()) {
            for (&tier, &acl) in known.tiers.iter().filter(|(tier, _)| self.world.nets.contains_key(tier)) {
                if is_untouched || !vpc.tiers.contains_key(&tier) {
                    vpc.tiers.insert(tier, acl);
                }
            }
        }
        if is_untouched {
            spec.egress_allowed = known.spec.egress_allowed;
        }
        if let Some(subnet) = known.spec.ipv6.filter(|_| spec.ipv6.is_none()) {
            // Other networks change in the same round, so this takes the subnet from none of them.
            let is_free =
                self.world.nets.specs().all(|(_, it)| it.ipv6.is_none_or(|it| it.range != subnet.range));
            if is_free && self.reserve_subnet(id, subnet) {
                spec.ipv6 = Some(subnet);
            } else {
                origin.conflicts.insert(subnet.range.to_string());
            }
        }
        if spec != stored.record {
            origin.inherited.extend(is_untouched.then_some((Uuid::from(id), stored.version + 1)));
            self.round.push(Transaction::default().set(
                NetworkSpec::path(self.round.zone, id),
                stored,
                &spec,
            ));
        }
    }

    /// Follows static NAT, and releases the addresses that have left the gateway, because another one may have them.
    fn merge_public_addresses(
        &mut self,
        (network, entry): (NetworkId, &NetworkEntry),
        known: &RememberedNetwork,
        origin: &mut RestoredNetwork,
    ) {
        for (id, stored) in self.world.public_addresses.specs().filter(|(_, it)| it.network == network) {
            let held = known.allocation.addresses.get(&id);
            let was_held = entry.status.as_ref().is_some_and(|it| it.addresses.contains_key(&id));
            let spec = PublicAddress {
                tier: held.and_then(|it| it.tier).or(stored.tier),
                static_nat: held.and_then(|it| it.static_nat),
                static_nat_address: held.and_then(|it| it.static_nat_address),
                released: stored.released || was_held && held.is_none(),
                ..stored.record.clone()
            };
            if spec != stored.record && origin.inherited.get(&id.into()) == Some(&stored.version) {
                origin.inherited.insert(id.into(), stored.version + 1);
                origin.changed_rules += 1;
                self.round.push(Transaction::default().set(
                    PublicAddress::path(self.round.zone, id),
                    stored,
                    &spec,
                ));
            }
        }
    }

    /// Lists the addresses that the earlier steps could not reserve.
    fn note_conflicts(
        &self,
        (network, entry): (NetworkId, &NetworkEntry),
        known: &'w RememberedNetwork,
        origin: &mut RestoredNetwork,
    ) {
        for (lease, endpoint) in self.used_addresses(network, known) {
            if entry.endpoint(lease).is_none_or(|it| it.owner != endpoint.owner) {
                origin.conflicts.insert(lease.0.to_string());
            }
        }
        for (&id, held) in &known.allocation.addresses {
            if !origin.inherited.contains_key(&id.into()) {
                origin.conflicts.insert(held.allocation.address.to_string());
            }
        }
    }
}

/// Merges the list of an ACL that a user has changed since the restore.
fn merged_acl(stored: &Rule, known: &Rule, inherited: &Inherited) -> Option<Rule> {
    let mut merged = stored.clone();
    let (RuleAction::Acl(list), RuleAction::Acl(known)) = (&mut merged.action, &known.action) else {
        return None;
    };
    list.rules
        .retain(|_, id| known.rules.values().any(|it| it == id) || !inherited.contains_key(&(*id).into()));
    for (&number, &id) in known.rules.iter().filter(|&(_, &id)| !inherited.contains_key(&id.into())) {
        list.rules.entry(number).or_insert(id);
    }
    Some(merged)
}
