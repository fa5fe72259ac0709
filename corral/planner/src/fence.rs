//! Decides which address records an agent applies to its host, so that an address never reverts to an
//! outdated instance of a VM or gateway.
//!
//! A host accepts an address's frames only from the host that the accepted endpoint names, and sends only there.
//! The pages normally move forward. After a restore from a backup they can name an instance that was fenced long
//! ago, so the agent remembers the highest epoch of each address's owner.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;

use corral_model::{
    Endpoint, EndpointOwner, Epoch, HostId, Lease, NetworkEntry, NetworkId, Page, Versioned, VmId, World,
};

/// The endpoints (the owner, host and epoch of each address) that an agent has accepted, in all networks of
/// its host.
#[derive(Clone, Debug, Default)]
pub struct Fence {
    networks: BTreeMap<NetworkId, BTreeMap<u32, AcceptedPage>>,
}

#[derive(Clone, Debug)]
struct AcceptedPage {
    seen: Arc<Versioned<Page>>,
    /// Additional state for the addresses whose owner is stopped, or whose latest record was refused as
    /// outdated. `seen` is not sufficient for those.
    exceptions: BTreeMap<Lease, Exception>,
}

#[derive(Clone, Debug)]
struct Exception {
    accepted: Endpoint,
    /// The highest epoch (start number) seen for the VM or gateway that owns the address, and the host of
    /// that instance.
    highest: (Epoch, HostId),
}

fn location(endpoint: &Endpoint) -> Option<(Epoch, HostId)> {
    Some((endpoint.epoch, endpoint.host?))
}

impl AcceptedPage {
    fn endpoint(&self, lease: Lease) -> Option<&Endpoint> {
        self.exceptions
            .get(&lease)
            .map(|exception| &exception.accepted)
            .or_else(|| self.seen.endpoints.get(&lease))
    }

    /// Checks a new record for an IP address against the earlier records. Returns `None` if the new record is
    /// accepted and replaces them. Otherwise returns the extra state that the agent must keep for this
    /// address.
    fn exception_for(&self, lease: Lease, new: &Endpoint) -> Option<Exception> {
        let before = self.endpoint(lease).filter(|before| before.owner == new.owner)?;
        let highest = self.exceptions.get(&lease).map(|exception| exception.highest).or(location(before))?;
        let accepted = match location(new) {
            Some(location) if location == highest || location.0 > highest.0 => return None,
            // Keep the location, but take the name and the security groups from the page.
            Some((_, host)) if host != highest.1 => {
                Endpoint { host: before.host, epoch: before.epoch, ..new.clone() }
            }
            _ => new.clone(),
        };
        Some(Exception { accepted, highest })
    }

    /// Checks a new version of this page. An unchanged address needs an exception only if it already has one.
    fn exceptions_for(&self, new: &Page) -> BTreeMap<Lease, Exception> {
        let changed = new.endpoints.possibly_changed(&self.seen.endpoints);
        let exception =
            |lease: &Lease| Some((*lease, self.exception_for(*lease, new.endpoints.get(lease)?)?));
        changed.iter().chain(self.exceptions.keys()).filter_map(exception).collect()
    }

    fn refused(&self) -> impl Iterator<Item = (Lease, &Exception)> {
        let exceptions = self.exceptions.iter().map(|(&lease, exception)| (lease, exception));
        exceptions.filter(|(lease, exception)| self.seen.endpoints.get(lease) != Some(&exception.accepted))
    }
}

