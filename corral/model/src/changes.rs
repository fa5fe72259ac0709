//! Finds the VMs that changes to the cluster state concern, so that the controller need not revisit the others.
//!
//! A change concerns everything unless this module knows better. That includes each new table and each new field.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::event_log::LogEntry;
use crate::host::{Host, HostPlan, HostReport};
use crate::id::{DiskId, HostId, JobId, NetworkId, PoolId, VmId, VolumeId};
use crate::job::{Job, Receipt};
use crate::lookup::Lookup;
use crate::network::Lease;
use crate::network_records::{EndpointOwner, NetworkSpec, Page};
use crate::pool::{Pool, PoolPlan, PoolReport};
use crate::quota::QuotaTurn;
use crate::record::Versioned;
use crate::resource::SplitPath;
use crate::snapshot::{Snapshot, VmSnapshot};
use crate::vm::Vm;
use crate::volume::VolumeSpec;
use crate::world::World;

/// The extent of a series of changes to a [`World`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Changes {
    /// Anything may have changed.
    #[default]
    Any,
    /// Only these VMs have changed: their own records, their volumes, or their entries in plans, reports and pages. Besides,
    /// the jobs of any VM or volume may have changed, and so may storage tasks, detached volumes, snapshots, receipts, events
    /// and the markers of quotas.
    Vms(BTreeSet<VmId>),
}

impl Changes {
    /// Returns the changes so far, and starts a new series.
    #[must_use]
    pub fn take(&mut self) -> Self {
        core::mem::replace(self, Self::Vms(BTreeSet::new()))
    }

    /// Calls `apply`, which must change only the znode at `path`, and adds that change.
    pub fn track<T>(&mut self, world: &mut World, path: &str, apply: impl FnOnce(&mut World) -> T) -> T {
        let Self::Vms(vms) = self else { return apply(world) };
        let before = Before::of(world, path);
        let result = apply(world);
        if before.and_then(|before| before.compare(world, vms)).is_none() {
            *self = Self::Any;
        }
        result
    }
}

/// The part of a znode's earlier content that shows whom its change concerns.
enum Before {
    Irrelevant,
    Job(JobId),
    Vm { id: VmId, addresses: Vec<(NetworkId, Lease)>, system_user: Option<u32> },
    Volume { id: VolumeId, vm: Option<VmId> },
    HostPlan(HostId, Box<HostPlan>),
    HostReport(HostId, Box<HostReport>),
    PoolPlan(PoolId, PoolPlan),
    PoolReport(PoolId, Box<PoolReport>),
    Page(NetworkId, u32, Arc<Versioned<Page>>),
}

impl Before {
    /// Returns `None` if any change of the znode concerns everything.
    fn of(world: &World, path: &str) -> Option<Self> {
        if world.version(path).is_none() {
            return Some(Self::Irrelevant);
        }
        let path = SplitPath::new(path)?;
        if let Some((id, _)) = path.locate::<Vm>() {
            let (addresses, system_user) = (addresses(world, id).collect(), system_user(world, id));
            return Some(Self::Vm { id, addresses, system_user });
        }
        if let Some((id, _)) = path.locate::<Job>() {
            return is_confined_job(world, id).then_some(Self::Job(id));
        }
        if let Some((id, _)) = path.locate::<VolumeSpec>() {
            return Some(Self::Volume { id, vm: attached_vm(world, id) });
        }
        match (path.locate::<Host>(), path.locate::<Pool>(), path.locate::<NetworkSpec>()) {
            (Some((id, Some("plan"))), ..) => {
                Some(Self::HostPlan(id, world.hosts.get(&id)?.plan.as_ref()?.record.clone().into()))
            }
            (Some((id, Some("report"))), ..) => {
                Some(Self::HostReport(id, world.hosts.status(id)?.record.clone().into()))
            }
            (_, Some((id, Some("plan"))), _) => {
                Some(Self::PoolPlan(id, world.pools.get(&id)?.plan.as_ref()?.record.clone()))
            }
            (_, Some((id, Some("report"))), _) => {
                Some(Self::PoolReport(id, world.pools.status(id)?.record.clone().into()))
            }
            (.., Some((id, Some(child)))) => match child.split_once('.')? {
                ("page", number) => {
                    let number = number.parse().ok()?;
                    Some(Self::Page(id, number, world.nets.get(&id)?.pages.get(&number)?.clone()))
                }
                ("changes", _) => Some(Self::Irrelevant),
                _ => None,
            },
            _ => (path.locate::<Snapshot>().is_some()
                || path.locate::<VmSnapshot>().is_some()
                || path.locate::<LogEntry>().is_some()
                || path.locate::<Receipt>().is_some()
                || path.locate::<QuotaTurn>().is_some())
            .then_some(Self::Irrelevant),
        }
    }

