//! Group membership in Curator's layout.

use std::collections::BTreeMap;

use bytes::Bytes;
use zabra_client::Client;

use crate::cache::{Cache, CacheEvents};
use crate::common::{Error, Result, path};
use crate::persistent::{NodeState, NodeStates, PersistentNode};

/// A live view of a group's members, for use by a member or an outside observer.
///
/// Clones share the same view.
#[derive(Clone, Debug)]
pub struct Members {
    cache: Cache,
}

impl Members {
    /// Watches a group without joining it, and waits until the member list has been loaded. A group that does
    /// not exist has no members.
    ///
    /// # Errors
    ///
    /// [`Error::BadPath`] for an invalid path, or any error of [`Cache::in_step`].
    pub async fn of(client: &Client, group: &str) -> Result<Self> {
        Ok(Self { cache: Cache::children(client, group).load().await? })
    }

    /// Returns the payload of each member, by id.
    pub fn current(&self) -> BTreeMap<String, Bytes> {
        let member =
            |node: &crate::cache::CachedNode| (path::name_of(&node.path).to_owned(), node.data.clone());
        self.cache.nodes().iter().map(|node| member(node)).collect()
    }

    /// Returns `true` if the group has a member with this id.
    pub fn contains(&self, id: &str) -> bool {
        self.cache.get(&path::join(self.cache.root(), id)).is_some()
    }

    /// Returns a stream of events for members that join, leave or change their payload. It starts with the
    /// current members.
    pub fn events(&self) -> CacheEvents {
        self.cache.events()
    }

    /// Returns the underlying cache.
    pub const fn cache(&self) -> &Cache {
        &self.cache
    }
}

/// This process's membership in a group, with a view of the other members. Mirrors Curator's `GroupMember`.
///
/// Call [`leave`](Self::leave) to leave the group. Dropping this value leaves it in the background.
#[derive(Debug)]
#[must_use = "dropping this handle leaves the group"]
pub struct GroupMember {
    id: String,
    node: PersistentNode,
    members: Members,
}

impl GroupMember {
    /// Joins the group. Waits until this member's node exists and the member list has been loaded.
    ///
    /// The id must be a single path component that is unique within the group. If another session holds it,
    /// such as that of an earlier run of this process, this waits for that session to end.
    ///
    /// # Errors
    ///
    /// [`Error::BadArgument`] or [`Error::BadPath`] if the id is not a valid path component. Also fails if
    /// the server rejects the create.
    pub async fn join(
        client: &Client,
        group: &str,
        id: impl Into<String>,
        payload: impl Into<Bytes>,
    ) -> Result<Self> {
        let member = Self::start(client, group, id, payload)?;
        member.node.in_place().await?;
        member.members.cache.in_step().await?;
        Ok(member)
    }

    /// Joins the group in the background.
    ///
    /// # Errors
    ///
    /// [`Error::BadArgument`] or [`Error::BadPath`] if the id is not a valid path component.
    pub fn start(
        client: &Client,
        group: &str,
        id: impl Into<String>,
        payload: impl Into<Bytes>,
    ) -> Result<Self> {
        let id = id.into();
        if id.is_empty() || id.contains('/') {
            return Err(Error::BadArgument("a member id must be a single path component"));
        }
        let node = PersistentNode::builder(client, path::join(group, &id), payload).start()?;
        let members = Members { cache: Cache::children(client, group).start()? };
        Ok(Self { id, node, members })
    }

    /// Returns this member's id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the cached list of the group's members. This process's own member is missing from the list
    /// whenever its znode does not exist. Use [`with_self`](Self::with_self) to always include it.
    pub const fn members(&self) -> &Members {
        &self.members
    }

    /// Returns all members of the group, like Curator's `getCurrentMembers`. This process's own member is
    /// always included, even if its znode is not in the cache.
    pub fn with_self(&self) -> BTreeMap<String, Bytes> {
        let mut members = self.members.current();
        members.entry(self.id.clone()).or_insert_with(|| self.node.data());
        members
    }

    /// Returns the state of this member's node.
    pub fn state(&self) -> NodeState {
        self.node.state()
    }

    /// Returns a stream of all future changes of [`state`](Self::state).
    pub fn states(&self) -> NodeStates {
        self.node.states()
    }

    /// Changes this member's payload and waits until it has been written to the server (`setThisData`).
    ///
    /// # Errors
    ///
    /// See [`PersistentNode::set_data`].
    pub async fn set_payload(&self, payload: impl Into<Bytes>) -> Result<()> {
        self.node.set_data(payload).await
    }

    /// Leaves the group and waits until this member's node is deleted.
    ///
    /// # Errors
    ///
    /// See [`PersistentNode::close`].
    pub async fn leave(self) -> Result<()> {
        self.node.close().await
    }
}
