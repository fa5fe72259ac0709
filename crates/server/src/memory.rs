//! Measures the process's memory, and derives the sizes at which the tree, sessions and watches stop growing.
//!
//! The limit on data is expressed as a size of the tree, because that is the same on all members, and shrinks with
//! deletes even if the allocator keeps the freed pages. The other members obey only this server's share for the
//! tree.

pub(crate) mod backlogs;
mod load;
mod marker;
mod shares;

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use tokio::time::timeout;
use tracing::{error, info, warn};
use zabra_system::allocator::{self, Release};
use zabra_system::process;

pub(crate) use self::load::{LoadWatch, load_fits};
use self::marker::Marker;
use self::shares::{
    Growth, MEASURE_DIVISOR, Overhead, PRESSURE_PERCENT, Usage, client_maxima, client_pool, guaranteed_share,
    is_exempt, measured_max, member_pool, member_share, socket_reserve,
};
use crate::options;
use crate::state::Core;
use crate::state::memory::MemoryGuard;

/// A file in the data directory that exists while the guard stops the tree, so that a restart does not exempt it.
const MARKER: &str = "memory-limit-reached";
/// A file in the data directory that shows that a member's tree has been within its share. Without it, a tree above a
/// third comes from ZooKeeper or from a release that has exempted it.
const SHARE_MARKER: &str = "memory-share-applied";
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How often the cgroup's limit is read again. Kubernetes can resize a running container.
const LIMIT_INTERVAL: Duration = Duration::from_secs(5);

fn growth_of(core: &Core) -> Growth {
    let others =
        core.ensemble.as_ref().is_some_and(|own| own.members().voters().any(|voter| voter != own.id()));
    if !others {
        Growth::Standalone
    } else if core.config.quorum.shares_memory_limits() {
        Growth::Coordinated
    } else {
        Growth::Uncoordinated
    }
}

/// Returns the process's memory. Freed pages are returned first if they could affect a decision.
fn measure_process(limit: u64) -> u64 {
    let measure = || process::anonymous_memory().unwrap_or(0);
    let size = measure();
    if size <= limit / 4 * 3 {
        return size;
    }
    allocator::release(Release::All);
    measure()
}

/// The limits that the Zab peer was last given, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct PeerLimits {
    data: Option<u64>,
    observer_min: Option<u64>,
    unflushed: usize,
}

/// Keeps the memory guard up to date.
#[derive(Debug)]
pub(crate) struct Monitor {
    core: Arc<Core>,
    limit: Option<u64>,
    /// When `limit` was read, and for which version of the settings.
    limit_read: Option<(Instant, u64)>,
    tree_peak: u64,
    /// The sizes of the process and of the tree when the process last grew.
    last_growth: (u64, u64),
    overhead: Overhead,
    growth: Growth,
    is_exempt: bool,
    /// See [`MARKER`].
    has_stopped_tree: Marker,
    /// See [`SHARE_MARKER`].
    has_applied_share: Marker,
    reported: PeerLimits,
    was_full: bool,
    were_clients_full: bool,
    /// Set while a member that does not serve yet applies its leader's transactions.
    catch_up: Option<LoadWatch>,
}

impl Monitor {
    /// Takes the first measurement, so that the guard applies to the first request.
    pub(crate) fn new(core: Arc<Core>) -> Self {
        let [has_stopped_tree, has_applied_share] = [MARKER, SHARE_MARKER].map(|name| {
            Marker::read(core.config.owns_process.then(|| core.config.storage.data_dir.join(name)))
        });
        let mut monitor = Self {
            has_stopped_tree,
            has_applied_share,
            core,
            limit: None,
            limit_read: None,
            tree_peak: 0,
            last_growth: (0, 0),
            overhead: Overhead { bytes: u64::MAX, tree: 0 },
            growth: Growth::Standalone,
            is_exempt: false,
            reported: PeerLimits::default(),
            was_full: false,
            were_clients_full: false,
            catch_up: None,
        };
        monitor.check();
        monitor
    }

