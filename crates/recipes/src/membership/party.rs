//! Group membership in kazoo's layout.

use uuid::Uuid;
use zabra_client::Client;

use crate::common::reads::get_all;
use crate::common::retry::retry_transient;
use crate::common::{Error, Result, path};
use crate::persistent::{NodeState, NodeStates, PersistentNode};

/// The suffix that kazoo puts in the name of a group member's znode to distinguish it from other children.
const MARK: &str = "__party__";

/// The znode layout of the members of a party, which is kazoo's term for a group of processes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum PartyStyle {
    /// The node is named `<uuid>__party__` and its data is the identifier, as in kazoo's `Party`.
    #[default]
    Data,
    /// The node is named `<uuid>-<identifier>`, as in kazoo's `ShallowParty`. A single request lists all
    /// members.
    Shallow,
}

/// A kazoo-compatible group whose members have identifiers that need not be unique.
///
/// Unlike in kazoo, a member rejoins automatically after its session expires.
#[derive(Clone, Debug)]
pub struct Party {
    client: Client,
    path: String,
    style: PartyStyle,
}

impl Party {
    /// Creates a handle for the party (kazoo's term for a group of processes) at `path`.
    pub fn new(client: &Client, path: impl Into<String>, style: PartyStyle) -> Self {
        Self { client: client.clone(), path: path.into(), style }
    }

    /// Joins the party and waits until this member's node exists.
    ///
    /// # Errors
    ///
    /// [`Error::BadArgument`] if the style is [`PartyStyle::Shallow`] and the identifier cannot be part of a
    /// node name. Also fails if the server rejects creating the node or its parents.
    pub async fn join(&self, identifier: &str) -> Result<PartyMember> {
        let uuid = Uuid::new_v4().simple();
        let (name, data) = match self.style {
            PartyStyle::Data => (format!("{uuid}{MARK}"), identifier.to_owned()),
            PartyStyle::Shallow if identifier.contains('/') => {
                return Err(Error::BadArgument(
                    "the identifier of a shallow party member must not contain '/', because it becomes part of a znode name",
                ));
            }
            // kazoo stores the identifier in both the name and the data.
            PartyStyle::Shallow => (format!("{uuid}-{identifier}"), identifier.to_owned()),
        };
        self.ensure_path().await?;
        let node = PersistentNode::builder(&self.client, path::join(&self.path, &name), data);
        Ok(PartyMember { node: node.without_parents().create().await? })
    }

    /// Returns the identifiers of all members, in no particular order.
    ///
    /// # Errors
    ///
    /// Fails if the server rejects a read.
    pub async fn members(&self) -> Result<Vec<String>> {
        let names = self.names().await?;
        if self.style == PartyStyle::Shallow {
            return Ok(names
                .iter()
                .map(|name| name.split_once('-').map_or(&**name, |(_, id)| id).to_owned())
                .collect());
        }
        let paths: Vec<_> = names.iter().map(|name| path::join(&self.path, name)).collect();
        // Skip members that left in the meantime.
        let present = get_all(&self.client, &paths).await?.into_iter().flatten();
        Ok(present.map(|(data, _)| String::from_utf8_lossy(&data).into_owned()).collect())
    }

    /// Returns the number of members.
    ///
    /// # Errors
    ///
    /// Fails if the server rejects the read.
    pub async fn size(&self) -> Result<usize> {
        Ok(self.names().await?.len())
    }

    async fn names(&self) -> Result<Vec<String>> {
        match retry_transient(|| self.client.children(&self.path)).await {
            // kazoo counts every child of a shallow party, but only the marked children of a regular one.
            Ok(mut names) => {
                names.retain(|name| self.style == PartyStyle::Shallow || name.contains(MARK));
                Ok(names)
            }
            Err(error) if error.is_no_node() => Ok(Vec::new()),
            Err(error) => Err(error.into()),
        }
    }

    /// Creates the group's znode and its ancestors as persistent znodes, not containers. kazoo checks only
    /// once that the path exists, so the server must not delete it when it is empty.
    async fn ensure_path(&self) -> Result<()> {
        Ok(retry_transient(|| self.client.ensure_path(&self.path)).await?)
    }
}

/// This process's membership in a kazoo-compatible group (a "party"). Call [`leave`](Self::leave) to leave
/// the group. If this value is dropped instead, the process leaves the group in the background.
#[derive(Debug)]
#[must_use = "dropping this handle removes the member from the party"]
pub struct PartyMember {
    node: PersistentNode,
}

impl PartyMember {
    /// Returns the state of this member's node.
    pub fn state(&self) -> NodeState {
        self.node.state()
    }

    /// Returns a stream of all future changes of [`state`](Self::state).
    pub fn states(&self) -> NodeStates {
        self.node.states()
    }

    /// Leaves the party and waits until this member's node is deleted.
    ///
    /// # Errors
    ///
    /// See [`PersistentNode::close`].
    pub async fn leave(self) -> Result<()> {
        self.node.close().await
    }
}
