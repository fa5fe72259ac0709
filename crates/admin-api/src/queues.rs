//! Recognises locks, semaphores and elections by the names of their znodes. Supports the layouts of Curator,
//! kazoo and ZooKeeper's own lock recipe, which `zabra-recipes` also uses.

use serde::{Deserialize, Serialize};

/// The locks, semaphores and elections that have holders or waiters.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Queues {
    /// The total number of matching locks, semaphores and elections.
    pub total: u64,
    /// Up to 200 queues, longest first.
    pub queues: Vec<Queue>,
    /// The members that were asked. Empty without the `server` parameter.
    #[serde(default)]
    pub sources: Vec<crate::Source>,
}

/// A lock, semaphore or election.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Queue {
    /// The path of the contenders' parent znode.
    pub path: String,
    /// The kind of recipe, such as `lock` or `leader latch`.
    pub kind: String,
    /// The library whose naming layout the znodes follow: `Curator`, `kazoo` or `ZooKeeper`.
    pub layout: String,
    /// The total number of holders and waiters.
    pub length: u64,
    /// The first 100 contenders, in acquisition order.
    pub contenders: Vec<Contender>,
}

/// A client that holds or is waiting for a lock, a semaphore lease or leadership.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Contender {
    /// The name of the contender's znode.
    pub node: String,
    /// Whether the contender is a holder rather than a waiter.
    pub holds: bool,
    /// The session that owns the znode.
    pub session: String,
    /// The client's address, if it is connected to a server that was asked.
    pub address: Option<String>,
    /// The id of the server that the client is connected to, if known.
    #[serde(default)]
    pub server: Option<i64>,
    /// When the contender joined the queue, in milliseconds since the Unix epoch.
    pub since: i64,
    /// The start of the znode's data, which often identifies the contender. Null unless the data is text that
    /// the caller may read.
    pub about: Option<String>,
}

/// The parsed name of a znode that holds or waits for a lock, semaphore lease or leadership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The kind of lock, lease or leadership that the znode holds or waits for.
    pub kind: ClaimKind,
    /// The client library whose naming convention the znode name follows: `Curator`, `kazoo` or `ZooKeeper`.
    pub layout: &'static str,
    /// The sequence number that orders the holders and waiters. It is kept as text, because the client
    /// recipes compare it as text.
    pub sequence: String,
}

/// The kind of lock, lease or leadership that a znode holds or waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimKind {
    /// An exclusive lock.
    Exclusive,
    /// The shared side of a read/write lock.
    Read,
    /// The exclusive side of a read/write lock.
    Write,
    /// Leadership in a leader latch.
    Leader,
    /// A lease of a semaphore.
    Lease,
}

impl ClaimKind {
    /// Returns the recipe's name for display.
    pub const fn recipe_name(self) -> &'static str {
        match self {
            Self::Exclusive => "lock",
            Self::Read | Self::Write => "read/write lock",
            Self::Leader => "leader latch",
            Self::Lease => "semaphore",
        }
    }
}

impl Claim {
    /// Parses the name of a lock, semaphore or election znode. Returns `None` for any other name. The caller
    /// must check that the znode is ephemeral.
    pub fn of(name: &str) -> Option<Self> {
        if name.len() == 32 && name.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            // A lease of a kazoo semaphore, which has no sequence number.
            return Some(Self { kind: ClaimKind::Lease, layout: "kazoo", sequence: String::new() });
        }
        let digits = name.len().checked_sub(10).filter(|at| name.is_char_boundary(*at))?;
        let (base, sequence) = name.split_at(digits);
        let is_number =
            sequence.bytes().enumerate().all(|(at, byte)| byte.is_ascii_digit() || (at == 0 && byte == b'-'));
        if !is_number {
            return None;
        }
        let is_hex = |text: &str, len: usize| {
            text.len() == len && text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
        };
        let (layout, word) = if let Some(rest) = base.strip_prefix("_c_") {
            let (uuid, word) = rest.split_at_checked(36)?;
            ("Curator", is_hex(uuid, 36).then_some(word.strip_prefix('-')?)?)
        } else if let Some((uuid, word)) = base.split_at_checked(32).filter(|(uuid, _)| is_hex(uuid, 32)) {
            ("kazoo", is_hex(uuid, 32).then_some(word)?)
        } else if base.strip_circumfix("x-", '-').is_some_and(|session| session.parse::<i64>().is_ok()) {
            ("ZooKeeper", "lock-")
        } else {
            ("Curator", base)
        };
        let kind = match (layout, word) {
            ("kazoo", "__lock__") | ("Curator" | "ZooKeeper", "lock-") => ClaimKind::Exclusive,
            ("kazoo", "__rlock__") | ("Curator", "__READ__") => ClaimKind::Read,
            ("Curator", "__WRIT__") => ClaimKind::Write,
            ("Curator", "latch-") => ClaimKind::Leader,
            ("Curator", "lease-") => ClaimKind::Lease,
            _ => return None,
        };
        Some(Self { kind, layout, sequence: sequence.to_owned() })
    }
}

