//! Divides a memory limit between the tree, sessions and watches. `docs/reference/memory-limit.md` shows how the
//! shares and the buffers add up.

use crate::state::memory::ClientMaxima;

/// The process is also measured whenever the tree has grown by this fraction of the limit.
pub(super) const MEASURE_DIVISOR: u64 = 64;
/// The process's share of the limit, in percent, above which the tree may not grow further than it has been.
/// The rest is for the kernel's socket buffers, unwritten page cache and health probes.
pub(super) const HIGH_PERCENT: u64 = 80;
/// The process's share of the limit, in percent, from which sessions and watches get only their minimum share.
pub(super) const PRESSURE_PERCENT: u64 = 90;
/// The process's share of the limit, in percent, at which even an empty tree may not grow.
const CRITICAL_PERCENT: u64 = 97;

/// Sizes in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    /// The process's memory without page cache, plus its socket buffers beyond [`socket_reserve`].
    pub(super) process: u64,
    pub(super) tree: u64,
    /// Sessions and watches.
    pub(super) clients: u64,
    /// The largest that the tree has been in this process.
    pub(super) tree_peak: u64,
    /// The size of the tree when the process last grew. After deletes, that much fits again.
    pub(super) tree_at_growth: u64,
}

/// How a server's tree can grow, which decides its share of the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Growth {
    /// There is no other voter.
    Standalone,
    /// The clients of other members write too, and heartbeats carry every member's share to all of them.
    Coordinated,
    /// The other members may not learn that this member's watches have taken their full share.
    Uncoordinated,
}

impl Growth {
    /// Returns the tree's largest share of the limit.
    pub(super) fn share(self, limit: u64) -> u64 {
        match self {
            Self::Standalone => limit / 4 * 3,
            Self::Coordinated => limit / 5 * 3,
            Self::Uncoordinated => guaranteed_share(limit),
        }
    }

    /// Returns the size from which a tree arrives too large; see [`is_exempt`].
    pub(super) fn exempt_from(self, limit: u64, has_applied_share: bool) -> u64 {
        match self {
            // The writes in flight take a full tree above its share. A restore or a snapshot must not exempt it.
            Self::Coordinated if has_applied_share => self.share(limit) + limit / 32,
            Self::Coordinated => guaranteed_share(limit),
            Self::Standalone | Self::Uncoordinated => self.share(limit),
        }
    }
}

/// Returns the socket buffers that take no memory from the tree. Beside a full tree, clients are disconnected before
/// their buffers exceed it, so clients that do not read cannot stop the writes of others.
pub(super) fn socket_reserve(limit: u64) -> u64 {
    limit / 8
}

/// Returns the share that the tree gets on any member. It fits beside the full share of sessions and watches.
pub(super) fn guaranteed_share(limit: u64) -> u64 {
    limit / 3
}

/// Returns the memory that the tree, sessions and watches share on a member. The rest is for its queues.
pub(super) fn member_pool(limit: u64) -> u64 {
    limit / 10 * 7
}

/// Returns the part of [`member_pool`] up to which sessions and watches may fill it. A tree above a third keeps some
/// room to grow, so that a client that leaks watches is refused before it stops the ensemble's writes.
pub(super) fn client_pool(limit: u64, tree: u64) -> u64 {
    member_pool(limit) - if tree > guaranteed_share(limit) { limit / 16 } else { 0 }
}

/// Returns the part of a member's `share` that fits beside its sessions, watches and overhead.
pub(super) fn member_share(limit: u64, share: u64, clients: u64, overhead: Overhead) -> u64 {
    let room = member_pool(limit).min(overhead.room(limit)).saturating_sub(clients);
    room.max(guaranteed_share(limit)).min(share)
}

/// Returns the size up to which the tree can grow, given the process's actual memory.
pub(super) fn measured_max(limit: u64, usage: Usage) -> u64 {
    let [high, critical] = [HIGH_PERCENT, CRITICAL_PERCENT].map(|percent| limit / 100 * percent);
    if usage.process <= high {
        // The system's allocator probably still has the pages that the tree had at its peak.
        usage.tree.saturating_add(high - usage.process).max(usage.tree_peak)
    } else if usage.process < critical {
        // If the allocator does not reuse those pages, the process grows and this shrinks quickly.
        let left = (critical - usage.process) as f64 / (critical - high) as f64;
        let scaled = (usage.tree_peak as f64 * left * left) as u64;
        scaled.max(usage.tree_at_growth / 10 * 9)
    } else {
        0
    }
}

/// Returns the limits on sessions and watches, which share `pool` bytes with the tree.
pub(super) fn client_maxima(limit: u64, pool: u64, usage: Usage, can_follow: bool) -> ClientMaxima {
    let min = limit / 16;
    let share = pool.saturating_sub(usage.tree).clamp(min, limit / 3);
    let spare = (limit / 100 * PRESSURE_PERCENT).saturating_sub(usage.process);
    let many_watches = if spare > 0 { share } else { min };
    // A client that cannot restore its watches can do nothing, so a standalone server takes all that fit.
    let restored = (share + share / 2).max(if can_follow { 0 } else { usage.clients.saturating_add(spare) });
    ClientMaxima { many_watches, newcomers: many_watches + limit / 32, restored }
}

/// The memory that the process needs beside the tree, sessions and watches.
#[derive(Clone, Copy, Debug)]
pub(super) struct Overhead {
    pub(super) bytes: u64,
    /// The size of the tree when `bytes` last rose.
    pub(super) tree: u64,
}

