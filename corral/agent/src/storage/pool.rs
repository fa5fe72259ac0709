//! The control loop of a storage pool's agent. It observes the volumes, decides which host may write to each,
//! reports their state and applies the changes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use corral_model::settings::VM_SHUTDOWN_TIMEOUT;
use corral_model::{
    DiskId, Epoch, HostId, Pool, PoolId, PoolPlan, PoolReport, PoolSettings, Restoration, Restored, Rollback,
    Scope, Transaction, Versioned, VolumeLocation, World, WriteGrant, ZoneId, path,
};
use corral_planner::pool::{ObservedPool, PoolAction, admit};
use corral_planner::replacements::guard_pool;
use corral_planner::rollback::{Found, revocations};
use corral_store::{StateCache, Store};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::error::Error;
use crate::shared::disk_guard::{DiskGuard, Shortage};
use crate::shared::presence::Presence;
use crate::shared::saved::Saved;
use crate::shared::shutdown_timeout::{OF_POOL, SavedTimeout};
use crate::storage::backends::ceph::CephPools;
use crate::storage::backends::local::disks::Disks;
use crate::storage::backends::local::replacements::ReplacementLog;
use crate::storage::backends::storage_host::exports::{CacheMode, Exports};
use crate::storage::backends::storage_host::reserve::Reserve;
use crate::storage::backends::storage_host::stamp::Stamp;
use crate::storage::backends::storage_host::tokens::Tokens;
use crate::storage::images::Images;
use crate::storage::images::fetches::Fetches;
use crate::storage::tasks::{StorageTasks, Worker, WorkerSetup};
use crate::storage::tools::{PoolFacts, StorageTools};

/// How often an idle agent checks that its exports still exist.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The identity and settings of a storage pool.
#[derive(Clone, Debug)]
pub struct PoolSetup {
    /// The pool's zone.
    pub zone: ZoneId,
    /// The pool's id.
    pub id: PoolId,
    /// The name that the API shows, unless an administrator has renamed the pool.
    pub name: String,
    /// The data directory.
    pub directory: PathBuf,
    /// The address at which hosts reach the pool's volumes.
    pub address: SocketAddr,
    /// The means with which the pool works on its volumes.
    pub tools: StorageTools,
    /// A handle to the pool's storage tasks. Pass the same handle when restarting the agent within a process.
    pub tasks: StorageTasks,
    /// The guard of the storage host's free disk space.
    pub disk_guard: DiskGuard,
}

/// The write permissions that a storage pool saves on disk: for each volume, the host and the VM epoch (start
/// number) that may write to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct StoredGrants {
    volumes: BTreeMap<DiskId, WriteGrant>,
    forgotten: Epoch,
    /// For each volume, the epoch from which on all its exports have had no write cache.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    write_through: BTreeMap<DiskId, Epoch>,
    #[serde(default, skip_serializing_if = "Tokens::is_empty")]
    tokens: Tokens,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rollback: Option<Rollback>,
}

impl StoredGrants {
    fn went_back(&self) -> BTreeSet<DiskId> {
        self.rollback.as_ref().map_or_default(|it| it.disks.clone())
    }

    fn write_back(&self) -> BTreeSet<DiskId> {
        let is_cached =
            |id, grant: &WriteGrant| self.write_through.get(id).is_none_or(|&it| grant.epoch < it);
        self.volumes.iter().filter(|(id, grant)| is_cached(*id, grant)).map(|(&id, _)| id).collect()
    }
}

/// The agent of one storage pool.
#[derive(Debug)]
pub struct PoolAgent {
    setup: PoolSetup,
    store: Store,
    cache: StateCache,
    exports: Exports,
    volumes: Disks,
    images: Images,
    fetches: Fetches,
    replacements: ReplacementLog,
    worker: Arc<Worker>,
    grants: Saved<StoredGrants>,
    /// The exports that were open at the last observation.
    open: BTreeSet<(DiskId, WriteGrant)>,
    reserve: Reserve,
    stamp: Stamp,
    failures: BTreeMap<DiskId, (WriteGrant, String)>,
    restored: BTreeMap<DiskId, Restored>,
    /// The last status report that this pool's agent wrote to the ensemble.
    reported: Versioned<PoolReport>,
    /// For each host, the subset of the pool's status report that concerns that host, as last written to the
    /// ensemble.
    excerpts: BTreeMap<HostId, PoolReport>,
    alive: Presence,
}

