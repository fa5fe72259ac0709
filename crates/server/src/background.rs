//! Background tasks: session expiry, reaping of container and TTL znodes, and purging of old files.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tracing::{debug, info};
use zabra_config::Failover;
use zabra_node::{Expired, Reaper};
use zabra_system::Clock;
use zabra_types::Zxid;

use crate::disk::extra_snapshots::ExtraSnapshots;
use crate::disk::guard::DiskGuard;
use crate::disk::{purge, scrub};
use crate::quorum::requests;
use crate::reload::credentials;
use crate::state::Core;
use crate::submit;
use crate::{former_members, memory, options, sequences};

/// Spawns all background tasks. They run until `stop` becomes true.
pub(crate) fn start(core: &Arc<Core>, stop: &watch::Receiver<bool>) {
    let disk_guard = core.storage.disk.is_shared().then(|| DiskGuard::start(core));
    spawn_until_stopped(stop, memory::Monitor::new(Arc::clone(core)).run());
    spawn_until_stopped(stop, memory::backlogs::run(Arc::clone(core)));
    spawn_until_stopped(stop, expire_sessions(Arc::clone(core)));
    spawn_until_stopped(stop, remove_stale_watches(Arc::clone(core)));
    spawn_until_stopped(stop, reap(Arc::clone(core)));
    if core.is_member() && (core.config.read_only_mode || core.config.quorum.failover != Failover::Off) {
        spawn_until_stopped(stop, watch_outages(Arc::clone(core)));
    }
    spawn_until_stopped(stop, ExtraSnapshots::start(core).run(Arc::clone(core)));
    spawn_until_stopped(stop, purge::run(Arc::clone(core)));
    if let Some(every) = core.config.storage.scrub_interval {
        spawn_until_stopped(stop, scrub::run(Arc::clone(core), every));
    }
    purge::log_if_unconfigured(&core.config);
    if let Some(guard) = disk_guard {
        spawn_until_stopped(stop, purge::watch_space(Arc::clone(core)));
        spawn_until_stopped(stop, guard.run(Arc::clone(core)));
    }
    spawn_until_stopped(stop, former_members::close_sessions(Arc::clone(core)));
    spawn_until_stopped(stop, sequences::report(Arc::clone(core)));
    spawn_until_stopped(stop, credentials::follow_jaas_file(Arc::clone(core)));
    spawn_until_stopped(stop, credentials::follow_certificates(Arc::clone(core)));
    spawn_until_stopped(stop, expire_limits(Arc::clone(core)));
    spawn_until_stopped(stop, free_listing_buffer(Arc::clone(core)));
}

pub(crate) fn spawn_until_stopped(
    stop: &watch::Receiver<bool>,
    work: impl Future<Output = ()> + Send + 'static,
) {
    let mut stop = stop.clone();
    tokio::spawn(async move {
        tokio::select! {
            () = work => {}
            _ = stop.wait_for(|&stop| stop) => {}
        }
    });
}

/// The maximum number of sessions to check for expiry in one batch. The `serving_state` lock is released
/// between batches.
const EXPIRY_BATCH_SIZE: usize = 1000;
/// The longest wait for one batch of expired sessions to be applied before the next batch begins.
const EXPIRY_BATCH_WAIT_MAX: Duration = Duration::from_millis(50);

/// Expires sessions that have been inactive for their timeout. Deadlines are rounded to whole ticks, so
/// checking twice per tick is enough.
async fn expire_sessions(core: Arc<Core>) {
    let mut ticker = interval(core.config.sessions.tick_time / 2);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticker.tick().await;
        while let ExpiryBatch { more_are_due: true, last_close } = expire_batch(&core) {
            tokio::task::yield_now().await;
            let Some(zxid) = last_close else { continue };
            // Preparing a close is faster than applying it, so writes would queue behind more and more batches.
            let deadline = Instant::now() + EXPIRY_BATCH_WAIT_MAX;
            while core.db.tree.read().last_zxid() < zxid && Instant::now() < deadline {
                sleep(Duration::from_millis(1)).await;
            }
        }
    }
}

struct ExpiryBatch {
    more_are_due: bool,
    /// The zxid of the last transaction that closes a session, if the batch prepared any.
    last_close: Option<Zxid>,
}

