//! libvirt's test driver, which has QEMU's domains but neither its processes nor its devices.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::path::Path;
use std::sync::Arc;

use corral_libvirt::Refusal;
use corral_model::{Facts, HostId, VmId};
use futures_util::future::BoxFuture;

use super::disks;
use super::mirrors::SimulatedMirrors;
use crate::compute::disk_driver::DiskDriver;
use crate::compute::driver::{Arrival, HypervisorDriver};
use crate::compute::mirror_steps::MirrorDriver;
use crate::compute::qemu::Qemu;
use crate::compute::transfer::{LocalDisks, Transfer};
use crate::compute::transfers::TransferSide;
use crate::compute::types::{Call, CallFuture, GuestEnd, RunningGuest};
use crate::compute::writers::Writers;
use crate::error::{Error, Operation};
use crate::libvirt::xml;
use crate::shared::disk_fence::DiskFence;
use crate::shared::guest::{GuestFiles, GuestNic, GuestSpec, HostSpecifics};

#[derive(Debug)]
pub(crate) struct TestDriver(pub(crate) Qemu);

impl HypervisorDriver for TestDriver {
    fn facts(&self) -> Operation<'_, Facts> {
        Box::pin(self.0.libvirt.facts())
    }

    fn disk_driver(&self, host: HostId, directory: &Path, _: Writers) -> Result<Box<dyn DiskDriver>, Error> {
        disks::open(host, directory)
    }

    fn mirror_driver(&self, _: Arc<dyn DiskFence>) -> Arc<dyn MirrorDriver> {
        Arc::new(SimulatedMirrors)
    }

    fn running(&mut self) -> Operation<'_, BTreeMap<VmId, RunningGuest>> {
        self.0.running()
    }

    fn running_among<'a>(
        &'a mut self,
        vms: &'a BTreeSet<VmId>,
    ) -> Operation<'a, BTreeMap<VmId, RunningGuest>> {
        self.0.running_among(vms)
    }

    fn next_end(&mut self) -> BoxFuture<'_, GuestEnd> {
        self.0.next_end()
    }

    fn is_connected(&self) -> bool {
        self.0.is_connected()
    }

    fn start(&mut self, guest: &GuestSpec, files: &GuestFiles) -> CallFuture {
        self.0.start(guest, files)
    }

    fn change(&mut self, vm: VmId, call: Call) -> CallFuture {
        let connection = self.0.libvirt.connection();
        match call {
            // The test driver has neither a monitor nor a power button.
            Call::Diagnose => Box::pin(ready(Ok(()))),
            Call::ShutDown => Box::pin(async move {
                match connection.shut_down(&xml::domain_of(vm)).await {
                    Err(error) if error.is(Refusal::NO_DOMAIN) || error.is(Refusal::INVALID_OPERATION) => {
                        Ok(())
                    }
                    changed => Ok(changed?),
                }
            }),
            _ => self.0.change(vm, call),
        }
    }

    fn set_nics(&mut self, _: VmId, _: &[GuestNic]) -> CallFuture {
        Box::pin(ready(Ok(())))
    }

    fn send(&self, transfer: Transfer, own: HostSpecifics, disks: Option<LocalDisks>) -> CallFuture {
        self.0.send(transfer, own, disks)
    }

    fn receive(&self, arrival: Arrival) -> CallFuture {
        self.0.receive(arrival)
    }

    fn transferred(&mut self, side: TransferSide) -> Result<(), Error> {
        self.0.transferred(side)
    }
}
