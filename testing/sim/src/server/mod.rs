//! A simulated server: a machine with a disk and a clock, and the process running on it, if any.
//!
//! The process runs the real peer, tree, preparer, session, log and recovery code. Like the real server's
//! driver, its driver executes outputs in order, has one log thread, and makes no protocol decisions.

mod app;
mod boot;
mod driver;
mod election;
mod integrity;
mod lineage;
mod links;
mod log;
mod shutdown;
mod snapshot_install;
mod snapshot_transfer;
mod trace_format;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use zabra_storage::{Fault, FaultDisk};
use zabra_tree::{Scrub, Tree};
use zabra_types::{Epoch, Members, ServerId, Zxid};
use zabra_zab::{Input, LinkId, Membership, Peer, Role};

use self::app::App;
use self::election::ElectionLink;
use self::links::Link;
use self::log::LogThread;
use self::shutdown::Shutdown;
use self::snapshot_install::Received;
use crate::endpoint::{ConnId, Node, Side};
use crate::env::{Env, StopReason};
use crate::fault::Crash;
use crate::messages::TxnId;
use crate::network::Reachability;
use crate::schedule::Event;
use crate::time::{Clock, Time};
use crate::wire::{Arrival, ConnKind};

pub(crate) use boot::open_log;

/// A running server process.
#[derive(Debug)]
pub(crate) struct Process {
    peer: Peer,
    role: Role,
    tree: Tree,
    scrub: Scrub,
    /// The zxid of the snapshot from which the on-disk transaction log continues.
    base: Zxid,
    /// The transactions applied to the tree.
    history: Vec<TxnId>,
    log: LogThread,
    /// Quorum port connections, by link id. `conns` is the reverse mapping.
    links: BTreeMap<LinkId, Link>,
    conns: BTreeMap<ConnId, LinkId>,
    links_accepted: u64,
    /// Snapshots received from leaders.
    received: BTreeMap<LinkId, Received>,
    /// The snapshot that the log thread is about to load.
    adopted: Option<Received>,
    /// Election port connections, by server.
    election_links: BTreeMap<usize, ElectionLink>,
    /// The zxid bounds of each pending search of the on-disk transaction log, keyed by the Zab peer's request
    /// id.
    log_searches: BTreeMap<u64, (Zxid, Zxid)>,
    app: App,
    inputs: VecDeque<Input>,
    /// Transactions received during synchronization that are deliberately not logged until synchronization
    /// ends, to simulate ZOOKEEPER-3911.
    withheld: Vec<(Zxid, Bytes)>,
    /// Zxids of transactions that are deliberately not sent to learners, to simulate a gap in the leader's
    /// history (ZOOKEEPER-4925).
    forgotten: BTreeSet<Zxid>,
    /// Whether this server has cached the quorum oracle's permission to continue without the other voter.
    /// Only used when the bug `RememberOracle` is injected.
    was_chosen: bool,
    /// The number of transactions applied since the last snapshot.
    since_snapshot: usize,
    /// The simulated time at which this process is next woken to handle its timers, if scheduled.
    wake: Option<Time>,
    /// The last transaction that this leader has proposed or inherited.
    proposed: Option<TxnId>,
    /// A transaction that was served in the current role, and the time at which that began.
    served: Option<(TxnId, Time)>,
    /// Set once the process has received SIGTERM.
    shutdown: Option<Shutdown>,
}

/// A simulated machine: the disk, clock and configuration that survive restarts of the server process.
#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) index: usize,
    pub(crate) id: ServerId,
    pub(crate) disk: FaultDisk,
    pub(crate) clock: Clock,
    /// The offset of the wall clock from simulated time, in milliseconds.
    pub(crate) wall_offset_ms: i64,
    /// The number of times the server process has been started on this machine. It distinguishes the current
    /// process from earlier ones.
    pub(crate) boot: u64,
    /// The transactions included in each snapshot on the disk, keyed by the snapshot's zxid.
    pub(crate) snapshots: BTreeMap<Zxid, Vec<TxnId>>,
    /// Whether the server treats an empty disk as a new, empty database rather than as lost data.
    pub(crate) may_be_empty: bool,
    /// Whether the server has stored that it had an established leader, since its disk was last replaced.
    pub(crate) has_joined: bool,
    /// A transaction that the server has served for so long that its disk must know it to be committed.
    pub(crate) settled: Option<TxnId>,
    /// Whether the server is configured to follow ZooKeeper's rule for empty members.
    pub(crate) empty_members_vote: bool,
    /// Whether the data came from another server's snapshot and has not been confirmed since.
    pub(crate) is_copy: bool,
    /// Whether the server has recorded that the data on its disk differs from the quorum's.
    pub(crate) is_quarantined: bool,
    /// Whether the server has had a damaged tree at any time.
    pub(crate) was_corrupt: bool,
    /// Extra latency added to each disk operation.
    pub(crate) disk_delay: Duration,
    /// The ensemble membership that the server has persisted. It is stored with the configuration files, so
    /// simulated disk faults do not affect it.
    pub(crate) membership: Membership,
}

