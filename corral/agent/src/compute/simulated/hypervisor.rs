//! The simulated hypervisor of `corral up --pretend`, for hosts without QEMU and for tests of API clients.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{pending, ready};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use corral_model::{Epoch, Facts, HostId, Hypervisor, VmId};
use futures_util::future::BoxFuture;

use super::disks;
use super::mirrors::SimulatedMirrors;
use super::namespace_guests::{NamespaceGuest, has_namespace_guests};
use crate::compute::disk_driver::DiskDriver;
use crate::compute::driver::{Arrival, HypervisorDriver};
use crate::compute::mirror_steps::MirrorDriver;
use crate::compute::transfer::{BEGIN_TIMEOUT, LocalDisks, Transfer};
use crate::compute::transfers::TransferSide;
use crate::compute::types::{Call, CallFuture, GuestEnd, RunningGuest};
use crate::compute::writers::Writers;
use crate::error::{Error, Operation};
use crate::shared::disk_fence::DiskFence;
use crate::shared::guest::{GuestFiles, GuestNic, GuestSpec, HostSpecifics};
use crate::shared::saved;

/// Simulated VMs, which have states but run no code. They are saved in a file, so they survive a restart of
/// Corral as real VMs do.
#[derive(Debug)]
pub(crate) struct SimulatedHypervisor {
    file: PathBuf,
    guests: BTreeMap<VmId, Epoch>,
    /// The VMs that were migrated from other hosts and are still paused.
    arrivals: BTreeMap<VmId, Epoch>,
    paused: BTreeSet<VmId>,
}

impl SimulatedHypervisor {
    /// Loads the VMs that are saved in `directory`.
    pub(crate) fn open(directory: &Path) -> Result<Self, Error> {
        let file = directory.join("pretended.json");
        let guests = saved::load(&file)?;
        Ok(Self { file, guests, arrivals: BTreeMap::new(), paused: BTreeSet::new() })
    }

    fn list(&self) -> BTreeMap<VmId, RunningGuest> {
        let guest = |vm, epoch| RunningGuest {
            is_paused: self.arrivals.contains_key(&vm) || self.paused.contains(&vm),
            ..RunningGuest::of(epoch)
        };
        self.guests.iter().chain(&self.arrivals).map(|(&vm, &epoch)| (vm, guest(vm, epoch))).collect()
    }

    /// Returns the network namespace that simulates the guest of a running or incoming VM, if guests are
    /// simulated by namespaces.
    fn namespace(&self, vm: VmId) -> Option<NamespaceGuest> {
        let &epoch = self.arrivals.get(&vm).or(self.guests.get(&vm))?;
        has_namespace_guests().then_some(NamespaceGuest { vm, epoch })
    }

    fn resume(&mut self, vm: VmId) -> Result<(), Error> {
        self.paused.remove(&vm);
        self.arrivals.remove(&vm).map_or(Ok(()), |epoch| self.add(vm, epoch))
    }

    fn add(&mut self, vm: VmId, epoch: Epoch) -> Result<(), Error> {
        self.guests.insert(vm, epoch);
        self.save()
    }

    fn stop(&mut self, vm: VmId) -> Result<(), Error> {
        self.guests.remove(&vm);
        self.paused.remove(&vm);
        self.arrivals.remove(&vm);
        self.save()
    }

    fn save(&self) -> Result<(), Error> {
        saved::store(&self.file, &self.guests)
    }
}