/// Expires one batch of overdue sessions.
fn expire_batch(core: &Core) -> ExpiryBatch {
    let mut serving_state = core.serving_state.lock();
    let now = core.clock.now();
    let before = serving_state.serving.last_zxid();
    let last_activity = |conn| core.conns.get(conn).map(|conn| conn.last_activity());
    let expired = serving_state.serving.expire(
        &core.rules.context(&core.db.tree.read()),
        now,
        EXPIRY_BATCH_SIZE,
        last_activity,
    );
    for Expired { session, conn } in expired {
        info!(%session, "a session expired");
        core.stats.stale_sessions_expired.increment();
        if let Some(conn) = conn.and_then(|conn| core.conns.get(conn)) {
            conn.abort();
        }
    }
    let more_are_due =
        serving_state.serving.sessions().next_deadline().is_some_and(|deadline| deadline <= now);
    let after = serving_state.serving.last_zxid();
    submit::release_and_notify(core, serving_state);
    ExpiryBatch { more_are_due, last_close: (after != before).then_some(after) }
}

async fn remove_stale_watches(core: Arc<Core>) {
    core.stale_watches.run(&core.db.watches, &core.conns).await;
}

/// How often temporary limit rules are checked for expiry.
const LIMIT_EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// Removes expired temporary rules, and the accounts of clients that have left.
async fn expire_limits(core: Arc<Core>) {
    loop {
        sleep(core.clock.until_next(LIMIT_EXPIRY_INTERVAL)).await;
        let now = core.clock.now();
        core.limits.change(&core.conns, |settings| {
            settings.temporary.retain(|name, rule| {
                if rule.expires <= now {
                    info!(name, "a temporary limit rule expired");
                }
                rule.expires > now
            });
        });
        core.limits.limiter.lock().sweep(now);
    }
}

/// The minimum time for which the buffer of a long reply is kept for reuse.
const LISTING_BUFFER_LIFETIME: Duration = Duration::from_secs(10);

async fn free_listing_buffer(core: Arc<Core>) {
    loop {
        sleep(LISTING_BUFFER_LIFETIME).await;
        core.listing_buffer.free_if_unused();
    }
}

/// Deletes empty containers and expired TTL znodes, at the configured rate.
async fn reap(core: Arc<Core>) {
    let containers = &core.config.tree.containers;
    let mut reaper = Reaper::new(options::reaper(containers), core.clock.now());
    while let Some(deadline) = reaper.next_deadline() {
        sleep(deadline.since(core.clock.now())).await;
        if !core.serving_state.lock().serving.prepares_writes() {
            // Only a leader or standalone server deletes empty containers and expired TTL znodes. Reset the
            // schedule and check again later.
            reaper = Reaper::new(options::reaper(containers), core.clock.now());
            continue;
        }
        let mut found = Vec::new();
        if reaper.left() == 0 {
            let (core, never_used) = (Arc::clone(&core), containers.never_used_max);
            let scan = tokio::task::spawn_blocking(move || core.db.scan_reapable(Clock::wall(), never_used));
            found = scan.await.unwrap_or_default();
        }
        if let Some(path) = reaper.poll(core.clock.now(), || found) {
            debug!(path, "reaping a container or TTL node");
            let mut serving_state = core.serving_state.lock();
            // The server may have lost the leadership during the scan.
            if !serving_state.serving.prepares_writes() {
                continue;
            }
            serving_state.serving.delete_container(&core.rules.context(&core.db.tree.read()), &path);
            submit::release_and_notify(&core, serving_state);
        }
    }
}

/// How often a member that is in trouble or has no leader checks whether that has lasted too long.
const OUTAGE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Closes overdue connections and switches to read-only mode when there is no quorum.
async fn watch_outages(core: Arc<Core>) {
    loop {
        requests::until_outage(&core).await;
        sleep(OUTAGE_POLL_INTERVAL).await;
        let mut serving_state = core.serving_state.lock();
        requests::shed_overdue(&core, &mut serving_state);
        if core.config.read_only_mode {
            requests::read_only_if_due(&core, &mut serving_state);
        }
    }
}
