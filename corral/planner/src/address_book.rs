//! Tracks the used and free addresses of all networks, including the changes planned so far.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use core::iter::Peekable;
use core::mem::take;

use corral_model::{
    Endpoint, Lease, Network, NetworkId, NetworkSpec, Page, PageChange, PageChanges, Transaction, Versioned,
    World, ZoneId,
};

/// The key of a page (a record of up to 64 consecutive addresses): its network and its page number.
pub(crate) type PageKey = (NetworkId, u32);

/// The number of unchanged endpoints that a transaction must spare each agent from reading for an entry in the
/// change log to be worth its write. Smaller networks have no change log.
const SPARED_ENDPOINTS_MIN: usize = 32;

/// Tracks the addresses of a zone's networks during one planning round. An address that is released in a round
/// is not allocated again in that round.
pub(crate) struct AddressBook<'a> {
    world: &'a World,
    zone: ZoneId,
    /// IP addresses in the shared or external network that cannot be allocated, because a znode reserves them
    /// although they have no known owner.
    pub(crate) blocked: BTreeSet<Lease>,
    changed: BTreeMap<PageKey, PlannedPage>,
    /// The versions of the slots in each change log that this round has written to.
    log_slots: BTreeMap<NetworkId, BTreeMap<u32, i32>>,
    /// The free addresses of each network. This field and `shared_names` are computed on first use, because
    /// most planning rounds need neither.
    supplies: BTreeMap<NetworkId, Supply>,
    shared_names: Option<BTreeMap<String, Lease>>,
}

struct PlannedPage {
    page: Page,
    /// The page's znode as it will be after the transactions planned so far, or `None` if it does not exist
    /// yet.
    stored: Option<Versioned<Page>>,
    /// The changes since the last transaction that wrote the page.
    unwritten: BTreeMap<Lease, Option<Endpoint>>,
}

type Candidates = Peekable<Box<dyn Iterator<Item = Lease>>>;

fn first_free(candidates: &mut Candidates, taken: &BTreeSet<Lease>) -> Option<Lease> {
    while candidates.next_if(|lease| taken.contains(lease)).is_some() {}
    candidates.peek().copied()
}

struct Supply {
    taken: BTreeSet<Lease>,
    /// The IP addresses that may still be free, in ascending and in descending order. Addresses are removed
    /// from the front of each sequence when they are found to be in use.
    ascending: Candidates,
    descending: Candidates,
}

impl<'a> AddressBook<'a> {
    pub(crate) fn new(world: &'a World, zone: ZoneId) -> Self {
        let (changed, log_slots, supplies) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Self { world, zone, blocked: BTreeSet::new(), changed, log_slots, supplies, shared_names: None }
    }

    pub(crate) fn endpoint(&self, network: NetworkId, lease: Lease) -> Option<&Endpoint> {
        match self.changed.get(&(network, Page::number_of(lease))) {
            Some(planned) => planned.page.endpoints.get(&lease),
            None => self.world.nets.get(&network)?.endpoint(lease),
        }
    }

    /// Returns whether this planning round has changed any address record of the network.
    pub(crate) fn has_changed(&self, network: NetworkId) -> bool {
        self.changed.range((network, 0)..=(network, u32::MAX)).next().is_some()
    }

    /// Sets or removes the endpoint (the owner and host) of an address. Returns whether this changed the page
    /// that stores the address.
    pub(crate) fn set(&mut self, network: NetworkId, lease: Lease, endpoint: Option<Endpoint>) -> bool {
        if self.endpoint(network, lease) == endpoint.as_ref() {
            return false;
        }
        if network == NetworkId::default_of(self.zone)
            && let Some(endpoint) = endpoint.as_ref().filter(|endpoint| !endpoint.name.is_empty())
            && let Some(names) = &mut self.shared_names
        {
            names.insert(endpoint.name.to_ascii_lowercase(), lease);
        }
        let (world, number) = (self.world, Page::number_of(lease));
        let planned = self.changed.entry((network, number)).or_insert_with(|| {
            let stored = world.nets.get(&network).and_then(|entry| entry.pages.get(&number));
            let stored = stored.map(|page| Versioned::clone(page));
            let page = stored.as_ref().map_or_default(|page| page.record.clone());
            PlannedPage { page, stored, unwritten: BTreeMap::new() }
        });
        planned.unwritten.insert(lease, endpoint.clone());
        match endpoint {
            Some(endpoint) => planned.page.endpoints.insert(lease, endpoint),
            None => planned.page.endpoints.remove(&lease),
        }
        true
    }

