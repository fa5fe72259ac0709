//! Tracks the znodes whose `czxid` is higher than the zxid at which their tree was loaded or renumbered.
//!
//! An ensemble restore gives the restored data a zxid of the target's epoch, which can be lower than the zxids
//! in the data. A snapshot must not mistake these znodes for ones that were created while it was being
//! written, because no transaction in the log recreates them.

use alloc::vec::Vec;

use zabra_types::Zxid;

use crate::arena::{Arena, Slot};

/// A set of znodes, as a bitmap indexed by `Slot`. It is empty in most trees.
#[derive(Debug, Default)]
pub(crate) struct NodesAhead(Vec<u64>);

impl NodesAhead {
    /// Finds the znodes whose `czxid` is higher than `zxid`.
    pub(crate) fn of(arena: &Arena, zxid: Zxid) -> Self {
        let mut words = Vec::new();
        for slot in (0..arena.slots()).map(Slot) {
            if arena.try_view(slot).is_some_and(|node| node.czxid() > zxid.raw()) {
                let (word, bit) = position(slot);
                words.resize(word + 1, 0);
                words[word] |= bit;
            }
        }
        Self(words)
    }

    pub(crate) fn contains(&self, slot: Slot) -> bool {
        let (word, bit) = position(slot);
        self.0.get(word).is_some_and(|word| word & bit != 0)
    }

    /// Forgets a deleted znode, whose slot may be reused.
    #[inline]
    pub(crate) fn remove(&mut self, slot: Slot) {
        let (word, bit) = position(slot);
        if let Some(word) = self.0.get_mut(word) {
            *word &= !bit;
        }
    }
}

fn position(slot: Slot) -> (usize, u64) {
    (slot.0 as usize / 64, 1 << (slot.0 % 64))
}
