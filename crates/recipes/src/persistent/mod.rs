//! Nodes that are recreated automatically if they are deleted or their session expires.
//!
//! ```no_run
//! # async fn example(client: &zabra_client::Client) -> zabra_recipes::Result<()> {
//! use zabra_recipes::persistent::PersistentNode;
//!
//! let node = PersistentNode::builder(client, "/workers/7", "10.0.0.7:9000").create().await?;
//! node.set_data("10.0.0.7:9001").await?;
//! node.close().await?; // deletes it
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! - While this process is connected, the node exists, except for the moment between a deletion and its
//!   recreation. Watchers may see it disappear and reappear.
//! - The node has the data that was last set through this handle. Data written by other clients is left alone
//!   until it is set here again or the node is recreated.
//! - An ephemeral node at the same path that another session owns is not touched. This node is created once
//!   that one is gone ([`NodeState::Waiting`]). With [`take_over`](PersistentNodeBuilder::take_over), the
//!   other node is deleted instead, but only at startup.
//!
//! # Connection loss
//!
//! The node remains until the server expires the session, which this process cannot observe. The state is
//! [`NodeState::InDoubt`].
//!
//! # Session expiry
//!
//! An ephemeral node is deleted, and recreated at the same path in the client's next session. A sequential
//! node keeps its number. If the client is closed or does not renew its session, the state becomes
//! [`NodeState::Closed`].

mod keeper;
mod ttl;

use bytes::Bytes;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use zabra_client::{Acl, Client, CreateMode, Error as ClientError};
use zabra_types::validate_path;

use crate::common::{Error, Result, name};
use keeper::{Command, Keeper};

pub use ttl::{PersistentTtlNode, PersistentTtlNodeBuilder};

/// The capacity of the command channel to the node's background task. Senders wait while it is full.
const COMMANDS_MAX: usize = 16;

/// A node that is recreated whenever it disappears. Mirrors Curator's `PersistentNode`. See the [module
/// documentation](self) for its guarantees.
///
/// [`close`](Self::close) deletes the node and waits for the result. Dropping this value deletes it in the
/// background.
#[derive(Debug)]
#[must_use = "the node is deleted when this handle is dropped"]
pub struct PersistentNode {
    commands: mpsc::Sender<Command>,
    state: watch::Receiver<NodeState>,
    data: watch::Receiver<Bytes>,
    /// Whether the node is ephemeral, and so is deleted when the client shuts down.
    is_ephemeral: bool,
}

/// The state of a [`PersistentNode`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeState {
    /// The node does not exist and is about to be created: initially, after a deletion, or in a new session.
    Absent,
    /// The node exists.
    InPlace {
        /// The node's path, including any sequence number.
        path: String,
        /// The zxid of the transaction that created the node. It changes each time the node is recreated.
        czxid: i64,
    },
    /// The connection is lost. The node existed when it was last seen.
    InDoubt {
        /// The node's path.
        path: String,
    },
    /// Another session owns an ephemeral znode at this path. The `PersistentNode` is waiting for that znode
    /// to be deleted, and will then create its own.
    Waiting {
        /// The node's path.
        path: String,
    },
    /// The server rejected a request to create or check the znode with this error. The request is retried
    /// every few seconds.
    Refused(ClientError),
    /// The node is no longer maintained, because it was closed or the client has shut down.
    Closed,
}

/// A builder for a [`PersistentNode`]. Created by [`PersistentNode::builder`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until start() or create() is called"]
pub struct PersistentNodeBuilder {
    client: Client,
    spec: NodeSpec,
    protected: bool,
}

/// The desired state of a persistent node.
#[derive(Clone, Debug)]
pub(crate) struct NodeSpec {
    pub(crate) path: String,
    pub(crate) data: Bytes,
    pub(crate) mode: CreateMode,
    pub(crate) ttl: Option<Duration>,
    pub(crate) acl: Option<Vec<Acl>>,
    pub(crate) parents: bool,
    pub(crate) take_over: bool,
    /// Whether the znode's name prefix is unique. If so, a sequential znode can still be found by its prefix
    /// when the reply to the create request is lost.
    pub(crate) unique: bool,
    /// Whether the node is deleted on close.
    pub(crate) delete: bool,
}