impl Machine {
    /// Replaces the machine's disk with an empty one. All other handles to the simulated disk see the change
    /// too.
    pub(crate) fn replace_disk(&mut self, may_be_empty: bool) {
        self.disk.wipe();
        self.snapshots.clear();
        (self.may_be_empty, self.has_joined, self.settled) = (may_be_empty, false, None);
        self.is_quarantined = false;
    }

    /// Records which transactions are in a snapshot that is being written. The snapshot is identified by
    /// `zxid`, which is either the zxid of its last transaction or the first zxid of a later epoch.
    pub(crate) fn note_snapshot(&mut self, zxid: Zxid, history: &[TxnId]) {
        self.snapshots.insert(zxid, history.to_vec());
    }
}

/// A machine and its process.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) machine: Machine,
    pub(crate) process: Option<Process>,
    /// Set while the process is paused (SIGSTOP). Holds the pause's sequence number and the events that have
    /// arrived since it began.
    stopped: Option<(u64, VecDeque<DeferredEvent>)>,
    stops: u64,
}

/// An event queued for a paused process.
#[derive(Debug)]
enum DeferredEvent {
    Event(Event),
    Accepted(ConnId, ConnKind, Node),
    Arrived(ConnId, Side, Arrival),
}

impl Server {
    pub(crate) fn new(machine: Machine) -> Self {
        Self { machine, process: None, stopped: None, stops: 0 }
    }

