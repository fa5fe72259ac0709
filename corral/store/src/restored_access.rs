//! Suspends the access that a restored cluster state grants, where `corral voters restore` could not do so.

use std::time::Duration;

use corral_model::{Resource as _, Timeline, Transaction, World, path};
use tokio::time::{sleep, timeout};
use zabra_types::Zxid;

use crate::cache::StateCache;
use crate::clock::now_ms;
use crate::store::{Error, Store};

/// The lock that keeps several hosts from doing the same work. The version checks alone make it safe.
const LOCK: &str = "/revoking";

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long a pass waits for its own writes to appear in the cache.
const OWN_WRITES_TIMEOUT: Duration = Duration::from_secs(10);

impl Store {
    /// Returns whether the ensemble was restored without Corral's help, and its credentials have yet to be suspended. Until
    /// then, no request may be authenticated, and the controller must not record the restore.
    pub fn awaits_revocation(&self, world: &World) -> bool {
        let epoch = self.client().last_zxid().epoch().get();
        let is_pending =
            |it: &Timeline| Timeline::has_jumped(it.epoch, epoch) && it.revoked_after != Some(it.epoch);
        // A recovery by release 0.1.5 leaves no mark in the timeline.
        world.timelines.values().any(|it| is_pending(it))
            && !Timeline::is_recovery(self.pool_rights().map_or(0, |it| it.recovered_epoch), epoch)
    }
}

fn has_work(store: &Store, world: &World) -> bool {
    store.awaits_revocation(world) || has_provisional_keys(world)
}

fn has_provisional_keys(world: &World) -> bool {
    world.command_line_user().and_then(|(_, user)| user.keys.as_ref()).is_some_and(|it| it.is_provisional())
}

/// Returns once the credentials in `cache` may be used. `cache` must hold the whole cluster state.
pub async fn secure_restored_state(store: &Store, cache: &StateCache) {
    while has_work(store, &cache.world()) {
        match store.with_lock(LOCK, secure(store)).await.flatten() {
            Ok(()) => _ = timeout(OWN_WRITES_TIMEOUT, cache.until(|world| !has_work(store, world))).await,
            Err(error) => {
                tracing::warn!(%error, "failed to replace the credentials of the restored cluster state; retrying");
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Calls [`secure_restored_state`] after each restore that happens while this process runs. Never returns.
pub async fn watch_for_restores(store: &Store, cache: &StateCache) {
    while cache.until(|world| has_work(store, world)).await.is_ok() {
        secure_restored_state(store, cache).await;
    }
    std::future::pending().await
}

async fn secure(store: &Store) -> Result<(), Error> {
    // A cache that has lived through the restore can hold records of both states, and their versions can repeat.
    store.client().sync("/").await?;
    let world = StateCache::start(store).await?.world().clone();
    let Some((zone, _)) = world.zone() else { return Ok(()) };
    if let Some(known) = world.timelines.get(&zone).filter(|_| store.awaits_revocation(&world)) {
        let path = Timeline::path(zone, zone);
        if !has_kept_sessions(store, &world, known).await? {
            for transaction in world.suspend_restored_access(None, store.sealer().new_api_keys(), now_ms()) {
                store.commit(&transaction.check(path.clone(), known)).await?;
            }
            tracing::warn!(
                "the ensemble was restored, so the administrator has new API keys and all other access is suspended. \
                 Run `corral findings`"
            );
        }
        return store.commit(&world.mark_access_as_checked()).await;
    }
    let Some((id, known)) = world.command_line_user().filter(|_| has_provisional_keys(&world)) else {
        return Ok(());
    };
    let mut user = known.record.clone();
    user.keys = Some(store.sealer().new_api_keys());
    user.revoke(None, now_ms());
    store.commit(&Transaction::default().set(path::user(id), known, &user)).await
}

/// Returns whether a host's session is older than the jump of the epoch. Zabra keeps sessions only in a recovery that
/// has provably lost no write.
async fn has_kept_sessions(store: &Store, world: &World, timeline: &Timeline) -> Result<bool, Error> {
    let Some((zone, _)) = world.zone() else { return Ok(false) };
    for &host in world.members.keys() {
        let alive = store.client().exists(path::member_alive(zone, host)).await?;
        if alive
            .is_some_and(|it| !Timeline::has_jumped(timeline.epoch, Zxid::from_raw(it.czxid).epoch().get()))
        {
            return Ok(true);
        }
    }
    Ok(false)
}
