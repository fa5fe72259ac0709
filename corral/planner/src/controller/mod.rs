//! The controller's decisions: the transactions that move the cluster state towards the requested state.
//!
//! Each kind of resource has a planner in its own module. The planners of a round share a `Round`, which holds the capacity
//! ledger and collects their decisions.
//!
//! | Module | Decides |
//! |---|---|
//! | `agenda` | whether a round is full, or skips the VMs that are at rest |
//! | `vm` | VM jobs, restarts, failover, live migration and balancing |
//! | `start_order` | when it is a VM's turn to start after a power cut |
//! | `volume` | the pool of a volume, and which epoch may write to it |
//! | `storage` | volume jobs, in the order that `queue` gives them |
//! | `copies` | snapshots, their policies, and the jobs that copy disks which are not in use |
//! | `vm_snapshot_tree` | which VM snapshot is current, and the parent of each |
//! | `calendar` | when snapshot policies and backup schedules are due |
//! | `backups` | backups of VMs, their repositories and schedules, and restores |
//! | `capture` | the tasks that capture all disks of a VM at one moment, for `backups` and `copies` |
//! | `backup_progress` | the progress of a backup or restore, and what it waits for |
//! | `operation` | the locks and record changes of one volume job, for `storage`, `copies` and `backups` |
//! | `volume_checks` | whether a volume command is allowed, and whether a location suits a volume |
//! | `sources` | whether an unfinished copy needs a VM or a volume |
//! | `new_volumes` | the placement and records of the volumes that a restore or a clone creates |
//! | `serials` | the serial numbers of a VM's disks |
//! | `work`, `task` | the storage tasks and new disks of a job, and the agents that run the tasks |
//! | `halt` | whether a job that stops in a round waits or fails |
//! | `repository_lock` | which tasks may use a backup repository at the same time |
//! | `rebalance` | the next migration of an approved rebalancing plan |
//! | `maintenance` | whether a host can reboot, and the next migration of its drain or return |
//! | `garbage` | the deletion of disks, and how long replaced disks are kept |
//! | `replacements` | the records of replaced disks that agents keep |
//! | `conflict` | which volumes contradict those records |
//! | `timeline` | whether the cluster state was restored, and which agents must report before VMs start |
//! | `found` | whether a running instance wins over restored records |
//! | `memory` | how restored networks, addresses, rules, NICs and attachments follow what the hosts have last applied |
//! | `inheritance` | which of those records come from the backup |
//! | `survey` | which disks and snapshots exist without a record after a restore, and which are missing |
//! | `findings` | the list of those results for administrators |
//! | `ceph` | the hosts that probe each Ceph pool |
//! | `paths` | when a host counts as cut off from a storage host |
//! | `nic` | the addresses of VMs, and their entries in pages and host plans |
//! | `network` | gateways, public addresses, network jobs and deletion |
//! | `peer` | the list of hosts that exchange guest traffic, and their addresses in the shared network |
//! | `protected` | the addresses that are closed to guests |
//! | `host` | when a host counts as lost |
//! | `leftovers` | which leftover VM instances a host must stop or forget |
//! | `uefi` | the creation and deletion of the stores for UEFI variables |
//! | `kept_system` | the VM settings that an undo brings back |
//! | `kept_uefi` | the UEFI variables that an undo brings back |
//! | `job` | the order of jobs, and their expiry |
//! | `quota` | whether scheduled snapshots, uploads and downloaded templates fit their quotas |
//! | `deletion` | the deletion of accounts, projects and domains together with their resources |
//! | `event_log` | the deletion of old events |
//! | `settings` | the deletion of unused settings and old history |
//! | `upgrade` | the step to format 6, and which VMs and accounts keep what 0.1.5 allowed |
//!
//! A root volume's write grant and a NIC's address must change atomically with their VM. The `vm` planner therefore calls
//! `volume` and `nic` to extend its transactions.

