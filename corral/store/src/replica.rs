//! A second copy of the cached cluster state for slow readers, which would otherwise block the cache's updates.
//!
//! The copy exists only while it is in use. The cache's updater queues its changes, and each reader applies them first.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use corral_model::World;
use tokio::sync::watch;
use tokio::task::block_in_place;
use zabra_recipes::cache::CachedNode;

use crate::store::apply_or_log;

/// How long an unused copy is kept.
const KEPT: Duration = Duration::from_secs(600);

/// The size of the queued changes, in bytes, beyond which the copy is given up.
const BACKLOG_MAX: usize = 64 << 20;

/// A change to one znode.
#[derive(Clone, Debug)]
pub(crate) enum Update {
    Set(Arc<CachedNode>),
    Delete(Arc<CachedNode>),
}

impl Update {
    pub(crate) fn apply_to(&self, world: &mut World) {
        match self {
            Self::Set(node) => {
                // For an ephemeral znode, the relevant data is the id of the session that owns it.
                let session = node.stat.ephemeral_owner;
                let number = session.to_string();
                let data = if session == 0 { &node.data[..] } else { number.as_bytes() };
                apply_or_log(world, &node.path, Some((data, node.stat.version)));
            }
            Self::Delete(node) => apply_or_log(world, &node.path, None),
        }
    }
}

/// The changes that the copy lacks.
#[derive(Debug)]
struct Backlog {
    updates: Vec<Update>,
    bytes: usize,
    began: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Replica {
    world: tokio::sync::Mutex<Option<World>>,
    /// `None` if there is no copy, or if it cannot catch up.
    backlog: Mutex<Option<Backlog>>,
}

impl Replica {
    fn backlog(&self) -> MutexGuard<'_, Option<Backlog>> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a change. The caller must hold the write lock of the cache, so that the copy is never older than the cache.
    pub(crate) fn queue(&self, update: Update) {
        let mut slot = self.backlog();
        let Some(backlog) = slot.as_mut() else { return };
        let (Update::Set(node) | Update::Delete(node)) = &update;
        backlog.bytes += node.path.len() + node.data.len();
        backlog.updates.push(update);
        if backlog.bytes > BACKLOG_MAX || backlog.began.elapsed() > KEPT {
            *slot = None;
        }
    }

    /// Makes the next reader copy the cache again.
    pub(crate) fn invalidate(&self) {
        *self.backlog() = None;
    }

    /// Frees a copy that cannot catch up.
    pub(crate) fn free_if_invalid(&self) {
        if let Ok(mut world) = self.world.try_lock()
            && self.backlog().is_none()
        {
            *world = None;
        }
    }

    pub(crate) async fn read<T>(&self, cache: &watch::Receiver<World>, read: impl FnOnce(&World) -> T) -> T {
        let mut slot = self.world.lock().await;
        block_in_place(|| {
            let cached = cache.borrow();
            let backlog =
                self.backlog().replace(Backlog { updates: Vec::new(), bytes: 0, began: Instant::now() });
            let (world, updates) = match (slot.take(), backlog) {
                (Some(world), Some(backlog)) => (world, backlog.updates),
                _ => (World::clone(&cached), Vec::new()),
            };
            drop(cached);
            let world = slot.insert(world);
            updates.iter().for_each(|update| update.apply_to(world));
            read(world)
        })
    }
}
