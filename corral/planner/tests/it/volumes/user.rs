//! A simulated user of volumes, and the clouds that have them.

use corral_model::{
    CephAccess, CephKey, Facts, Notes, Pool, PoolSettings, Resource as _, StorageFacts, StorageNeeds,
    Transaction, VmCommand, VmId, VolumeCommand, VolumeId, VolumeOrigin, VolumeSpec, path,
};

use crate::cloud::Cloud;
use crate::disks::Rules;
use crate::simulation::{ACCOUNT, CEPH, ZONE};

/// The size of a new data volume.
pub(crate) const VOLUME_MIB: u64 = 500;

/// Returns the requirement for local storage.
pub(crate) fn local() -> StorageNeeds {
    StorageNeeds { is_local: true, ..StorageNeeds::default() }
}

/// Returns the requirement for a pool with a tag. The Ceph pool has the tag `ceph`, and storage hosts have `nbd`.
pub(crate) fn tagged(tag: &str) -> StorageNeeds {
    StorageNeeds { tags: [tag.into()].into(), ..StorageNeeds::default() }
}

impl Cloud {
    /// Creates a cloud with `pools` storage hosts and optionally a Ceph pool.
    pub(crate) fn with_storage(seed: u64, hosts: u8, pools: u8, has_ceph: bool) -> Self {
        let mut cloud = Self::with_pools(seed, hosts, pools, Rules::ALL);
        (0..hosts.into()).for_each(|host| cloud.set_storage_facts(host, StorageFacts::default()));
        let mut setup = Transaction::default();
        let with_tag = |tag: &str| PoolSettings { tags: tagged(tag).tags, ..PoolSettings::default() };
        for (id, pool) in cloud.world().pools.specs() {
            setup = setup.set(
                path::pool(ZONE, id),
                pool,
                &Pool { settings: with_tag("nbd"), ..pool.record.clone() },
            );
        }
        if has_ceph {
            let key = CephKey::new("key".into());
            let ceph =
                Some(CephAccess { monitors: Vec::new(), pool: "rbd".into(), user: "corral".into(), key });
            let (name, address, settings) = ("ceph".into(), String::new(), with_tag("ceph"));
            setup = setup.create(
                path::pool(ZONE, CEPH),
                &Pool { name, address, disk_mib: 0, is_pretended: false, ceph, settings },
            );
        }
        cloud.ensemble.commit(&setup).unwrap();
        cloud.take_backup();
        cloud.refresh_all_views();
        cloud
    }

    /// Sets the storage features of the host with this index.
    pub(crate) fn set_storage_facts(&mut self, number: usize, storage: StorageFacts) {
        let (&id, entry) = self.world().hosts.iter().nth(number).unwrap();
        let before = entry.facts.as_ref().unwrap();
        let facts = Facts { storage: Some(storage), ..before.record.clone() };
        self.ensemble.commit(&Transaction::default().set(path::facts(ZONE, id), before, &facts)).unwrap();
    }

    /// Chooses one of the kinds of storage that the cloud has.
    pub(crate) fn random_needs(&mut self) -> StorageNeeds {
        let tags = self.world().pools.specs().flat_map(|(_, pool)| &pool.settings.tags);
        let pooled: Vec<_> = tags.map(|tag| tagged(tag)).collect();
        self.rng.choice(pooled).filter(|_| self.rng.u8(0..4) > 0).unwrap_or_else(local)
    }

    /// Deploys a small VM that is restarted after failures.
    pub(crate) fn deploy_on(&mut self, storage: StorageNeeds) -> VmId {
        let vm = self.create_vm(|vm| (vm.storage, vm.restart, vm.size.memory_mib) = (storage, true, 100));
        self.submit(vm, &VmCommand::Deploy { start: true, host: None });
        vm
    }

    /// Stores the spec of a data volume, without a job.
    pub(crate) fn store_volume(&mut self, storage: StorageNeeds, origin: VolumeOrigin) -> VolumeId {
        let id = VolumeId::from_bytes(self.rng.u128(..).to_be_bytes());
        let spec = VolumeSpec {
            name: "data".into(),
            account: ACCOUNT,
            offering: None,
            size_mib: VOLUME_MIB,
            origin,
            storage,
            is_protected: false,
            created_ms: self.now_ms,
            notes: Notes::default(),
        };
        self.ensemble.commit(&Transaction::default().create(VolumeSpec::path(ZONE, id), &spec)).unwrap();
        id
    }

    pub(crate) fn create_volume(&mut self, storage: StorageNeeds, attach_to: Option<VmId>) -> VolumeId {
        let id = self.store_volume(storage, VolumeOrigin::Blank);
        self.submit(id, &VolumeCommand::Create { attach_to });
        id
    }

    pub(crate) fn submit_random_volume_command(&mut self) {
        let vms: Vec<_> = self.world().vms.keys().copied().collect();
        let data: Vec<_> =
            self.world().data_volumes.keys().filter_map(|&id| self.world().volume(id)).collect();
        let (Some(vm), Some(volume)) = (self.rng.choice(vms), self.rng.choice(data)) else { return };
        let grow = |size_mib| VolumeCommand::Resize { size_mib: size_mib + 100, offering: None };
        let command = match self.rng.u8(0..12) {
            0 => {
                let (needs, attach_to) = (self.random_needs(), self.rng.bool().then_some(vm));
                self.create_volume(needs, attach_to);
                return;
            }
            1 => {
                let root = self.world().volume(VolumeId::root_of(vm)).unwrap();
                self.submit(root.id, &grow(root.size_mib));
                return;
            }
            2 | 3 => grow(volume.size_mib),
            4 => VolumeCommand::Destroy { expunge: self.rng.bool() },
            5 => VolumeCommand::Recover,
            6..9 if volume.attached.is_some() => {
                self.submit(volume.id, &VolumeCommand::Detach);
                VolumeCommand::Attach { vm, device: None }
            }
            _ if volume.attached.is_some() => VolumeCommand::Detach,
            _ => VolumeCommand::Attach { vm, device: None },
        };
        self.submit(volume.id, &command);
    }
}
