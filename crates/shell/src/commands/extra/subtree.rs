//! Reads a subtree with pipelined requests.

use bytes::Bytes;
use zabra_client::{Client, Error, Pending};
use zabra_types::{Acl, KeeperError, Stat};

use super::progress::Progress;
use crate::fault::Fault;
use crate::path;
use crate::session::fault_of;

/// The number of znodes to prefetch when a traversal also reads their data. This is lower than `PREFETCH`
/// because each znode's data may be up to 1 MiB.
const PREFETCH_WITH_DATA: usize = 128;
const PREFETCH: usize = 512;

/// Options for reading a subtree. Each node's `Stat` and child names are always read.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReadOptions {
    /// Whether to read each node's data.
    pub(super) data: bool,
    /// Whether to read each node's ACL.
    pub(super) acl: bool,
    /// The maximum depth below the root.
    pub(super) depth_max: Option<usize>,
    /// The maximum number of children to visit per node. The first ones in name order are visited and the
    /// rest are skipped.
    pub(super) children_max: Option<usize>,
}

/// A node read from the subtree.
#[derive(Debug)]
pub(super) struct Node {
    /// The node's path.
    pub(super) path: String,
    /// The depth below the root of the subtree.
    pub(super) depth: usize,
    /// Whether this is the last of its siblings.
    pub(super) is_last: bool,
    /// The node's `Stat`, or all zeros if the server denied access to it.
    pub(super) stat: Stat,
    /// Whether the server denied access to the node's `Stat`. Recent ZooKeeper releases do so if the client
    /// lacks read permission.
    pub(super) is_stat_hidden: bool,
    /// The data, if requested. Null data is `None`, which differs from empty data.
    pub(super) data: Option<Bytes>,
    /// The ACL, if requested.
    pub(super) acl: Vec<Acl>,
    /// The permission error, if part of the node could not be read.
    pub(super) refused: Option<Error>,
}

impl Node {
    /// Returns the node's `Stat`, or `None` if the server denied access to it.
    pub(super) fn known_stat(&self) -> Option<&Stat> {
        (!self.is_stat_hidden).then_some(&self.stat)
    }
}

/// An item produced by a subtree traversal.
#[derive(Debug)]
pub(super) enum SubtreeItem {
    /// A node of the subtree. The traversal returns its descendants next, and then its siblings.
    Node(Box<Node>),
    /// A placeholder for znodes that were skipped because their parent has more than `children_max` children.
    More {
        /// The depth of the omitted nodes.
        depth: usize,
        /// The number of omitted nodes.
        count: usize,
    },
}

/// A pre-order traversal of a subtree, with children sorted by name. Concurrently created or deleted nodes
/// may be missed, but a node is never returned before its parent.
#[derive(Debug)]
pub(super) struct Subtree {
    client: Client,
    want: ReadOptions,
    /// The entries still to visit, with the next one on top.
    stack: Vec<Entry>,
    /// Whether the traversal has visited the root znode. This matters because a missing root is an error,
    /// whereas other missing znodes are skipped.
    begun: bool,
    /// The number of nodes that the traversal returns before it sends the next batch of read-ahead requests.
    nodes_until_prefetch: usize,
    /// The number of nodes so far that could not be read.
    refused: usize,
}

#[derive(Debug)]
enum Entry {
    Node { path: String, depth: usize, is_last: bool, asked: Option<Box<PendingReads>> },
    More { depth: usize, count: usize },
}

#[derive(Debug)]
struct PendingReads {
    children: Pending<(Vec<String>, Stat)>,
    data: Option<Pending<(Option<Bytes>, Stat)>>,
    acl: Option<Pending<(Vec<Acl>, Stat)>>,
}

impl Subtree {
    /// Starts a traversal at `root`.
    pub(super) fn new(client: Client, root: &str, want: ReadOptions) -> Self {
        let root = Entry::Node { path: root.to_owned(), depth: 0, is_last: true, asked: None };
        Self { client, want, stack: vec![root], begun: false, nodes_until_prefetch: 0, refused: 0 }
    }

    /// Returns the number of znodes that the traversal has been unable to read so far. The traversal skips
    /// the descendants of those znodes.
    pub(super) fn refused(&self) -> usize {
        self.refused
    }