/// Returns, for each znode in a lock, semaphore or election queue, whether it is a holder (`true`) or is
/// still waiting. `line` is in sequence order.
pub fn holders(line: &[ClaimKind]) -> Vec<bool> {
    let first_writer = line.iter().position(|kind| matches!(kind, ClaimKind::Write | ClaimKind::Exclusive));
    line.iter()
        .enumerate()
        .map(|(at, kind)| match kind {
            ClaimKind::Lease => true,
            ClaimKind::Read => first_writer.is_none_or(|first| at < first),
            ClaimKind::Exclusive | ClaimKind::Write | ClaimKind::Leader => at == 0,
        })
        .collect()
}

/// Returns the kind of recipe (lock, semaphore or election) that a queue of znodes implements, or `None` if
/// the queue is empty. `line` lists the kind of each znode. A queue with any read lock znode counts as a
/// read/write lock, because kazoo uses the same names for exclusive and write lock znodes.
pub fn kind_of(line: &[ClaimKind]) -> Option<ClaimKind> {
    line.iter().copied().find(|kind| *kind == ClaimKind::Read).or_else(|| line.first().copied())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_kind_and_library_are_parsed_from_znode_names() {
        let uuid = "01234567-89ab-cdef-0123-456789abcdef";
        let simple = uuid.replace('-', "");
        let cases = [
            (format!("_c_{uuid}-lock-0000000007"), Some(("Curator", ClaimKind::Exclusive))),
            (format!("_c_{uuid}-__READ__0000000007"), Some(("Curator", ClaimKind::Read))),
            (format!("_c_{uuid}-__WRIT__0000000007"), Some(("Curator", ClaimKind::Write))),
            (format!("_c_{uuid}-latch-0000000007"), Some(("Curator", ClaimKind::Leader))),
            (format!("_c_{uuid}-lease--000000007"), Some(("Curator", ClaimKind::Lease))),
            (format!("{simple}__lock__0000000007"), Some(("kazoo", ClaimKind::Exclusive))),
            (format!("{simple}__rlock__0000000007"), Some(("kazoo", ClaimKind::Read))),
            ("lock-0000000007".to_owned(), Some(("Curator", ClaimKind::Exclusive))),
            ("x-72057594037927936-0000000007".to_owned(), Some(("ZooKeeper", ClaimKind::Exclusive))),
            (format!("_c_{uuid}-member-0000000007"), None),
            ("member0000000007".to_owned(), None),
            ("lock".to_owned(), None),
            (simple.clone(), Some(("kazoo", ClaimKind::Lease))),
            (uuid.to_owned(), None),
            ("ääääälock-é00000000".to_owned(), None),
            ("_c_ä-lock-0000000007".to_owned(), None),
        ];
        for (name, expected) in cases {
            let claim = Claim::of(&name);
            assert_eq!(claim.map(|claim| (claim.layout, claim.kind)), expected, "{name}");
        }
    }

    #[test]
    fn holders_of_a_lock_or_lease_are_determined_by_their_position_in_the_queue() {
        use ClaimKind::{Exclusive, Leader, Lease, Read, Write};
        let cases: [(&[ClaimKind], &[bool]); 6] = [
            (&[Exclusive, Exclusive], &[true, false]),
            (&[Read, Read, Write, Read], &[true, true, false, false]),
            (&[Write, Read], &[true, false]),
            (&[Read, Exclusive], &[true, false]),
            (&[Leader, Leader], &[true, false]),
            (&[Lease, Lease], &[true, true]),
        ];
        for (line, expected) in cases {
            assert_eq!(holders(line), expected, "{line:?}");
        }
        assert_eq!(kind_of(&[Exclusive, Read]), Some(Read));
        assert_eq!(kind_of(&[]), None);
    }
}
