//! A simulated host with its agent and with VMs that write to their disks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corral_model::{
    Departure, Destination, DiskId, Ending, Epoch, HostId, HostReport, PoolId, Restored, VmId, World,
    WriteGrant,
};
use corral_planner::host::{Guest, HostAction, ObservedHost, SHUTDOWN_TIMEOUT_MS, reconcile, update_access};

use crate::disks::{Boot, DiskLocation, ModelPool, Oracle};
use crate::networks::agent::{Kernel, ModelNetworking};
use crate::transfer::{Transfer, TransferStep};

/// A running VM.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ModelGuest {
    pub(crate) guest: Guest,
    boot: Boot,
    pool: Option<PoolId>,
    /// The guest's own count of the writes that its disk has accepted, or `None` before its first write.
    memory: Option<u64>,
}

/// A simulated host. Its decisions come from the real planner.
#[derive(Default)]
pub(crate) struct ModelHost {
    pub(crate) running: BTreeMap<VmId, ModelGuest>,
    pub(crate) disks: BTreeSet<VmId>,
    pub(crate) endings: BTreeMap<VmId, (Epoch, Ending)>,
    pub(crate) failures: BTreeMap<VmId, (Epoch, String)>,
    tried: BTreeMap<VmId, Epoch>,
    restored: BTreeMap<VmId, Restored>,
    pub(crate) transfers: BTreeMap<VmId, Transfer>,
    pub(crate) departures: BTreeMap<VmId, Departure>,
    pub(crate) next_start_fails: bool,
    /// The VM starts and shutdowns that are hanging in the simulated hypervisor, each with the VM's state as
    /// the agent last observed it.
    pub(crate) hanging: BTreeMap<VmId, (HostAction, Guest)>,
    /// The storage pool of each VM whose start hangs.
    pools: BTreeMap<VmId, Option<PoolId>>,
    /// Whether all starts and shutdowns hang until the VM is powered off.
    pub(crate) hangs: bool,
    /// The agent's cached cluster state.
    pub(crate) view: Arc<World>,
    /// Whether the agent is partitioned from the ensemble.
    pub(crate) is_partitioned: bool,
    /// The agent's latest session id.
    pub(crate) session: i64,
    pub(crate) networking: ModelNetworking,
}

/// The parts of the simulation that a host interacts with.
pub(crate) struct HostEnvironment<'a> {
    pub(crate) pools: &'a mut BTreeMap<PoolId, ModelPool>,
    pub(crate) oracle: &'a mut Oracle,
    pub(crate) rng: &'a mut fastrand::Rng,
    pub(crate) boots: &'a mut Boot,
    /// Whether fault injection is disabled.
    pub(crate) is_fault_free: bool,
}

impl ModelHost {
    /// Runs one step of the host's agent. Returns the agent's new status report and whether the agent
    /// performed any action. While partitioned from the ensemble, the agent skips any step that would change
    /// the report.
    pub(crate) fn step(
        &mut self,
        id: HostId,
        last_report: &HostReport,
        env: &mut HostEnvironment<'_>,
    ) -> (HostReport, bool) {
        let plan = &self.view.hosts[&id].plan.as_ref().expect("the plan was created during setup").record;
        let mut guests: BTreeMap<_, _> = self.running.iter().map(|(&vm, guest)| (vm, guest.guest)).collect();
        guests.extend(self.hanging.iter().map(|(&vm, &(_, guest))| (vm, guest)));
        let mut here = ObservedHost {
            transfers: self.transfers.iter().map(|(&vm, transfer)| (vm, transfer.to)).collect(),
            departures: self.departures.clone(),
            guests,
            disks: self.disks.clone(),
            endings: self.endings.clone(),
            failures: self.failures.clone(),
            tried: self.tried.clone(),
            restored: self.restored.clone(),
            busy: self.hanging.keys().copied().collect(),
            troubles: self.hanging.keys().map(|&vm| (vm, "It hangs.".into())).collect(),
            ..ObservedHost::default()
        };
        update_access(&self.excerpts(id), id, plan, &mut here);
        let mut decision = reconcile(plan, &here, last_report);
        decision.report.session = Some(self.session);
        decision.report.network.clone_from(&last_report.network);
        let of_pool: BTreeMap<_, _> = plan.guests.iter().map(|(&vm, guest)| (vm, guest.pool)).collect();
        if self.is_partitioned && decision.report != *last_report {
            return (last_report.clone(), false);
        }
        let acted = !decision.actions.is_empty() || !self.hanging.is_empty();
        for (vm, (act, _)) in self.hanging.clone() {
            if !self.hangs && (env.is_fault_free || env.rng.u8(0..4) == 0) {
                self.hanging.remove(&vm);
                let mut of_pool = of_pool.clone();
                of_pool.extend(self.pools.get(&vm).map(|pool| (vm, *pool)));
                self.act(id, act, &of_pool, env);
            }
        }
        for act in decision.actions {
            // The agent may crash between two actions.
            if !env.is_fault_free && env.rng.u8(0..20) == 0 {
                break;
            }
            let hangs = self.hangs || !env.is_fault_free && env.rng.u8(0..8) == 0;
            match act {
                HostAction::PowerOff(vm) => {
                    self.hanging.remove(&vm);
                    self.act(id, act, &of_pool, env);
                }
                HostAction::ShutDown(vm) if here.busy.contains(&vm) => {}
                HostAction::ShutDown(vm) if hangs => drop(self.hanging.insert(vm, (act, here.guests[&vm]))),
                HostAction::Start { vm, epoch } if hangs => {
                    self.tried.insert(vm, epoch);
                    self.pools.insert(vm, of_pool[&vm]);
                    let guest =
                        Guest { epoch, shutdown_elapsed_ms: None, is_stuck: false, is_arrival: false };
                    assert!(
                        self.hanging.insert(vm, (act, guest)).is_none(),
                        "the VM already has a pending call"
                    );
                }
                _ => self.act(id, act, &of_pool, env),
            }
        }
        (decision.report, acted)
    }