    /// Adds the VMs whose entries differ in `world`. Returns `None` if anything else differs.
    ///
    /// A plan or report is compared by copying the entries of VMs into the earlier record, which must then equal the new one.
    fn compare(self, world: &World, vms: &mut BTreeSet<VmId>) -> Option<()> {
        let is_confined = match self {
            Self::Irrelevant => true,
            Self::Job(id) => is_confined_job(world, id),
            // The address that a VM gives up may stay in its page, and its new user id may be that of another VM.
            Self::Vm { id, addresses: earlier, system_user: user } => {
                vms.insert(id);
                earlier.into_iter().all(|it| has_address(world, id, it)) && user == system_user(world, id)
            }
            Self::Volume { id, vm } => {
                vms.extend(vm.into_iter().chain(attached_vm(world, id)));
                true
            }
            Self::HostPlan(id, mut old) => {
                let new = &world.hosts.get(&id)?.plan.as_ref()?.record;
                vms.extend(copy_entries(&mut old.guests, &new.guests));
                vms.extend(copy_entries(&mut old.network.nics, &new.network.nics));
                vms.extend(copy_entries(&mut old.storage.disks, &new.storage.disks));
                vms.extend(old.storage.new_roots.symmetric_difference(&new.storage.new_roots));
                old.storage.new_roots.clone_from(&new.storage.new_roots);
                old.storage.tasks.clone_from(&new.storage.tasks);
                // Only the host's agent reads this list.
                old.network.networks.clone_from(&new.network.networks);
                *old == *new
            }
            Self::HostReport(id, mut old) => {
                let new = &world.hosts.status(id)?.record;
                vms.extend(copy_entries(&mut old.guests, &new.guests));
                vms.extend(copy_entries(&mut old.departures, &new.departures));
                vms.extend(copy_entries(&mut old.hardware, &new.hardware));
                vms.extend(copy_entries(&mut old.timed_out, &new.timed_out));
                vms.extend(copy_entries(&mut old.storage.disks, &new.storage.disks));
                let users = copy_entries(&mut old.system_users, &new.system_users);
                vms.extend(&users);
                // Only jobs and the network planner read these lists, and every round runs them.
                old.storage.tasks.clone_from(&new.storage.tasks);
                old.network.nics.clone_from(&new.network.nics);
                old.network.networks.clone_from(&new.network.networks);
                let is_recorded =
                    |vm| new.system_users.get(vm).is_none_or(|&it| Some(it) == system_user(world, *vm));
                *old == *new && users.iter().all(is_recorded)
            }
            Self::PoolPlan(id, mut old) => {
                let new = &world.pools.get(&id)?.plan.as_ref()?.record;
                vms.extend(owners(world, copy_entries(&mut old.volumes, &new.volumes)));
                old.tasks.clone_from(&new.tasks);
                old == *new
            }
            Self::PoolReport(id, mut old) => {
                let new = &world.pools.status(id)?.record;
                vms.extend(owners(world, copy_entries(&mut old.volumes, &new.volumes)));
                old.tasks.clone_from(&new.tasks);
                *old == *new
            }
            Self::Page(network, number, old) => {
                let (old, new) = (&old.endpoints, &world.nets.get(&network)?.pages.get(&number)?.endpoints);
                let entries = old.iter().chain(new.iter());
                for (&lease, endpoint) in entries.filter(|(lease, _)| old.get(lease) != new.get(lease)) {
                    let EndpointOwner::Vm(vm) = endpoint.owner else { return None };
                    has_address(world, vm, (network, lease)).then(|| vms.insert(vm))?;
                }
                true
            }
        };
        is_confined.then_some(())
    }
}

/// Makes `old` equal to `new`, and returns the keys whose entries differed.
fn copy_entries<K: Ord + Copy, V: Clone + PartialEq>(
    old: &mut BTreeMap<K, V>,
    new: &BTreeMap<K, V>,
) -> Vec<K> {
    let (mut differing, mut rest) = (Vec::new(), new.iter().peekable());
    for (key, value) in &*old {
        while let Some((added, _)) = rest.next_if(|(other, _)| *other < key) {
            differing.push(*added);
        }
        if rest.next_if(|(other, _)| *other == key).is_none_or(|(_, other)| other != value) {
            differing.push(*key);
        }
    }
    differing.extend(rest.map(|(added, _)| *added));
    for key in &differing {
        match new.get(key) {
            Some(value) => old.insert(*key, value.clone()),
            None => old.remove(key),
        };
    }
    differing
}

/// Iterates over the VMs that have any of `disks`, and over some ids that belong to no VM.
fn owners(world: &World, disks: Vec<DiskId>) -> impl Iterator<Item = VmId> {
    disks
        .into_iter()
        .flat_map(|disk| world.vms.find(Lookup::Disk(disk)).map(|(vm, _)| vm).chain([disk.vm_if_root()]))
}

/// Returns whether a job is absent, or is about a VM or a volume.
fn is_confined_job(world: &World, id: JobId) -> bool {
    world
        .jobs
        .get(&id)
        .is_none_or(|it| it.target.id::<VmId>().is_some() || it.target.id::<VolumeId>().is_some())
}

fn attached_vm(world: &World, volume: VolumeId) -> Option<VmId> {
    Some(world.data_volumes.status(volume)?.attachment.as_ref()?.vm)
}

fn system_user(world: &World, vm: VmId) -> Option<u32> {
    world.vms.status(vm)?.system_user
}

fn addresses(world: &World, vm: VmId) -> impl Iterator<Item = (NetworkId, Lease)> {
    let of_nics = world.nics_of(vm).map(|nic| (nic.network, nic.lease));
    of_nics.chain(world.secondary_addresses_of(vm).map(|it| (it.network, it.lease)))
}

fn has_address(world: &World, vm: VmId, address: (NetworkId, Lease)) -> bool {
    addresses(world, vm).any(|own| own == address)
}
