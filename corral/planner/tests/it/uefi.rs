//! The controller's part in keeping UEFI variables. The tests save variables as an agent would.

use corral_model::{Epoch, StorageFacts, StorageNeeds, UefiStore, VmCommand, VmId};

use crate::cloud::Cloud;
use crate::simulate;
use crate::simulation::ZONE;
use crate::volumes::random_step_with_volumes;
use crate::volumes::user::{local, tagged};

impl Cloud {
    /// Creates a cloud with all kinds of storage, in which each host's firmware has the given layout.
    fn with_firmware(seed: u64, layouts: &[&str]) -> Self {
        let mut cloud = Self::with_storage(seed, layouts.len() as u8, 1, true);
        for (host, layout) in layouts.iter().enumerate() {
            cloud.set_firmware(host, Some(layout));
        }
        cloud
    }

    fn set_firmware(&mut self, host: usize, layout: Option<&str>) {
        let uefi_layouts = layout.map(|layout| [layout.into()].into());
        self.set_storage_facts(host, StorageFacts { uefi_layouts, ..StorageFacts::default() });
    }

    fn deploy_with_uefi(&mut self, storage: StorageNeeds) -> VmId {
        let vm = self.create_vm(|vm| {
            (vm.storage, vm.uefi, vm.restart, vm.size.memory_mib) = (storage, true, true, 100);
        });
        assert_eq!(self.vm_job_error(vm, VmCommand::Deploy { start: true, host: None }), None);
        vm
    }

    fn vm_job_error(&mut self, vm: VmId, command: VmCommand) -> Option<String> {
        let job = self.submit(vm, &command);
        self.run_for(15);
        self.world().jobs[&job].outcome.clone().unwrap().failure.map(|failure| failure.text)
    }

    fn epoch_of(&self, vm: VmId) -> Epoch {
        self.world().vms.status(vm).unwrap().epoch
    }

    fn save_variables(&mut self, vm: VmId, epoch: Epoch, layout: &str) {
        let record = UefiStore { epoch, is_closed: false, layout: Some(layout.into()) };
        let save = record.replace(ZONE, vm, &self.world().uefi_stores[&vm], b"variables".into());
        self.ensemble.commit(&save).unwrap();
    }

    fn has_variables(&self, vm: VmId) -> bool {
        let path = UefiStore::image_path(ZONE, vm);
        self.ensemble.nodes().any(|(at, node)| *at == path && node.is_some_and(|(data, _)| !data.is_empty()))
    }
}

#[test]
fn store_is_created_only_for_a_vm_with_uefi_and_admits_its_instance() {
    let mut cloud = Cloud::with_firmware(0, &["a", "a"]);
    let vm = cloud.deploy_with_uefi(tagged("nbd"));
    cloud.deploy_on(local());
    cloud.settle();
    assert_eq!(Vec::from_iter(cloud.world().uefi_stores.keys()), [&vm]);
    let (store, epoch) = (&cloud.world().uefi_stores[&vm], cloud.epoch_of(vm));
    assert!(store.admits(epoch));
}

#[test]
fn vm_with_saved_variables_runs_only_on_hosts_whose_firmware_can_use_them() {
    let mut cloud = Cloud::with_firmware(0, &["a", "b", "c"]);
    let vm = cloud.deploy_with_uefi(tagged("ceph"));
    let home = cloud.hosts_of(vm)[0];
    let (layout, old, twin) = (["a", "b", "c"][home], (home + 1) % 3, (home + 2) % 3);
    cloud.save_variables(vm, cloud.epoch_of(vm), layout);
    cloud.set_firmware(old, None);
    let error = cloud.vm_job_error(vm, VmCommand::Migrate { host: None }).unwrap();
    assert!(error.contains("2 hosts lack the firmware that the VM's UEFI variables need"), "{error}");

    cloud.set_firmware(twin, Some(layout));
    cloud.partition_host(home);
    cloud.run_for(15);
    assert!(cloud.hosts_of(vm).contains(&twin) && cloud.has_variables(vm), "{}", cloud.describe(vm));
}

#[test]
fn reinstalling_resets_the_variables_and_expunging_deletes_them() {
    for storage in [local(), tagged("nbd"), tagged("ceph")] {
        let mut cloud = Cloud::with_firmware(0, &["a", "a"]);
        let vm = cloud.deploy_with_uefi(storage);
        // The epoch is one that the controller does not know, as after the restore of a backup.
        cloud.save_variables(vm, Epoch(9), "a");
        assert_eq!(cloud.vm_job_error(vm, VmCommand::Reboot { forced: true }), None);
        let before = cloud.epoch_of(vm);
        assert!(cloud.has_variables(vm) && before > Epoch(9));

        assert_eq!(cloud.vm_job_error(vm, cloud.restore(vm, 1200)), None);
        let store = &cloud.world().uefi_stores[&vm];
        assert!(!cloud.has_variables(vm) && store.layout.is_none());
        assert!(!store.admits(before) && store.admits(cloud.epoch_of(vm)));

        cloud.save_variables(vm, cloud.epoch_of(vm), "a");
        assert_eq!(cloud.vm_job_error(vm, VmCommand::Destroy { expunge: false }), None);
        assert!(cloud.has_variables(vm));
        assert_eq!(cloud.vm_job_error(vm, VmCommand::Expunge), None);
        assert!(!cloud.ensemble.paths().any(|path| path.contains("/uefi/")));
    }
}

#[test]
fn each_vm_with_uefi_ends_up_with_one_store_under_all_faults() {
    for seed in 0..zabra_testkit::rounds(4) as u64 {
        let mut cloud = Cloud::with_firmware(seed, &["a", "a"]);
        for storage in [local(), tagged("nbd"), tagged("ceph")] {
            let vm = cloud.deploy_with_uefi(storage);
            cloud.save_variables(vm, cloud.epoch_of(vm), "a");
        }
        cloud.restores_backups = false;
        cloud.refresh_all_views();
        simulate(&mut cloud, seed, |cloud| {
            random_step_with_volumes(cloud);
            let world = cloud.world();
            for (vm, _) in world.vms.specs().filter(|(_, spec)| spec.uefi) {
                let (store, allocation) = (&world.uefi_stores[&vm], world.vms.status(vm).unwrap());
                assert_eq!(store.layout.is_some(), cloud.has_variables(vm));
                assert!(
                    allocation.wanted != corral_model::TargetState::Running || store.admits(allocation.epoch)
                );
            }
        });
        let with_uefi = cloud.world().vms.specs().filter(|(_, spec)| spec.uefi).count();
        assert_eq!(cloud.ensemble.paths().filter(|path| path.contains("/uefi/")).count(), 2 * with_uefi);
    }
}