    /// Returns a cluster state that holds only the parts of the storage pools' reports that concern this
    /// host.
    fn excerpts(&self, id: HostId) -> World {
        let mut pools = self.view.pools.clone();
        for report in pools.values_mut().filter_map(|pool| pool.report.as_mut()) {
            report.record = report.excerpts().remove(&id).unwrap_or_default();
        }
        World { pools, ..World::default() }
    }

    fn act(
        &mut self,
        id: HostId,
        act: HostAction,
        of_pool: &BTreeMap<VmId, Option<PoolId>>,
        env: &mut HostEnvironment<'_>,
    ) {
        if let HostAction::Start { vm, epoch } | HostAction::Receive { vm, epoch } = act {
            self.tried.insert(vm, epoch);
            if !env.is_fault_free && env.rng.u8(0..20) == 0 {
                return;
            }
        }
        match act {
            HostAction::Start { vm, epoch } | HostAction::Receive { vm, epoch }
                if std::mem::take(&mut self.next_start_fails) =>
            {
                self.failures.insert(vm, (epoch, "injected failure".into()));
            }
            HostAction::Start { vm, epoch } => {
                let pool = of_pool[&vm];
                let promise = WriteGrant { epoch, host: Some(id) };
                if pool.is_some_and(|pool| !env.pools[&pool].is_open(DiskId::root_of(vm), promise)) {
                    self.failures.insert(vm, (epoch, "the volume is not exported".into()));
                    return;
                }
                if pool.is_none() {
                    self.disks.insert(vm);
                }
                *env.boots += 1;
                let guest = Guest { epoch, shutdown_elapsed_ms: None, is_stuck: false, is_arrival: false };
                let before =
                    self.running.insert(vm, ModelGuest { guest, boot: *env.boots, pool, memory: None });
                assert!(before.is_none(), "the VM is already running");
            }
            HostAction::Send { vm, from, to } => {
                self.transfers.insert(vm, Transfer { to, step: TransferStep::Sends(from) });
            }
            HostAction::Receive { vm, epoch } => {
                self.transfers.insert(
                    vm,
                    Transfer { to: Destination { host: id, epoch }, step: TransferStep::Receives },
                );
            }
            HostAction::AbortMigration(vm) => self.abort_transfer(vm),
            HostAction::Resume(vm) => {
                let guest = self.running.get_mut(&vm).expect("the VM was just observed");
                guest.guest.is_stuck = false;
                if std::mem::take(&mut guest.guest.is_arrival) {
                    *env.boots += 1;
                    guest.boot = *env.boots;
                    env.oracle.migrations += 1;
                }
            }
            HostAction::ShutDown(vm) if env.rng.u8(0..3) == 0 => {
                let asked = Some(SHUTDOWN_TIMEOUT_MS);
                self.running.entry(vm).and_modify(|guest| guest.guest.shutdown_elapsed_ms = asked);
            }
            HostAction::ShutDown(vm) | HostAction::PowerOff(vm) => drop(self.running.remove(&vm)),
            HostAction::Restore(vm, order) => {
                assert!(!self.running.contains_key(&vm), "the VM is still running");
                let failure =
                    std::mem::take(&mut self.next_start_fails).then(|| "injected failure".to_owned());
                if failure.is_none() {
                    self.disks.insert(vm);
                    env.oracle.replace(DiskLocation::Host(id), vm, order.job);
                }
                self.restored.insert(vm, order.result(failure));
            }
            HostAction::Attach(..) | HostAction::Detach(..) => panic!("no VM has a data disk: {act:?}"),
            HostAction::Erase(vm) => assert!(!self.running.contains_key(&vm) && self.disks.remove(&vm)),
        }
    }

    /// Lets a random subset of the running VMs write to their disks. A VM whose write is refused stays paused
    /// until it is resumed.
    pub(crate) fn write(&mut self, id: HostId, env: &mut HostEnvironment<'_>) {
        for (&vm, guest) in &mut self.running {
            if guest.guest.is_stuck || guest.guest.is_arrival || env.rng.bool() {
                continue;
            }
            match guest.pool {
                None => env.oracle.write(DiskLocation::Host(id), vm, guest.boot),
                Some(pool) => {
                    let promise = WriteGrant { epoch: guest.guest.epoch, host: Some(id) };
                    let disk = (DiskLocation::Pool(pool), vm);
                    let pool = env.pools.get_mut(&pool).expect("the pool exists");
                    guest.guest.is_stuck = !pool.send(DiskId::root_of(vm), promise, guest.boot);
                    if !guest.guest.is_stuck {
                        let taken = env.oracle.write_counts.entry(disk).or_default();
                        if guest.memory.is_some_and(|memory| memory != *taken) {
                            env.oracle.corrupted = Some(disk);
                        }
                        *taken += 1;
                        guest.memory = Some(*taken);
                    }
                }
            }
        }
    }

    /// Simulates a power failure and restart.
    pub(crate) fn fail(&mut self) {
        self.running.clear();
        self.networking.kernel = Kernel::default();
        self.restart_agent();
    }

    /// Restarts the agent, which loses its in-memory state.
    pub(crate) fn restart_agent(&mut self) {
        self.networking.restart_agent();
        self.hanging.clear();
        self.endings.clear();
        self.failures.clear();
        self.restored.clear();
        self.transfers.clear();
    }
}