impl Fence {
    /// Processes the current address records of all networks in `world`, and forgets the networks that are
    /// not in `world`.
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
            let before = pages.get(&number);
            if before.is_none_or(|before| !Arc::ptr_eq(&before.seen, page)) {
                let exceptions = before.map_or_default(|before| before.exceptions_for(page));
                pages.insert(number, AcceptedPage { seen: page.clone(), exceptions });
            }
        }
    }

    /// Corrects a copy of a network's records: each address record that was refused as outdated is replaced
    /// with the last accepted one.
    pub fn correct(&self, network: NetworkId, entry: &mut NetworkEntry) {
        for (number, accepted) in self.networks.get(&network).into_iter().flatten() {
            for (lease, exception) in accepted.refused() {
                let Some(page) = entry.pages.get_mut(number) else { continue };
                Arc::make_mut(page).record.endpoints.insert(lease, exception.accepted.clone());
            }
        }
    }

    /// Returns the gateways whose address records were refused as outdated, each with the highest epoch seen.
    /// The agent reports them, so that the controller assigns a higher epoch.
    pub fn newer_gateways(&self) -> BTreeMap<NetworkId, Epoch> {
        let mut newer = BTreeMap::new();
        for (_, exception) in
            self.networks.values().flat_map(BTreeMap::values).flat_map(AcceptedPage::refused)
        {
            if let EndpointOwner::Gateway(network) = exception.accepted.owner {
                let highest = newer.entry(network).or_default();
                *highest = exception.highest.0.max(*highest);
            }
        }
        newer
    }

    /// Finds the VMs whose address records are older than an instance that this host has seen, and returns
    /// that instance's epoch and host. The agent reports them, so that the controller writes records with an
    /// epoch that this host accepts.
    pub fn newer_vms(&self) -> BTreeMap<VmId, (Epoch, HostId)> {
        let mut newer = BTreeMap::new();
        for page in self.networks.values().flat_map(BTreeMap::values) {
            for (lease, Exception { accepted, highest }) in &page.exceptions {
                let is_behind = |seen: &Endpoint| seen != accepted || seen.epoch < highest.0;
                if let EndpointOwner::Vm(vm) = accepted.owner
                    && page.seen.endpoints.get(lease).is_some_and(is_behind)
                {
                    newer.insert(vm, *highest);
                }
            }
        }
        newer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NETWORK: NetworkId = NetworkId::from_bytes([1; 16]);
    const LEASE: Lease = Lease(core::net::Ipv4Addr::new(10, 1, 0, 1));

    fn accept(fence: &mut Fence, owner: u8, host: Option<u8>, epoch: u64) -> Option<u8> {
        let owner = EndpointOwner::Gateway(NetworkId::from_bytes([owner; 16]));
        let endpoint = Endpoint::new(owner, host.map(|host| HostId::from_bytes([host; 16])), Epoch(epoch));
        let page = Versioned::new(Page { endpoints: [(LEASE, endpoint)].into_iter().collect() }, 0);
        let mut entry =
            NetworkEntry { pages: [(Page::number_of(LEASE), page.into())].into(), ..NetworkEntry::default() };
        fence.update_network(NETWORK, &entry);
        fence.correct(NETWORK, &mut entry);
        entry.endpoint(LEASE).unwrap().host.map(|host| host.as_bytes()[0])
    }

    #[test]
    fn pages_that_share_endpoints_are_fenced_like_pages_that_were_read_again() {
        let mut random = fastrand::Rng::with_seed(1);
        let (mut page, mut fences, mut refusals) = (Page::default(), [Fence::default(), Fence::default()], 0);
        for _ in 0..2000 {
            let owner = EndpointOwner::Vm(VmId::from_bytes([random.u8(..8) / 7; 16]));
            let host = (random.u8(..5) > 0).then(|| HostId::from_bytes([random.u8(..3); 16]));
            let endpoint = Endpoint::new(owner, host, Epoch(random.u64(..6)));
            page.endpoints.insert(Lease(random.u32(..16).into()), endpoint);
            let copy =
                Page { endpoints: page.endpoints.iter().map(|(&lease, it)| (lease, it.clone())).collect() };
            let [shared, copied] = [(0, page.clone()), (1, copy)].map(|(index, page)| {
                let pages = [(0, Versioned::new(page, 0).into())].into();
                let mut entry = NetworkEntry { pages, ..NetworkEntry::default() };
                fences[index].update_network(NETWORK, &entry);
                fences[index].correct(NETWORK, &mut entry);
                (entry, fences[index].newer_vms())
            });
            assert_eq!(shared, copied);
            refusals += usize::from(shared.0.pages[&0].record != page);
        }
        assert!(refusals > 100);
    }

    #[test]
    fn address_is_never_routed_back_to_a_fenced_vm_instance() {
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
