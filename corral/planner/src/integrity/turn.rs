//! Turns, which make a transaction fail if the cache on which it was planned lacked a change that matters to it.
//!
//! A turn is a sequence of numbered markers, of which only the latest exists. Taking the turn replaces that marker, as the
//! transaction's last writes. A cache reads new znodes in the order of their creation, so one that holds a marker also
//! holds the changes that came before it.
//!
//! Changes that do not conflict with each other, such as deployments from one template, *share* a turn: the first
//! creates a marker with an odd number, and the others only check that it exists. Such a marker says nothing about those
//! others. An exclusive change must therefore first *close* the turn, in a transaction of its own, and then be planned again.
//! The number of the marker shows that the turn was closed, so that the other changes on all servers let that change go first.

use alloc::collections::BTreeMap;
use alloc::string::String;

use corral_model::{QuotaTurn, QuotaTurnId, Resource as _, Transaction, World, Write, ZoneId};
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

/// The remainders modulo 4 of the even markers: after an exclusive change, and after the closing that precedes one.
const TAKEN: u64 = 0;
const CLOSED: u64 = 2;

/// Returns the first number after `number` that has this remainder modulo 4.
const fn next_with(remainder: u64, number: u64) -> u64 {
    number + 4 - (number + 4 - remainder) % 4
}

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
            let next = |even| if mode == Mode::Shared { even + 1 } else { next_with(TAKEN, even) };
            match turn.latest(world) {
                None => taken = create(create(taken, ORIGIN), next(ORIGIN)),
                Some(even) if even % 2 == 0 => taken = create(taken.delete(path(even)), next(even)),
                Some(odd) if mode == Mode::Shared => taken = taken.check_exists(path(odd)),
                Some(odd) => closed = create(closed.delete(path(odd)), next_with(CLOSED, odd)),
            }
        }
        if closed.writes.is_empty() { Ok(taken) } else { Err(closed) }
    }
}

fn parse_marker(path: &str) -> Option<(Turn, u64)> {
    let (turn, number) = Uuid::try_parse(path.split_once("/quotaturns/")?.1).ok()?.as_u64_pair();
    Some((Turn(turn.try_into().ok()?), number))
}

/// Returns the markers of closed turns that a transaction creates or replaces. Before a change replaces one that it has
/// not created, it should wait briefly. Otherwise a steady stream of shared uses reopens the turn after every closing.
pub fn closed_markers(transaction: &Transaction) -> impl Iterator<Item = &str> {
    let is_closed = |path: &&str| parse_marker(path).is_some_and(|(_, number)| number % 4 == CLOSED);
    transaction.writes.iter().map(Write::path).filter(is_closed)
}

/// Returns whether the cache holds a later marker than the one at `path`, or `None` if that is not the marker of a turn.
pub fn has_passed(world: &World, path: &str) -> Option<bool> {
    let (turn, number) = parse_marker(path)?;
    Some(turn.latest(world).is_some_and(|latest| latest > number))
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn change_meets_a_closed_marker_only_directly_after_a_closing() {
        for exclusive_steps in 0..256_u32 {
            let (mut world, mut closed) = (World::default(), Vec::<String>::new());
            for step in 0..8 {
                let mut turns = Turns::default();
                turns.need(
                    Turn(1),
                    if exclusive_steps >> step & 1 == 1 { Mode::Exclusive } else { Mode::Shared },
                );
                let result = turns.take(&world, Uuid::nil().into());
                let (Ok(transaction) | Err(transaction)) = &result;
                let markers: Vec<_> = closed_markers(transaction).map(String::from).collect();
                if result.is_ok() {
                    assert_eq!(markers, core::mem::take(&mut closed));
                } else {
                    assert_eq!(markers.len(), 1);
                    closed = markers;
                }
                for write in &transaction.writes {
                    match write {
                        Write::Create { path, data } => {
                            assert_eq!(has_passed(&world, path), Some(false));
                            world.apply_znode(path, Some((data, 0))).unwrap();
                        }
                        Write::Delete { path, .. } => {
                            world.apply_znode(path, None).unwrap();
                        }
                        _ => {}
                    }
                }
            }
        }
    }
}
