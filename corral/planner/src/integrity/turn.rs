//! Turns, which make a transaction fail if the cache on which it was planned lacked a change that matters to it.
//!
//! A turn is a sequence of numbered markers, of which only the latest exists. Taking the turn replaces that marker, as the
//! transaction's last writes. A cache reads new znodes in the order of their creation, so one that holds a marker also
//! holds the changes that came before it.
//!
//! Changes that do not conflict with each other, such as deployments from one template, *share* a turn: the first
//! creates a marker with an odd number, and the others only check that it exists. Such a marker says nothing about those
//! others. An exclusive change must therefore first *close* the turn, in a transaction of its own, and then be planned again.

use alloc::collections::BTreeMap;
use alloc::string::String;

use corral_model::{QuotaTurn, QuotaTurnId, Resource as _, Transaction, World, ZoneId};
use uuid::Uuid;

/// One of a fixed number of turns. Unrelated values can have the same turn, which costs at most a retry, and no marker
/// ever needs to be cleaned up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Turn(u16);

/// The groups of 256 turns. They keep frequently shared turns apart from those that exclusive changes would have to close.
#[derive(Clone, Copy)]
pub(super) enum Group {
    Records,
    VmNames,
    Keys,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mode {
    Shared,
    Exclusive,
}

/// The number of the marker that is created with a turn's first one, and stays. It makes a transaction fail if the cache
/// has seen the deletion of one marker but not the creation of the next.
const ORIGIN: u64 = 0;

impl Turn {
    /// Returns the turn of a value. Servers of different releases must agree on it.
    pub(super) fn of(group: Group, parts: &[&[u8]]) -> Self {
        let step = |hash: u32, &byte: &u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        let [a, b, c, d] = parts.iter().copied().flatten().fold(0x811c_9dc5, step).to_be_bytes();
        Self(u16::from_be_bytes([group as u8, a ^ b ^ c ^ d]))
    }

    /// Returns the turn that guards the references to a record.
    pub(super) fn of_record(id: Uuid) -> Self {
        Self::of(Group::Records, &[id.as_bytes()])
    }

    /// The markers share the directory of those of quotas, whose IDs are UUIDs of version 4 and so never equal to these.
    fn marker(self, number: u64) -> QuotaTurnId {
        Uuid::from_u64_pair(self.0.into(), number).into()
    }

    fn latest(self, world: &World) -> Option<u64> {
        let (&id, _) =
            world.quota_turns.range(self.marker(ORIGIN + 1)..=self.marker(u64::MAX)).next_back()?;
        Some(Uuid::from(id).as_u64_pair().1)
    }
}

/// The turns that one change needs.
#[derive(Default)]
pub(super) struct Turns(BTreeMap<Turn, Mode>);

impl Turns {
    pub(super) fn need(&mut self, turn: Turn, mode: Mode) {
        self.0.entry(turn).and_modify(|known| *known = mode.max(*known)).or_insert(mode);
    }

    /// Returns the operations that take the turns. Fails with a transaction that closes turns, which must be committed first.
    pub(super) fn take(&self, world: &World, zone: ZoneId) -> Result<Transaction, Transaction> {
        let (mut taken, mut closed) = (Transaction::default(), Transaction::default());
        for (&turn, &mode) in &self.0 {
            let path = |number| -> String { QuotaTurn::path(zone, turn.marker(number)) };
            let create = |all: Transaction, number| all.create(path(number), &QuotaTurn {});
            let step = if mode == Mode::Shared { 1 } else { 2 };
            match turn.latest(world) {
                None => taken = create(create(taken, ORIGIN), ORIGIN + step),
                Some(even) if even % 2 == 0 => taken = create(taken.delete(path(even)), even + step),
                Some(odd) if mode == Mode::Shared => taken = taken.check_exists(path(odd)),
                Some(odd) => closed = create(closed.delete(path(odd)), odd + 1),
            }
        }
        if closed.writes.is_empty() { Ok(taken) } else { Err(closed) }
    }
}

/// Returns whether the cache holds a later marker than the one at `path`, or `None` if that is not the marker of a turn.
pub fn has_passed(world: &World, path: &str) -> Option<bool> {
    let (turn, number) = Uuid::try_parse(path.split_once("/quotaturns/")?.1).ok()?.as_u64_pair();
    Some(Turn(turn.try_into().ok()?).latest(world).is_some_and(|latest| latest > number))
}
