//! Derives from the cluster state whether a host is absent, and whether its power is off.

use crate::id::HostId;
use crate::power::Absence;
use crate::world::World;

impl World {
    /// Returns the current absence of a host, or `None` if its agent is connected.
    pub fn absence(&self, host: HostId) -> Option<Absence> {
        let entry = self.hosts.get(&host).filter(|entry| !entry.alive)?;
        Some(Absence { facts: entry.facts.as_ref()?.version, report: entry.report.as_ref()?.version })
    }

    /// Returns whether an operator has declared that a host is off, and the host has not connected since.
    pub fn is_declared_off(&self, host: HostId) -> bool {
        self.power
            .spec(host)
            .and_then(|spec| spec.declared_off)
            .is_some_and(|it| self.absence(host) == Some(it))
    }

    /// Returns whether a host's power was read as off, and the host has not connected since.
    pub fn was_seen_off(&self, host: HostId) -> bool {
        self.power
            .status(host)
            .and_then(|status| status.seen_off)
            .is_some_and(|it| self.absence(host) == Some(it))
    }

    /// Returns whether a host is known to run no VMs, because its BMC or an operator says that it has lost power.
    pub fn is_known_off(&self, host: HostId) -> bool {
        self.was_seen_off(host) || self.is_declared_off(host)
    }
}