    /// Returns whether the server process is alive, whether running or paused.
    pub(crate) fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// Returns whether the process is paused.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.is_some()
    }

    /// Returns the server's role, or `None` if it is down.
    pub(crate) fn role(&self) -> Option<Role> {
        self.process.as_ref().map(Process::role)
    }

    /// Returns the epoch in which the server is serving clients, or `None` if it is not serving.
    pub(crate) fn serves(&self) -> Option<Epoch> {
        self.process.as_ref().and_then(Process::serves)
    }

    /// Starts a process from the state on disk.
    pub(crate) fn start(&mut self, env: &mut Env) -> Result<(), StopReason> {
        assert!(self.process.is_none(), "the server is already running");
        self.machine.boot += 1;
        let node = Node::Server(self.machine.index);
        env.network.set_reach(node, Reachability::Refusing);
        env.network.machine_came_back(&mut env.schedule, node);
        let process = Process::start(&mut self.machine, env)?;
        env.network.set_reach(node, Reachability::Up);
        self.process.insert(process).begin(&mut self.machine, env)
    }

    /// Crashes the process. The log thread's current batch may be fully written, partly written or not
    /// written.
    pub(crate) fn crash(&mut self, env: &mut Env, how: Crash) {
        let Some(process) = self.process.take() else { return };
        env.trace(|| format!("s{} CRASH {how:?}", self.machine.id));
        self.stopped = None;
        if !env.schedule.rng.one_in(3) {
            // A kill also interrupts the batch. It differs from a power failure in what `how.loss` keeps.
            let nth = 1 + env.schedule.rng.below(5) as u64;
            self.machine.disk.fail_at(nth, Fault::PowerLoss);
            process.finish_job_on_disk(&mut self.machine, env);
        }
        self.machine.disk.crash(how.loss, env.schedule.rng.next_u64());
        env.network.process_died(&mut env.schedule, Node::Server(self.machine.index), how.silent);
    }

    /// Pauses the process until [`Self::resume`]. Returns a sequence number that identifies this pause.
    pub(crate) fn stop(&mut self, env: &mut Env) -> u64 {
        assert!(self.is_up(), "only a running server can be paused");
        env.trace(|| format!("s{} STOPPED", self.machine.id));
        self.stops += 1;
        let held = self.stopped.take().map_or_default(|(_, held)| held);
        self.stopped = Some((self.stops, held));
        self.stops
    }

    /// Resumes a paused process if `stop` is the sequence number of its current pause. Does nothing if the
    /// process has been paused again since.
    pub(crate) fn resume(&mut self, env: &mut Env, stop: u64) -> Result<(), StopReason> {
        if self.stopped.as_ref().is_none_or(|(number, _)| *number != stop) {
            return Ok(());
        }
        env.trace(|| format!("s{} RESUMED", self.machine.id));
        let Some((_, held)) = self.stopped.take() else { return Ok(()) };
        for held in held {
            match held {
                DeferredEvent::Event(event) => self.event(env, event)?,
                DeferredEvent::Accepted(conn, kind, from) => self.accepted(env, conn, kind, from)?,
                DeferredEvent::Arrived(conn, side, arrival) => self.arrived(env, conn, side, arrival)?,
            }
        }
        Ok(())
    }

    /// Resumes the process if it is paused, whichever pause is in effect.
    pub(crate) fn resume_now(&mut self, env: &mut Env) -> Result<(), StopReason> {
        let stop = self.stops;
        self.resume(env, stop)
    }

    /// Delivers a scheduled event, such as a timer or disk completion, to the process. The event is deferred
    /// if the process is paused.
    pub(crate) fn event(&mut self, env: &mut Env, event: Event) -> Result<(), StopReason> {
        if let Some((_, held)) = &mut self.stopped {
            held.push_back(DeferredEvent::Event(event));
            return Ok(());
        }
        let Some(process) = &mut self.process else { return Ok(()) };
        process.event(&mut self.machine, env, event)
    }

    /// Passes a newly accepted connection to the server process, or queues it if the process is paused.
    pub(crate) fn accepted(
        &mut self,
        env: &mut Env,
        conn: ConnId,
        kind: ConnKind,
        from: Node,
    ) -> Result<(), StopReason> {
        if let Some((_, held)) = &mut self.stopped {
            held.push_back(DeferredEvent::Accepted(conn, kind, from));
            return Ok(());
        }
        let Some(process) = &mut self.process else { return Ok(()) };
        process.accepted(&mut self.machine, env, conn, kind, from)
    }

    /// Passes a message or connection state change to the server process, or queues it if the process is
    /// paused.
    pub(crate) fn arrived(
        &mut self,
        env: &mut Env,
        conn: ConnId,
        side: Side,
        arrival: Arrival,
    ) -> Result<(), StopReason> {
        if let Some((_, held)) = &mut self.stopped {
            held.push_back(DeferredEvent::Arrived(conn, side, arrival));
            return Ok(());
        }
        let Some(process) = &mut self.process else { return Ok(()) };
        process.arrived(&mut self.machine, env, conn, side, arrival)
    }

    /// Delivers an operator's reconfiguration request.
    pub(crate) fn reconfigure(&mut self, env: &mut Env, members: &Members) -> Result<(), StopReason> {
        if self.is_stopped() {
            return Ok(());
        }
        let Some(process) = &mut self.process else { return Ok(()) };
        process.reconfigure(&mut self.machine, env, members)
    }

    /// Asks this server to hand over, if it is the leader.
    pub(crate) fn transfer(&mut self, env: &mut Env, to: Option<ServerId>) -> Result<(), StopReason> {
        let Some(process) = self.process.as_mut().filter(|_| self.stopped.is_none()) else { return Ok(()) };
        process.transfer(&mut self.machine, env, to)
    }

    pub(crate) fn abandon_history(&mut self, env: &mut Env) -> Result<(), StopReason> {
        let Some(process) = &mut self.process else { return Ok(()) };
        let mut out = Vec::new();
        let is_done = process.peer.abandon_history(self.machine.clock.at(env.schedule.now()), &mut out);
        env.trace(|| format!("s{} ABANDONS its history: {is_done}", self.machine.id));
        process.execute_outputs(&mut self.machine, env, out)?;
        process.run(&mut self.machine, env)
    }

    pub(crate) fn accept_loss(&mut self, env: &mut Env) -> Result<(), StopReason> {
        let Some(process) = &mut self.process else { return Ok(()) };
        let mut out = Vec::new();
        let is_done = process.peer.accept_loss(self.machine.clock.at(env.schedule.now()), &mut out);
        env.trace(|| format!("s{} ACCEPTS a loss: {is_done}", self.machine.id));
        process.execute_outputs(&mut self.machine, env, out)?;
        process.run(&mut self.machine, env)
    }

    /// Tells the server whether its disk is nearly full.
    pub(crate) fn set_disk_full(&mut self, env: &mut Env, is_full: bool) -> Result<(), StopReason> {
        let Some(process) = self.process.as_mut().filter(|_| self.stopped.is_none()) else { return Ok(()) };
        process.inputs.push_back(Input::DiskFull(is_full));
        process.run(&mut self.machine, env)
    }

    /// Forces this server to step down, if it is the leader.
    pub(crate) fn step_down(&mut self, env: &mut Env) -> Result<(), StopReason> {
        if self.is_stopped() {
            return Ok(());
        }
        let Some(process) = &mut self.process else { return Ok(()) };
        process.step_down(&mut self.machine, env)
    }
}

fn died(error: &dyn std::error::Error) -> StopReason {
    StopReason::Died(zabra_types::chain(error))
}
