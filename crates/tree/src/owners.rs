//! An index of the nodes that the server deletes automatically: ephemeral nodes by session, containers and
//! TTL nodes.

use crate::arena::Slot;
use alloc::collections::{BTreeMap, BTreeSet};
use core::ops::Bound::{Included, Unbounded};
use zabra_types::{EphemeralOwner, SessionId};

/// The index of ephemeral, container and TTL nodes.
#[derive(Debug, Default)]
pub(crate) struct Owners {
    /// The ephemeral nodes of each session. An emptied set stays until its session closes, because a client that
    /// takes and releases a lock would otherwise allocate a new one each time.
    ephemerals: BTreeMap<SessionId, BTreeSet<Slot>>,
    ephemeral_count: u64,
    /// The container nodes.
    pub(crate) containers: BTreeSet<Slot>,
    /// The TTL nodes.
    pub(crate) ttls: BTreeSet<Slot>,
}

impl Owners {
    /// Adds a new node to the index.
    pub(crate) fn add(&mut self, owner: EphemeralOwner, slot: Slot) {
        match owner {
            EphemeralOwner::Persistent => {}
            EphemeralOwner::Container => {
                self.containers.insert(slot);
            }
            EphemeralOwner::Ttl(_) => {
                self.ttls.insert(slot);
            }
            EphemeralOwner::Session(session) => {
                if self.ephemerals.entry(session).or_default().insert(slot) {
                    self.ephemeral_count += 1;
                }
            }
        }
    }

    /// Removes a node from the index.
    pub(crate) fn remove(&mut self, owner: EphemeralOwner, slot: Slot) {
        match owner {
            EphemeralOwner::Persistent => {}
            EphemeralOwner::Container => {
                self.containers.remove(&slot);
            }
            EphemeralOwner::Ttl(_) => {
                self.ttls.remove(&slot);
            }
            EphemeralOwner::Session(session) => {
                let Some(slots) = self.ephemerals.get_mut(&session) else { return };
                if slots.remove(&slot) {
                    self.ephemeral_count -= 1;
                }
            }
        }
    }

    /// Removes all ephemeral nodes of a session from the index, and returns them.
    pub(crate) fn take(&mut self, session: SessionId) -> BTreeSet<Slot> {
        let slots = self.ephemerals.remove(&session).unwrap_or_default();
        self.ephemeral_count -= slots.len() as u64;
        slots
    }

    /// Iterates in order over all ephemeral nodes, or over those from `start` on.
    pub(crate) fn starting_at(
        &self,
        start: Option<(SessionId, Slot)>,
    ) -> impl Iterator<Item = (SessionId, Slot)> + use<'_> {
        let first = start.map_or(Unbounded, |(session, _)| Included(session));
        self.ephemerals.range((first, Unbounded)).flat_map(move |(&session, slots)| {
            let from = start.filter(|(first, _)| *first == session).map_or(Slot::ROOT, |(_, slot)| slot);
            slots.range(from..).map(move |&slot| (session, slot))
        })
    }

    /// Frees the entry of a closed session, if it has no ephemeral nodes left.
    pub(crate) fn forget(&mut self, session: SessionId) {
        if self.count_of(session) == 0 {
            self.ephemerals.remove(&session);
        }
    }

    /// Returns whether the node is indexed under `owner`. Always true for persistent nodes, which are not
    /// indexed.
    pub(crate) fn has(&self, owner: EphemeralOwner, slot: Slot) -> bool {
        match owner {
            EphemeralOwner::Persistent => true,
            EphemeralOwner::Container => self.containers.contains(&slot),
            EphemeralOwner::Ttl(_) => self.ttls.contains(&slot),
            EphemeralOwner::Session(session) => {
                self.ephemerals.get(&session).is_some_and(|slots| slots.contains(&slot))
            }
        }
    }

    /// Returns the number of indexed nodes.
    pub(crate) fn len(&self) -> u64 {
        let ephemerals: usize = self.ephemerals.values().map(BTreeSet::len).sum();
        (self.containers.len() + self.ttls.len() + ephemerals) as u64
    }

    /// Iterates over the ephemeral nodes of a session in ascending order.
    pub(crate) fn of(&self, session: SessionId) -> impl Iterator<Item = Slot> {
        self.ephemerals.get(&session).into_iter().flatten().copied()
    }

    /// Returns the number of ephemeral nodes of a session.
    pub(crate) fn count_of(&self, session: SessionId) -> usize {
        self.ephemerals.get(&session).map_or(0, BTreeSet::len)
    }

    /// Iterates over the sessions that have ephemeral nodes.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.ephemerals.iter().filter(|(_, slots)| !slots.is_empty()).map(|(&session, _)| session)
    }

    /// Returns the total number of ephemeral nodes.
    pub(crate) fn ephemeral_count(&self) -> u64 {
        self.ephemeral_count
    }
}