impl HypervisorDriver for SimulatedHypervisor {
    /// The host has 64 CPUs and 256 GiB of memory.
    fn facts(&self) -> Operation<'_, Facts> {
        Box::pin(ready(Ok(Facts {
            address: "127.0.0.1".into(),
            hypervisor: Hypervisor::Pretended,
            version: env!("CARGO_PKG_VERSION").into(),
            cpus: 64,
            mhz: 2000,
            memory_mib: 256 * 1024,
            disk_mib: 0,
            exports: None,
            network: None,
            storage: None,
            hardware: None,
        })))
    }

    fn disk_driver(&self, host: HostId, directory: &Path, _: Writers) -> Result<Box<dyn DiskDriver>, Error> {
        disks::open(host, directory)
    }

    fn mirror_driver(&self, _: Arc<dyn DiskFence>) -> Arc<dyn MirrorDriver> {
        Arc::new(SimulatedMirrors)
    }

    fn running(&mut self) -> Operation<'_, BTreeMap<VmId, RunningGuest>> {
        Box::pin(ready(Ok(self.list())))
    }

    fn running_among<'a>(
        &'a mut self,
        vms: &'a BTreeSet<VmId>,
    ) -> Operation<'a, BTreeMap<VmId, RunningGuest>> {
        Box::pin(ready(Ok(self.list().into_iter().filter(|(vm, _)| vms.contains(vm)).collect())))
    }

    fn next_end(&mut self) -> BoxFuture<'_, GuestEnd> {
        Box::pin(pending())
    }

    fn is_connected(&self) -> bool {
        true
    }

    fn start(&mut self, guest: &GuestSpec, _: &GuestFiles) -> CallFuture {
        let (started, nics) = (self.add(guest.vm, guest.epoch), guest.nics.clone());
        with_namespace(self.namespace(guest.vm), started, move |guest| async move { guest.boot(&nics).await })
    }

    fn change(&mut self, vm: VmId, call: Call) -> CallFuture {
        match call {
            Call::Pause => {
                self.paused.insert(vm);
                Box::pin(ready(Ok(())))
            }
            Call::Resume => with_namespace(self.namespace(vm), self.resume(vm), NamespaceGuest::resume),
            Call::ShutDown | Call::PowerOff => {
                with_namespace(self.namespace(vm), self.stop(vm), NamespaceGuest::leave)
            }
            _ => Box::pin(ready(Ok(()))),
        }
    }

    fn set_nics(&mut self, vm: VmId, nics: &[GuestNic]) -> CallFuture {
        let nics = nics.to_vec();
        with_namespace(self.namespace(vm), Ok(()), move |guest| async move {
            guest.set_nics(&nics).await?;
            guest.resume().await
        })
    }

    fn send(&self, transfer: Transfer, own: HostSpecifics, _: Option<LocalDisks>) -> CallFuture {
        let guest = has_namespace_guests().then_some(NamespaceGuest { vm: transfer.vm, epoch: own.epoch });
        Box::pin(async move {
            transfer.exchange::<()>("offer", &(), "arrived", BEGIN_TIMEOUT).await?;
            with_namespace(guest, Ok(()), NamespaceGuest::leave).await
        })
    }

    fn receive(&self, Arrival { transfer, own, spec, wiring, .. }: Arrival) -> CallFuture {
        let guest = has_namespace_guests().then_some(NamespaceGuest { vm: transfer.vm, epoch: own.epoch });
        Box::pin(async move {
            if let Some(guest) = guest {
                guest.set_nics(&spec.nics).await?;
                wiring.connect_nics(&spec.nics).await;
            }
            let receive = async {
                transfer.await_message::<()>("offer", BEGIN_TIMEOUT).await?;
                transfer.post_final_message(&()).await
            };
            let received = receive.await;
            if let Some(guest) = guest.filter(|_| received.is_err()) {
                guest.leave().await?;
            }
            received
        })
    }

    fn transferred(&mut self, side: TransferSide) -> Result<(), Error> {
        if side.from.is_some() {
            return self.stop(side.vm);
        }
        self.arrivals.insert(side.vm, side.to.epoch);
        Ok(())
    }
}

/// Returns a future that yields the result of a simulated hypervisor call. If a network namespace simulates
/// the VM's guest, the future also applies `change` to that namespace.
fn with_namespace<F: Future<Output = Result<(), Error>> + Send + 'static>(
    guest: Option<NamespaceGuest>,
    simulated: Result<(), Error>,
    change: impl FnOnce(NamespaceGuest) -> F,
) -> CallFuture {
    match guest {
        Some(guest) if simulated.is_ok() => Box::pin(change(guest)),
        _ => Box::pin(ready(simulated)),
    }
}
