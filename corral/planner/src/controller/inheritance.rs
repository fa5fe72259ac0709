//! Notes which network records come from a backup, so that hosts can correct those without undoing later work of users.

use alloc::collections::BTreeMap;

use corral_model::{Epoch, NetworkCounters, NetworkId, Resource as _, RestoredNetwork, Transaction, World};
use uuid::Uuid;

use super::round::Round;

/// The number of gateway epochs that a restore skips, because absent hosts may run gateways that have them.
const SKIPPED_EPOCHS: u64 = 1 << 16;

/// Gives each network a [`RestoredNetwork`] for the restore that this round notices.
pub(super) fn note(round: &mut Round<'_>) {
    let (world, zone) = (round.world, round.zone);
    let mut addresses: BTreeMap<NetworkId, BTreeMap<Uuid, i32>> = BTreeMap::new();
    for (id, spec) in world.public_addresses.specs() {
        if world.public_addresses.status(id).is_some() {
            addresses.entry(spec.network).or_default().insert(id.into(), spec.version);
        }
    }
    if let Some(stored) = world.network_counters.get(&zone).filter(|_| !round.is_excluded(zone)) {
        let raised = NetworkCounters { epoch: Epoch(stored.epoch.0 + SKIPPED_EPOCHS), ..stored.record };
        round.push(Transaction::default().set(NetworkCounters::path(zone, zone), stored, &raised));
        round.end_decision_about(zone);
    }
    let gone = world.restored_networks.keys().filter(|id| !world.nets.contains_key(id));
    for &id in world.nets.keys().chain(gone) {
        if round.is_excluded(id) {
            continue;
        }
        let path = RestoredNetwork::path(zone, id);
        let transaction = if world.nets.contains_key(&id) {
            let mut inherited = addresses.remove(&id).unwrap_or_default();
            inherited.extend(versions(world, id));
            let record =
                RestoredNetwork { restored_ms: round.now_ms, inherited, ..RestoredNetwork::default() };
            Transaction::default().put(path, world.restored_networks.get(&id), &record)
        } else {
            Transaction::default().delete(path)
        };
        round.push(transaction);
        round.end_decision_about(id);
    }
}

/// Returns whether a network has rules, and no user has added or changed one since the restore.
pub(super) fn has_only_inherited_rules(world: &World, id: NetworkId, origin: &RestoredNetwork) -> bool {
    let has_rules = world.nets.get(&id).is_some_and(|entry| {
        !entry.rules.is_empty()
            || entry.groups.values().any(|it| !it.ingress.is_empty() || !it.egress.is_empty())
    });
    has_rules && versions(world, id).all(|(id, version)| origin.inherited.get(&id) == Some(&version))
}

/// Iterates over the ids and versions of a network, its rules and its security groups.
fn versions(world: &World, id: NetworkId) -> impl Iterator<Item = (Uuid, i32)> {
    world.nets.get(&id).into_iter().flat_map(move |entry| {
        let spec = entry.spec.iter().map(move |spec| (Uuid::from(id), spec.version));
        let rules = entry.rules.iter().map(|(&id, rule)| (Uuid::from(id), rule.version));
        let groups = entry.groups.iter().flat_map(|(&id, group)| {
            let rules = group.ingress.keys().chain(group.egress.keys());
            rules.map(|&rule| (Uuid::from(rule), 0)).chain([(Uuid::from(id), group.version)])
        });
        spec.chain(rules).chain(groups)
    })
}
