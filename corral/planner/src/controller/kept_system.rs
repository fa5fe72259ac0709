//! The settings of a VM that are kept with its replaced root disk.

use corral_model::{KeptLogin, KeptSystem, VmId, World};

use super::vm_snapshot_tree::VmSnapshotTree;

/// Returns a VM's settings before this round's changes, or `None` if `id` is not a VM's.
pub(super) fn system_of(world: &World, id: VmId) -> Option<KeptSystem> {
    let (vm, allocation) = (world.vms.spec(id)?, world.vms.status(id)?);
    let serials = allocation.all_disks(id, vm).into_iter().map(|it| (it.volume, vm.disk_serial(it.volume)));
    Some(KeptSystem {
        template: vm.template,
        devices: vm.devices,
        hardware_profile: Some(vm.hardware_profile),
        serials: serials.collect(),
        vm_snapshot_ms: VmSnapshotTree::new(world, id).base_ms(id),
        // API servers of 0.1.5 do not count their resets.
        login: world.is_upgrade_complete().then(|| KeptLogin {
            password: vm.seed.password.clone(),
            resets: vm.seed.password_resets,
            copied_from: vm.seed.copied_from.clone(),
        }),
    })
}
