//! The children of a node.

use super::Slot;
use alloc::vec::Vec;
use zabra_proto::Put;

/// The maximum number of children that a znode keeps in a plain vector. Above this, the children are split
/// into chunks.
const FEW_MAX: usize = 32;
/// The child count below which a znode stops splitting its children into chunks and goes back to a plain
/// vector.
const MANY_MIN: usize = 8;
/// The maximum number of children in a chunk.
const CHUNK_LEN: usize = 128;
/// The minimum number of children in each chunk of a large child set, except the last chunk. A chunk that
/// shrinks below this is merged into the last chunk.
const CHUNK_MIN: usize = 32;

/// The unordered set of a node's children.
///
/// A large set is split into chunks that also store the children's names already Jute-encoded, so that
/// listing the children is a plain memory copy. Each child node remembers which chunk it is in, so the cost
/// of adding and removing a child does not depend on the size of the set.
#[derive(Debug)]
pub(super) enum ChildSet {
    /// A small set, which stores only the children's node ids (`Slot`). Names are read from the child nodes.
    Few(Vec<Slot>),
    /// A large set, which stores the children's node ids and names in chunks.
    Many {
        /// The children, in groups of up to `CHUNK_LEN`. No chunk is empty, and all but the last have at
        /// least `CHUNK_MIN` children.
        chunks: Vec<Chunk>,
        /// The total number of children.
        len: u32,
    },
}

/// A group of up to `CHUNK_LEN` children of a node that has many children, with their ids and encoded names.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    slots: Vec<Slot>,
    /// The names as consecutive Jute strings, in the same order as `slots`.
    names: Vec<u8>,
}

/// Reports that a child znode has moved to a different chunk of its parent's list of children. Each child
/// stores its chunk index, so the caller must update it.
#[derive(Debug)]
pub(super) struct MovedChild {
    pub(super) child: Slot,
    pub(super) chunk: u32,
}

impl ChildSet {
    pub(super) const fn new() -> Self {
        Self::Few(Vec::new())
    }

    pub(super) fn len(&self) -> u32 {
        match self {
            Self::Few(slots) => slots.len() as u32,
            Self::Many { len, .. } => *len,
        }
    }

    /// Iterates over the node ids (`Slot`) of the children.
    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> + use<'_> {
        let (few, chunks) = self.parts();
        few.iter().chain(chunks.iter().flat_map(|chunk| &chunk.slots)).copied()
    }

    /// Returns the set's storage as two slices: child ids if the set is small, or chunks of children if it is
    /// large. At least one slice is empty.
    pub(super) fn parts(&self) -> (&[Slot], &[Chunk]) {
        match self {
            Self::Few(slots) => (slots, &[]),
            Self::Many { chunks, .. } => (&[], chunks),
        }
    }

    /// Adds a child znode to the set. `name_of` looks up the name of an existing child. Appends an entry to
    /// `moved` for each child whose chunk is set or changed, including the new child.
    pub(super) fn add<'n>(
        &mut self,
        child: Slot,
        name: &[u8],
        name_of: impl Fn(Slot) -> &'n [u8],
        moved: &mut Vec<MovedChild>,
    ) {
        if let Self::Few(slots) = self {
            if slots.len() < FEW_MAX {
                // Single children are common, and `Vec` would otherwise allocate room for four.
                if slots.is_empty() {
                    slots.reserve_exact(1);
                }
                slots.push(child);
                return;
            }
            let slots = core::mem::take(slots);
            *self = Self::Many { chunks: Vec::new(), len: 0 };
            for slot in slots {
                self.push(slot, name_of(slot), moved);
            }
        }
        self.push(child, name, moved);
    }

    fn push(&mut self, child: Slot, name: &[u8], moved: &mut Vec<MovedChild>) {
        let Self::Many { chunks, len } = self else { return };
        *len += 1;
        if chunks.last().is_none_or(|chunk| chunk.slots.len() == CHUNK_LEN) {
            chunks.push(Chunk::default());
        }
        let at = chunks.len() - 1;
        chunks[at].push(child, name);
        moved.push(MovedChild { child, chunk: at as u32 });
    }

    /// Removes `child` from the set. `chunk` must be the index of the chunk that currently holds it. Other
    /// children that move to another chunk as a result are appended to `moved`.
    pub(super) fn remove(&mut self, child: Slot, chunk: u32, moved: &mut Vec<MovedChild>) {
        match self {
            Self::Few(slots) => {
                if let Some(at) = slots.iter().position(|&slot| slot == child) {
                    slots.swap_remove(at);
                }
                if slots.is_empty() {
                    *slots = Vec::new();
                }
            }
            Self::Many { chunks, len } => {
                let Some(found) = chunks.get_mut(chunk as usize) else { return };
                if !found.remove(child) {
                    return;
                }
                *len -= 1;
                if (*len as usize) < MANY_MIN {
                    *self = Self::Few(self.slots().collect());
                    return;
                }
                let is_last = chunk as usize + 1 == chunks.len();
                if is_last && chunks[chunk as usize].slots.is_empty() {
                    chunks.pop();
                } else if !is_last && chunks[chunk as usize].slots.len() < CHUNK_MIN {
                    self.dissolve(chunk as usize, moved);
                }
            }
        }
    }

    /// Removes the underfull chunk at index `at` by moving its children to the last chunk. Another chunk is
    /// moved to index `at` to fill the gap.
    ///
    /// The last chunk stays last, so it remains the only chunk that receives new children. Every other chunk
    /// must therefore lose most of its children before it is removed.
    fn dissolve(&mut self, at: usize, moved: &mut Vec<MovedChild>) {
        let Self::Many { chunks, len } = self else { return };
        let chunk = core::mem::take(&mut chunks[at]);
        *len -= chunk.slots.len() as u32;
        for (&slot, name) in chunk.slots.iter().zip(chunk.names()) {
            self.push(slot, name, moved);
        }
        let Self::Many { chunks, .. } = self else { return };
        let last = chunks.pop();
        chunks.swap_remove(at);
        chunks.extend(last);
        for at in [at, chunks.len() - 1] {
            moved.extend(chunks[at].slots.iter().map(|&child| MovedChild { child, chunk: at as u32 }));
        }
    }
}

