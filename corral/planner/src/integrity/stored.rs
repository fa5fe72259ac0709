//! Finds the violations that are already stored. Releases up to 0.1.5 could write them under concurrent requests.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use corral_model::World;

use super::declarations::read;
use super::key::Key;
use super::query::{Fact, Query, Wanted};
use super::{Violation, find};

/// Release 0.1.5 did not record that an administrator had allowed a network to share a VLAN. It refused that otherwise,
/// unless both networks were created at once, so only networks whose ages differ by less than this count as a violation.
const AT_ONCE_MS: u64 = 10_000;

/// Returns the duplicates and the dangling references in `world`. A cache can show some for a moment, because it reads the
/// znodes of a transaction one by one.
pub fn violations(world: &World) -> Vec<Violation<'_>> {
    let (mut found, mut by_turn) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    read(world, world, Query::new(Wanted::Keys), &mut |record, fact| {
        if let Fact::Holds(key) = fact {
            // Only equal names collide, so sorting by them avoids comparing all pairs of a turn.
            let name = if let Key::Name { name, .. } = key { Some(name.to_lowercase()) } else { None };
            by_turn.entry((key.turn(record.id.kind).0, name)).or_default().push((record, key));
        }
    });
    for holders in by_turn.values() {
        // Subnets are numerous, and collide only with public ranges.
        for &(record, key) in
            holders.iter().filter(|(_, key)| !matches!(key, Key::Subnet(_) | Key::Compared(_)))
        {
            let earlier =
                holders.iter().filter(|(it, key)| it.id < record.id || matches!(key, Key::Subnet(_)));
            let mut rivals =
                earlier.filter(|(_, theirs)| key.collides_with(theirs) && !is_allowed(key, *theirs));
            found.extend(rivals.next().map(|&(other, theirs)| Violation::Duplicate {
                record,
                key,
                other,
                theirs,
            }));
        }
    }
    let mut exists = BTreeMap::new();
    read(world, world, Query::new(Wanted::Dependencies(None)), &mut |record, fact| {
        if let Fact::Refers(target, _) = fact
            && !*exists.entry(target).or_insert_with(|| find(world, target).is_some())
        {
            found.push(Violation::Dangling { record, target });
        }
    });
    found
}

const fn is_allowed(one: Key<'_>, other: Key<'_>) -> bool {
    match (one, other) {
        (
            Key::Vlan { is_shared, created_ms, .. },
            Key::Vlan { is_shared: also, created_ms: other_ms, .. },
        ) => is_shared || also || created_ms.abs_diff(other_ms) >= AT_ONCE_MS,
        _ => false,
    }
}