impl PoolAgent {
    /// Registers the storage pool in the ensemble.
    ///
    /// # Errors
    /// The ensemble cannot be reached, a file cannot be read, or another agent manages the same storage pool.
    pub async fn start(
        setup: PoolSetup,
        store: Store,
        exports: Exports,
        images: Images,
    ) -> Result<Self, Error> {
        let volumes = Disks::open_volumes(&setup.directory, setup.tools.disks)?;
        let promises = Saved::open(setup.directory.join("promises.json"))?;
        let (zone, id) = (setup.zone, setup.id);
        let PoolFacts { disk_mib, is_pretended } = (setup.tools.describe_pool)(&volumes)?;
        let pool = Pool {
            name: setup.name.clone(),
            address: setup.address.to_string(),
            disk_mib,
            is_pretended,
            ceph: None,
            settings: PoolSettings::default(),
        };
        store.create_missing_znodes([path::pools(zone), path::excerpts(zone)].into_iter()).await?;
        let cache = StateCache::of_pool(&store, zone, id).await?;
        let known = |world: &World| world.pools.get(&id).and_then(|known| known.pool.clone());
        let is_new = known(&cache.world()).is_none();
        if is_new {
            let records = Transaction::default().create(path::pool(zone, id), &pool);
            let records = records.create(path::pool_plan(zone, id), &PoolPlan::default());
            store.commit(&records.create(path::pool_report(zone, id), &PoolReport::default())).await?;
            cache.until(|world| known(world).is_some()).await?;
        }
        // Acquire the pool's ephemeral znode before updating its other znodes, so that no second agent writes
        // them concurrently.
        let alive =
            Presence::acquire(&store, &path::pool_alive(zone, id), &setup.name, &setup.directory).await?;
        let version = publish(&setup, &store, pool).await?;
        // Wait until the cache shows this update, because it then also reflects all earlier writes.
        cache.until(|world| known(world).is_some_and(|known| known.version >= version)).await?;
        let reported = cache.world().pools.get(&id).and_then(|entry| entry.report.clone());
        let reported = reported.unwrap_or(Versioned::new(PoolReport::default(), 0));
        let (failures, fetches) = (BTreeMap::new(), Fetches::default());
        let worker = Worker::new(WorkerSetup {
            zone,
            location: VolumeLocation::Pool(id),
            store: store.clone(),
            disks: volumes.clone(),
            images: images.clone(),
            ceph: CephPools::new(HostId::from_bytes(*id.as_bytes()), Some((&store, zone))),
            guests: None,
            tools: setup.tools.tasks,
        })?;
        Ok(Self {
            replacements: ReplacementLog::open(setup.directory.join("pool-switches.json"))?,
            reserve: Reserve::new(&setup.directory),
            stamp: Stamp::open(store.clone(), (zone, id), &volumes, is_new).await?,
            setup,
            store,
            cache,
            exports,
            volumes,
            images,
            fetches,
            worker,
            grants: promises,
            open: BTreeSet::new(),
            failures,
            restored: reported.restored.clone(),
            reported,
            excerpts: BTreeMap::new(),
            alive,
        })
    }

    /// Keeps the pool's volumes and exports in the state that the controller has assigned, until an error
    /// occurs.
    ///
    /// # Errors
    /// The ensemble cannot be reached, or a file operation failed. Volumes are unaffected; start a new agent.
    pub async fn run(mut self) -> Result<(), Error> {
        if !self.reported.writes_through {
            // An earlier version has run here in the meantime, and may have opened any export again.
            self.change_grants(|grants| grants.write_through.clear())?;
        }
        let mut is_checked = false;
        let tasks = self.plan().tasks;
        self.setup.tasks.recover(&self.worker, &tasks, &self.reported.tasks).await;
        let mut shutdown_timeout = SavedTimeout::open(&self.setup.directory, OF_POOL);
        loop {
            self.alive.check()?;
            let timeout = self.cache.world().setting(&VM_SHUTDOWN_TIMEOUT, Scope::Cloud);
            shutdown_timeout.set(timeout);
            self.setup.disk_guard.follow_factor(&self.cache.world(), VolumeLocation::Pool(self.setup.id));
            if !self.volumes.is_full() {
                self.reserve.fill();
            }
            let missing_mount = self.volumes.missing_mount();
            if missing_mount.is_none() {
                if !is_checked {
                    self.revoke_lost_grants()?;
                }
                self.stamp.advance().await;
            }
            // The file system that is mounted next may be an older copy.
            is_checked = missing_mount.is_none();
            let plan = self.plan();
            self.release_stopped(&plan);
            self.setup.tasks.apply(&self.worker, &plan.tasks);
            // Read the reports first, so that the disk of a finished task is among the observed ones.
            let tasks = self.setup.tasks.reports();
            self.restored.retain(|volume_id, _| plan.volumes.contains_key(volume_id));
            self.open = self.exports.open_volumes().await?;
            let observed = ObservedPool {
                grants: self.grants.volumes.clone(),
                forgotten: self.grants.forgotten,
                open: self.open.clone(),
                write_back: self.grants.write_back(),
                disks: self.volumes.all()?,
                restored: self.restored.clone(),
                failures: self.failures.clone(),
                locked: self.setup.tasks.locked_disks(),
                is_unmounted: missing_mount.is_some() || self.volumes.missing_mount().is_some(),
                went_back: self.grants.went_back(),
            };
            let decision = admit(&plan, &observed);
            let session = self.store.session().or(self.reported.session);
            let report = PoolReport { session, tasks, writes_through: true, ..decision.report };
            let report = PoolReport { replacements: self.replacements.current.clone(), ..report };
            let Shortage { low: low_disk, holds_guests } = self.setup.disk_guard.state().pool;
            let report = PoolReport {
                low_disk,
                holds_guests,
                missing_mount,
                rollback: self.grants.rollback.clone(),
                ..report
            };
            if report != self.reported.record {
                self.report(report).await?;
            }
            if !self.carry_out(&plan, decision.actions).await {
                self.wait().await?;
            }
        }
    }

