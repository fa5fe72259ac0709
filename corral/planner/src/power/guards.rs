//! The conditions under which a silent host must not be powered off.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use corral_model::{Agent, Boot, DesiredState, HostId, PoolId, PowerState, Scope, World, settings};

use crate::encryption::connected;
use crate::health::is_unreported;

/// The state of a host's high availability (HA), with CloudStack's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HaState {
    /// HA is not enabled.
    Disabled,
    /// The host has no usable BMC, is in maintenance, or was declared off.
    Ineligible,
    /// The host is connected.
    Available,
    /// The host is silent and has not been powered off.
    Suspect,
    /// An attempt to power the host off has failed.
    Fencing,
    /// The power was read back as off.
    Fenced,
}

/// Returns the state of a host's HA.
pub fn ha_state(world: &World, host: HostId) -> HaState {
    let Some(spec) = world.power.spec(host).filter(|spec| spec.is_ha_enabled) else {
        return HaState::Disabled;
    };
    if world.was_seen_off(host) {
        HaState::Fenced
    } else if spec.usable_bmc().is_none() || is_excused(world, host) {
        HaState::Ineligible
    } else if world.absence(host).is_none() {
        HaState::Available
    } else if fence_failure(world, host).is_some() {
        HaState::Fencing
    } else {
        HaState::Suspect
    }
}

/// Returns whether an operator has accounted for the host's silence.
fn is_excused(world: &World, host: HostId) -> bool {
    world.hosts.spec(host).is_none_or(|host| host.maintenance) || world.is_declared_off(host)
}

/// Returns the reason why the host could not be powered off during its current absence.
fn fence_failure(world: &World, host: HostId) -> Option<&str> {
    let (absence, reason) = world.power.status(host)?.fence_failure.as_ref()?;
    (world.absence(host) == Some(*absence)).then_some(reason)
}

/// If a host runs a server of the embedded ensemble, returns the connected hosts that run the other servers, and the
/// number of servers.
pub(super) fn other_servers(world: &World, host: HostId) -> Option<(Vec<HostId>, usize)> {
    let own = world.members.spec(host).filter(|member| !member.ensemble.is_empty())?;
    let mut addresses: BTreeSet<_> = own.ensemble.iter().filter(|&&it| Some(it) != own.address).collect();
    let others =
        connected(world).filter(|(_, member)| member.address.is_some_and(|it| addresses.remove(&it)));
    Some((others.map(|(id, _)| id).collect(), own.ensemble.len()))
}

/// Returns whether the embedded ensemble may lose its quorum without this host. The host's server can be running even
/// though the host is silent, and only the servers of connected hosts are known to run.
pub fn is_needed_for_quorum(world: &World, host: HostId) -> bool {
    other_servers(world, host).is_some_and(|(others, all)| others.len() <= all / 2)
}

/// A reason not to power off a silent host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// An operator has started the host recently.
    Booting,
    /// The host's Corral process is connected, and only its agent has failed.
    ProcessIsConnected,
    /// The BMC may belong to another machine.
    Contradicted,
    /// So many hosts are silent that the network is the likelier cause.
    TooManySilent,
    /// The ensemble may need the host's server.
    Quorum,
    /// The host serves disks to other hosts.
    StorageHost,
    /// The host may run the only instances of VMs.
    LastInstances,
    /// The host has not reported since a restore of the cluster state, so its VMs are unknown.
    Unreported,
}

impl Hold {
    const fn reason(self) -> &'static str {
        match self {
            Self::Booting => "it was started recently and may still be booting (host.ha.boot.delay)",
            Self::ProcessIsConnected => "Corral is still connected there, and only its agent has failed",
            Self::Contradicted => "its BMC reported the power as off while the host was connected",
            Self::TooManySilent => "too many hosts are silent at once (host.ha.max.silent.percent)",
            Self::Quorum => "the ensemble may need its server for a quorum",
            Self::StorageHost => "it is a storage host, and may still be serving disks",
            Self::LastInstances => {
                "it may be running VMs that have not restarted elsewhere, such as those with local disks \
                 (host.ha.protect.vms)"
            }
            Self::Unreported => {
                "it has not reported since the cluster state was restored, and may be running any VM \
                 (restore.await.hosts)"
            }
        }
    }
}

/// Checks the conditions for powering hosts off. Creating it takes one pass over the hosts.
#[derive(Clone, Copy, Debug)]
pub struct Guards<'a> {
    world: &'a World,
    now_ms: i64,
    has_too_many_silent: bool,
}

