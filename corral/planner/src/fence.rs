//! Decides which endpoints of the network pages an agent programs into its host.
//!
//! A host accepts an address's frames only from the host that the accepted endpoint names, and sends only there.
//! The pages normally move forward. After a restore from a backup they can name an instance that was fenced long
//! ago, so the agent remembers the highest epoch of each address's owner.

use alloc::collections::BTreeMap;

use corral_model::{Endpoint, EndpointOwner, Epoch, HostId, Lease, NetworkEntry, NetworkId, Page, World};

/// The endpoints that an agent has accepted, in all networks of its host.
#[derive(Clone, Debug, Default)]
pub struct Fence {
    networks: BTreeMap<NetworkId, BTreeMap<u32, AcceptedPage>>,
}

#[derive(Clone, Debug, Default)]
struct AcceptedPage {
    /// The page from which `endpoints` was last updated.
    seen: Page,
    endpoints: BTreeMap<Lease, Accepted>,
}

#[derive(Clone, Debug)]
struct Accepted {
    endpoint: Endpoint,
    /// The highest epoch with which the owner was seen on a host, and that host.
    highest: Option<(Epoch, HostId)>,
}

impl Accepted {
    fn after(before: Option<&Self>, new: &Endpoint) -> Self {
        let before = before.filter(|before| before.endpoint.owner == new.owner);
        let highest = before.and_then(|before| before.highest);
        match (before, highest, new.host) {
            // Keep the location, but take the name and the security groups from the page.
            (Some(before), Some((epoch, last)), Some(host)) if new.epoch <= epoch && host != last => {
                let Endpoint { host, epoch, .. } = before.endpoint;
                Self { endpoint: Endpoint { host, epoch, ..new.clone() }, highest }
            }
            _ => Self { endpoint: new.clone(), highest: highest.max(new.host.map(|host| (new.epoch, host))) },
        }
    }
}

impl Fence {
    /// Accepts the current pages of all networks in `world`, and forgets the other networks.
    pub fn update(&mut self, world: &World) {
        self.networks.retain(|id, _| world.nets.contains_key(id));
        for (&id, entry) in &world.nets {
            self.update_network(id, entry);
        }
    }

    fn update_network(&mut self, id: NetworkId, entry: &NetworkEntry) {
        let pages = self.networks.entry(id).or_default();
        pages.retain(|number, _| entry.pages.contains_key(number));
        for (&number, page) in &entry.pages {
            let accepted = pages.entry(number).or_default();
            if accepted.seen != page.record {
                let after = |(&lease, new)| (lease, Accepted::after(accepted.endpoints.get(&lease), new));
                let endpoints = page.endpoints.iter().map(after).collect();
                *accepted = AcceptedPage { seen: page.record.clone(), endpoints };
            }
        }
    }

    /// Iterates over the accepted endpoints of a network, in ascending order of their addresses.
    pub fn endpoints(&self, network: NetworkId) -> impl Iterator<Item = (Lease, &Endpoint)> {
        let pages = self.networks.get(&network).into_iter().flat_map(BTreeMap::values);
        pages.flat_map(|page| &page.endpoints).map(|(&lease, accepted)| (lease, &accepted.endpoint))
    }

    /// Looks up the accepted endpoint of an address.
    pub fn endpoint(&self, network: NetworkId, lease: Lease) -> Option<&Endpoint> {
        Some(&self.networks.get(&network)?.get(&Page::number_of(lease))?.endpoints.get(&lease)?.endpoint)
    }

    /// Replaces the endpoints in a copy of a network's records with the accepted ones.
    pub fn correct(&self, network: NetworkId, entry: &mut NetworkEntry) {
        for (&lease, endpoint) in entry.pages.values_mut().flat_map(|page| &mut page.record.endpoints) {
            if let Some(accepted) = self.endpoint(network, lease).filter(|accepted| *accepted != endpoint) {
                endpoint.clone_from(accepted);
            }
        }
    }

    /// Returns the gateways whose current endpoints were refused, each with the epoch that the controller must
    /// exceed. An agent reports them. VMs need no such report, because their storage pool remembers their epochs.
    pub fn newer_gateways(&self) -> BTreeMap<NetworkId, Epoch> {
        let mut newer = BTreeMap::new();
        for page in self.networks.values().flat_map(BTreeMap::values) {
            for (seen, accepted) in page.seen.endpoints.values().zip(page.endpoints.values()) {
                if let (EndpointOwner::Gateway(network), Some((epoch, _))) = (seen.owner, accepted.highest)
                    && seen.host != accepted.endpoint.host
                {
                    let highest = newer.entry(network).or_insert(epoch);
                    *highest = epoch.max(*highest);
                }
            }
        }
        newer
    }
}

#[cfg(test)]
mod tests {
    use corral_model::Versioned;

    use super::*;

    const NETWORK: NetworkId = NetworkId::from_bytes([1; 16]);
    const LEASE: Lease = Lease(core::net::Ipv4Addr::new(10, 1, 0, 1));

    fn accept(fence: &mut Fence, owner: u8, host: Option<u8>, epoch: u64) -> Option<u8> {
        let owner = EndpointOwner::Gateway(NetworkId::from_bytes([owner; 16]));
        let endpoint = Endpoint::new(owner, host.map(|host| HostId::from_bytes([host; 16])), Epoch(epoch));
        let page = Versioned::new(Page { endpoints: [(LEASE, endpoint)].into() }, 0);
        let mut entry =
            NetworkEntry { pages: [(Page::number_of(LEASE), page)].into(), ..NetworkEntry::default() };
        fence.update_network(NETWORK, &entry);
        fence.correct(NETWORK, &mut entry);
        assert!(entry.endpoints().eq(fence.endpoints(NETWORK)));
        entry.endpoint(LEASE).unwrap().host.map(|host| host.as_bytes()[0])
    }

    #[test]
    fn an_address_never_returns_to_a_fenced_instance_of_its_owner() {
        let mut fence = Fence::default();
        for (owner, host, epoch, accepted, is_reported) in [
            (1, Some(7), 5, Some(7), false),
            (1, Some(8), 4, Some(7), true),
            (1, Some(8), 5, Some(7), true),
            (1, None, 3, None, false),
            (1, Some(8), 4, None, true),
            (1, Some(7), 2, Some(7), false),
            (1, Some(8), 4, Some(7), true),
            (1, Some(8), 6, Some(8), false),
            (2, Some(7), 1, Some(7), false),
        ] {
            assert_eq!(accept(&mut fence, owner, host, epoch), accepted, "{host:?} at {epoch}");
            assert_eq!(fence.newer_gateways().get(&NETWORK), is_reported.then_some(&Epoch(5)));
        }
    }
}