    pub(crate) async fn run(mut self) {
        loop {
            self.has_stopped_tree.is_set = self.was_full && !self.is_exempt;
            self.has_stopped_tree.store();
            self.has_applied_share.store();
            // A timeout is the periodic check.
            let _ = timeout(self.core.clock.until_next(CHECK_INTERVAL), self.core.memory.changed()).await;
            // An allocator returns pages only while it is called, so an idle server would keep them.
            allocator::release(Release::Idle);
            self.check();
        }
    }

    fn refresh_limit(&mut self) {
        let version = self.core.live.version();
        if self.limit_read.is_some_and(|(at, seen)| seen == version && at.elapsed() < LIMIT_INTERVAL) {
            return;
        }
        self.limit_read = Some((Instant::now(), version));
        let limit = options::memory_limit(&self.core.live.config());
        if mem::replace(&mut self.limit, limit) != limit {
            // An exempt tree may be within its share of the new limit.
            self.core.memory.is_tree_new.fetch_or(mem::take(&mut self.is_exempt), Relaxed);
            match limit {
                Some(limit) => info!(limit_mib = limit >> 20, "the memory guard is on (memoryLimitBytes)"),
                None => info!("the memory guard is off (memoryLimitBytes)"),
            }
        }
    }

    fn record_usage(&mut self, limit: u64, process: u64, tree: u64, clients: u64) -> Usage {
        self.tree_peak = self.tree_peak.max(tree);
        let (grown_to, tree_at_growth) = self.last_growth;
        let has_grown = process > grown_to + limit / MEASURE_DIVISOR / 2;
        self.last_growth = if has_grown { (process, tree) } else { (grown_to.min(process), tree_at_growth) };
        Usage { process, tree, clients, tree_peak: self.tree_peak, tree_at_growth: self.last_growth.1 }
    }

    /// Returns the tree's share, or `None` if the tree is exempt.
    fn applicable_share(
        &mut self,
        limit: u64,
        usage: Usage,
        is_tree_new: bool,
        growth: Growth,
    ) -> Option<u64> {
        let (tree, share) = (usage.tree, growth.share(limit));
        let exempt_from = growth.exempt_from(limit, self.has_applied_share.is_set);
        let is_new = is_tree_new | (mem::replace(&mut self.growth, growth) != growth);
        let is_exempt = self.core.live.config().limits.memory_limit.is_none()
            && is_exempt(self.is_exempt, is_new && !self.has_stopped_tree.is_set, tree, exempt_from);
        self.has_applied_share.is_set |= growth == Growth::Coordinated && !is_exempt;
        if !mem::replace(&mut self.is_exempt, is_exempt) && is_exempt {
            warn!(
                "the znodes already take {} MiB, more than their share of {} MiB of the cgroup's memory limit. They may \
                 keep growing, but the server can then run out of memory under load; raise the limit",
                tree >> 20,
                exempt_from.min(share) >> 20
            );
        }
        (!is_exempt).then(|| match growth {
            Growth::Standalone => share,
            _ => member_share(limit, share, usage.clients, self.overhead),
        })
    }

