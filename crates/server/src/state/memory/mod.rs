//! Whether the tree is too large to grow, given the memory limits of this server and the other voters.

mod buffer_credit;
mod client_memory;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};

use tokio::sync::Notify;
use zabra_system::allocator::{self, Release};
use zabra_tree::Tree;

use self::buffer_credit::BufferCredit;
pub(crate) use self::buffer_credit::LARGE_TRANSFER_LEN;
pub(crate) use self::client_memory::{ClientMaxima, ClientMemory};
use crate::stats::{Counter, ServerStats};

const UNLIMITED: u64 = u64::MAX;
/// Growth resumes once the tree is this fraction below its limit, so that the state does not change with
/// every write.
const HYSTERESIS_DIVISOR: u64 = 32;
/// A server's writes in flight may take this fraction of the tree's limit. The leader holds several copies of
/// the writes of all members, and they are applied even if the tree has reached its limit meanwhile.
const IN_FLIGHT_DIVISOR: u64 = 16;
/// The writes in flight of all members together may take this fraction of the memory limit.
const ENSEMBLE_IN_FLIGHT_DIVISOR: u64 = 32;
const IN_FLIGHT_MIN: u64 = 1 << 20;
/// The size that is assumed for a small write in flight. Only longer writes are measured.
pub(super) const SMALL_WRITE_LEN: i64 = 1024;

/// The state of the memory guard. Sizes are in bytes, and those of the tree are [`Tree::memory_bytes`].
#[derive(Debug)]
pub(crate) struct MemoryGuard {
    is_full: AtomicBool,
    /// The process's memory limit.
    limit: AtomicU64,
    /// The size at which the tree stops growing.
    data_max: AtomicU64,
    /// The lowest `data_max` of the voters, as the leader reports it.
    shared_max: AtomicU64,
    /// The size of the tree at which the process's memory has to be measured again.
    measure_at: AtomicU64,
    in_flight_max: AtomicI64,
    changed: Arc<Notify>,
    /// Whether the tree has been replaced since the last measurement.
    pub(crate) is_tree_new: AtomicBool,
    /// Whether the process is so close to its limit that even small ACLs are refused.
    pub(crate) is_pressed: AtomicBool,
    /// The socket buffers that count against the limit.
    pub(crate) socket_bytes: AtomicU64,
    /// Whether there is memory for sockets to exceed their limit on unsent bytes.
    pub(crate) has_socket_room: AtomicBool,
    pub(crate) credit: BufferCredit,
    pub(crate) clients: ClientMemory,
    /// Requests that the guard refused.
    pub(crate) refused: Counter,
}

impl Default for MemoryGuard {
    fn default() -> Self {
        Self {
            is_full: AtomicBool::new(false),
            limit: AtomicU64::new(UNLIMITED),
            data_max: AtomicU64::new(UNLIMITED),
            shared_max: AtomicU64::new(UNLIMITED),
            measure_at: AtomicU64::new(UNLIMITED),
            in_flight_max: AtomicI64::new(i64::MAX),
            changed: Arc::default(),
            is_tree_new: AtomicBool::new(true),
            is_pressed: AtomicBool::new(false),
            socket_bytes: AtomicU64::new(0),
            has_socket_room: AtomicBool::new(true),
            credit: BufferCredit::default(),
            clients: ClientMemory::default(),
            refused: Counter::default(),
        }
    }
}

fn load(value: &AtomicU64) -> Option<u64> {
    Some(value.load(Relaxed)).filter(|&value| value != UNLIMITED)
}