    /// Revokes the grants of the disks that went back, and those that the host itself has lost.
    fn revoke_lost_grants(&mut self) -> Result<(), Error> {
        let (plan, are_disks_older, disks) = (self.plan(), self.stamp.went_back()?, self.volumes.all()?);
        let (grants, forgotten) = (&self.grants.volumes, self.grants.forgotten);
        let revoked =
            revocations(Found { grants, forgotten, disks: &disks, are_disks_older }, &plan, &self.reported);
        if revoked.is_empty() {
            return Ok(());
        }
        let what = if are_disks_older { "volumes" } else { "write grants" };
        tracing::warn!(
            disks = revoked.len(),
            "the storage pool's {what} were replaced by older copies; closing its disks"
        );
        let rollback = are_disks_older
            .then(|| Rollback { at_ms: corral_store::now_ms(), disks: revoked.keys().copied().collect() });
        let rollback = rollback.or_else(|| self.reported.rollback.clone());
        let forgotten = forgotten.max(self.reported.forgotten);
        self.change_grants(|grants| {
            grants.volumes.extend(&revoked);
            for (&id, &grant) in &revoked {
                grants.tokens.expire(id, Some(grant));
            }
            grants.forgotten = forgotten;
            grants.rollback.clone_from(&rollback);
        })
    }

    /// Lets the disks that went back have a writer again, once their VMs have been stopped.
    fn release_stopped(&mut self, plan: &PoolPlan) {
        let has_writer = |id: &DiskId| plan.volumes.get(id).is_some_and(|it| it.promise.host.is_some());
        let release = |grants: &mut StoredGrants| {
            if let Some(rollback) = &mut grants.rollback {
                rollback.disks.retain(has_writer);
            }
        };
        if !self.grants.went_back().iter().all(has_writer)
            && let Err(error) = self.change_grants(release)
        {
            tracing::warn!(%error, "cannot record that the VMs whose disks went back have been stopped");
        }
    }

