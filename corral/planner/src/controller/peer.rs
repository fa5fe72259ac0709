//! The peer planner: publishes the hosts' addresses, and gives hosts their own address in the shared network.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use corral_model::{
    Endpoint, EndpointOwner, Epoch, HostEntry, HostId, Peer, PeerPage, PeerPageId, Resource as _,
    Transaction, path,
};

use super::nic;
use super::round::Round;

/// The maximum number of hosts whose addresses are stored in one znode.
const PAGE_HOSTS: usize = 64;

pub(super) fn plan(round: &mut Round<'_>) {
    if round.has_overlay {
        publish_peers(round);
        assign_addresses(round);
        release_addresses(round);
    }
}

/// Returns the entry for a host in the list of peers, or `None` if the host's version of Corral or its
/// address does not support networks that span hosts.
fn peer_of(host: &HostEntry) -> Option<Peer> {
    let facts = host.facts.as_ref().filter(|facts| facts.network.is_some())?;
    Some(Peer { address: facts.address.parse().ok()? })
}

fn publish_peers(round: &mut Round<'_>) {
    let (world, zone) = (round.world, round.zone);
    let listed: BTreeSet<_> = world.peers.values().flat_map(|page| page.peers.keys()).collect();
    let unlisted = world.hosts.iter().filter(|(id, host)| !listed.contains(id) && peer_of(host).is_some());
    let mut unlisted: Vec<_> = unlisted.map(|(&id, _)| id).filter(|&id| !round.is_excluded(id)).collect();
    let unused = (0..).map(|number: u128| PeerPageId::from_bytes(number.to_be_bytes()));
    let mut seen = BTreeSet::new();
    for id in world.peers.keys().copied().chain(unused.filter(|id| !world.peers.contains_key(id))) {
        let stored = world.peers.get(&id);
        if stored.is_none() && unlisted.is_empty() {
            break;
        }
        if round.is_excluded(id) {
            continue;
        }
        let before = stored.map_or_default(|page| page.peers.clone());
        let mut hosts: Vec<_> = before.keys().copied().filter(|&host| seen.insert(host)).collect();
        hosts.extend(unlisted.drain(..PAGE_HOSTS.saturating_sub(hosts.len()).min(unlisted.len())));
        let (mut peers, mut unchanged) = (BTreeMap::new(), Transaction::default());
        for host in hosts {
            let entry = world.hosts.get(&host);
            let peer = entry.and_then(peer_of);
            if peer.as_ref() != before.get(&host) {
                unchanged = match entry.filter(|entry| entry.host.is_some() || entry.facts.is_some()) {
                    Some(entry) => unchanged.check_same(path::facts(zone, host), entry.facts.as_ref()),
                    None => unchanged.check_absent(path::host(zone, host)),
                };
            }
            peers.extend(peer.map(|peer| (host, peer)));
        }
        if peers != before {
            round.push(unchanged.put(PeerPage::path(zone, id), stored, &PeerPage { peers }));
            round.end_decision_about(id);
        }
    }
}

fn assign_addresses(round: &mut Round<'_>) {
    let Some(shared) = round.world.network(round.shared_network()) else { return };
    for (&host, entry) in &round.world.hosts {
        let (Some(facts), Some(plan)) = (&entry.facts, round.ledger.host_plan(host)) else { continue };
        let wants = facts
            .network
            .as_ref()
            .is_some_and(|facts| facts.wants_address && facts.overlay_problem.is_none());
        if wants == plan.network.address.is_some() || round.is_excluded(host) {
            continue;
        }
        let mut transaction = Transaction::default().check(path::facts(round.zone, host), facts);
        let mut address = None;
        if wants {
            let Some(lease) = round.addresses.highest_free(shared) else { continue };
            round.addresses.reserve(shared, lease);
            let endpoint = Endpoint::new(EndpointOwner::Host(host), Some(host), Epoch(0));
            let reserved = transaction.create(path::lease(round.zone, lease), &host);
            transaction = round.set_endpoint(reserved, shared.id, lease, Some(endpoint));
            address = Some(lease);
        }
        let transaction = round.change_host(transaction, host, |plan| plan.network.address = address);
        round.push(transaction);
        round.end_decision_about(host);
    }
}

/// Frees a host's own IP address in the shared network if the host was removed, or if its plan no longer
/// includes that address.
fn release_addresses(round: &mut Round<'_>) {
    let shared = round.shared_network();
    for (lease, endpoint) in round.world.nets.get(&shared).into_iter().flat_map(|entry| entry.endpoints()) {
        let EndpointOwner::Host(host) = endpoint.owner else { continue };
        let has_it = |host: HostId| {
            round.ledger.host_plan(host).is_some_and(|plan| plan.network.address == Some(lease))
        };
        if !has_it(host) && !round.is_excluded(host) {
            let unchanged = round.check_host(Transaction::default(), host);
            let transaction = nic::release(round, unchanged, shared, lease);
            round.push(transaction);
            round.end_decision_about(host);
        }
    }
}