impl MemoryGuard {
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Relaxed)
    }

    pub(crate) fn limit(&self) -> Option<u64> {
        load(&self.limit)
    }

    /// Returns the size at which the tree stops growing, or `None` if the guard is off.
    pub(crate) fn data_max(&self) -> Option<u64> {
        load(&self.data_max)
    }

    pub(crate) fn shared_max(&self) -> Option<u64> {
        load(&self.shared_max)
    }

    /// Returns whether so many writes are in flight that a connection must wait for its own.
    #[inline]
    pub(crate) fn is_congested(&self, stats: &ServerStats) -> bool {
        stats.outstanding.load(Relaxed) * SMALL_WRITE_LEN + stats.long_write_bytes.load(Relaxed)
            > self.in_flight_max.load(Relaxed)
    }

    /// Compares the tree with its limit. This runs after each batch of transactions, so that a fast writer
    /// cannot overshoot between two measurements. The tree's lock orders the calls.
    #[inline]
    pub(crate) fn review(&self, tree: &Tree) {
        let (size, max, was_full) = (tree.memory_bytes(), self.data_max.load(Relaxed), self.is_full());
        let is_full = size >= if was_full { max - max / HYSTERESIS_DIVISOR } else { max };
        if is_full != was_full || size >= self.measure_at.load(Relaxed) {
            self.is_full.store(is_full, Relaxed);
            self.measure_at.store(UNLIMITED, Relaxed);
            self.changed.notify_one();
        }
    }

    /// Applies a measurement. `own_max` is the size of the tree that fits this server's `limit`. `members` is the
    /// size of the ensemble, if there is another voter.
    pub(crate) fn update(
        &self,
        tree: &Tree,
        limit: Option<u64>,
        own_max: Option<u64>,
        members: Option<u64>,
        measure_at: Option<u64>,
    ) {
        let data_max = own_max.into_iter().chain(self.shared_max()).min();
        let own_part = limit
            .zip(members)
            .map_or(u64::MAX, |(limit, members)| limit / ENSEMBLE_IN_FLIGHT_DIVISOR / members);
        let in_flight_max = data_max
            .and_then(|max| i64::try_from((max / IN_FLIGHT_DIVISOR).min(own_part).max(IN_FLIGHT_MIN)).ok());
        self.limit.store(limit.unwrap_or(UNLIMITED), Relaxed);
        let max = data_max.unwrap_or(UNLIMITED);
        // Once a peak of the process's memory is over, the hysteresis must not keep a tree stopped that fits.
        if self.data_max.swap(max, Relaxed) < max - max / HYSTERESIS_DIVISOR && tree.memory_bytes() < max {
            self.is_full.store(false, Relaxed);
        }
        self.measure_at.store(measure_at.unwrap_or(UNLIMITED), Relaxed);
        self.in_flight_max.store(in_flight_max.unwrap_or(i64::MAX), Relaxed);
        self.review(tree);
    }

    #[inline]
    pub(crate) fn set_shared_max(&self, max: Option<u64>) {
        if self.shared_max() != max {
            self.shared_max.store(max.unwrap_or(UNLIMITED), Relaxed);
            self.changed.notify_one();
        }
    }

    /// Frees a tree and returns its memory to the system. This is slow, so the caller must not hold the serving lock.
    pub(crate) fn free(tree: Tree) {
        drop(tree);
        allocator::release(Release::All);
    }

    /// Frees a tree that has been replaced, in the background.
    pub(crate) fn discard(&self, tree: Tree) {
        let changed = Arc::clone(&self.changed);
        // Dropping a large tree is slow, so do it on another thread.
        std::thread::spawn(move || {
            Self::free(tree);
            changed.notify_one();
        });
    }

    /// Waits until a new measurement is needed.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::create_node;

    #[test]
    fn tree_just_below_its_share_may_grow_again_after_a_peak() {
        let (guard, mut tree) = (MemoryGuard::default(), Tree::new(zabra_tree::TreeOptions::default()));
        create_node(&mut tree, "/a", &[0; 1000]);
        let size = tree.memory_bytes();
        let is_full = [0, size + 1, size, size + 1].map(|max| {
            guard.update(&tree, Some(3 * size), Some(max), None, None);
            guard.is_full()
        });
        assert_eq!(is_full, [true, false, true, true]);
    }
}