    /// Performs the volume actions that can run now. Returns whether anything changed, in which case the
    /// control loop should run again without waiting.
    async fn carry_out(&mut self, plan: &PoolPlan, acts: Vec<(DiskId, PoolAction)>) -> bool {
        let (mut skipped, mut acted) = (BTreeSet::new(), false);
        let (mut new_grants, mut afterwards) = (BTreeMap::new(), Vec::new());
        for (volume_id, act) in acts {
            if skipped.contains(&volume_id) {
                continue;
            }
            // Collect the new write grants (fencing tokens) so that they are synced to disk in one write.
            // Later actions on those volumes run after that sync.
            if let PoolAction::Grant(promise) = act {
                new_grants.insert(volume_id, promise);
                continue;
            }
            if new_grants.contains_key(&volume_id) {
                afterwards.push((volume_id, act));
                continue;
            }
            if let PoolAction::Create { template, .. } | PoolAction::Restore(Restoration { template, .. }) =
                act
                && !self.images.has(template)
            {
                // Other volumes can be opened and closed while the image is being fetched.
                let images = self.images.clone();
                self.fetches.begin(template, async move { images.obtain(template).await });
                skipped.insert(volume_id);
                continue;
            }
            let Err(error) = self.act(plan, volume_id, act).await else {
                acted = true;
                continue;
            };
            tracing::warn!(%volume_id, %error, "an operation on a storage pool volume failed: {act:?}");
            skipped.insert(volume_id);
            // Only a failure to create or export a volume is reported as final. Other actions are retried
            // until they succeed.
            let is_start = matches!(act, PoolAction::Create { .. } | PoolAction::Open(_));
            if let Some(volume) = plan.volumes.get(&volume_id).filter(|_| is_start) {
                self.failures.insert(volume_id, (volume.promise, error.to_string()));
                acted = true;
            }
        }
        if new_grants.is_empty() {
            return acted;
        }
        if let Err(error) = self.save_grants(new_grants) {
            tracing::warn!(%error, "failed to save the record of which VM instances may write to the storage pool's volumes; the affected volumes are unchanged");
            return acted;
        }
        Box::pin(self.carry_out(plan, afterwards)).await;
        true
    }

    fn save_grants(&mut self, new: BTreeMap<DiskId, WriteGrant>) -> Result<(), Error> {
        let unopened =
            new.iter().filter(|&(&id, grant)| grant.host.is_some() && !self.is_open_since(id, grant.epoch));
        let unopened: Vec<_> = unopened.map(|(&id, &grant)| (id, grant)).collect();
        self.change_grants(|grants| {
            grants.volumes.extend(&new);
            for (&id, &grant) in &new {
                grants.tokens.expire(id, Some(grant));
            }
            for &(id, grant) in &unopened {
                grants.write_through.entry(id).or_insert(grant.epoch);
                grants.tokens.issue(id, grant);
            }
        })
    }

    /// Returns whether a volume has an export with this or a higher epoch.
    fn is_open_since(&self, id: DiskId, epoch: Epoch) -> bool {
        self.open.range((id, WriteGrant { epoch, host: None })..).next().is_some_and(|(of, _)| *of == id)
    }

    fn change_grants(&mut self, change: impl Fn(&mut StoredGrants)) -> Result<(), Error> {
        let mut save = || self.grants.change(&change);
        save().or_else(|error| if self.reserve.release() { save() } else { Err(error) })
    }

    /// Waits until the controller changes the pool's volume assignments, a task advances, an image fetch
    /// finishes, or the poll interval expires.
    async fn wait(&mut self) -> Result<(), Error> {
        let (template, fetched) = tokio::select! {
            changed = self.cache.changed() => return Ok(changed?),
            () = self.setup.tasks.changed() => return Ok(()),
            () = self.setup.disk_guard.changed() => return Ok(()),
            () = sleep(POLL_INTERVAL) => return Ok(()),
            fetched = self.fetches.next() => fetched,
        };
        let Err(error) = fetched else { return Ok(()) };
        tracing::warn!(%template, %error, "failed to fetch an image");
        let plan = self.plan();
        for (&volume_id, volume) in &plan.volumes {
            let order = volume.restoration.filter(|order| order.template == template);
            self.restored.extend(order.map(|order| (volume_id, order.result(Some(error.to_string())))));
        }
        let waiting = plan.volumes.iter().filter(|(volume_id, volume)| {
            volume.template == Some(template) && !self.grants.volumes.contains_key(volume_id)
        });
        self.failures
            .extend(waiting.map(|(&volume_id, volume)| (volume_id, (volume.promise, error.to_string()))));
        Ok(())
    }

    fn plan(&mut self) -> PoolPlan {
        let id = self.setup.id;
        let world = self.cache.world_and_mark_seen();
        let plan = world.pools.get(&id).and_then(|pool| pool.plan.as_ref());
        let mut plan = plan.map_or_default(|plan| plan.record.clone());
        drop(world);
        self.replacements.apply(&plan.replacements);
        guard_pool(&mut plan, &self.replacements.current);
        plan
    }