impl Chunk {
    fn push(&mut self, child: Slot, name: &[u8]) {
        if self.slots.is_empty() {
            self.slots.reserve_exact(CHUNK_LEN);
            // In large directories, most names have the same length.
            self.names.reserve((name.len() + 4).saturating_mul(CHUNK_LEN).min(1 << 12));
        }
        self.slots.push(child);
        self.names.put_buffer(Some(name));
        if self.slots.len() == CHUNK_LEN {
            self.names.shrink_to_fit();
        }
    }

    fn remove(&mut self, child: Slot) -> bool {
        let Some(at) = self.slots.iter().position(|&slot| slot == child) else { return false };
        let encoded_len = |name: &[u8]| name.len() + 4;
        let start: usize = self.names().take(at).map(encoded_len).sum();
        let end = start + names_in(&self.names[start..]).next().map_or(0, encoded_len);
        self.slots.remove(at);
        self.names.drain(start..end);
        true
    }

    /// Returns the names encoded as a Jute vector, without the count.
    pub(super) fn encoded_names(&self) -> &[u8] {
        &self.names
    }

    /// Iterates over the names.
    pub(super) fn names(&self) -> impl Iterator<Item = &[u8]> {
        names_in(&self.names)
    }
}

fn names_in(mut encoded: &[u8]) -> impl Iterator<Item = &[u8]> {
    core::iter::from_fn(move || {
        let (len, rest) = encoded.split_first_chunk::<4>()?;
        let (name, rest) = rest.split_at_checked(u32::from_be_bytes(*len) as usize)?;
        encoded = rest;
        Some(name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use alloc::format;
    use alloc::string::String;
    use proptest::prelude::*;

    /// The child set under test, and a reference map of each child's name and reported chunk.
    struct ChildSetModel {
        family: ChildSet,
        children: BTreeMap<u32, (String, u32)>,
        moves: usize,
    }

    impl ChildSetModel {
        fn record_moves(&mut self, moved: Vec<MovedChild>) {
            self.moves += moved.len();
            for MovedChild { child, chunk } in moved {
                self.children.get_mut(&child.0).unwrap().1 = chunk;
            }
        }

        fn add(&mut self, number: u32) {
            let name = format!("{number:0width$}", width = (number % 7) as usize);
            let mut moved = Vec::new();
            let names = self.children.clone();
            self.family.add(Slot(number), name.as_bytes(), |slot| names[&slot.0].0.as_bytes(), &mut moved);
            self.children.insert(number, (name, 0));
            self.record_moves(moved);
        }

        fn remove(&mut self, number: u32) {
            let (_, chunk) = self.children.remove(&number).unwrap();
            let mut moved = Vec::new();
            self.family.remove(Slot(number), chunk, &mut moved);
            self.record_moves(moved);
        }

        fn check(&self) {
            assert_eq!(self.family.len() as usize, self.children.len());
            let mut slots: Vec<u32> = self.family.slots().map(|slot| slot.0).collect();
            slots.sort_unstable();
            assert!(slots.iter().eq(self.children.keys()));
            let (_, chunks) = self.family.parts();
            for (at, chunk) in chunks.iter().enumerate() {
                assert!(chunk.slots.len() <= CHUNK_LEN);
                assert!(at + 1 == chunks.len() || chunk.slots.len() >= CHUNK_MIN);
                assert_eq!(chunk.names().count(), chunk.slots.len());
                for (slot, name) in chunk.slots.iter().zip(chunk.names()) {
                    let (expected, reported) = &self.children[&slot.0];
                    assert_eq!((name, at), (expected.as_bytes(), *reported as usize));
                }
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

        #[test]
        fn child_set_behaves_like_a_reference_map(first in 0_u32..700, ops in proptest::collection::vec(any::<(u16, u8)>(), 0..700)) {
            let mut pair = ChildSetModel { family: ChildSet::new(), children: BTreeMap::new(), moves: 0 };
            for number in 0..first {
                pair.add(number);
            }
            pair.check();
            for (step, (choice, kind)) in ops.iter().enumerate() {
                let removes = kind % 4 != 0;
                match pair.children.keys().nth(usize::from(*choice) % pair.children.len().max(1)) {
                    Some(&number) if removes => pair.remove(number),
                    _ => pair.add(10_000 + step as u32),
                }
                if step % 16 == 0 {
                    pair.check();
                }
            }
            pair.check();
            // The amortized number of moves per operation must be small, in any order of operations.
            prop_assert!(pair.moves <= (first as usize + ops.len()) * 8, "{} moves", pair.moves);
        }
    }
}
