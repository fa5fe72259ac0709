//! The job that stops a VM, changes it, and returns it to its previous power state.

use alloc::collections::BTreeSet;
use alloc::string::String;
use core::mem::replace;

use serde::{Deserialize, Serialize};

use crate::capacity::Size;
use crate::disk_rates::DiskRates;
use crate::failure::Failure;
use crate::id::{JobId, OfferingId};
use crate::vm::Vm;

/// The change and the progress of a [`VmCommand::Restart`](crate::VmCommand::Restart).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Restart {
    /// The job that changes the VM's volumes while the VM is off. It names this job in [`part_of`](crate::Job::part_of).
    pub volume_job: Option<JobId>,
    /// The size that the VM gets once `volume_job` has succeeded.
    pub size: Option<Sizing>,
    /// Whether the user allows the job to stop a running VM.
    pub may_stop: bool,
    /// Whether the VM starts after a successful change. The controller clears this if it finds the VM stopped.
    pub start: bool,
    /// The current step.
    pub stage: RestartStage,
    /// Whether the job has stopped the VM.
    pub was_running: bool,
    /// Whether the guest ignored the shutdown, so that its power was cut.
    pub was_powered_off: bool,
    /// Whether the volumes differ from those before the job.
    pub has_changed_volumes: bool,
    /// The VM's earlier size, for as long as the VM has the new one.
    pub old_size: Option<Sizing>,
    /// The error with which the job fails once it has rolled back.
    pub failure: Option<Failure>,
}

/// A step of a [`Restart`]. A rollback passes through all of them a second time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestartStage {
    /// The job waits until the VM is off.
    #[default]
    Stopping,
    /// The volume job may run.
    Changing,
    /// The job chooses a host for the VM.
    Placing,
    /// The job waits until the VM runs.
    Starting,
}

/// The fields of a VM that come from its service offering.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sizing {
    /// The service offering.
    pub offering: OfferingId,
    /// The CPUs and the memory. The size of the root volume is ignored.
    pub size: Size,
    /// The HA setting, or `None` to keep the VM's.
    pub restart: Option<bool>,
    /// The labels that the VM's host must have.
    pub labels: BTreeSet<String>,
    /// The I/O limits of the root volume.
    pub disk_rates: DiskRates,
    /// The rate of each NIC in Mbit/s.
    pub network_rate: Option<u32>,
}

impl Sizing {
    /// Gives `vm` these values, and returns those that it had.
    pub fn apply(&self, vm: &mut Vm) -> Self {
        let size = Size { disk_mib: vm.size.disk_mib, ..self.size };
        Self {
            offering: replace(&mut vm.offering, self.offering),
            size: replace(&mut vm.size, size),
            restart: self.restart.map(|restart| replace(&mut vm.restart, restart)),
            labels: replace(&mut vm.labels, self.labels.clone()),
            disk_rates: replace(&mut vm.disk_rates, self.disk_rates),
            network_rate: replace(&mut vm.network_rate, self.network_rate),
        }
    }
}
