//! Interning of watched paths: each path is stored once and identified by a number.

use super::sparse::SparseMap;
use alloc::borrow::ToOwned;
use alloc::boxed::Box;
use alloc::vec::Vec;
use hashbrown::HashTable;
use zabra_tree::HashKey;

/// A map from connection id to that connection's watches on one path, with one bit for each of the four watch
/// kinds.
pub(super) type Watchers = SparseMap<4>;

/// The number of hash tables. Growing a table rehashes all of its paths while every write waits.
const SHARDS: usize = 64;

/// Interns watched paths: maps each one to a numeric id and its watchers. A path is stored only while it has
/// watchers.
#[derive(Debug)]
pub(super) struct Paths {
    slots: Vec<Slot>,
    /// The ids of removed paths, available for reuse.
    free: Vec<u32>,
    index: Box<[HashTable<u32>; SHARDS]>,
    key: HashKey,
    /// The total length of the paths.
    texts_len: usize,
}

#[derive(Debug, Default)]
struct Slot {
    text: Box<str>,
    watchers: Watchers,
}

impl Paths {
    /// Creates an empty set that hashes paths with `key`.
    pub(super) fn new(key: HashKey) -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            index: Box::new([const { HashTable::new() }; SHARDS]),
            key,
            texts_len: 0,
        }
    }

    /// Returns the number of distinct watched paths.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Estimates the memory of the paths in bytes, without their watchers.
    #[inline]
    pub(super) fn memory_bytes(&self) -> usize {
        /// A path's index entry, unused capacity and the allocator's rounding.
        const OVERHEAD_LEN: usize = 16;
        self.texts_len + self.len() * (size_of::<Slot>() + OVERHEAD_LEN)
    }

    /// Returns a number above the id of every path.
    pub(super) fn id_end(&self) -> u32 {
        self.slots.len() as u32
    }

    /// Returns the numeric id of a path, if it is interned.
    pub(super) fn find(&self, text: &str) -> Option<u32> {
        let hash = self.hash(text);
        self.index[shard_of(hash)].find(hash, |&path| &*self.slots[path as usize].text == text).copied()
    }

    /// Returns the numeric id of a path, interning it if necessary.
    pub(super) fn intern(&mut self, text: &str) -> u32 {
        if let Some(path) = self.find(text) {
            return path;
        }
        self.texts_len += text.len();
        let slot = Slot { text: text.to_owned().into_boxed_str(), watchers: Watchers::default() };
        let path = match self.free.pop() {
            Some(path) => {
                self.slots[path as usize] = slot;
                path
            }
            None => {
                let path = self.slots.len() as u32;
                assert!(path < SparseMap::<1>::NUMBERS, "the number of watched paths should stay below 2^31");
                if self.slots.len() == self.slots.capacity() {
                    // Grow by a quarter instead of doubling, which saves noticeable memory with a million
                    // paths.
                    self.slots.reserve_exact(self.slots.len() / 4 + 16);
                }
                self.slots.push(slot);
                path
            }
        };
        let (slots, key, hash) = (&self.slots, &self.key, self.hash(text));
        self.index[shard_of(hash)]
            .insert_unique(hash, path, |&path| hash_with(key, &slots[path as usize].text));
        path
    }

    /// Returns the path with this numeric id.
    pub(super) fn text(&self, path: u32) -> &str {
        &self.slots[path as usize].text
    }

    /// Returns the watchers of a path.
    pub(super) fn watchers(&self, path: u32) -> &Watchers {
        &self.slots[path as usize].watchers
    }

    /// Returns the watchers of a path for modification. Call [`Paths::remove_if_unwatched`] afterwards.
    pub(super) fn watchers_mut(&mut self, path: u32) -> &mut Watchers {
        &mut self.slots[path as usize].watchers
    }

    /// Removes the path if it has no watchers left.
    pub(super) fn remove_if_unwatched(&mut self, path: u32) {
        let slot = &mut self.slots[path as usize];
        if !slot.watchers.is_empty() {
            return;
        }
        let hash = hash_with(&self.key, &slot.text);
        if let Ok(entry) = self.index[shard_of(hash)].find_entry(hash, |&other| other == path) {
            entry.remove();
            self.texts_len -= slot.text.len();
            *slot = Slot::default();
            self.free.push(path);
        }
    }

    fn hash(&self, text: &str) -> u64 {
        hash_with(&self.key, text)
    }
}

fn hash_with(key: &HashKey, text: &str) -> u64 {
    key.hash(text.as_bytes())
}

/// Uses the middle of the hash, because the tables use its lowest and highest bits.
fn shard_of(hash: u64) -> usize {
    (hash >> 32) as usize % SHARDS
}
