//! The capacity ledger, which tracks reserved capacity while the controller plans a set of changes.
//!
//! Capacity is reserved by writing it into the desired state of a host or storage pool. The ledger holds
//! these records as they will be after the changes planned so far, so two planners cannot hand out the same
//! memory or disk space.

use alloc::collections::BTreeMap;

use corral_model::{
    DiskId, Facts, HostId, HostPlan, Placement, PoolId, PoolPlan, Resources, Versioned, VolumeLocation,
    VolumePlan, World,
};

/// The memory that a host keeps for itself, in MiB.
pub(crate) const MEMORY_RESERVE_MIB: u64 = 256;

/// Returns the capacity that a host can give to VMs, including overcommitment.
pub fn capacity(facts: &Facts, placement: Placement) -> Resources {
    let percent = |whole: u64, percent: u32| whole.saturating_mul(u64::from(percent)) / 100;
    Resources {
        mhz: percent(u64::from(facts.cpus) * u64::from(facts.mhz), placement.cpu_percent),
        memory_mib: percent(facts.memory_mib.saturating_sub(MEMORY_RESERVE_MIB), placement.memory_percent),
        disk_mib: facts.disk_mib,
    }
}

/// The reservations on all hosts and pools of a zone.
pub(crate) struct Ledger<'a> {
    world: &'a World,
    pub(crate) hosts: BTreeMap<HostId, PlannedHost>,
    pub(crate) pools: BTreeMap<PoolId, PlannedPool>,
}

impl<'a> Ledger<'a> {
    pub(crate) fn new(world: &'a World) -> Self {
        let hosts =
            world.hosts.iter().filter_map(|(&id, host)| Some((id, PlannedHost::new(host.plan.clone()?))));
        let pools =
            world.pools.iter().filter_map(|(&id, pool)| Some((id, PlannedPool::new(pool.plan.clone()?))));
        Self { world, hosts: hosts.collect(), pools: pools.collect() }
    }

    pub(crate) fn host_plan(&self, host: HostId) -> Option<&HostPlan> {
        self.hosts.get(&host).map(|planned| &planned.plan.record)
    }

    pub(crate) fn volume_plan(&self, pool: PoolId, volume: DiskId) -> Option<VolumePlan> {
        self.pools.get(&pool)?.plan.volumes.get(&volume).copied()
    }

    /// Returns the unreserved disk space of a host or pool in MiB, if its records are known.
    pub(crate) fn free_disk_mib(&self, location: VolumeLocation) -> Option<u64> {
        let (total, granted) = match location {
            VolumeLocation::Pool(pool) => {
                (self.world.pools.spec(pool)?.disk_mib, self.pools.get(&pool)?.granted_mib)
            }
            VolumeLocation::Host(host) => (
                self.world.hosts.get(&host)?.facts.as_ref()?.disk_mib,
                self.hosts.get(&host)?.granted.disk_mib,
            ),
        };
        Some(total.saturating_sub(granted))
    }
}

/// A host's desired state, including the changes that are planned but not yet committed.
#[derive(Clone, Debug)]
pub(crate) struct PlannedHost {
    pub(crate) plan: Versioned<HostPlan>,
    /// The total resources allocated to the VMs in `plan`. The total is cached because each VM placement
    /// needs it for every host.
    granted: Resources,
}

impl PlannedHost {
    pub(crate) fn new(plan: Versioned<HostPlan>) -> Self {
        let granted = plan.granted();
        Self { plan, granted }
    }

    pub(crate) const fn granted(&self) -> Resources {
        self.granted
    }

    /// Applies `change` to the host's desired state, and returns whether that modified it.
    pub(crate) fn change(&mut self, change: impl FnOnce(&mut HostPlan)) -> bool {
        let before = self.plan.record.clone();
        change(&mut self.plan.record);
        self.granted = self.plan.granted();
        self.plan.record != before
    }

    /// Returns the host's load after adding the resources in `more`. The load is the allocated fraction of
    /// CPU or memory, whichever is higher, in thousandths.
    pub(crate) fn load(&self, more: Resources, facts: &Facts, placement: Placement) -> u64 {
        let (granted, total) = (self.granted + more, capacity(facts, placement));
        (granted.mhz * 1000 / total.mhz.max(1)).max(granted.memory_mib * 1000 / total.memory_mib.max(1))
    }
}

/// A storage pool's desired state, including the changes that are planned but not yet committed.
#[derive(Clone, Debug)]
pub(crate) struct PlannedPool {
    pub(crate) plan: Versioned<PoolPlan>,
    /// The sum of the virtual sizes of the volumes in `plan`.
    granted_mib: u64,
}

impl PlannedPool {
    pub(crate) fn new(plan: Versioned<PoolPlan>) -> Self {
        Self { granted_mib: plan.granted_mib(), plan }
    }

    pub(crate) const fn granted_mib(&self) -> u64 {
        self.granted_mib
    }

    /// Sets a volume's desired state in this pool, or removes the volume if `volume` is `None`. Returns
    /// whether that modified the pool's desired state.
    pub(crate) fn set(&mut self, id: DiskId, volume: Option<VolumePlan>) -> bool {
        let before = match volume {
            Some(volume) => self.plan.record.volumes.insert(id, volume),
            None => self.plan.record.volumes.remove(&id),
        };
        let size = |volume: Option<VolumePlan>| volume.map_or(0, |volume| volume.disk_mib);
        self.granted_mib = self.granted_mib + size(volume) - size(before);
        before != volume
    }
}