    /// Writes the pool's status report to the ensemble. The same transaction updates the per-host subsets of
    /// the report that have changed.
    async fn report(&mut self, report: PoolReport) -> Result<(), Error> {
        let (zone, id) = (self.setup.zone, self.setup.id);
        let mut changed = report.excerpts();
        for (&host, excerpt) in &mut changed {
            excerpt.tokens = self.grants.tokens.of(host, excerpt.volumes.keys().copied());
        }
        for host in self.reported.excerpts().into_keys() {
            changed.entry(host).or_default();
        }
        changed.retain(|host, excerpt| self.excerpts.get(host) != Some(excerpt));
        let mut transaction =
            Transaction::default().replace(path::pool_report(zone, id), &self.reported, &report);
        let mut missing = Vec::new();
        for (&host, excerpt) in &changed {
            transaction = transaction.overwrite(path::excerpt(zone, host, id), excerpt);
            if !self.excerpts.contains_key(&host) {
                missing.extend([path::excerpts_for(zone, host), path::excerpt(zone, host, id)]);
            }
        }
        self.store.create_missing_znodes(missing.into_iter()).await?;
        self.store.commit(&transaction).await?;
        self.excerpts.extend(changed);
        self.reported = Versioned::new(report, self.reported.version + 1);
        Ok(())
    }

    /// Exports a volume with the cache mode that `plan` allows for `grant`.
    async fn export(&mut self, plan: &PoolPlan, id: DiskId, grant: WriteGrant) -> Result<(), Error> {
        let file = self.volumes.disk(id);
        if !file.try_exists().map_err(Error::file("checking for", &file))? {
            return Err(Error::Missing(file));
        }
        let mode = if plan.volumes.get(&id).is_some_and(|volume| volume.allows_cache(grant)) {
            // This must be on disk before the cache exists, so that any release revokes the grant after a crash.
            self.change_grants(|grants| _ = grants.write_through.remove(&id))?;
            CacheMode::WriteBack
        } else {
            CacheMode::WriteThrough
        };
        self.exports.open(id, (grant, self.grants.tokens.get(id, grant)), &file, mode).await
    }

    async fn act(&mut self, plan: &PoolPlan, volume_id: DiskId, act: PoolAction) -> Result<(), Error> {
        match act {
            PoolAction::Create { template, disk_mib } => {
                self.images.obtain(template).await?;
                self.volumes.create(volume_id, template, disk_mib).await
            }
            PoolAction::Restore(order) => {
                self.exports.release(volume_id).await?;
                let failure =
                    self.volumes.restore(volume_id, order).await.err().map(|error| error.to_string());
                self.restored.insert(volume_id, order.result(failure));
                Ok(())
            }
            PoolAction::Grant(promise) => self.save_grants([(volume_id, promise)].into()),
            PoolAction::Close(promise) => self.exports.close(volume_id, promise).await,
            PoolAction::Open(promise) => self.export(plan, volume_id, promise).await,
            PoolAction::OpenStandby(promise) => {
                self.change_grants(|grants| {
                    grants.write_through.entry(volume_id).or_insert(promise.epoch);
                    if promise.host.is_some() {
                        grants.tokens.issue(volume_id, promise);
                    }
                })?;
                self.export(plan, volume_id, promise).await
            }
            PoolAction::Erase => self.volumes.erase(volume_id),
            PoolAction::Forget => self.grants.change(|promises| {
                promises.write_through.remove(&volume_id);
                promises.tokens.expire(volume_id, None);
                let promise = promises.volumes.remove(&volume_id);
                promises.forgotten =
                    promises.forgotten.max(promise.map_or(Epoch(0), |promise| promise.epoch));
            }),
        }
    }
}

/// Writes the pool's record with the administrator's settings and name, and returns the record's new version.
async fn publish(setup: &PoolSetup, store: &Store, pool: Pool) -> Result<i32, Error> {
    let path = path::pool(setup.zone, setup.id);
    // The name that this agent last proposed. A record with any other name was renamed by an administrator.
    let mut proposed: Saved<Option<String>> = Saved::open(setup.directory.join("pool-name.json"))?;
    loop {
        let records = store.read([path.clone()]).await?;
        let before = records.pools.spec(setup.id).ok_or_else(Error::records_gone)?;
        let is_renamed = proposed.as_ref().is_some_and(|proposed| *proposed != before.name);
        let name = if is_renamed { &before.name } else { &pool.name };
        let updated = Pool { name: name.clone(), settings: before.settings.clone(), ..pool.clone() };
        match store.commit(&Transaction::default().replace(path.clone(), before, &updated)).await {
            // An administrator changed the record in the meantime.
            Err(corral_store::Error::Changed(_)) => continue,
            committed => committed?,
        }
        // A pool whose file system is full must still start, so that its volumes can be deleted.
        if let Err(error) = proposed.change(|proposed| *proposed = Some(pool.name.clone())) {
            tracing::warn!(%error, "failed to save the storage pool's name");
        }
        return Ok(before.version + 1);
    }
}
