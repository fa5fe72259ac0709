//! Keeps a second copy of the cloud away from a Ceph pool, by performing the steps of [`corral_planner::ownership`].
//!
//! The registers give a disk one writer at a time, but two controllers would take the disk from each other in turn, or
//! delete it.

use std::time::Duration;

use corral_model::{PoolId, ZoneId, derive_id, path};
use corral_planner::ownership::{Mark, MarkRecord, OwnershipStep, decide};
use corral_store::Store;
use rustix::io::Errno;
use tokio::time::sleep;
use uuid::Uuid;

use super::client::{Client, TIMEOUT, unless};
use crate::error::Error;

/// The pause before a request is repeated, while the ensemble elects a leader.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The number of outdated marks that one operation removes. Each operation adds one, and a crash can leave one behind.
const REMOVALS_MAX: usize = 4;

/// The number of steps after which a pool counts as broken. An operation needs only a few, however many others run.
const STEPS_MAX: usize = 32;

/// One operation's check that its cloud owns a pool.
pub(super) struct Ownership<'a> {
    ceph: &'a Client,
    /// A later session may belong to another cloud than the one that has ordered the operation.
    session: zabra_client::Client,
    store: Store,
    /// The pool's entry in [`corral_store::PoolRights`].
    key: PoolId,
    /// 0 if the cloud may not take the pool over.
    generation: u64,
    /// A record from before this epoch of the ensemble is that of another cloud, whose state this cloud has restored.
    first_epoch: u32,
    object: String,
    znode: String,
}

/// The record of a pool's mark, and the version of its znode.
#[derive(Clone, Copy, Default)]
struct Stored {
    record: Option<MarkRecord>,
    version: Option<i32>,
}

impl<'a> Ownership<'a> {
    /// Returns `None` unless Corral manages the voters of the ensemble.
    pub(super) fn of(store: &Store, zone: ZoneId, pool: PoolId, ceph: &'a Client) -> Option<Self> {
        let session = store.client().pinned();
        // Unrelated clouds can share a Ceph pool, and each has its own ID for it.
        let (object, znode) = (format!("owner.corral-{pool}"), path::pool_mark(zone, pool));
        // A rehearsal that has owned a copy of the pool has no right to the original.
        let names = ceph.access.monitors.iter().map(|it| &it.host).chain([&ceph.access.pool]);
        let key = names.flat_map(|it| it.bytes()).fold(pool, |key, byte| derive_id(key, byte.into()));
        let (generation, rights) = (store.generation()?, store.pool_rights()?);
        let (generation, first_epoch) =
            if rights.may_take(key, generation) { (generation, 0) } else { (0, rights.fork_epoch) };
        Some(Self { ceph, session, store: store.clone(), key, generation, first_epoch, object, znode })
    }

    /// Fails if another cloud has the pool. Writes nothing, and returns the cloud's latest mark.
    pub(super) async fn check(&self) -> Result<Option<Mark>, Error> {
        let (_, _, current) = self.next_step(self.read().await?).await?;
        Ok(current.record.map(|record| record.mark))
    }

    /// Like [`check`](Self::check), but also advances the mark if that is still `previous`. A pool's hosts therefore write
    /// about one mark in each interval between two calls, however many hosts there are.
    pub(super) async fn refresh(&self, previous: Option<Mark>) -> Result<Option<Mark>, Error> {
        match self.check().await? {
            Some(mark) if Some(mark) != previous && mark.generation >= self.generation => Ok(Some(mark)),
            _ => self.advance(TIMEOUT).await,
        }
    }

    /// Locks out all copies of the cloud that were made before this call, or fails if another cloud has the pool. Returns
    /// the cloud's latest mark. `limit` is the timeout of each write to the pool.
    pub(super) async fn advance(&self, limit: Duration) -> Result<Option<Mark>, Error> {
        let (initial, mut has_committed) = (self.read().await?, false);
        for _ in 0..STEPS_MAX {
            let (step, marks, current) = self.next_step(initial).await?;
            let mark = match step {
                OwnershipStep::Proceed => {
                    if let Some(mut rights) = self.store.pool_rights() {
                        rights.owned.insert(self.key);
                    }
                    if has_committed {
                        self.remove_outdated(&marks, limit).await;
                    }
                    return Ok(current.record.map(|record| record.mark));
                }
                OwnershipStep::Commit(record) if self.commit(current, record).await? => {
                    has_committed = true;
                    record.mark
                }
                OwnershipStep::Write(mark) => mark,
                OwnershipStep::Commit(_) | OwnershipStep::GiveUp => continue,
            };
            self.ceph.rados(&["setomapval", &self.object, &mark.to_string(), ""], limit).await?;
        }
        let Self { object, ceph, .. } = self;
        Err(Error::Storage(format!(
            "cannot update the object {object} in the Ceph pool {}. Check that no other program changes it",
            ceph.access.pool
        )))
    }

    /// Returns the next step with the marks and the record behind it, or fails if the step is to give up.
    async fn next_step(&self, initial: Stored) -> Result<(OwnershipStep, Vec<Mark>, Stored), Error> {
        let keys = unless(Errno::NOENT, self.ceph.rados(&["listomapkeys", &self.object], TIMEOUT).await)?;
        let marks: Vec<_> = keys.unwrap_or_default().lines().filter_map(Mark::parse).collect();
        let current = self.read().await?;
        match decide(initial.record, &marks, current.record, self.generation, Uuid::new_v4().as_u128()) {
            OwnershipStep::GiveUp => Err(Error::Storage(format!(
                "another copy of this cloud has taken over the Ceph pool {}, or has used it since this cluster state was \
                 saved. If the other cloud is gone, or must give up its disks, run `corral voters keep` on a voter of \
                 this cloud",
                self.ceph.access.pool
            ))),
            step => Ok((step, marks, current)),
        }
    }

    async fn read(&self) -> Result<Stored, corral_store::Error> {
        loop {
            // A server that lags would make the cloud's own mark look like that of another cloud.
            let (synced, node) = (self.session.sync("/").send(), self.session.get(&self.znode).send());
            match synced.await.and(node.await) {
                Ok((data, stat)) => {
                    let record = MarkRecord::parse(&String::from_utf8_lossy(&data))
                        .filter(|_| stat.mzxid >> 32 >= i64::from(self.first_epoch));
                    return Ok(Stored { record, version: Some(stat.version) });
                }
                Err(error) if error.is_no_node() => return Ok(Stored::default()),
                Err(error) if error.is_passing() => sleep(RETRY_DELAY).await,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns whether `record` is known to have replaced `current`.
    async fn commit(&self, current: Stored, record: MarkRecord) -> Result<bool, corral_store::Error> {
        let text = record.to_string();
        let result = match current.version {
            Some(version) => self.session.set(&self.znode, text).version(version).await.map(drop),
            None => self.session.create(&self.znode, text).parents().await.map(drop),
        };
        match result {
            Ok(()) => Ok(true),
            Err(error) if error.is_bad_version() || error.is_node_exists() || error.is_passing() => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    async fn remove_outdated(&self, marks: &[Mark], limit: Duration) {
        for mark in marks.iter().filter(|mark| mark.is_outdated_by(marks)).take(REMOVALS_MAX) {
            if self.ceph.rados(&["rmomapkey", &self.object, &mark.to_string()], limit).await.is_err() {
                // A later operation removes the rest.
                return;
            }
        }
    }
}