    /// Returns the DNS name for a VM's address. VM names are unique only within an account. If several VMs in
    /// the shared network have the same name, the first one keeps it and the later ones get no DNS name.
    pub(crate) fn dns_name<'n>(&mut self, network: NetworkId, lease: Lease, name: &'n str) -> &'n str {
        let has_it = self.endpoint(network, lease).is_some_and(|endpoint| endpoint.name == name);
        if has_it || network != NetworkId::default_of(self.zone) {
            return name;
        }
        let names = self.shared_names.get_or_insert_with(|| {
            let stored = self.world.nets.get(&network).into_iter().flat_map(|entry| entry.pages.values());
            let changed =
                self.changed.range((network, 0)..=(network, u32::MAX)).map(|(_, planned)| &planned.page);
            let endpoints =
                stored.map(|page| &page.record).chain(changed).flat_map(|page| page.endpoints.iter());
            endpoints.map(|(&lease, endpoint)| (endpoint.name.to_ascii_lowercase(), lease)).collect()
        });
        if names.get(&name.to_ascii_lowercase()).is_none_or(|holder| *holder == lease) { name } else { "" }
    }

    /// Returns the number of addresses that are now in use in a changed page of address records.
    pub(crate) fn page_len(&self, key: PageKey) -> usize {
        self.changed.get(&key).map_or(0, |planned| planned.page.endpoints.len())
    }

    /// Adds operations to `transaction` that write these changed pages, and the entries of their networks' change
    /// logs.
    pub(crate) fn write_pages(
        &mut self,
        mut transaction: Transaction,
        keys: BTreeSet<PageKey>,
    ) -> Transaction {
        let mut logs: BTreeMap<NetworkId, (PageChanges, usize)> = BTreeMap::new();
        for key in &keys {
            let Some(PlannedPage { page, stored, unwritten }) = self.changed.get_mut(key) else { continue };
            let endpoints = take(unwritten);
            // Agents have to read a new page, and may as well read one that has changed for the most part.
            if let Some(stored) = stored.as_ref().filter(|_| 2 * endpoints.len() < page.endpoints.len()) {
                let (changes, spared) = logs.entry(key.0).or_default();
                *spared += page.endpoints.len() - endpoints.len();
                changes.pages.insert(key.1, PageChange { from: stored.version, endpoints });
            }
        }
        // The log comes first, so that agents get its watch event before those of the pages.
        for (network, (changes, spared)) in logs {
            if spared >= SPARED_ENDPOINTS_MIN {
                transaction = self.write_log(transaction, network, &changes);
            }
        }
        keys.into_iter().fold(transaction, |all, key| self.write_page(all, key))
    }

    /// Writes `changes` to an unused slot of a network's change log, or else to the oldest one.
    fn write_log(
        &mut self,
        transaction: Transaction,
        network: NetworkId,
        changes: &PageChanges,
    ) -> Transaction {
        let stored = || self.world.nets.get(&network).map_or_default(|entry| entry.log_slots.clone());
        let versions = self.log_slots.entry(network).or_insert_with(stored);
        let slot = (0..PageChanges::SLOTS).min_by_key(|slot| versions.get(slot)).unwrap_or_default();
        let before = versions.get(&slot).map(|&version| Versioned::new(PageChanges::default(), version));
        versions.insert(slot, before.as_ref().map_or(0, |before| before.version + 1));
        transaction.put(PageChanges::path(self.zone, network, slot), before.as_ref(), changes)
    }

    fn write_page(&mut self, transaction: Transaction, key: PageKey) -> Transaction {
        let path = NetworkSpec::page_path(self.zone, key.0, key.1);
        let Some(PlannedPage { page, stored, .. }) = self.changed.get_mut(&key) else { return transaction };
        if let Some(stored) = stored {
            let transaction = transaction.set(path, stored, page);
            stored.version += 1;
            return transaction;
        }
        *stored = Some(Versioned::new(Page::default(), 0));
        transaction.create(path, page)
    }

    /// Makes `transaction` fail if the znode for a page of IP address records is not at the version that the
    /// planner expects.
    pub(crate) fn check_page(&self, transaction: Transaction, key: PageKey) -> Transaction {
        let path = NetworkSpec::page_path(self.zone, key.0, key.1);
        let stored = match self.changed.get(&key) {
            Some(planned) => planned.stored.as_ref(),
            None => self.world.nets.get(&key.0).and_then(|entry| entry.pages.get(&key.1)).map(|page| &**page),
        };
        match stored {
            Some(stored) => transaction.check(path, stored),
            None => transaction.check_absent(path),
        }
    }

    /// Returns the lowest free address of a network, without reserving it.
    pub(crate) fn lowest_free(&mut self, network: Network) -> Option<Lease> {
        let supply = self.supply(network);
        first_free(&mut supply.ascending, &supply.taken)
    }

    /// Returns the highest free address of a network, without reserving it. Hosts and gateways use the
    /// highest addresses, so that the addresses given to VMs do not depend on the number of hosts.
    pub(crate) fn highest_free(&mut self, network: Network) -> Option<Lease> {
        let supply = self.supply(network);
        first_free(&mut supply.descending, &supply.taken)
    }

    pub(crate) fn is_free(&mut self, network: Network, lease: Lease) -> bool {
        network.offers(lease.0) && !self.supply(network).taken.contains(&lease)
    }

    pub(crate) fn reserve(&mut self, network: Network, lease: Lease) {
        self.supply(network).taken.insert(lease);
    }

    fn supply(&mut self, network: Network) -> &mut Supply {
        self.supplies.entry(network.id).or_insert_with(|| {
            let endpoints = self.world.nets.get(&network.id).into_iter().flat_map(|entry| entry.endpoints());
            let mut taken: BTreeSet<_> = endpoints.map(|(lease, _)| lease).collect();
            // The shared network has no pages until it spans hosts.
            if network.id == NetworkId::default_of(self.zone) {
                taken.extend(self.world.nics().filter(|nic| nic.network == network.id).map(|nic| nic.lease));
                taken.extend(&self.blocked);
                let plans = self.world.hosts.values().filter_map(|host| host.plan.as_ref());
                taken.extend(plans.flat_map(|plan| plan.network.kept.values().flatten()));
            }
            let ascending: Box<dyn Iterator<Item = Lease>> = Box::new(network.addresses().map(Lease));
            let descending: Box<dyn Iterator<Item = Lease>> = Box::new(network.addresses().rev().map(Lease));
            Supply { taken, ascending: ascending.peekable(), descending: descending.peekable() }
        })
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use corral_model::{EndpointOwner, Epoch, Write};

    use super::*;

    const ZONE: ZoneId = ZoneId::from_bytes([1; 16]);
    const NETWORK: NetworkId = NetworkId::from_bytes([2; 16]);

    /// Plans a transaction that gives the first `count` addresses an endpoint with this epoch.
    fn change(book: &mut AddressBook<'_>, count: u32, epoch: u64) -> Vec<Write> {
        for address in 0..count {
            let endpoint = Endpoint::new(EndpointOwner::Gateway(NETWORK), None, Epoch(epoch));
            book.set(NETWORK, Lease(address.into()), Some(endpoint));
        }
        book.write_pages(Transaction::default(), [(NETWORK, 0)].into()).writes
    }

    #[test]
    fn change_log_skips_new_and_rewritten_pages_and_overwrites_its_oldest_slot() {
        let mut world = World::default();
        for slot in 0..PageChanges::SLOTS - 1 {
            let version = if slot < 5 { 1 } else { 0 };
            world.apply_znode(&PageChanges::path(ZONE, NETWORK, slot), Some((b"damaged", version))).unwrap();
        }
        let mut book = AddressBook::new(&world, ZONE);
        assert_eq!((change(&mut book, 40, 1).len(), change(&mut book, 30, 2).len()), (1, 1));
        for (from, slot, version) in [(1, PageChanges::SLOTS - 1, None), (2, 5, Some(0)), (3, 6, Some(0))] {
            let (path, data, expected) = match change(&mut book, 2, from as u64 + 2).remove(0) {
                Write::Create { path, data } => (path, data, None),
                Write::Set { path, data, version } => (path, data, Some(version)),
                other => panic!("{other:?}"),
            };
            assert_eq!((path, expected), (PageChanges::path(ZONE, NETWORK, slot), version));
            let change = &PageChanges::decode(&data).unwrap().pages[&0];
            assert_eq!((change.from, change.endpoints.len()), (from, 2));
        }
    }
}
