//! Limits the connections of each VM, so that one guest starves neither the others nor the agent and the ensemble.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use corral_model::VmId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum number of open connections on one host.
pub(super) const OPEN_MAX: usize = 256;

/// The maximum number of open connections of one VM.
pub(super) const OPEN_PER_VM_MAX: usize = 8;

/// The number of connections that a VM may open without a pause. cloud-init needs 14 for one boot.
pub(super) const BURST: u32 = 100;

/// The time in which a VM earns one more connection.
pub(super) const INTERVAL: Duration = Duration::from_millis(100);

/// The right to keep one connection open.
pub(super) type Permit = [OwnedSemaphorePermit; 2];

pub(super) struct Limits {
    open: Arc<Semaphore>,
    vms: BTreeMap<VmId, Usage>,
}

struct Usage {
    open: Arc<Semaphore>,
    /// The time at which the VM has earned back all connections that it has opened.
    settled_at: Instant,
}

impl Limits {
    pub(super) fn new() -> Self {
        Self { open: Arc::new(Semaphore::new(OPEN_MAX)), vms: BTreeMap::new() }
    }

    /// Returns the permit for a new connection, or `None` if the connection would exceed a limit.
    pub(super) fn admit(&mut self, vm: VmId, now: Instant) -> Option<Permit> {
        if !self.vms.contains_key(&vm) {
            self.vms.retain(|_, it| it.settled_at > now || it.open.available_permits() < OPEN_PER_VM_MAX);
        }
        let unused = || Usage { open: Arc::new(Semaphore::new(OPEN_PER_VM_MAX)), settled_at: now };
        let usage = self.vms.entry(vm).or_insert_with(unused);
        let settled_at = usage.settled_at.max(now) + INTERVAL;
        if settled_at > now + INTERVAL * BURST {
            return None;
        }
        let take = |open: &Arc<Semaphore>| Arc::clone(open).try_acquire_owned().ok();
        let permit = [take(&usage.open)?, take(&self.open)?];
        usage.settled_at = settled_at;
        Some(permit)
    }
}
