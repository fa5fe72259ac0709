//! Hypervisor calls that change the state of a VM. Each call runs in its own task, so a hung call does not
//! block other VMs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use corral_model::{Epoch, VmId};
use tokio::task::{JoinError, JoinSet};

use super::types::{Call, CallFuture};
use crate::error::Error;

/// The delay before the same hypervisor call is repeated for a VM, for example because the guest ignored the
/// first shutdown request.
pub(crate) const CALL_RETRY_DELAY: Duration = Duration::from_secs(5);

/// How long a hypervisor call may be pending before the user is warned that the VM is probably hung.
const CALL_OVERDUE_AFTER: Duration = Duration::from_secs(10);

/// The maximum number of concurrent VM starts, not counting those that appear to hang. It is low because
/// libvirt has only 20 worker threads for all its clients.
pub(super) const STARTS_MAX: usize = 4;

/// The result of a finished hypervisor call, such as a start or shutdown, with the VM that it was for.
#[derive(Debug)]
pub(super) struct CompletedCall {
    pub(super) vm: VmId,
    pub(super) epoch: Epoch,
    pub(super) call: Call,
    pub(super) result: Result<(), Error>,
}

/// The pending and recent hypervisor calls of an agent.
#[derive(Debug, Default)]
pub(super) struct Calls {
    tasks: JoinSet<CompletedCall>,
    /// The start time of each hypervisor call that has not returned yet, keyed by VM and kind of call.
    pending: BTreeMap<(VmId, Call), Instant>,
    /// The start time of each hypervisor call made within the last [`CALL_RETRY_DELAY`], used to delay repeats.
    recent: BTreeMap<(VmId, Epoch, Call), Instant>,
    /// The VMs whose start does not count towards [`STARTS_MAX`], because it mostly waits for Ceph.
    uncounted: BTreeSet<VmId>,
}

impl Calls {
    /// Returns whether the hypervisor call `call` may be made for `vm` now. A VM has one call in progress at
    /// a time, except that a power-off may start during any other call. The retry delay and the limit on
    /// concurrent starts also apply.
    pub(super) fn allows(&self, vm: VmId, epoch: Epoch, call: Call, now: Instant) -> bool {
        let is_blocked = match call {
            Call::PowerOff => self.pending.contains_key(&(vm, call)),
            _ => self.pending.keys().any(|(busy, _)| *busy == vm),
        };
        let is_early =
            self.recent.get(&(vm, epoch, call)).is_some_and(|began| now - *began < CALL_RETRY_DELAY);
        let starts = self
            .pending
            .iter()
            .filter(|((_, call), began)| *call == Call::Start && now - **began < CALL_OVERDUE_AFTER)
            .filter(|((vm, _), _)| !self.uncounted.contains(vm));
        !is_blocked && !is_early && (call != Call::Start || starts.count() < STARTS_MAX)
    }

    pub(super) fn begin(&mut self, vm: VmId, epoch: Epoch, call: Call, work: CallFuture) {
        let now = Instant::now();
        self.recent.retain(|_, began| now - *began < CALL_RETRY_DELAY);
        self.recent.insert((vm, epoch, call), now);
        self.pending.insert((vm, call), now);
        self.tasks.spawn(async move { CompletedCall { vm, epoch, call, result: work.await } });
    }

    /// Excludes a VM's pending start from the limit on concurrent starts.
    pub(super) fn exempt(&mut self, vm: VmId) {
        self.uncounted.insert(vm);
    }

    pub(super) fn is_pending(&self, vm: VmId, call: Call) -> bool {
        self.pending.contains_key(&(vm, call))
    }

    /// Returns the VMs that have a hypervisor call in progress.
    pub(super) fn busy(&self) -> BTreeSet<VmId> {
        self.pending.keys().map(|(vm, _)| *vm).collect()
    }

    /// Returns a user-facing message for each hypervisor call that has been pending for too long.
    pub(super) fn overdue(&self, now: Instant) -> impl Iterator<Item = (VmId, String)> {
        self.pending.iter().filter(move |(_, began)| now - **began >= CALL_OVERDUE_AFTER).map(|(&(vm, call), _)| {
            let remedy = match call {
                Call::PowerOff => "Check the host's storage.",
                _ => "To kill the VM, run `corral stop --force`.",
            };
            let text = format!(
                "libvirt has not answered the request to {call} for over {} seconds. The VM's QEMU process is probably hung, for \
                 example waiting for disk I/O. {remedy}",
                CALL_OVERDUE_AFTER.as_secs()
            );
            (vm, text)
        })
    }

    /// Waits for the next hypervisor call to complete. Never completes if no call is in progress.
    pub(super) async fn next(&mut self) -> CompletedCall {
        match self.tasks.join_next().await {
            Some(joined) => self.close(joined),
            None => std::future::pending().await,
        }
    }

    /// Returns the result of a hypervisor call that has already completed, if there is one, without waiting.
    pub(super) fn try_next(&mut self) -> Option<CompletedCall> {
        self.tasks.try_join_next().map(|joined| self.close(joined))
    }

    fn close(&mut self, joined: Result<CompletedCall, JoinError>) -> CompletedCall {
        // Tasks are cancelled only when `self` is dropped, so a join error is a panic.
        let returned = joined.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        self.pending.remove(&(returned.vm, returned.call));
        self.uncounted.remove(&returned.vm);
        if matches!(returned.call, Call::UpdateNics | Call::ChangeDisk | Call::Pause)
            && returned.result.is_ok()
        {
            // The next such call is a new change, not a retry.
            self.recent.remove(&(returned.vm, returned.epoch, returned.call));
        }
        returned
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EPOCH: Epoch = Epoch(1);

    fn vm(number: u8) -> VmId {
        VmId::from_bytes([number; 16])
    }

    fn hangs() -> CallFuture {
        Box::pin(std::future::pending())
    }

    #[tokio::test]
    async fn hung_hypervisor_call_blocks_all_calls_on_that_vm_except_power_off() {
        let mut calls = Calls::default();
        calls.begin(vm(1), EPOCH, Call::ShutDown, hangs());
        let later = Instant::now() + CALL_OVERDUE_AFTER;
        for call in [Call::Start, Call::Resume, Call::ShutDown] {
            assert!(!calls.allows(vm(1), EPOCH.next(), call, later), "{call:?}");
            assert!(calls.allows(vm(2), EPOCH, call, later), "{call:?}");
        }
        assert_eq!(calls.overdue(later).map(|(vm, _)| vm).collect::<Vec<_>>(), [vm(1)]);

        assert!(calls.allows(vm(1), EPOCH, Call::PowerOff, later));
        let before = Instant::now();
        calls.begin(vm(1), EPOCH, Call::PowerOff, Box::pin(async { Ok(()) }));
        assert_eq!(calls.next().await.call, Call::PowerOff);
        assert_eq!(calls.busy(), [vm(1)].into(), "the first call has still not returned");
        assert!(!calls.allows(vm(1), EPOCH, Call::PowerOff, before), "the retry delay has not passed yet");
    }

    #[tokio::test]
    async fn vms_that_hang_while_starting_do_not_count_towards_the_limit_on_concurrent_starts() {
        let (mut calls, before) = (Calls::default(), Instant::now());
        for number in 0..STARTS_MAX as u8 {
            calls.begin(vm(number), EPOCH, Call::Start, hangs());
        }
        assert!(!calls.allows(vm(99), EPOCH, Call::Start, before));
        assert!(calls.allows(vm(99), EPOCH, Call::Start, Instant::now() + CALL_OVERDUE_AFTER));
    }
}
