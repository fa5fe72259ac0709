//! What the console needs from the running server to show and restore earlier versions of znodes.

use std::collections::HashMap;
use std::sync::Arc;

use zabra_admin_api::{Author, Connection};
use zabra_proto::AclList;
use zabra_tree::{NodeAcl, NodeRef, ZOOKEEPER_PATH};
use zabra_types::{Acl, Identity, KeeperError, Perms, SessionId, Stat, Zxid};

use super::walk::walk;
use super::{Inspector, session_text};
use crate::state::conns::Conn;

/// The memory that a [`CurrentNode`] takes, apart from its path, data and ACL.
const NODE_COST: usize = 256;

/// A copy of a znode. The ACL may contain password hashes, so it must not be displayed.
#[derive(Clone, Debug)]
pub struct CurrentNode {
    /// The path.
    pub path: String,
    /// The data, or `None` if it is null.
    pub data: Option<Vec<u8>>,
    /// The ACL.
    pub acl: Vec<Acl>,
    /// The Stat.
    pub stat: Stat,
}

impl Inspector {
    /// Returns the last transaction that this server has applied.
    pub fn last_zxid(&self) -> Zxid {
        self.core.db.tree.read().last_zxid()
    }

    /// Returns the last transaction in this server's log. In an ensemble, it can be older than the last applied one.
    pub fn flushed_zxid(&self) -> Zxid {
        self.core.flushed_zxid()
    }

    /// Returns whether the identities would have `want` on a znode at `path` with this ACL, under the current
    /// namespaces. An empty list stands for an unknown ACL, which only the super user passes.
    pub fn permits(&self, path: &str, entries: &[Acl], want: Perms, who: &[Identity]) -> bool {
        let encoded = AclList::encode_entries(entries);
        let list = AclList::from_encoded(&encoded).ok().filter(|_| !entries.is_empty());
        self.view(who)
            .is_ok_and(|view| view.allows(path, list.map_or(NodeAcl::Dangling, NodeAcl::List), want))
    }

    /// Copies the znode at `path` and, if `recursive` is set, its descendants other than `/zookeeper`. Returns
    /// `None` if the copies would take more than `memory_max` bytes.
    ///
    /// # Errors
    /// `NoNode`, or `NoAuth` if the identities `who` may not read one of the znodes.
    pub fn current_nodes(
        &self,
        path: &str,
        recursive: bool,
        memory_max: usize,
        who: &[Identity],
    ) -> Result<Option<Vec<CurrentNode>>, KeeperError> {
        let (mut nodes, mut memory, mut refused, mut after) = (Vec::new(), 0, false, None);
        loop {
            let _walk_guard = self.lock_walk();
            let view = self.view(who)?;
            view.find(path)?;
            let descends = |at: &str, _: NodeRef<'_>| recursive && at != ZOOKEEPER_PATH;
            after = walk(&view, path, after.as_deref(), descends, |at, node| {
                if at == ZOOKEEPER_PATH {
                    return false;
                }
                let Some(node) = node.filter(|node| view.allows(at, node.acl(), Perms::READ)) else {
                    refused = true;
                    return true;
                };
                let acl = match node.acl() {
                    NodeAcl::Open => vec![Acl::world(Perms::ALL)],
                    NodeAcl::List(list) => list.to_acls(),
                    NodeAcl::Dangling => Vec::new(),
                };
                memory += NODE_COST + at.len() + node.data().map_or(0, <[u8]>::len);
                memory += acl.len() * size_of::<Acl>() + node.shared_acl().map_or(0, |encoded| encoded.len());
                let data = node.data().map(<[u8]>::to_vec);
                nodes.push(CurrentNode { path: at.to_owned(), data, acl, stat: node.stat() });
                memory > memory_max
            });
            if refused {
                return Err(KeeperError::NoAuth);
            }
            if after.is_none() || memory > memory_max {
                return Ok((memory <= memory_max).then_some(nodes));
            }
        }
    }

    /// Describes the clients that are connected to this server, by session.
    pub fn connected_authors(&self) -> HashMap<SessionId, Author> {
        let author = |(conn, client): (Arc<Conn>, Connection)| {
            let session = Some(session_text(conn.session()));
            (conn.session(), Author { session, address: Some(client.address), identities: client.identities })
        };
        self.connections().into_iter().map(author).collect()
    }
}
