//! A simulation of two hypervisors during a live migration. Each step may fail, and each response may be
//! lost.

use std::collections::BTreeMap;

use corral_model::{Departure, Destination, Epoch, HostId, VmId};

use crate::disks::Rules;
use crate::host::ModelHost;

/// One host's side of a live migration.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Transfer {
    pub(crate) to: Destination,
    pub(crate) step: TransferStep,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum TransferStep {
    /// The host waits for the guest's memory.
    Receives,
    /// The source host is copying the VM's memory while the VM keeps running. The value is the VM's epoch
    /// (start number).
    Sends(Epoch),
    /// The source host has sent all memory, has paused the VM, and is waiting for the destination to confirm
    /// the arrival. The value is the VM's epoch (start number).
    HasSent(Epoch),
}

impl ModelHost {
    /// Aborts a transfer. A VM that was being sent resumes at once, regardless of what the destination has
    /// received.
    pub(crate) fn abort_transfer(&mut self, vm: VmId) {
        if let Some(Transfer { to, step: TransferStep::Sends(from) | TransferStep::HasSent(from) }) =
            self.transfers.remove(&vm)
        {
            self.running.entry(vm).and_modify(|guest| guest.guest.is_stuck = false);
            self.departures.insert(vm, Departure { from, to, failure: Some("injected failure".into()) });
        }
    }
}

/// Advances every simulated live migration by one step. Returns whether any migration was in progress.
pub(crate) fn advance(
    hosts: &mut BTreeMap<HostId, ModelHost>,
    rules: Rules,
    rng: &mut fastrand::Rng,
    is_fault_free: bool,
) -> bool {
    let all = hosts
        .iter()
        .flat_map(|(&id, host)| host.transfers.iter().map(move |(&vm, &transfer)| (id, vm, transfer)));
    let all: Vec<_> = all.collect();
    for &(id, vm, Transfer { to, step }) in &all {
        let there = &hosts[&to.host];
        let is_awaited = there.transfers.get(&vm) == Some(&Transfer { to, step: TransferStep::Receives });
        // The VM was already sent before the source's agent restarted, so the destination will not respond to
        // this attempt.
        let is_late = there.running.get(&vm).is_some_and(|guest| guest.guest.epoch >= to.epoch);
        let host = hosts.get_mut(&id).unwrap();
        match (step, host.running.get_mut(&vm)) {
            (TransferStep::Receives, _) => {}
            (_, None) => host.abort_transfer(vm),
            (TransferStep::Sends(_), _) if is_late || !is_fault_free && rng.u8(0..30) == 0 => {
                host.abort_transfer(vm)
            }
            (TransferStep::Sends(from), Some(guest)) if is_awaited => {
                let mut copy = *guest;
                (copy.guest.epoch, copy.guest.is_arrival) = (to.epoch, rules.pauses);
                copy.disks.iter_mut().flatten().for_each(|disk| disk.attached.epoch = to.epoch);
                guest.guest.is_stuck = true;
                host.transfers.insert(vm, Transfer { to, step: TransferStep::HasSent(from) });
                let there = hosts.get_mut(&to.host).unwrap();
                there.transfers.remove(&vm);
                assert!(there.running.insert(vm, copy).is_none(), "the VM already runs on the destination");
            }
            (TransferStep::Sends(_), _) => {}
            (TransferStep::HasSent(from), _) => {
                let is_answered = is_fault_free || rng.u8(0..3) > 0;
                host.abort_transfer(vm);
                if is_answered {
                    host.running.remove(&vm);
                }
                if is_answered || !rules.confirms {
                    host.departures.insert(vm, Departure { from, to, failure: None });
                }
            }
        }
    }
    !all.is_empty()
}
