//! A map by IP address whose clones share their unchanged values.
//!
//! A failover replaces a few endpoints in each of many pages, on every host of the network, while other tasks still
//! hold the old pages. With a plain map, each host would copy and compare 64 endpoints for every VM that moves.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::network::Lease;

/// The maximum number of replaced values beside the shared map. Lookups search them linearly.
const REPLACED_MAX: usize = 12;

/// An ordered map that is cheap to clone, and in which replacing a value does not copy the others. It is serialized
/// like a [`BTreeMap`].
#[derive(Clone, Debug)]
pub struct AddressMap<T> {
    shared: Arc<BTreeMap<Lease, T>>,
    /// Newer values for some addresses of `shared`, at most one for each.
    replaced: Vec<(Lease, Arc<T>)>,
}

impl<T> AddressMap<T> {
    /// Returns the number of addresses.
    pub fn len(&self) -> usize {
        self.shared.len()
    }

    /// Returns whether the map has no addresses.
    pub fn is_empty(&self) -> bool {
        self.shared.is_empty()
    }

    /// Returns the value of an address.
    pub fn get(&self, lease: &Lease) -> Option<&T> {
        self.replacement(*lease).map(Arc::as_ref).or_else(|| self.shared.get(lease))
    }

    /// Iterates over the addresses in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (&Lease, &T)> {
        self.shared.iter().map(|(lease, value)| (lease, self.replacement(*lease).map_or(value, Arc::as_ref)))
    }

    /// Returns every address of this map that is missing from `other` or has another value there. The result may
    /// also contain unchanged addresses, and duplicates.
    pub fn possibly_changed(&self, other: &Self) -> Vec<Lease> {
        if !Arc::ptr_eq(&self.shared, &other.shared) {
            return self.shared.keys().copied().collect();
        }
        let replaced = self.replaced.iter().chain(&other.replaced).map(|(lease, _)| *lease);
        let pointer = |map: &Self, lease| map.replacement(lease).map(Arc::as_ptr);
        replaced.filter(|&lease| pointer(self, lease) != pointer(other, lease)).collect()
    }

    fn replacement(&self, lease: Lease) -> Option<&Arc<T>> {
        self.replaced.iter().find(|(known, _)| *known == lease).map(|(_, value)| value)
    }
}

impl<T: Clone> AddressMap<T> {
    /// Adds an address, or replaces its value.
    pub fn insert(&mut self, lease: Lease, value: T) {
        self.replaced.retain(|(known, _)| *known != lease);
        if self.replaced.len() < REPLACED_MAX && self.shared.contains_key(&lease) {
            self.replaced.push((lease, Arc::new(value)));
        } else {
            self.make_mut().insert(lease, value);
        }
    }

    /// Removes an address, if it is present.
    pub fn remove(&mut self, lease: &Lease) {
        self.make_mut().remove(lease);
    }

    /// Returns the contents as a plain map, after copying them if a clone shares them.
    pub fn make_mut(&mut self) -> &mut BTreeMap<Lease, T> {
        let map = Arc::make_mut(&mut self.shared);
        map.extend(self.replaced.drain(..).map(|(lease, value)| (lease, Arc::unwrap_or_clone(value))));
        map
    }
}

impl<T: Eq> PartialEq for AddressMap<T> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len()
            && self.possibly_changed(other).iter().all(|lease| self.get(lease) == other.get(lease))
    }
}

impl<T: Eq> Eq for AddressMap<T> {}

impl<T> From<BTreeMap<Lease, T>> for AddressMap<T> {
    fn from(map: BTreeMap<Lease, T>) -> Self {
        Self { shared: Arc::new(map), replaced: Vec::new() }
    }
}

impl<T> Default for AddressMap<T> {
    fn default() -> Self {
        BTreeMap::new().into()
    }
}

impl<T> FromIterator<(Lease, T)> for AddressMap<T> {
    fn from_iter<I: IntoIterator<Item = (Lease, T)>>(entries: I) -> Self {
        BTreeMap::from_iter(entries).into()
    }
}

impl<T: Serialize> Serialize for AddressMap<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for AddressMap<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(number: u32) -> Lease {
        Lease(number.into())
    }

    #[test]
    fn replacing_a_value_leaves_the_others_shared() {
        let before: AddressMap<u8> = (0..64).map(|number| (lease(number), 0)).collect();
        let mut after = before.clone();
        after.insert(lease(7), 1);
        assert_eq!(after.possibly_changed(&before), [lease(7)]);
        assert!(core::ptr::eq(after.get(&lease(8)).unwrap(), before.get(&lease(8)).unwrap()));
    }

    #[test]
    fn random_changes_to_clones_agree_with_a_plain_map() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut maps = alloc::vec![(AddressMap::default(), BTreeMap::new()); 4];
        for _ in 0..5000 {
            let (mut map, mut plain) = maps[random.usize(..4)].clone();
            let (address, value) = (lease(random.u32(..24)), random.u8(..2));
            if random.u8(..40) == 0 {
                map.remove(&address);
                plain.remove(&address);
            } else {
                map.insert(address, value);
                plain.insert(address, value);
            }
            let json = serde_json::to_string(&plain).unwrap();
            assert_eq!(serde_json::to_string(&map).unwrap(), json);
            assert_eq!(serde_json::from_str::<AddressMap<u8>>(&json).unwrap(), map);
            assert_eq!((map.get(&address), map.len()), (plain.get(&address), plain.len()));
            for (other, other_plain) in &maps {
                assert!(other.iter().eq(other_plain));
                assert_eq!(map == *other, plain == *other_plain);
                let changed = map.possibly_changed(other);
                assert!(plain.keys().all(|it| plain.get(it) == other_plain.get(it) || changed.contains(it)));
            }
            maps[random.usize(..4)] = (map, plain);
        }
    }
}
