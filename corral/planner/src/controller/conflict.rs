//! Finds the volumes whose records contradict the [disk replacements](corral_model::DiskReplacement) that agents keep.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{
    Agent, Disk, DiskId, DiskReplacement, DiskReplacements, ReplacementPlan, VmId, VolumeId, World,
};

use crate::health;

/// A volume whose recorded disk has been replaced according to an agent. The cluster state then comes from a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The volume.
    pub volume: VolumeId,
    /// The VM that the volume is attached to.
    pub vm: Option<VmId>,
    /// The disk that the cluster state names.
    pub old: Disk,
    /// The volume's latest known disk.
    pub new: Disk,
}

impl Conflict {
    /// Returns a clause that names both disks.
    pub(super) fn describe(&self, world: &World) -> String {
        let volume = match (world.data_volumes.spec(self.volume), self.vm.and_then(|vm| world.vms.spec(vm))) {
            (Some(spec), _) => format!("the volume {}", spec.name),
            (None, Some(vm)) => format!("the root volume of {}", vm.name),
            (None, None) => format!("the volume {}", self.volume),
        };
        let [old, new] =
            [self.old, self.new].map(|it| format!("{} on {}", it.id, health::describe(world, it.location)));
        format!(
            "the cluster state is older than {volume}: it names the disk {old}, but the disk {new} has replaced that disk"
        )
    }

    /// Returns the sentences that tell the operator how to decide.
    pub(super) fn advice(&self, world: &World) -> String {
        let id = world.volume(self.volume).map_or_default(|volume| volume.api_id);
        format!(
            "Corral keeps both disks until an administrator chooses one, and then deletes the other. For the newer disk, \
             stop the VM and run `corral volume adopt {id} {}`. For the older disk, run `corral volume adopt {id} {}`.",
            self.new.id, self.old.id
        )
    }

    /// Explains the conflict and its remedy in full sentences.
    pub(super) fn explain(&self, world: &World) -> String {
        format!("A volume has two disks, because {}. {}", self.describe(world), self.advice(world))
    }

    /// Returns the error message for a command that the conflict prevents.
    pub(super) fn refusal(&self, world: &World) -> String {
        format!("{}. {}", self.describe(world), self.advice(world).trim_end_matches('.'))
    }
}

/// Iterates over the agents that have disk replacements in their plan or report.
pub(super) fn keepers(world: &World) -> impl Iterator<Item = (Agent, &ReplacementPlan, &DiskReplacements)> {
    let hosts = world.hosts.iter().filter_map(|(&id, host)| {
        Some((
            Agent::Host(id),
            &host.plan.as_ref()?.storage.replacements,
            &host.report.as_ref()?.storage.replacements,
        ))
    });
    let pools = world.pools.iter().filter_map(|(&id, pool)| {
        Some((Agent::Pool(id), &pool.plan.as_ref()?.replacements, &pool.report.as_ref()?.replacements))
    });
    hosts.chain(pools).filter(|(_, plan, reported)| !plan.is_empty() || !reported.is_empty())
}

/// Returns the newest replacement from each old disk that an agent keeps or is about to keep.
pub(super) fn known(world: &World) -> DiskReplacements {
    let mut all = DiskReplacements::new();
    for (_, plan, reported) in keepers(world) {
        for (&old, replacement) in
            reported.iter().chain(&plan.record).filter(|(old, _)| !plan.forget.contains(old))
        {
            replacement.add_to(&mut all, old);
        }
    }
    let undone: Vec<_> =
        all.iter().filter(|(old, it)| is_undone(&all, **old, it)).map(|(&old, _)| old).collect();
    all.retain(|old, _| !undone.contains(old));
    all
}

/// Returns whether the volume has returned to the disk `old` since `replacement`. An agent can report such a replacement late.
pub(super) fn is_undone(known: &DiskReplacements, old: DiskId, replacement: &DiskReplacement) -> bool {
    known
        .get(&replacement.disk.id)
        .is_some_and(|back| back.disk.id == old && back.between > replacement.between)
}

/// Returns the volumes whose recorded disk is outdated.
///
/// A cache can show a conflict for a moment, so a decision that depends on one must check the volume's record.
pub fn conflicts(world: &World) -> BTreeMap<VolumeId, Conflict> {
    let conflict = |(old, replacement): (DiskId, DiskReplacement)| {
        let volume = world.volume(replacement.volume)?;
        let (vm, old) = (volume.attached.map(|(vm, _)| vm), volume.disk.filter(|disk| disk.id == old)?);
        Some((volume.id, Conflict { volume: volume.id, vm, old, new: replacement.disk }))
    };
    known(world).into_iter().filter_map(conflict).collect()
}
