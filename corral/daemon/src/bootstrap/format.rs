//! Holds a starting host back until the cluster state has this release's format, and migrates an older one.
//!
//! A host that cannot migrate waits instead of exiting. Its voter then keeps running, so upgrading one host of an old
//! cloud after another never costs the ensemble its quorum.

use std::cell::Cell;
use std::future::pending;
use std::path::Path;
use std::time::Duration;

use corral_model::{Cloud, StateFormat, Transaction, World, ZoneId};
use corral_planner::format::{TOO_OLD, outdated_hosts, raise};
use corral_store::{StateCache, Store};
use tokio::time::{sleep, timeout};

use super::saved_state::{LOCK, save};
use super::upgrade;
use crate::ensemble::Ensemble;
use crate::failure::Failure;

/// How long to wait before repeating a migration that has failed.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The minimum time between two reports of the hosts that the migration waits for.
const REPORT_PAUSE: Duration = Duration::from_secs(1);

// No request can be authenticated during the start, so these texts name no host.
const AWAITS_UPGRADES: &str = "this host does not start while other hosts run Corral before 0.1.5. Upgrade all hosts to 0.1.5 \
    first, or stop Corral on all hosts and upgrade them at once. This host's log names them";
const CANNOT_MIGRATE: &str =
    "this host is starting, and cannot migrate the cluster state yet. Its log has the reason";
const IS_UNSUPPORTED: &str = "this host's release cannot read the cluster state. Upgrade Corral on this host";

/// The check of the format during a host's start.
pub(crate) struct FormatCheck<'a> {
    data: &'a Path,
    ensemble: &'a Ensemble,
    refusal: Cell<Option<&'static str>>,
    has_found_older: Cell<bool>,
}

impl<'a> FormatCheck<'a> {
    pub(crate) fn new(data: &'a Path, ensemble: &'a Ensemble) -> Self {
        Self { data, ensemble, refusal: Cell::default(), has_found_older: Cell::default() }
    }

    /// Returns the answer to API requests, while the check holds the start back.
    pub(crate) fn refusal(&self) -> Option<&'static str> {
        self.refusal.get()
    }

    /// Returns whether the state had an older format when this host started.
    pub(crate) fn has_found_older(&self) -> bool {
        self.has_found_older.get()
    }

    /// Returns the cloud's record once `cache` shows the current format.
    pub(super) async fn pass(&self, store: &Store, cache: &StateCache) -> Result<Cloud, Failure> {
        loop {
            let Some(cloud) = cache.world().cloud.as_deref().cloned() else {
                return Err(Failure::Interrupted("the cluster state is being loaded again".into()));
            };
            let hold = async {
                match cloud.format() {
                    StateFormat::Current => Ok(()),
                    StateFormat::Older => match self.migrate_persistently(store, cloud.zone).await {},
                    StateFormat::Unsupported => Err(self.refuse_unsupported(&cloud).await),
                }
            };
            let has_changed = |world: &World| world.cloud.as_deref() != Some(&cloud);
            tokio::select! {
                changed = cache.until(has_changed) => changed?,
                result = hold => return result.map(|()| cloud.clone()),
            }
            self.refusal.set(None);
            if cloud.format() == StateFormat::Older && !cache.world().has_other_format() {
                tracing::warn!(
                    "the cluster state was migrated from format {} to {}",
                    cloud.layout,
                    Cloud::PREVIOUS_LAYOUT
                );
            }
        }
    }

    async fn refuse_unsupported(&self, cloud: &Cloud) -> Failure {
        let text = format!(
            "another version of Corral created or upgraded this cloud: its cluster state has layout version {}, but this Corral reads only \
             versions {} to {}. Install that version of Corral, or start another cloud with --data DIR",
            cloud.layout,
            Cloud::OLDEST_LAYOUT,
            Cloud::LAYOUT
        );
        self.refuse(text, IS_UNSUPPORTED).await
    }

    /// Returns `text` as a failure, unless other voters may need this one for their quorum. In that case, it logs `text`,
    /// lets the API reply with `answer`, and never returns.
    pub(crate) async fn refuse(&self, text: String, answer: &'static str) -> Failure {
        if self.ensemble.own_members().len() < 2 {
            return Failure::Local(text);
        }
        tracing::error!("{text}. Until then, this host only runs its voter, and its VMs keep running");
        self.refusal.set(Some(answer));
        pending().await
    }

    async fn migrate_persistently(&self, store: &Store, zone: ZoneId) -> ! {
        self.has_found_older.set(true);
        let mut is_saved = false;
        loop {
            match self.migrate(store, zone, &mut is_saved).await {
                Ok(()) => {}
                Err(Failure::Interrupted(error)) => {
                    tracing::warn!(error, "the migration was interrupted; retrying")
                }
                Err(error) => {
                    tracing::error!(%error, "cannot migrate the cluster state, so this host has not started; retrying");
                    self.refusal.set(Some(CANNOT_MIGRATE));
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Makes one attempt. `is_saved` keeps an error that persists from filling the disk with copies.
    async fn migrate(&self, store: &Store, zone: ZoneId, is_saved: &mut bool) -> Result<(), Failure> {
        // Most hosts cache only the catalog.
        let mut cache = StateCache::start(store).await?;
        if !outdated_hosts(&cache.world()).is_empty() {
            *is_saved = false;
            self.await_upgrades(store, &cache).await?;
        }
        let migration = async {
            if !*is_saved {
                let is_older = |cloud: &Cloud| cloud.format() == StateFormat::Older;
                let Some(file) = save(self.data, store, is_older).await? else { return Ok(()) };
                tracing::warn!("saved the cluster state to {} before its migration", file.display());
            }
            *is_saved = true;
            upgrade::complete(store, zone).await?;
            Ok(upgrade::commit(store, &mut cache, |world| plan(world, zone)).await?)
        };
        store.with_lock(LOCK, migration).await?
    }

    async fn await_upgrades(&self, store: &Store, cache: &StateCache) -> Result<(), Failure> {
        let names = |world: &World| outdated_hosts(world).join(", ");
        // A process that was killed counts as connected until its session expires.
        let _ =
            timeout(store.client().session_timeout(), cache.until(|it| outdated_hosts(it).is_empty())).await;
        loop {
            if outdated_hosts(&cache.world()).is_empty() {
                self.refusal.set(None);
                return Ok(());
            }
            let reported = names(&cache.world());
            tracing::error!(
                "this host does not start while these hosts run {TOO_OLD}: {reported}. Upgrade all hosts to 0.1.5 first, \
                 beginning with this one, or stop Corral on all hosts and upgrade them at once. Until then, this host only \
                 runs its voter, if it has one, and the others treat it as stopped (docs/corral/reference/format.md)"
            );
            self.refusal.set(Some(AWAITS_UPGRADES));
            sleep(REPORT_PAUSE).await;
            cache.until(|world| names(world) != reported).await?;
        }
    }
}

/// Returns the whole migration, or no writes if it must not happen now. The controller seals format 2's secrets later.
fn plan(world: &World, zone: ZoneId) -> Transaction {
    let Some(raised) = raise(world) else { return Transaction::default() };
    // In a later format, the administrator may have deleted the offerings.
    if world.cloud.as_ref().is_some_and(|cloud| cloud.layout == 2) && world.disk_offerings.is_empty() {
        return corral_api::with_default_disk_offerings(raised, zone, corral_store::now_ms());
    }
    raised
}