impl Overhead {
    /// The overhead rises only while the tree grows. That excludes a restore, and a tree that has been replaced.
    pub(super) fn updated(self, limit: u64, usage: Usage, is_tree_new: bool) -> Self {
        let (bytes, tree) = (usage.process.saturating_sub(usage.tree + usage.clients), usage.tree);
        if is_tree_new {
            Self { bytes: bytes.min(self.bytes), tree }
        } else if tree >= self.tree + limit / MEASURE_DIVISOR {
            Self { bytes, tree }
        } else {
            Self { bytes: bytes.min(self.bytes), tree: tree.min(self.tree) }
        }
    }

    /// Returns the memory that is left until the process reaches [`HIGH_PERCENT`].
    pub(super) fn room(self, limit: u64) -> u64 {
        (limit / 100 * HIGH_PERCENT).saturating_sub(self.bytes)
    }
}

/// Returns whether a tree is exempt from its share. An upgrade must not make a working ensemble refuse writes,
/// so that applies to a tree that arrives too large without the guard having stopped it, until it has shrunk.
pub(super) fn is_exempt(was_exempt: bool, is_new_and_unguarded: bool, tree: u64, share: u64) -> bool {
    if was_exempt { tree >= share / 4 * 3 } else { is_new_and_unguarded && tree >= share }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(process: u64, tree: u64, tree_peak: u64) -> Usage {
        Usage { process, tree, clients: 0, tree_peak, tree_at_growth: tree }
    }

    #[test]
    fn other_memory_of_the_process_lowers_the_limit_of_the_tree() {
        let max = |process| measured_max(1000, usage(process, 200, 200));
        assert_eq!([700, 800, 900, 970, u64::MAX].map(max), [300, 200, 180, 0, 0]);
    }

    #[test]
    fn deletes_make_room_although_the_process_does_not_shrink() {
        let max = |tree| measured_max(1000, Usage { tree, ..usage(950, 500, 500) });
        assert_eq!([500, 10].map(max), [450, 450]);
    }

    #[test]
    fn growth_stops_if_the_allocator_does_not_reuse_freed_pages() {
        assert_eq!([15, 100].map(|tree| measured_max(1000, usage(785 + tree, tree, 360))), [360, 90]);
    }

    #[test]
    fn restore_and_watches_do_not_lower_the_shared_limit_of_an_exempt_tree() {
        let before = Overhead { bytes: 50, tree: 400 };
        let max = |usage, is_new| before.updated(1000, usage, is_new).room(1000);
        assert_eq!(max(usage(950, 400, 400), false), 750, "a restore is loading");
        assert_eq!(max(usage(950, 500, 500), true), 750, "the old tree is being dropped");
        assert_eq!(max(Usage { clients: 300, ..usage(850, 500, 500) }, false), 750);
        assert_eq!(max(usage(700, 500, 500), false), 600, "the data needs more than its estimate");
    }

    #[test]
    fn sessions_and_watches_get_the_memory_that_the_tree_leaves() {
        let max = |(process, tree)| client_maxima(9600, 7200, usage(process, tree, tree), true).many_watches;
        assert_eq!([(0, 0), (4000, 3200), (6000, 5200), (7600, 7200)].map(max), [3200, 3200, 2000, 600]);
        let pressed = ClientMaxima { many_watches: 600, newcomers: 900, restored: 4800 };
        assert_eq!(client_maxima(9600, 7200, usage(9000, 0, 0), true), pressed);
        let large = Usage { clients: 1000, ..usage(7800, 6700, 6700) };
        assert_eq!(
            [true, false].map(|can_follow| client_maxima(9600, 7200, large, can_follow).restored),
            [900, 1840]
        );
    }

    #[test]
    fn watches_and_overhead_lower_a_members_share_to_a_third_at_most() {
        let share = |(clients, bytes)| {
            member_share(3000, Growth::Coordinated.share(3000), clients, Overhead { bytes, tree: 0 })
        };
        let cases = [(0, 0), (300, 300), (600, 0), (0, 900), (1500, 0), (0, u64::MAX)];
        assert_eq!(cases.map(share), [1800, 1800, 1500, 1500, 1000, 1000]);
        assert_eq!(
            member_share(3000, Growth::Uncoordinated.share(3000), 0, Overhead { bytes: 0, tree: 0 }),
            1000
        );
    }

    #[test]
    fn member_has_a_third_for_watches_beside_a_third_of_data_and_a_sixteenth_beside_its_full_share() {
        let max =
            |tree| client_maxima(3000, client_pool(3000, tree), usage(tree, tree, tree), true).many_watches;
        assert_eq!([1000, 1100, 1500, 1800].map(max), [1000, 813, 413, 187]);
    }

    #[test]
    fn only_a_tree_that_arrives_too_large_is_exempt_until_it_shrinks() {
        assert_eq!([99, 100].map(|tree| is_exempt(false, true, tree, 100)), [false, true]);
        assert!(!is_exempt(false, false, 200, 100));
        assert_eq!([74, 75].map(|tree| is_exempt(true, false, tree, 100)), [false, true]);
    }

    #[test]
    fn extreme_limits_do_not_overflow() {
        assert_eq!(measured_max(1, usage(1 << 20, 1, 1)), 0);
        assert!(measured_max(u64::MAX, usage(1 << 20, 1, 1)) > u64::MAX / 2);
        assert_eq!(client_maxima(1, 0, usage(1 << 20, 1, 1), false).restored, 0);
        assert!(
            client_maxima(u64::MAX, member_pool(u64::MAX), usage(1 << 20, 1, 1), false).restored
                > u64::MAX / 3
        );
    }
}
