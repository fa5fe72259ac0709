//! Diagnoses a stuck scenario by listing the queued lock znodes and detecting orphaned ones.

use zabra_proto::OpCode;
use zabra_testkit::{Blob, Body, Ensemble, RawRequest};

use crate::Failure;
use crate::counter::with_client;

/// The paths under a scenario's root znode that are searched for queued lock znodes. Locks queue directly
/// under the root, and semaphores queue under `/leases` and `/locks`.
const FOLDERS: [&str; 3] = ["", "/leases", "/locks"];

/// An ephemeral znode in a lock's wait queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Waiter {
    path: String,
    folder: &'static str,
    /// Id of the session that owns the znode.
    owner: i64,
    /// The znode's data, which is the name of the test client that created it. Curator clients store their
    /// host's address instead.
    who: String,
}

impl Waiter {
    fn is_ours(&self) -> bool {
        self.who.starts_with("rust-")
    }

    fn shares_owner_with(&self, other: &Self) -> bool {
        self.folder == other.folder && self.owner == other.owner && self.path != other.path
    }
}

/// Reads the znodes of all clients that are queued for a lock under `root`.
pub(crate) fn read(ensemble: &Ensemble, root: &str) -> Result<Vec<Waiter>, Failure> {
    with_client(ensemble, |client| {
        // Sync first, because this server may be lagging.
        client.call(&RawRequest::path(OpCode::Sync, root))?;
        let text = |blob: Blob| String::from_utf8_lossy(&blob.0.unwrap_or_default()).into_owned();
        let mut line = Vec::new();
        for folder in FOLDERS {
            let parent = format!("{root}{folder}");
            let children = client.call(&RawRequest::read(OpCode::GetChildren, &parent, false))?;
            let Body::Names(Some(names)) = children.body else { continue };
            for name in names {
                let path = format!("{parent}/{}", text(name));
                let node = client.call(&RawRequest::read(OpCode::GetData, &path, false))?;
                if let Body::DataStat(data, stat) = node.body
                    && stat.ephemeral_owner != 0
                {
                    line.push(Waiter { path, folder, owner: stat.ephemeral_owner, who: text(data) });
                }
            }
        }
        Ok(line)
    })
}

/// Returns a description of a lock znode that a Curator or kazoo client created and then lost track of.
/// Returns `None` if there is no such znode, or if a Rust client has also lost track of one of its znodes.
///
/// A client should have at most one znode per queue. If the reply to its create is lost, it searches for the
/// znode on the next server. kazoo and Curator do so without a sync, so a lagging server can make them miss
/// it and create a second one. The first znode then stays for the life of the session and blocks every
/// waiter, including its creator.
pub(crate) fn find_orphan(line: &[Waiter]) -> Option<String> {
    let twice = line.iter().filter(|one| line.iter().any(|other| one.shares_owner_with(other)));
    let (ours, theirs): (Vec<_>, Vec<_>) = twice.partition(|one| one.is_ours());
    let first = theirs.first().filter(|_| ours.is_empty())?;
    Some(format!(
        "{} of {} with session 0x{:x}, which also owns a second znode",
        first.path, first.who, first.owner
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_znode_counts_as_orphaned_only_if_a_third_party_client_has_two_znodes_in_the_queue() {
        let stander = |name: &str, folder, owner, who: &str| Waiter {
            path: format!("/l{folder}/{name}"),
            folder,
            owner,
            who: who.to_owned(),
        };
        let ours = stander("a", "", 1, "rust-1/0");
        let kazoo = stander("b", "", 2, "kazoo-1/0");
        let kazoo_again = stander("c", "", 2, "kazoo-1/0");
        let curator = stander("d", "/locks", 3, "10.0.0.1");
        let elsewhere = stander("e", "/leases", 3, "10.0.0.1");
        let ours_again = stander("f", "", 1, "rust-1/0");
        let of = |line: &[&Waiter]| find_orphan(&line.iter().copied().cloned().collect::<Vec<_>>());
        assert_eq!(of(&[]), None);
        assert_eq!(of(&[&ours, &kazoo, &curator, &elsewhere]), None);
        assert!(of(&[&ours, &kazoo, &kazoo_again]).is_some_and(|told| told.contains("/l/b of kazoo-1/0")));
        assert_eq!(
            of(&[&ours, &kazoo, &kazoo_again, &ours_again]),
            None,
            "a duplicate znode of a Rust client is never tolerated"
        );
    }
}