    /// Returns the next item, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<SubtreeItem>, Fault> {
        loop {
            self.prefetch();
            let Some(entry) = self.stack.pop() else { return Ok(None) };
            match entry {
                Entry::More { depth, count } => return Ok(Some(SubtreeItem::More { depth, count })),
                Entry::Node { path, depth, is_last, asked } => {
                    let asked = asked.unwrap_or_else(|| self.send_reads(&path));
                    let first = !std::mem::replace(&mut self.begun, true);
                    match self.receive_node(path, depth, is_last, asked).await {
                        Ok(node) if first && node.is_stat_hidden => {
                            return Err(Fault::keeper(KeeperError::NoAuth, Some(&node.path)));
                        }
                        Ok(node) => {
                            self.refused += usize::from(node.refused.is_some());
                            return Ok(Some(SubtreeItem::Node(Box::new(node))));
                        }
                        // The node was deleted after its parent was listed.
                        Err((_, error)) if error.is_no_node() && !first => {}
                        Err((path, error)) => return Err(fault_of(&error, Some(&path))),
                    }
                }
            }
        }
    }

    fn send_reads(&self, path: &str) -> Box<PendingReads> {
        Box::new(PendingReads {
            children: self.client.children_stat(path).send(),
            data: self.want.data.then(|| self.client.get(path).or_null().send()),
            acl: self.want.acl.then(|| self.client.acl(path).send()),
        })
    }

    /// Waits for the replies to one node's read requests, queues its children for traversal, and returns the
    /// node.
    async fn receive_node(
        &mut self,
        path: String,
        depth: usize,
        is_last: bool,
        asked: Box<PendingReads>,
    ) -> Result<Node, (String, Error)> {
        let mut node = Node {
            path,
            depth,
            is_last,
            stat: Stat::default(),
            is_stat_hidden: false,
            data: None,
            acl: Vec::new(),
            refused: None,
        };
        match asked.children.await {
            Ok((names, stat)) => {
                node.stat = stat;
                if self.want.depth_max.is_none_or(|max| depth < max) {
                    self.push(&node.path, depth + 1, names);
                }
            }
            Err(error) if error.is_no_auth() => {
                // Older servers return the Stat without read permission.
                match self.client.exists(&node.path).await {
                    Ok(Some(stat)) => node.stat = stat,
                    Ok(None) => return Err((node.path, as_no_node(error))),
                    Err(error) if error.is_no_auth() => node.is_stat_hidden = true,
                    Err(error) => return Err((node.path, error)),
                }
                node.refused = Some(error);
            }
            Err(error) => return Err((node.path, error)),
        }
        if let Some(data) = asked.data {
            match data.await {
                Ok((data, stat)) => (node.data, node.stat) = (data, stat),
                Err(error) if error.is_no_auth() => node.refused = Some(error),
                Err(error) => return Err((node.path, error)),
            }
        }
        if let Some(acl) = asked.acl {
            match acl.await {
                Ok((acl, _)) => node.acl = acl,
                Err(error) if error.is_no_auth() => node.refused = Some(error),
                Err(error) => return Err((node.path, error)),
            }
        }
        Ok(node)
    }

    fn push(&mut self, parent: &str, depth: usize, mut names: Vec<String>) {
        let max = self.want.children_max.unwrap_or(usize::MAX);
        let count = names.len().saturating_sub(max);
        if count > 0 {
            names.truncate(max);
            self.stack.push(Entry::More { depth, count });
        }
        let last = names.len().wrapping_sub(1);
        self.stack.extend(names.iter().enumerate().rev().map(|(at, name)| Entry::Node {
            path: path::child(parent, name),
            depth,
            is_last: at == last && count == 0,
            asked: None,
        }));
        self.nodes_until_prefetch = 0;
    }

    /// Sends the requests for upcoming nodes in advance.
    fn prefetch(&mut self) {
        if self.nodes_until_prefetch > 0 {
            self.nodes_until_prefetch -= 1;
            return;
        }
        let ahead = if self.want.data { PREFETCH_WITH_DATA } else { PREFETCH };
        self.nodes_until_prefetch = ahead / 2;
        // Go from the top of the stack down, which is the order in which they are needed.
        let mut stack = std::mem::take(&mut self.stack);
        for entry in stack.iter_mut().rev().take(ahead) {
            if let Entry::Node { path, asked, .. } = entry
                && asked.is_none()
            {
                *asked = Some(self.send_reads(path));
            }
        }
        self.stack = stack;
    }
}

/// Converts `error` to `NoNode`, which makes the traversal skip the znode. Used when a znode is deleted while
/// it is being read.
fn as_no_node(error: Error) -> Error {
    match error {
        Error::Keeper { op, path, .. } => Error::Keeper { error: KeeperError::NoNode, op, path },
        other => other,
    }
}

/// Reads a whole subtree into memory, for commands that need all of it before they start.
pub(super) async fn read_all(
    client: &Client,
    root: &str,
    want: ReadOptions,
    progress: &Progress,
) -> Result<Vec<Node>, Fault> {
    let mut subtree = Subtree::new(client.clone(), root, want);
    let mut nodes = Vec::new();
    while let Some(step) = subtree.next().await? {
        if let SubtreeItem::Node(node) = step {
            nodes.push(*node);
            progress.advance(1);
        }
    }
    Ok(nodes)
}
