//! The rules that determine, from the znodes in a lock's queue, when a contender is granted the lock.

use super::name;

/// The naming scheme for a lock's znodes. It determines whether the lock can be shared with Curator or kazoo
/// clients.
///
/// A lock always *reads* both styles: every child that ends in a sequence number is a contender, ordered by
/// that number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum NameStyle {
    /// Curator's node names, such as `_c_<uuid>-lock-0000000001`, with `__READ__` or `__WRIT__` in place of
    /// `lock-` for a read-write lock. Compatible with Curator, and with kazoo locks created with
    /// `extra_lock_patterns=["-lock-"]`.
    #[default]
    Curator,
    /// kazoo's node names, such as `<uuid>__lock__0000000001`, with `__rlock__` for a read lock. Compatible
    /// with kazoo's `Lock`, `ReadLock`, `WriteLock` and `Election` with default settings. Curator does not
    /// understand these names.
    Kazoo,
}

/// The condition that a lock contender must meet before it is granted the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// The contender gets the lock once all earlier contenders in the lock queue are gone, as for a mutex or
    /// write lock.
    Exclusive,
    /// The contender gets the lock once all earlier writers in the lock queue are gone, as for a read lock.
    Shared,
    /// The contender does not wait for any other contender, because it has already been granted the lock.
    Granted,
    /// The contender is granted a semaphore lease once the number of lease znodes, including its own, is at
    /// most this value.
    AtMost(usize),
}

/// The outcome of checking a lock's children: whether a contender holds the lock or must wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The contender holds the lock.
    Granted,
    /// The contender must wait until the znode with this name, which is ahead of it in the lock queue, is
    /// deleted.
    Behind(String),
    /// There are more lease znodes than the semaphore has leases, so the contender must wait until some of
    /// those znodes are deleted.
    Crowded,
    /// The contender's own znode is no longer among the lock's children.
    Missing,
}

impl Rule {
    /// Determines whether the contender whose znode is named `own` holds the lock or must wait. `children`
    /// lists the names of all znodes in the lock queue.
    ///
    /// A contender waits only for the nearest earlier contender that blocks it, so a release wakes one
    /// waiter. The exception is the readers behind a writer, which are all admitted together.
    pub(crate) fn evaluate(self, own: &str, mut children: Vec<String>) -> Verdict {
        let present = children.iter().any(|child| child == own);
        match self {
            _ if !present => return Verdict::Missing,
            Self::Granted => return Verdict::Granted,
            Self::AtMost(leases) if children.len() <= leases => return Verdict::Granted,
            Self::AtMost(_) => return Verdict::Crowded,
            Self::Exclusive | Self::Shared => {}
        }
        name::sort_by_sequence(&mut children);
        let before = children.into_iter().take_while(|child| child != own);
        before.filter(|child| self.waits_for(child)).last().map_or(Verdict::Granted, Verdict::Behind)
    }

    /// Returns whether a new contender would have to wait.
    pub(crate) fn blocks_new_contender(self, children: &[String]) -> bool {
        match self {
            Self::AtMost(leases) => children.len() >= leases,
            _ => children.iter().any(|child| self.waits_for(child)),
        }
    }

    /// Returns whether a contender that follows this rule must wait for the earlier contender named `child`.
    fn waits_for(self, child: &str) -> bool {
        let contends = name::sequence(child).is_some();
        match self {
            Self::Exclusive => contends,
            Self::Shared => contends && !name::is_shared(child),
            Self::Granted | Self::AtMost(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_lock_request_is_blocked_only_by_existing_lock_znodes_that_conflict_with_it() {
        let table: &[(Rule, &[&str], bool)] = &[
            (Rule::Exclusive, &[], false),
            (Rule::Exclusive, &["notes"], false),
            (Rule::Exclusive, &["a__rlock__0000000001"], true),
            (Rule::Shared, &["a__rlock__0000000001"], false),
            (Rule::Shared, &["_c_b-__WRIT__0000000001"], true),
            (Rule::AtMost(2), &["a"], false),
            (Rule::AtMost(2), &["a", "b"], true),
            (Rule::Granted, &["a__lock__0000000001"], false),
        ];
        for (rule, children, kept_out) in table {
            let children: Vec<_> = children.iter().map(|&child| child.to_owned()).collect();
            assert_eq!(rule.blocks_new_contender(&children), *kept_out, "{rule:?} {children:?}");
        }
    }

    fn behind(child: &str) -> Verdict {
        Verdict::Behind(child.to_owned())
    }

    #[test]
    fn lock_request_waits_for_the_closest_earlier_request_that_conflicts_with_it() {
        const A: &str = "_c_z-lock-0000000001";
        const B: &str = "b__lock__0000000002";
        const C: &str = "_c_a-lock-0000000003";
        const R1: &str = "_c_z-__READ__0000000001";
        const W2: &str = "_c_y-__WRIT__0000000002";
        const R3: &str = "_c_x-__READ__0000000003";
        const R4: &str = "_c_w-__READ__0000000004";
        const W5: &str = "_c_v-__WRIT__0000000005";
        let table: &[(Rule, &str, &[&str], Verdict)] = &[
            (Rule::Exclusive, A, &[C, B, A], Verdict::Granted),
            (Rule::Exclusive, B, &[C, B, A], behind(A)),
            (Rule::Exclusive, C, &[C, B, A], behind(B)),
            (Rule::Exclusive, C, &["notes", C], Verdict::Granted),
            (Rule::Exclusive, C, &[B, A], Verdict::Missing),
            (Rule::Shared, R1, &[R1, W2, R3], Verdict::Granted),
            (Rule::Exclusive, W2, &[R1, W2, R3], behind(R1)),
            (Rule::Shared, R3, &[R1, W2, R3, R4], behind(W2)),
            (Rule::Shared, R4, &[R1, W2, R3, R4], behind(W2)),
            (Rule::Shared, R4, &[R1, R3, R4, W5], Verdict::Granted),
            (Rule::Exclusive, W5, &[R1, R3, R4, W5], behind(R4)),
            (
                Rule::Shared,
                R4,
                &["k__rlock__0000000001", "k__lock__0000000002", R4],
                behind("k__lock__0000000002"),
            ),
            (Rule::AtMost(2), "l1", &["l1", "l2"], Verdict::Granted),
            (Rule::AtMost(1), "l1", &["l1", "l2"], Verdict::Crowded),
            (Rule::AtMost(1), "l3", &["l1", "l2"], Verdict::Missing),
            (Rule::Granted, R3, &[W2, R3], Verdict::Granted),
        ];
        for (rule, own, children, expected) in table {
            let children = children.iter().map(|&child| child.to_owned()).collect();
            assert_eq!(rule.evaluate(own, children), *expected, "{rule:?} {own}");
        }
    }
}
