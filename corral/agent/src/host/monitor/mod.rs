//! Measures a host and its VMs, and keeps their recent history in memory. Nothing here writes to the ensemble.

mod guests;
mod machine;
mod samples;
mod simulated;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use corral_model::{CurrentUsage, Reading, UsageHistory, UsageQuery};
use corral_store::now_ms;
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::time::{Instant, sleep_until, timeout};

pub use self::guests::GuestSource;
pub(crate) use self::guests::{Counters, LibvirtCounters};
use self::samples::{Policy, RecentSamples};
pub(crate) use self::simulated::SimulatedCounters;
use crate::network::BalancerStatistics;

/// The shortest time between two readings. Requests within this time share a reading, which bounds the load
/// that clients can put on libvirt.
const SPACING: Duration = Duration::from_millis(500);

/// The longest interval over which the current activity is averaged.
const WINDOW_MAX: Duration = Duration::from_secs(15);

/// How long libvirt or a file system may take to answer before a reading omits its values.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(2);

/// The measurements of one host. Clones share their state, which outlives a restart of the host's agent.
#[derive(Clone, Debug)]
pub struct Monitor(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    directory: PathBuf,
    guests: watch::Sender<Option<Arc<GuestSource>>>,
    recent: Mutex<Recent>,
    history: parking_lot::Mutex<RecentSamples>,
    /// Limits the threads that a hung file system can hold to one.
    file_system_turn: Arc<Semaphore>,
}

#[derive(Clone, Debug, Default)]
struct Recent {
    previous: Option<Timed>,
    latest: Option<Timed>,
}

#[derive(Clone, Debug)]
struct Timed {
    at: Instant,
    reading: Arc<Reading>,
}

impl Timed {
    fn since(&self, before: &Self) -> CurrentUsage {
        CurrentUsage::between(&before.reading, &self.reading, (self.at - before.at).as_millis() as u64)
    }
}

impl Monitor {
    /// Creates the monitor of the host whose data is in `directory`.
    pub fn new(directory: &Path) -> Self {
        Self(Arc::new(Shared {
            directory: directory.into(),
            guests: watch::Sender::default(),
            recent: Mutex::default(),
            history: parking_lot::Mutex::default(),
            file_system_turn: Arc::new(Semaphore::new(1)),
        }))
    }

    /// Measures the VMs of a newly started agent from now on.
    pub fn attach(&self, guests: GuestSource) {
        self.0.guests.send_replace(Some(Arc::new(guests)));
    }

    /// Returns whether the host has an agent, and so may run VMs.
    pub fn has_agent(&self) -> bool {
        self.guests().is_some()
    }

    /// Returns counters that are at most half a second old.
    pub async fn reading(&self) -> Arc<Reading> {
        self.refresh().await.1.reading
    }

    /// Returns the current counters and activity. Takes half a second unless there was a reading in the last
    /// few seconds.
    pub async fn current(&self) -> CurrentUsage {
        let (previous, latest) = self.refresh().await;
        if let Some(previous) = previous.filter(|previous| latest.at - previous.at <= WINDOW_MAX) {
            let current = latest.since(&previous);
            // A VM that has just started is missing from the previous reading.
            if latest.reading.vms.as_ref().is_none_or(|vms| vms.len() == current.vms.len()) {
                return current;
            }
        }
        sleep_until(Instant::now() + SPACING).await;
        self.refresh().await.1.since(&latest)
    }

    /// Returns samples of the recent history.
    pub fn history(&self, query: &UsageQuery) -> UsageHistory {
        self.0.history.lock().answer(query)
    }

    /// Returns HAProxy's statistics for the load balancers on this host.
    pub async fn balancers(&self) -> Vec<BalancerStatistics> {
        let Some(guests) = self.guests() else { return Vec::new() };
        guests.network.balancer_statistics(SOURCE_TIMEOUT).await
    }

    /// Adds a sample to the history at the configured interval. Never returns.
    pub async fn keep_history(&self) {
        let (mut sources, mut before) = (self.0.guests.subscribe(), None::<Timed>);
        loop {
            let source = sources.borrow_and_update().clone();
            let Some(source) = source else {
                let _ = sources.changed().await;
                continue;
            };
            let policy = Policy::of(&source.cache.world(), source.host);
            self.0.history.lock().prune(policy, now_ms());
            if policy.interval.is_none() {
                before = None;
            }
            let due = policy
                .interval
                .map(|interval| before.as_ref().map_or_else(Instant::now, |it| it.at + interval));
            tokio::select! {
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    let latest = self.refresh().await.1;
                    if let Some(before) = before.replace(latest.clone()) {
                        self.0.history.lock().push(latest.since(&before));
                    }
                }
                Ok(()) = source.cache.until(|world| Policy::of(world, source.host) != policy) => {}
                _ = sources.changed() => {}
            }
        }
    }

    fn guests(&self) -> Option<Arc<GuestSource>> {
        self.0.guests.borrow().clone()
    }

    /// Returns the last two readings, after taking a new one if necessary.
    async fn refresh(&self) -> (Option<Timed>, Timed) {
        let asked = Instant::now();
        let mut recent = self.0.recent.lock().await;
        if let Some(latest) = recent.latest.clone().filter(|latest| asked < latest.at + SPACING) {
            return (recent.previous.clone(), latest);
        }
        let reading = Arc::new(self.measure().await);
        let latest = Timed { at: Instant::now(), reading };
        recent.previous = recent.latest.replace(latest.clone());
        (recent.previous.clone(), latest)
    }

    async fn measure(&self) -> Reading {
        let guests = self.guests();
        let vms = async { timeout(SOURCE_TIMEOUT, guests.as_ref()?.read()).await.ok()? };
        let file_systems = async {
            let turn = Arc::clone(&self.0.file_system_turn).try_acquire_owned().ok()?;
            let directory = self.0.directory.clone();
            let read = tokio::task::spawn_blocking(move || {
                let _turn = turn;
                machine::file_systems(&directory)
            });
            timeout(SOURCE_TIMEOUT, read).await.ok()?.ok()
        };
        let (vms, file_systems) = tokio::join!(vms, file_systems);
        let host = guests.as_ref().map_or_else(machine::read, |guests| guests.read_host());
        Reading { at_ms: now_ms(), host, vms, file_systems: file_systems.unwrap_or_default() }
    }
}
