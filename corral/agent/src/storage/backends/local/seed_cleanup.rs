//! Deletes the seed disks of VMs that have left this host.

use corral_model::{DesiredState, HostPlan};
use corral_planner::host::ObservedHost;

use super::disks::Disks;
use crate::error::unless_missing;

/// Makes sure that no seed disk outlives its VM's stay on this host, because it has the VM's secrets.
pub(in crate::storage) fn release_seeds(disks: &Disks, plan: &HostPlan, observed: &mut ObservedHost) {
    for (&vm, assignment) in plan.guests.iter().filter(|(vm, _)| !observed.guests.contains_key(vm)) {
        match assignment.wish {
            // A clone or a restored VM has no original root disk that would cause the deletion.
            DesiredState::Erase if disks.seed(vm).exists() => _ = observed.disks.insert(vm),
            // Each start and each arrival writes the file again.
            DesiredState::Leave => {
                if let Err(error) = unless_missing(std::fs::remove_file(disks.seed(vm))) {
                    tracing::debug!(%error, %vm, "failed to delete the seed disk of a VM that has left");
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use corral_model::{Assignment, Epoch, Resources, TemplateId, VmId};
    use corral_planner::host::Guest;

    use super::super::own_disks::LocalDisks;
    use super::*;

    #[test]
    fn seed_disk_is_deleted_only_once_its_vm_has_left_or_is_expunged() {
        let (directory, vm) = (tempfile::tempdir().unwrap(), VmId::from_bytes([1; 16]));
        let disks = Disks::open(directory.path(), crate::StorageTools::INSTALLED.disks).unwrap();
        let mut own = LocalDisks::open(disks.clone(), directory.path()).unwrap();
        let guest = Guest { epoch: Epoch(1), shutdown_elapsed_ms: None, is_stuck: false, is_arrival: false };
        for (wish, is_running, stays) in [
            (DesiredState::ShutDown, false, true),
            (DesiredState::Leave, true, true),
            (DesiredState::Leave, false, false),
            (DesiredState::Erase, false, false),
        ] {
            std::fs::write(disks.seed(vm), "").unwrap();
            let (granted, template) = (Resources::default(), TemplateId::from_bytes([0; 16]));
            let assignment = Assignment {
                epoch: Epoch(1),
                wish,
                granted,
                template,
                pool: None,
                duty: None,
                restoration: None,
            };
            let plan = HostPlan { guests: [(vm, assignment)].into(), ..HostPlan::default() };
            let mut observed = ObservedHost::default();
            observed.guests.extend(is_running.then_some((vm, guest)));
            release_seeds(&disks, &plan, &mut observed);
            observed.disks.iter().for_each(|&vm| own.erase(vm).unwrap());
            assert_eq!(disks.seed(vm).exists(), stays, "{wish:?}");
        }
    }
}