impl PersistentNode {
    /// Returns a builder for a node with this path and data. By default, the node is ephemeral and missing
    /// parents are created as containers.
    pub fn builder(
        client: &Client,
        path: impl Into<String>,
        data: impl Into<Bytes>,
    ) -> PersistentNodeBuilder {
        let spec = NodeSpec {
            path: path.into(),
            data: data.into(),
            mode: CreateMode::Ephemeral,
            ttl: None,
            acl: None,
            parents: true,
            take_over: false,
            unique: false,
            delete: true,
        };
        PersistentNodeBuilder { client: client.clone(), spec, protected: false }
    }

    /// Returns the current state.
    pub fn state(&self) -> NodeState {
        self.state.borrow().clone()
    }

    /// Returns a stream of all future changes of [`state`](Self::state).
    pub fn states(&self) -> NodeStates {
        NodeStates { state: self.state.clone() }
    }

    /// Calls the callback with the current state and after every change, ending with [`NodeState::Closed`].
    /// The callback runs on its own task. A change may be skipped if another follows immediately.
    pub fn on_change(&self, mut callback: impl FnMut(NodeState) + Send + 'static) {
        let mut states = self.states();
        tokio::spawn(async move {
            let mut state = states.current();
            while state != NodeState::Closed {
                callback(state);
                state = states.next().await;
            }
            callback(state);
        });
    }

    /// Returns the node's path if it exists, or existed when the connection was lost.
    pub fn path(&self) -> Option<String> {
        match &*self.state.borrow() {
            NodeState::InPlace { path, .. } | NodeState::InDoubt { path } => Some(path.clone()),
            _ => None,
        }
    }

    /// Waits, without a timeout, until the node exists, and returns its path.
    ///
    /// # Errors
    ///
    /// Fails if the node was closed or the server rejects it. After a rejection, the create is still retried
    /// in the background.
    pub async fn in_place(&self) -> Result<String> {
        let mut states = self.states();
        loop {
            match states.current() {
                NodeState::InPlace { path, .. } => return Ok(path),
                NodeState::Refused(error) => return Err(Error::Client(error)),
                NodeState::Closed => return Err(Error::Closed),
                NodeState::Absent | NodeState::InDoubt { .. } | NodeState::Waiting { .. } => {}
            }
            states.next().await;
        }
    }

    /// Returns the data most recently set through this handle, which may not have been written to the server
    /// yet.
    pub fn data(&self) -> Bytes {
        self.data.borrow().clone()
    }

    /// Sets the data and waits until it has been written, retrying across connection loss and session expiry.
    /// The data is written even if the future is dropped.
    ///
    /// # Errors
    ///
    /// Fails if the node was closed or the server rejects the write. Rejected data is still used the next
    /// time the node is created.
    pub async fn set_data(&self, data: impl Into<Bytes>) -> Result<()> {
        let (answer, written) = oneshot::channel();
        self.commands.send(Command::Set(data.into(), answer)).await.map_err(|_| Error::Closed)?;
        written.await.map_err(|_| Error::Closed)?
    }

    /// Deletes the node and waits until it is gone.
    ///
    /// # Errors
    ///
    /// Fails if the server rejects the delete or the client shuts down first. An ephemeral node is then
    /// deleted with its session.
    pub async fn close(self) -> Result<()> {
        let (answer, closed) = oneshot::channel();
        // If the command cannot be sent, the background task has stopped because the client shut down.
        let sent = self.commands.send(Command::Close(answer)).await.is_ok();
        match closed.await {
            Ok(result) if sent => result,
            _ if self.is_ephemeral => Ok(()),
            _ => Err(Error::Closed),
        }
    }

    /// Stops the background task that recreates the znode, but does not delete the znode.
    pub async fn leave(self) {
        let (answer, left) = oneshot::channel();
        if self.commands.send(Command::Leave(answer)).await.is_ok() {
            // An error means that the background task has already stopped, which is the desired result.
            let _ = left.await;
        }
    }
}

/// A stream of a persistent node's state changes. See [`PersistentNode::states`].
#[derive(Clone, Debug)]
pub struct NodeStates {
    state: watch::Receiver<NodeState>,
}