mod agenda;
pub mod alerts;
mod backup_progress;
pub mod backups;
mod calendar;
mod capture;
mod ceph;
mod conflict;
pub mod copies;
mod deletion;
mod event_log;
mod findings;
mod found;
mod garbage;
mod halt;
mod host;
mod inheritance;
mod job;
mod kept_system;
mod kept_uefi;
mod leftovers;
mod maintenance;
mod memory;
mod network;
mod new_volumes;
mod nic;
mod operation;
mod paths;
mod peer;
mod protected;
mod queue;
mod quota;
mod rebalance;
mod replacements;
mod repository_lock;
mod round;
mod serials;
mod settings;
mod sources;
pub mod start_order;
mod storage;
mod survey;
mod suspended;
mod task;
mod timeline;
mod uefi;
pub mod upgrade;
mod vm;
pub mod vm_snapshot_tree;
mod volume;
mod volume_checks;
mod work;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{Changes, HostId, Lease, Target, Transaction, World, Write};

pub use agenda::Agenda;
pub use conflict::{Conflict, conflicts};
pub use deletion::DeletionScope;
pub use event_log::has_event_expired;
pub use findings::{Finding, FindingState, findings};
pub use garbage::{Replaced, disks_being_restored, undo_obstacle};
pub use maintenance::{MaintenanceItem, displaced_vms, reboot_obstacles};
pub use network::network_obstacle;
pub use round::Decision;
use round::Round;
pub use sources::check_expunge;
pub use storage::{progress, volume_destinations, volume_obstacle};
pub use survey::survey_id;
pub use task::awaited_by;
pub use vm::{FailoverObstacle, failover_obstacle};
pub use vm::{Impairment, Proposal, check_resize, impairment, propose_rebalance};
pub use vm::{
    check_migration_with_volumes, destination_of_stopped, destinations, destinations_with_volumes, obstacle,
};
pub use volume_checks::{check_needs, check_volume_command};

pub use crate::health::{PoolState, pool_state};
pub use crate::time_zone::UtcOffset;

/// The planners that run in each planning round, in order. Earlier planners have priority for host capacity.
/// Balancing VMs across hosts and pruning the event log come last, because they run only if no other planner made a change.
const PASSES: &[fn(&mut Round<'_>)] = &[
    |round| vm::plan(round, storage::check_before_stop, backups::release_bitmaps),
    storage::plan,
    copies::plan,
    backups::plan,
    rebalance::plan,
    maintenance::plan,
    garbage::plan,
    replacements::plan,
    survey::plan,
    ceph::plan,
    paths::plan,
    leftovers::plan,
    uefi::plan,
    kept_uefi::plan,
    network::plan,
    |round| in_full_round(round, peer::plan),
    |round| in_full_round(round, protected::plan),
    nic::plan,
    memory::plan,
    // An expiry can wait for the next full round.
    |round| in_full_round(round, job::plan),
    quota::plan,
    settings::plan,
    deletion::plan,
    vm::balance,
    event_log::plan,
];

fn in_full_round(round: &mut Round<'_>, pass: fn(&mut Round<'_>)) {
    if round.is_full() {
        pass(round);
    }
}

/// The exclusions from a planning round: resources whose changes keep failing, addresses whose znodes are corrupt, and
/// hosts that may still return.
#[derive(Clone, Debug, Default)]
pub struct Exclusions {
    /// The resources to skip. Their jobs are not run and their failures are not handled.
    pub resources: BTreeSet<Target>,
    /// The IP addresses that the controller must not allocate to VMs.
    pub addresses: BTreeSet<Lease>,
    /// When this controller first saw each host without a session. The cluster state has no such time, because
    /// writing one would delay every failover. A new controller therefore waits for `failover.delay` again.
    pub absent_since_ms: BTreeMap<HostId, i64>,
    /// The time of this controller's first planning round.
    pub elected_ms: Option<i64>,
    /// The ensemble's epoch in which this controller stood for election.
    pub ensemble_epoch: Option<u32>,
    /// The [`backup_zxid`](corral_model::RestorePoint::backup_zxid), if this controller was elected after a restore.
    pub backup_zxid: i64,
    /// The ensemble's epoch after `corral voters recover`, or 0 if there was none or a restore has followed.
    pub recovered_epoch: u32,
    /// The number of decisions at the start of the round that each get their own transaction, which shows which one fails.
    pub unbatched: usize,
}

impl Exclusions {
    /// Updates [`absent_since_ms`](Self::absent_since_ms). Call it before each planning round.
    pub fn note_absent_hosts(&mut self, world: &World, now_ms: i64) {
        // A clock that is set back must not prolong the waits that start at these times.
        self.elected_ms = Some(self.elected_ms.map_or(now_ms, |elected_ms| elected_ms.min(now_ms)));
        let absent = world.hosts.iter().filter(|(_, entry)| !entry.alive);
        let since_ms = |id| self.absent_since_ms.get(id).copied().unwrap_or(now_ms).min(now_ms);
        self.absent_since_ms = absent.map(|(id, _)| (*id, since_ms(id))).collect();
    }
}