    fn check(&mut self) {
        self.refresh_limit();
        let (core, limit) = (Arc::clone(&self.core), self.limit);
        let sockets = core.memory.socket_bytes.load(Relaxed);
        let process =
            limit.map_or(0, |limit| measure_process(limit) + sockets.saturating_sub(socket_reserve(limit)));
        let is_pressed = limit.is_some_and(|limit| process >= limit / 100 * PRESSURE_PERCENT);
        core.memory.is_pressed.store(is_pressed, Relaxed);
        let growth = growth_of(&core);
        let tree = core.db.tree.read();
        if tree.is_placeholder() {
            // The process holds a partly loaded tree, which would count as overhead.
            return;
        }
        let clients = limit.map_or(0, |_| core.client_bytes(&tree));
        let has_grown = self.tree_peak > 0 && tree.memory_bytes() > self.tree_peak;
        let usage = self.record_usage(limit.unwrap_or(0), process, tree.memory_bytes(), clients);
        let share = limit.and_then(|limit| {
            let is_tree_new = core.memory.is_tree_new.swap(false, Relaxed);
            self.overhead = self.overhead.updated(limit, usage, is_tree_new);
            self.applicable_share(limit, usage, is_tree_new, growth)
        });
        let members = core.ensemble.as_ref().filter(|_| growth != Growth::Standalone);
        let members = members.map(|own| own.members().servers.len() as u64);
        let own_max = limit.map(|limit| measured_max(limit, usage).min(share.unwrap_or(u64::MAX)));
        core.memory.update(
            &tree,
            limit,
            own_max,
            members,
            limit.map(|limit| usage.tree + (limit / MEASURE_DIVISOR).max(1)),
        );
        drop(tree);
        if core.lifecycle.is_running() {
            self.catch_up = None;
        } else if has_grown && core.is_member() && limit.is_some() {
            self.catch_up.get_or_insert_with(|| LoadWatch::start(&core.live.config(), "the leader's data"));
        }
        self.check_clients(usage);

        self.inform_peer(usage, share);
        let is_full = core.memory.is_full();
        match (mem::replace(&mut self.was_full, is_full), is_full) {
            (false, true) => log_full(&core.memory, usage, own_max),
            (true, false) => info!("there is enough memory again, so the server accepts all writes"),
            _ => {}
        }
    }

    fn inform_peer(&mut self, usage: Usage, share: Option<u64>) {
        let limit = self.limit;
        let unused = limit.map_or(0, |limit| member_pool(limit).saturating_sub(usage.tree + usage.clients));
        let limits = PeerLimits {
            data: share.or(limit.map(|limit| self.overhead.room(limit))),
            observer_min: share.and(limit).map(guaranteed_share),
            unflushed: options::unflushed_len(limit, unused),
        };
        if mem::replace(&mut self.reported, limits) != limits
            && let Some(member) = &mut self.core.serving_state.lock().member
        {
            member.peer.set_data_limit(limits.data, limits.observer_min);
            member.peer.set_unflushed_bytes_max(limits.unflushed);
        }
    }

    fn check_clients(&mut self, usage: Usage) {
        let (core, can_follow) = (&self.core, self.growth != Growth::Standalone);
        let pool = |limit| {
            if can_follow && !self.is_exempt { client_pool(limit, usage.tree) } else { limit / 4 * 3 }
        };
        let maxima = self.limit.map(|limit| client_maxima(limit, pool(limit), usage, can_follow));
        if maxima.is_some() || core.memory.clients.maxima().is_some() {
            let session_bytes = core.session_bytes(&core.db.tree.read());
            core.memory.clients.update(maxima, session_bytes, &core.db.watches.lock());
        }
        let max = maxima.map_or(u64::MAX, |maxima| maxima.many_watches);
        // The margin keeps watches that fire and are set again from filling the log.
        let is_full = usage.clients >= if self.were_clients_full { max / 10 * 9 } else { max };
        match (mem::replace(&mut self.were_clients_full, is_full), is_full) {
            (false, true) => warn!(
                "sessions and watches take {} MiB of memory and may take {} MiB. This server refuses new watches of \
                 clients that have many, and all new watches and sessions if the use grows. Stop those clients, \
                 or raise the memory limit (the cgroup's, or memoryLimitBytes)",
                usage.clients >> 20,
                max >> 20
            ),
            (true, false) => info!("there is enough memory for new sessions and watches again"),
            _ => {}
        }
    }
}

fn log_full(memory: &MemoryGuard, usage: Usage, own_max: Option<u64>) {
    let max = memory.data_max();
    let cause = match memory.limit().filter(|_| own_max == max) {
        Some(limit) => format!(
            "this server uses {} MiB of its limit of {} MiB (the cgroup's, or memoryLimitBytes)",
            usage.process >> 20,
            limit >> 20
        ),
        None => "another member allows no more, because of its limit, its release or its watches".to_owned(),
    };
    error!(
        "memory is nearly full: the znodes take {} MiB and may take {} MiB; {cause}. Requests that create znodes or \
         enlarge their data or ACLs fail with RuntimeInconsistency until you delete znodes or raise the limit",
        usage.tree >> 20,
        max.unwrap_or(0) >> 20,
    );
}
