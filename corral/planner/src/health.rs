//! Whether storage can be reached, according to the sessions of storage hosts and the probes of Ceph pools.

use alloc::format;
use alloc::string::{String, ToString as _};
use core::time::Duration;

use corral_model::settings::{FAILOVER_SHUTDOWN_DELAY, RESTORE_AWAIT_HOSTS, VM_SHUTDOWN_TIMEOUT};
use corral_model::{Agent, Facts, HostEntry, HostId, PoolId, PoolProbe, Scope, VolumeLocation, World};

/// The health of a storage pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PoolState {
    /// The storage host is connected, or at least one host can write to the Ceph pool.
    Up,
    /// No host has reported on the Ceph pool yet.
    Unprobed,
    /// The pool is unusable for the given reason.
    Down(String),
}

/// Returns whether an agent is awaited because it has not reported since a restore of the cluster state.
pub(crate) fn is_unreported(world: &World, agent: Agent) -> bool {
    let is_absent = || match agent {
        Agent::Host(id) => world.hosts.get(&id).is_some_and(|it| !it.alive || it.is_quiet()),
        Agent::Pool(id) => world.pools.get(&id).is_some_and(|it| !it.alive || it.is_quiet()),
    };
    world.timelines.values().any(|it| it.unreported.contains(&agent))
        && is_absent()
        && world.setting(&RESTORE_AWAIT_HOSTS, Scope::Cloud)
}

/// Returns the health of a storage pool.
pub fn pool_state(world: &World, pool: PoolId) -> PoolState {
    if !world.is_ceph(pool) {
        let is_alive = world.pools.get(&pool).is_some_and(|entry| entry.alive);
        return match (is_alive, is_unmounted(world, VolumeLocation::Pool(pool))) {
            (false, _) => PoolState::Down("its agent is not connected".into()),
            (true, true) => PoolState::Down("its file system is not mounted".into()),
            (true, false) => PoolState::Up,
        };
    }
    let mut problem = None;
    for probe in probes(world, pool) {
        match probe {
            PoolProbe::Up { .. } => return PoolState::Up,
            PoolProbe::Down(reason) => problem = problem.or(Some(reason)),
        }
    }
    if let Some(reason) = problem {
        return PoolState::Down(reason.clone());
    }
    if world.hosts.values().any(can_use_ceph) {
        return PoolState::Unprobed;
    }
    let mut connected = world.hosts.values().filter(|host| host.alive);
    let example =
        connected.find_map(|host| Some((&host.host.as_ref()?.name, ceph_problem(host.facts.as_ref()?)?)));
    PoolState::Down(match example {
        Some((name, problem)) => format!("no host can use Ceph; host {name}: {problem}"),
        None => "no host is connected".into(),
    })
}

/// Returns whether a host or storage host reports that the file system of its disks is not mounted.
pub(crate) fn is_unmounted(world: &World, location: VolumeLocation) -> bool {
    match location {
        VolumeLocation::Host(id) => world.hosts.status(id).is_some_and(|it| it.missing_mount.is_some()),
        VolumeLocation::Pool(id) => world.pools.status(id).is_some_and(|it| it.missing_mount.is_some()),
    }
}

/// Iterates over the current reports of connected hosts on a Ceph pool.
pub(crate) fn probes(world: &World, pool: PoolId) -> impl Iterator<Item = &PoolProbe> {
    world.hosts.values().filter_map(move |host| probe(host, pool))
}

/// Returns a host's report on a pool, unless the report may be outdated.
pub(crate) fn probe(host: &HostEntry, pool: PoolId) -> Option<&PoolProbe> {
    host.report.as_ref().filter(|_| host.alive && !host.is_quiet())?.storage.pools.get(&pool)
}

/// Returns the reason why a host cannot use Ceph, with the fix.
pub(crate) fn ceph_problem(facts: &Facts) -> Option<&str> {
    facts.storage.as_ref()?.ceph_problem.as_deref()
}

/// Returns the reason why a host cannot run restic, with the fix.
pub(crate) fn restic_problem(facts: &Facts) -> Option<&str> {
    facts.storage.as_ref()?.restic_problem.as_deref()
}

/// Returns whether a host is connected and has the programs that Ceph needs.
pub(crate) fn can_use_ceph(host: &HostEntry) -> bool {
    host.alive
        && host.plan.is_some()
        && host.facts.as_ref().is_some_and(|facts| ceph_problem(facts).is_none())
}

/// Returns a phrase such as "host a" or "storage pool b".
pub(crate) fn describe(world: &World, location: VolumeLocation) -> String {
    match location {
        VolumeLocation::Host(id) => {
            format!("host {}", world.hosts.spec(id).map_or_else(|| id.to_string(), |host| host.name.clone()))
        }
        VolumeLocation::Pool(id) => {
            let name = world.pools.spec(id).map_or_else(|| id.to_string(), |pool| pool.name.clone());
            format!("storage pool {name}")
        }
    }
}

/// Returns whether the host or pool belongs to the cloud.
pub(crate) fn exists(world: &World, location: VolumeLocation) -> bool {
    match location {
        VolumeLocation::Host(host) => world.hosts.contains_key(&host),
        VolumeLocation::Pool(pool) => world.pools.contains_key(&pool),
    }
}

/// If storage cannot be reached, returns a phrase such as "storage pool b, which is unreachable".
pub(crate) fn outage(world: &World, location: VolumeLocation) -> Option<String> {
    let clause = match location {
        _ if !exists(world, location) => "was removed".into(),
        VolumeLocation::Host(host) if world.hosts[&host].alive => return None,
        VolumeLocation::Pool(pool) => match pool_state(world, pool) {
            PoolState::Up | PoolState::Unprobed => return None,
            PoolState::Down(reason) if world.is_ceph(pool) || world.pools[&pool].alive => {
                format!("is unavailable ({reason})")
            }
            PoolState::Down(_) => "is unreachable".into(),
        },
        VolumeLocation::Host(_) => "is unreachable".into(),
    };
    Some(format!("{}, which {clause}", describe(world, location)))
}

/// Returns how long the VMs of a host whose agent has stopped cleanly wait for it. If the host is shutting down, its
/// guests first get their time to shut down.
pub(crate) fn shutdown_delay(world: &World, host: HostId) -> Duration {
    let is_host_shutdown = world.hosts.status(host).is_some_and(|report| report.is_host_shutdown);
    let guests = if is_host_shutdown {
        world.setting(&VM_SHUTDOWN_TIMEOUT, Scope::Host(host))
    } else {
        Duration::ZERO
    };
    guests + world.setting(&FAILOVER_SHUTDOWN_DELAY, Scope::Host(host))
}