impl<'a> Guards<'a> {
    /// Prepares the checks for the time `now_ms`.
    pub fn new(world: &'a World, now_ms: i64) -> Self {
        // Hosts that were already powered off count too, so that a spreading fault cannot end all hosts one by one.
        let counted = world.hosts.iter().filter(|(id, _)| !is_excused(world, **id));
        let (all, silent) =
            counted.fold((0, 0), |(all, silent), (_, it)| (all + 1, silent + u64::from(!it.alive)));
        let percent = world.setting(&settings::HOST_HA_MAX_SILENT_PERCENT, Scope::Cloud);
        Self { world, now_ms, has_too_many_silent: silent > (all * percent / 100).max(1) }
    }

    /// Returns whether a host is silent, has HA and a BMC, and is not known to be off.
    pub fn wants_fencing(&self, host: HostId) -> bool {
        matches!(ha_state(self.world, host), HaState::Suspect | HaState::Fencing)
    }

    /// Returns the reason why a silent host must not be powered off now.
    pub fn hold(&self, host: HostId) -> Option<Hold> {
        let (world, scope, status) = (self.world, Scope::Host(host), self.world.power.status(host));
        let boot_ms = millis(world.setting(&settings::HOST_HA_BOOT_DELAY, scope));
        let is_booting = |boot: Boot| {
            boot.facts == world.absence(host).map(|it| it.facts)
                && self.now_ms < boot.at_ms.saturating_add(boot_ms)
        };
        let pool = world.pools.get(&PoolId::from_bytes(*host.as_bytes())).and_then(|it| it.plan.as_ref());
        let plan = world.hosts.get(&host).and_then(|entry| entry.plan.as_ref());
        let mut guests = plan.into_iter().flat_map(|plan| plan.guests.values());
        if world.members.get(&host).is_some_and(|member| member.alive) {
            Some(Hold::ProcessIsConnected)
        } else if status.is_some_and(|status| status.is_contradicted) {
            Some(Hold::Contradicted)
        } else if is_unreported(world, Agent::Host(host)) {
            Some(Hold::Unreported)
        } else if self.has_too_many_silent {
            Some(Hold::TooManySilent)
        } else if is_needed_for_quorum(world, host) {
            Some(Hold::Quorum)
        } else if pool.is_some_and(|plan| !plan.volumes.is_empty()) {
            Some(Hold::StorageHost)
        } else if world.setting(&settings::HOST_HA_PROTECT_VMS, scope)
            && guests.any(|guest| matches!(guest.wish, DesiredState::Run { .. }))
        {
            Some(Hold::LastInstances)
        } else {
            status.and_then(|status| status.boot).is_some_and(is_booting).then_some(Hold::Booting)
        }
    }

    /// If a silent host with HA is not being powered off, returns the cause and what to do, each as a sentence.
    pub fn fencing_problem(&self, host: HostId) -> Option<(String, String)> {
        let name = &self.world.hosts.spec(host).filter(|_| self.wants_fencing(host))?.name;
        if let Some(hold) = self.hold(host) {
            return Some((
                format!("Host {name} is silent, but Corral does not power it off: {}.", hold.reason()),
                format!("Check the host. To power it off anyway, run `corral host power off {name}`."),
            ));
        }
        Some((
            format!(
                "Corral failed to power off the silent host {name}: {}.",
                fence_failure(self.world, host)?
            ),
            format!("Cut the host's power in another way, and then run `corral host off {name}`."),
        ))
    }

    /// If a host's BMC would not work when it is needed, returns the cause and what to do, each as a sentence.
    pub fn bmc_problem(&self, host: HostId) -> Option<(String, String)> {
        let (world, status) = (self.world, self.world.power.status(host)?);
        let name = &world.hosts.spec(host).filter(|_| !world.is_declared_off(host))?.name;
        world.power.spec(host)?.usable_bmc()?;
        let cause = match &status.failure {
            Some(reason) => format!("The power state of host {name} cannot be read: {reason}."),
            None if status.is_contradicted => format!(
                "The BMC of host {name} reported the power as off while the host was connected, so it may belong to another machine."
            ),
            None => return None,
        };
        Some((
            cause,
            format!("Check the BMC and its configuration, and then run `corral host power status {name}`."),
        ))
    }

    /// Explains in full sentences what is known about the power of a silent host.
    pub fn explain(&self, host: HostId) -> Option<String> {
        let world = self.world;
        let name = &world.hosts.spec(host)?.name;
        if let Some((cause, advice)) = self.fencing_problem(host) {
            Some(format!("{cause} {advice}"))
        } else if world.was_seen_off(host) && world.power.status(host)?.state == Some(PowerState::On) {
            Some(format!("Host {name} was off and has power again, but Corral has not connected there yet."))
        } else if world.was_seen_off(host) {
            Some(format!("Host {name} is powered off. To start it, run `corral host power on {name}`."))
        } else if world.is_declared_off(host) {
            Some(format!("An operator has declared that host {name} is off."))
        } else {
            self.wants_fencing(host).then(|| format!("Corral powers host {name} off if it stays silent."))
        }
    }
}

pub(super) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
