//! The interface to the hypervisor. An agent gets one implementation when it starts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use corral_model::{Epoch, Facts, GuestHardware, HostId, HostPlan, VmId};
use futures_util::future::BoxFuture;

use super::disk_driver::DiskDriver;
use super::mirror_steps::MirrorDriver;
use super::transfer::{LocalDisks, Transfer};
use super::transfers::TransferSide;
use super::types::{Call, CallFuture, GuestEnd, RunningGuest};
use super::writers::Writers;
use crate::error::{Error, Operation};
use crate::shared::disk_fence::DiskFence;
use crate::shared::guest::{GuestFiles, GuestNic, GuestSpec, HostSpecifics};
use crate::shared::wiring::Wiring;

/// A VM that is migrating to this host.
pub(crate) struct Arrival {
    pub(super) transfer: Transfer,
    pub(super) own: HostSpecifics,
    /// The address on which this host receives the VM.
    pub(super) address: SocketAddr,
    pub(super) spec: GuestSpec,
    pub(super) wiring: Wiring,
    /// The step that runs once QEMU has opened the VM's disks.
    pub(super) register: CallFuture,
}

/// The hypervisor of this host. The methods with a default concern QEMU's processes, which other hypervisors lack.
pub(crate) trait HypervisorDriver: Debug + Send + Sync {
    /// Returns the host's CPU count, memory size and hypervisor type and version. The disk capacity is left
    /// for the caller to fill in.
    fn facts(&self) -> Operation<'_, Facts>;

    /// Returns the driver for the disks of this hypervisor's VMs. `directory` is the data directory.
    fn disk_driver(
        &self,
        host: HostId,
        directory: &Path,
        writers: Writers,
    ) -> Result<Box<dyn DiskDriver>, Error>;

    fn mirror_driver(&self, fence: Arc<dyn DiskFence>) -> Arc<dyn MirrorDriver>;

    /// Lists this cloud's VMs that run on this host.
    fn running(&mut self) -> Operation<'_, BTreeMap<VmId, RunningGuest>>;

    /// Returns the running VMs among `vms`. Other VMs are not queried, so this call does not block if one of
    /// them is hung.
    fn running_among<'a>(
        &'a mut self,
        vms: &'a BTreeSet<VmId>,
    ) -> Operation<'a, BTreeMap<VmId, RunningGuest>>;

    /// Waits until a VM stops. This is cancel safe.
    fn next_end(&mut self) -> BoxFuture<'_, GuestEnd>;

    /// Returns whether the hypervisor still reports the VMs that stop.
    fn is_connected(&self) -> bool;

    /// Returns a future that starts a VM whose volume is ready.
    fn start(&mut self, guest: &GuestSpec, files: &GuestFiles) -> CallFuture;

    /// Returns a future that pauses, resumes, shuts down or powers off a VM. It succeeds if the VM no longer exists.
    fn change(&mut self, vm: VmId, call: Call) -> CallFuture;

    /// Returns a future that attaches and detaches NICs until a running VM's NICs match `nics`.
    fn set_nics(&mut self, vm: VmId, nics: &[GuestNic]) -> CallFuture;

    /// Returns a future that live-migrates a VM to another host.
    fn send(&self, transfer: Transfer, own: HostSpecifics, disks: Option<LocalDisks>) -> CallFuture;

    /// Returns a future that receives a migrating VM.
    fn receive(&self, arrival: Arrival) -> CallFuture;

    /// Tells the hypervisor that this host's side of a live migration has succeeded.
    fn transferred(&mut self, side: TransferSide) -> Result<(), Error>;

    /// Returns the reason why this host cannot boot VMs with UEFI, if there is one.
    fn uefi_problem(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async { None })
    }

    /// Returns the virtual hardware of a running VM.
    fn hardware_of(&self, _vm: VmId, _epoch: Epoch) -> Option<GuestHardware> {
        None
    }

    /// Gives the `idle` VMs the CPU shares that the plan names.
    fn follow_cpu_shares(&mut self, _plan: &HostPlan, _idle: &mut dyn Iterator<Item = (VmId, Epoch)>) {}

    /// Begins to undo the limits with which a failed migration has slowed a guest down.
    fn restore_speed(&self, _vm: VmId) {}
}
