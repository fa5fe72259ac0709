//! The state of a VM as shown to users and API clients.

use core::fmt;

use crate::host::GuestState;
use crate::id::VmId;
use crate::vm::TargetState;
use crate::world::World;

/// The state of a VM, named as in the CloudStack API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VmState {
    /// The VM should be running but has not started yet.
    Starting,
    /// The VM is running.
    Running,
    /// The VM is being live-migrated to another host.
    Migrating,
    /// The VM should be stopped but is still running.
    Stopping,
    /// The VM is not running.
    Stopped,
    /// The VM is stopped and marked for deletion. It can still be recovered.
    Destroyed,
    /// The VM's disk and records are being deleted.
    Expunging,
    /// The VM could not be created, or its disk was lost.
    Error,
}

impl VmState {
    /// Derives the state of a VM from the controller's allocation and the host's report.
    pub fn of(world: &World, vm: VmId) -> Self {
        let Some(allocation) = world.vms.status(vm) else {
            return Self::Stopped;
        };
        let reported = world.guest_report(vm).filter(|told| told.epoch == allocation.epoch);
        match allocation.wanted {
            TargetState::Running
                if allocation.destination().is_some() || allocation.has_migrated() && reported.is_none() =>
            {
                Self::Migrating
            }
            TargetState::Running if reported.is_some_and(|told| told.state == GuestState::Running) => {
                Self::Running
            }
            TargetState::Running => Self::Starting,
            TargetState::Stopped | TargetState::Destroyed if !world.is_presumed_off(vm) => Self::Stopping,
            TargetState::Stopped => Self::Stopped,
            TargetState::Destroyed => Self::Destroyed,
            TargetState::Expunged => Self::Expunging,
            TargetState::Refused => Self::Error,
        }
    }
}

impl fmt::Display for VmState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
