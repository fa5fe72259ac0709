//! Finds the VMs that do not work although their state is `Running`. That state only says that the VM's host has
//! started the VM and has not reported its end.

use corral_model::{PoolProbe, TargetState, VmId, VmState, World, released_text};

use crate::controller::{host, network, volume};
use crate::health;

/// The way in which a VM in the state `Running` or `Migrating` fails its user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impairment {
    /// The VM's host is unreachable, so the VM may or may not be running.
    Unknown,
    /// The hypervisor has paused the VM.
    Paused,
    /// The VM cannot reach one of its disks.
    Stalled,
    /// The guest runs, but its network or a request to the hypervisor does not work.
    Degraded,
}

impl Impairment {
    /// Returns the name that users see.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Paused => "paused",
            Self::Stalled => "stalled",
            Self::Degraded => "degraded",
        }
    }
}

/// Returns how a running VM is impaired, with the reason in full sentences. The reason names no host, pool or
/// path, so every user may see it.
pub fn impairment(world: &World, vm: VmId) -> Option<(Impairment, &str)> {
    let allocation = world.vms.status(vm).filter(|allocation| allocation.wanted == TargetState::Running)?;
    if !matches!(VmState::of(world, vm), VmState::Running | VmState::Migrating) {
        return None;
    }
    let host = allocation.host?;
    if host::is_shut_down(world, host) {
        return Some((
            Impairment::Unknown,
            "The VM's host was shut down or is rebooting. The VM will start again.",
        ));
    }
    let Some(entry) = world.hosts.get(&host).filter(|entry| entry.alive) else {
        return Some((Impairment::Unknown, "The VM's host is unreachable."));
    };
    if volume::check_reachable(world, allocation).is_err() {
        return Some((Impairment::Stalled, "The VM's storage is unreachable."));
    }
    if allocation.pools().any(|pool| matches!(health::probe(entry, pool), Some(PoolProbe::Down(_)))) {
        return Some((Impairment::Stalled, "The VM's host cannot reach the VM's storage."));
    }
    match entry.report.as_ref()?.troubles.get(&vm) {
        Some(trouble) if released_text::is_paused(trouble) => Some((Impairment::Paused, trouble.as_str())),
        Some(_) => Some((Impairment::Degraded, "The hypervisor does not carry out a request for the VM.")),
        None => world
            .nics_of(vm)
            .any(|nic| network::obstacle_of_nic(world, nic.network, host).is_some())
            .then_some((Impairment::Degraded, "One of the VM's networks is not ready.")),
    }
}