/// The result of a planning round.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// The transactions to commit, in order.
    pub transactions: Vec<Transaction>,
    /// The decisions in each transaction of the controller. Empty in a plan of the alerter.
    pub decisions: Vec<Vec<Decision>>,
    /// The time of the next timeout, at which the controller must plan again even if the cluster state has
    /// not changed.
    pub wake_ms: Option<i64>,
    /// The znodes whose data `transactions` copy, each with its destination. No cache has that data, so the caller must
    /// read it and pass it to [`fill`](Self::fill) before the commit.
    pub copies: Vec<(String, String)>,
    /// The number of VMs that a partial round has visited at most. It is `None` after a full round.
    pub visited_vms: Option<usize>,
}

impl Plan {
    /// Sets the data that the transactions write to `destination`.
    pub fn fill(&mut self, destination: &str, content: &[u8]) {
        for write in self.transactions.iter_mut().flat_map(|it| &mut it.writes) {
            if let Write::Create { path, data } | Write::Set { path, data, .. } = write
                && path == destination
            {
                *data = content.to_vec();
            }
        }
    }
}

/// Runs one planning round on the cluster state, and returns the transactions to commit, in order.
///
/// A decision about one resource is never split between two transactions. Each transaction assumes that the earlier ones were
/// committed. If one is refused, the state has changed: drop the rest and plan again.
///
/// A VM is skipped while its host or pool has reconnected but not yet reported.
pub fn plan(world: &World, now_ms: i64) -> Vec<Transaction> {
    plan_without(world, now_ms, &Exclusions::default()).transactions
}

/// Like [`plan`], but skips the resources and addresses in `exclusions`. Snapshot policies use UTC.
pub fn plan_without(world: &World, now_ms: i64, exclusions: &Exclusions) -> Plan {
    run_round(world, now_ms, exclusions, |_, _| 0, None)
}

/// Like [`plan_without`], for a controller that plans repeatedly. `changes` are those of `world` since the last call with
/// this `agenda`. Snapshots are scheduled in the time zones of their policies.
pub fn plan_changes(
    world: &World,
    now_ms: i64,
    exclusions: &Exclusions,
    utc_offset: UtcOffset,
    (agenda, changes): (&mut Agenda, Changes),
) -> Plan {
    run_round(world, now_ms, exclusions, utc_offset, Some((agenda, changes)))
}

fn run_round(
    world: &World,
    now_ms: i64,
    exclusions: &Exclusions,
    utc_offset: UtcOffset,
    earlier: Option<(&mut Agenda, Changes)>,
) -> Plan {
    let (mut agenda, changes) = earlier.unzip();
    let focus = agenda
        .as_mut()
        .zip(changes)
        .and_then(|(it, changes)| it.begin(changes, now_ms, &exclusions.resources));
    let Some(mut round) = Round::new(world, now_ms) else { return Plan::default() };
    round.focus = focus;
    round.excluded.clone_from(&exclusions.resources);
    round.addresses.blocked.clone_from(&exclusions.addresses);
    round.utc_offset = utc_offset;
    host::await_absent(&mut round, &exclusions.absent_since_ms);
    round.awaits_replacements = replacements::are_awaited(&mut round, exclusions.elected_ms);
    round.elected_ms = exclusions.elected_ms;
    round.unbatched = exclusions.unbatched;
    if !timeline::update(&mut round, exclusions)
        && !network::create_shared(&mut round)
        && !memory::follow(&mut round)
        && !vm::adopt_running(&mut round)
        && !upgrade::complete(&mut round)
    {
        PASSES.iter().for_each(|pass| pass(&mut round));
        if let Some(agenda) = agenda.filter(|_| !round.is_full() || round.is_idle()) {
            agenda.unsettled = Some(vm::unsettled(&mut round));
        }
    }
    let (wake_ms, copies) = (round.wake_ms, core::mem::take(&mut round.copies));
    let visited_vms = round.focus.as_ref().map(BTreeSet::len);
    let (transactions, decisions) = round.finish();
    Plan { transactions, decisions, wake_ms, copies, visited_vms }
}