impl NodeStates {
    /// Returns the current state.
    pub fn current(&self) -> NodeState {
        if self.state.has_changed().is_err() {
            return NodeState::Closed;
        }
        self.state.borrow().clone()
    }

    /// Waits for the next change and returns the new state. A change may be skipped if another follows
    /// immediately.
    pub async fn next(&mut self) -> NodeState {
        // An error means that no more changes will come, which `current()` reports as closed.
        let _ = self.state.changed().await;
        self.current()
    }
}

impl PersistentNodeBuilder {
    /// Sets the znode's create mode. All modes are supported. A TTL mode also requires a call to
    /// [`ttl`](Self::ttl). The TTL is not refreshed automatically; use [`PersistentTtlNode`] if you need
    /// that.
    pub fn mode(mut self, mode: CreateMode) -> Self {
        self.spec.mode = mode;
        self
    }

    /// Sets the TTL for a node with a TTL mode.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.spec.ttl = Some(ttl);
        self
    }

    /// Sets the node's ACL, overriding the client's default ACL.
    pub fn acl(mut self, acl: impl IntoIterator<Item = Acl>) -> Self {
        self.spec.acl = Some(acl.into_iter().collect());
        self
    }

    /// Prefixes the znode's name with `_c_`, a GUID and `-`, like Curator's `withProtection`. Recommended for
    /// sequential znodes: without the prefix, retrying a create whose reply was lost produces a duplicate
    /// znode. An ephemeral duplicate remains until the session ends.
    pub fn protected(mut self) -> Self {
        self.protected = true;
        self
    }

    /// Disables creating missing parents. The server then rejects the node if its parent is missing.
    pub fn without_parents(mut self) -> Self {
        self.spec.parents = false;
        self
    }

    /// Deletes another session's ephemeral znode if one exists at the path at startup, assuming that a
    /// previous process left it behind. Once this handle has created its own znode, it never deletes another
    /// session's znode again, but waits for it to disappear. This keeps two processes from repeatedly
    /// deleting each other's znode.
    pub fn take_over(mut self) -> Self {
        self.spec.take_over = true;
        self
    }

    pub(crate) fn unique(mut self) -> Self {
        self.spec.unique = true;
        self
    }

    pub(crate) fn without_deletion(mut self) -> Self {
        self.spec.delete = false;
        self
    }

    /// Starts maintaining the node, which is created in the background. Must be called within a tokio
    /// runtime.
    ///
    /// # Errors
    ///
    /// [`Error::BadPath`] for an invalid path, and [`Error::BadArgument`] if a TTL mode has no TTL or another
    /// mode has one.
    pub fn start(self) -> Result<PersistentNode> {
        let Self { client, mut spec, protected } = self;
        let digits = if spec.mode.is_sequential() { "0" } else { "" };
        validate_path(&format!("{}{digits}", spec.path))
            .map_err(|source| Error::BadPath { path: spec.path.clone(), source })?;
        if spec.mode.is_ttl() != spec.ttl.is_some() {
            return Err(Error::BadArgument("a TTL must be set if and only if the mode is a TTL mode"));
        }
        if protected && let Some((parent, base)) = spec.path.rsplit_once('/') {
            // Generate the unique prefix once, not per create, so that the background task can search for the
            // node after any attempt whose reply was lost.
            spec.path = format!("{parent}/{}", name::protected(base));
            spec.unique = true;
        }
        let is_ephemeral = spec.mode.is_ephemeral();
        let (commands, command_receiver) = mpsc::channel(COMMANDS_MAX);
        let (state_sender, state) = watch::channel(NodeState::Absent);
        let (data_sender, data) = watch::channel(spec.data.clone());
        tokio::spawn(Keeper::new(client, spec, command_receiver, state_sender, data_sender).run());
        Ok(PersistentNode { commands, state, data, is_ephemeral })
    }

    /// Starts maintaining the node and waits until it exists.
    ///
    /// # Errors
    ///
    /// See [`start`](Self::start). Returns [`Error::Client`] if the server rejects the node, which is then no
    /// longer maintained.
    pub async fn create(self) -> Result<PersistentNode> {
        let node = self.start()?;
        node.in_place().await?;
        Ok(node)
    }
}
