//! The quota on the size of an account's records. The limits on numbers of resources, tags and characters multiply, so
//! they do not bound that size to a useful value.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use corral_model::{
    AccountId, NetworkId, Notes, Resource, RuleId, Table, Transaction, Versioned, VolumeId, World, Write,
};

use super::kinds::ResourceType::ClusterState;
use super::{Holder, domain_and_ancestors, limiting};

/// How many bytes a change may add to a resource without needing room. Deleting a resource, or lifting its protection,
/// sets flags and adds to its history. The number of such resources and the lengths of their fields bound the total.
const INCIDENTAL_MAX: u64 = 2048;

/// The owner and size of one record.
#[derive(Clone, Copy)]
struct Size {
    owner: AccountId,
    bytes: u64,
    tags: usize,
}

impl Size {
    fn of<T>(record: &Versioned<T>, owner: AccountId, notes: Option<&Notes>) -> Self {
        let all_notes = notes.into_iter().chain(notes.and_then(|it| it.root_volume.as_deref()));
        Self { owner, bytes: record.stored_len(), tags: all_notes.map(|it| it.tags.len()).sum() }
    }
}

/// Calls `visit` for each record in `records` that counts, with its size, the size of the same record in `known`, and
/// the growth that is incidental for its kind. Owners are looked up in `world`.
fn for_each_record(
    world: &World,
    records: &World,
    known: &World,
    visit: &mut dyn FnMut(Size, Option<Size>, u64),
) {
    fn specs<R: Resource>(
        (records, known): (&Table<R>, &Table<R>),
        visit: &mut dyn FnMut(Size, Option<Size>, u64),
        size: impl Fn(R::Id, &Versioned<R::Spec>) -> Option<Size>,
    ) {
        for (id, spec) in records.specs() {
            if let Some(new) = size(id, spec) {
                visit(new, known.spec(id).and_then(|old| size(id, old)), INCIDENTAL_MAX);
            }
        }
    }
    macro_rules! tagged {
        ($($table:ident),+) => {$(
            specs((&records.$table, &known.$table), visit, |_, it| Some(Size::of(it, it.account, Some(&it.notes))));
        )+};
    }
    macro_rules! untagged {
        ($($table:ident),+) => {$(
            specs((&records.$table, &known.$table), visit, |_, it| Some(Size::of(it, it.account, None)));
        )+};
    }
    tagged!(vms, data_volumes, snapshots, vm_snapshots, backups, templates, public_addresses);
    untagged!(key_pairs, groups, certificates, users);
    let owner_of = |volume: VolumeId| Some(world.volume(volume)?.account);
    specs((&records.snapshot_policies, &known.snapshot_policies), visit, |_, it| {
        Some(Size::of(it, owner_of(it.volume)?, Some(&it.notes)))
    });
    specs((&records.backup_schedules, &known.backup_schedules), visit, |_, it| {
        Some(Size::of(it, owner_of(VolumeId::root_of(it.vm))?, None))
    });
    specs((&records.accounts, &known.accounts), visit, |id, it| {
        Some(Size::of(it, id, Some(&it.project.as_ref()?.notes)))
    });
    specs((&records.nets, &known.nets), visit, |_, it| Some(Size::of(it, it.account?, Some(&it.notes))));
    // Rules are so many that no growth of theirs is incidental.
    for (network, entry) in &records.nets {
        let old = known.nets.get(network);
        for (id, rule) in &entry.rules {
            let before = old.and_then(|old| old.rules.get(id)).map(|it| Size::of(it, it.account, None));
            visit(Size::of(rule, rule.account, None), before, 0);
        }
        for (id, group) in &entry.groups {
            let before = old.and_then(|old| old.groups.get(id)).map(|it| Size::of(it, it.account, None));
            visit(Size::of(group, group.account, None), before, 0);
        }
    }
}

/// Returns the bytes that each account stores.
pub(super) fn sizes(world: &World) -> BTreeMap<AccountId, u64> {
    let mut sizes = BTreeMap::new();
    for_each_record(world, world, &World::default(), &mut |size, _, _| {
        *sizes.entry(size.owner).or_default() += size.bytes;
    });
    sizes
}

/// Returns the bytes that `transaction` adds to each account whose records grow. The time needed does not depend on the
/// size of the cloud.
fn growth(world: &World, written: &World, transaction: &Transaction) -> BTreeMap<AccountId, u64> {
    let (mut added, mut freed) = (BTreeMap::<AccountId, u64>::new(), BTreeMap::<AccountId, u64>::new());
    for_each_record(world, written, world, &mut |new, old, incidental| {
        let old = old.filter(|old| old.owner == new.owner);
        if !old.is_some_and(|old| {
            new.tags <= old.tags && (old.bytes..=old.bytes + incidental).contains(&new.bytes)
        }) {
            *added.entry(new.owner).or_default() += new.bytes;
            *freed.entry(new.owner).or_default() += old.map_or(0, |old| old.bytes);
        }
    });
    // Some updates replace one rule with another.
    let deleted_rule = |write: &Write| {
        let Write::Delete { path, .. } = write else { return None };
        let (parent, rule) = path.rsplit_once("/rule.")?;
        let network: NetworkId = parent.rsplit_once('/')?.1.parse().ok()?;
        world.nets.get(&network)?.rules.get(&rule.parse::<RuleId>().ok()?)
    };
    for rule in transaction.writes.iter().filter_map(deleted_rule) {
        *freed.entry(rule.account).or_default() += rule.stored_len();
    }
    added.retain(|owner, bytes| {
        *bytes = bytes.saturating_sub(freed.get(owner).copied().unwrap_or(0));
        *bytes > 0
    });
    added
}

/// Checks that the owners of the records that `transaction` adds or enlarges have room for them. `written` holds those
/// records.
///
/// The check claims no quota, because that would make nearly all changes of an account conflict. Concurrent changes can
/// therefore exceed the limit, each by the size of one transaction.
///
/// # Errors
/// A limit would be exceeded. The text says which.
pub fn admit_growth(world: &World, written: &World, transaction: &Transaction) -> Result<(), String> {
    let (growth, mut stored) = (growth(world, written, transaction), None);
    for holder in growth.keys().flat_map(|&account| limiting(world, account, &[ClusterState])) {
        let holds = |id: AccountId| match holder {
            Holder::Account(account) => id == account,
            Holder::Domain(domain) => world
                .accounts
                .get(&id)
                .is_some_and(|it| domain_and_ancestors(world, it.domain).any(|above| above == domain)),
        };
        let sum = |sizes: &BTreeMap<AccountId, u64>| -> u64 {
            sizes.iter().filter(|(id, _)| holds(**id)).map(|(_, bytes)| bytes).sum()
        };
        let limit =
            holder.limit(world, ClusterState).unwrap_or(u64::MAX).saturating_mul(ClusterState.scale());
        let (used, needed) = (sum(stored.get_or_insert_with(|| sizes(world))), sum(&growth));
        if used + needed > limit {
            return Err(format!(
                "{} would exceed its quota of cluster state, which stores the descriptions of its resources: the limit \
                 is {}, the usage is {}, and this needs {} more; delete tags, rules or other resources, or ask an \
                 administrator to raise the quota",
                holder.describe(world),
                ClusterState.show(limit),
                ClusterState.show(used),
                ClusterState.show(needed),
            ));
        }
    }
    Ok(())
}
