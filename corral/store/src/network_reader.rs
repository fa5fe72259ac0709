//! Keeps the records of one network in sync with the ensemble, at a cost in proportion to what has changed.
//!
//! A general znode cache reads every znode that changes. This reader first applies the network's [`PageChanges`], and
//! reads only the pages that are still older than their last watch event. It therefore ends up with the stored pages
//! even if the change log is incomplete or damaged.

use std::collections::BTreeMap;
use std::time::Duration;

use corral_model::{NetworkEntry, NetworkId, NetworkSpec, PageChanges, Resource as _, World, ZoneId};
use tokio::time::sleep;
use zabra_client::{AddWatchMode, Client, Error, EventType, StateStream, WatchEvent, WatchStream};

use crate::store::apply_or_log;

/// The maximum number of reads in flight.
const READS_MAX: usize = 128;

/// The delay before the records are loaded again after a failed request.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Stands for the zxid of a change after which a znode must be read, whichever version of it is cached.
const UNKNOWN_ZXID: i64 = i64::MAX;

/// The paths of znodes that have changed, each with the zxid of its last change.
type Changed = BTreeMap<String, i64>;

pub(crate) struct NetworkReader {
    client: Client,
    zone: ZoneId,
    id: NetworkId,
    root: String,
    states: StateStream,
    watch: Option<WatchStream>,
    /// Whether the watch has reported every change since the last complete load.
    is_loaded: bool,
    /// The records of this network.
    world: World,
    /// The zxid of the last change to each znode in `world`.
    zxids: BTreeMap<String, i64>,
    /// The amount of data read so far.
    #[cfg(test)]
    bytes_read: usize,
}

impl NetworkReader {
    pub(crate) fn new(client: Client, zone: ZoneId, id: NetworkId) -> Self {
        Self {
            states: client.states(),
            client,
            zone,
            id,
            root: NetworkSpec::path(zone, id),
            watch: None,
            is_loaded: false,
            world: World::default(),
            zxids: BTreeMap::new(),
            #[cfg(test)]
            bytes_read: 0,
        }
    }

    pub(crate) const fn id(&self) -> NetworkId {
        self.id
    }

    /// Returns the network's records, if it has a spec and an allocation.
    pub(crate) fn entry(&self) -> Option<&NetworkEntry> {
        self.world.nets.get(&self.id).filter(|entry| entry.spec.is_some() && entry.status.is_some())
    }

    /// Loads all records on the first call. Later calls wait for changes and apply them. Returns `false` if the
    /// session was closed. This method is not cancel safe.
    pub(crate) async fn update(&mut self) -> bool {
        loop {
            while !self.client.state().is_connected() {
                self.is_loaded = false;
                if self.states.next().await.is_none() {
                    return false;
                }
            }
            let result = if self.is_loaded { self.follow().await } else { self.load().await };
            match result {
                Ok(()) if self.is_loaded => return true,
                Ok(()) => {}
                Err(error) => {
                    tracing::debug!(network = %self.id, %error, "failed to read the records of a network");
                    self.is_loaded = false;
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Reads the records that are not cached, or that changed while the watch was not reporting.
    async fn load(&mut self) -> Result<(), Error> {
        // Only a reconnection after this point can make the watch miss a change that this load misses too.
        while self.states.try_next().is_some() {}
        // The load covers all events so far, but a watch that has ended with its session must be set again.
        self.watch.take_if(|watch| std::iter::from_fn(|| watch.try_next()).any(|event| event.kind.is_end()));
        if self.watch.is_none() {
            self.watch = Some(self.client.add_watch(&self.root, AddWatchMode::PersistentRecursive).await?);
        }
        // A new session may use a server that lags. After the sync, only a restored backup has older records.
        self.client.sync(&self.root).await?;
        let children = found(self.client.children(&self.root).await)?.unwrap_or_default();
        let mut paths: Vec<_> = children.iter().map(|name| format!("{}/{name}", self.root)).collect();
        paths.push(self.root.clone());
        paths.retain(|path| !PageChanges::is_slot(path) && !self.zxids.contains_key(path));
        for cached in Vec::from_iter(&self.zxids).chunks(READS_MAX) {
            let pending: Vec<_> = cached.iter().map(|(path, _)| self.client.exists(*path).send()).collect();
            for (&(path, &zxid), stat) in cached.iter().zip(pending) {
                // If the request has failed, the read of the znode reports why.
                if !matches!(stat.await, Ok(Some(stat)) if stat.mzxid == zxid) {
                    paths.push(path.clone());
                }
            }
        }
        self.read_records(&paths).await?;
        self.is_loaded = true;
        Ok(())
    }

    /// Waits for watch events, and applies all changes that have been reported by then.
    async fn follow(&mut self) -> Result<(), Error> {
        let Some(changed) = self.next_changes().await else {
            self.is_loaded = false;
            return Ok(());
        };
        let (mut slots, records): (Changed, Changed) =
            changed.into_iter().partition(|(path, _)| PageChanges::is_slot(path));
        // The log is of no use with a server whose events have no zxid.
        slots.retain(|_, zxid| *zxid != UNKNOWN_ZXID);
        self.apply_log(&Vec::from_iter(slots.into_keys())).await?;
        let is_outdated =
            |(path, zxid): &(String, i64)| self.zxids.get(path).is_none_or(|known| known < zxid);
        let outdated: Vec<_> = records.into_iter().filter(is_outdated).map(|(path, _)| path).collect();
        self.read_records(&outdated).await
    }

    /// Waits for at least one watch event. Returns `None` if events may have been lost.
    async fn next_changes(&mut self) -> Option<Changed> {
        let watch = self.watch.as_mut()?;
        let first = tokio::select! {
            biased;
            _ = self.states.next() => return None,
            event = watch.next() => event,
        };
        let (mut changed, mut has_ended) = (Changed::new(), first.is_none());
        let events = first.into_iter().chain(std::iter::from_fn(|| watch.try_next()));
        for WatchEvent { kind, path, zxid, .. } in events {
            has_ended |= kind.is_end();
            // A znode that is created again has versions that the change log could mistake for the old ones.
            let zxid =
                zxid.filter(|_| kind != EventType::NodeDeleted).map_or(UNKNOWN_ZXID, |zxid| zxid.raw());
            changed.entry(path).and_modify(|last| *last = zxid.max(*last)).or_insert(zxid);
        }
        if has_ended {
            self.watch = None;
        }
        (!has_ended).then_some(changed)
    }

    /// Reads these slots of the change log, and applies each change that continues a cached page.
    async fn apply_log(&mut self, slots: &[String]) -> Result<(), Error> {
        let mut log = Vec::new();
        self.read(slots, |_, _, node| {
            log.extend(node.and_then(|node| Some((node.zxid, PageChanges::decode(node.data)?))));
        })
        .await?;
        log.sort_by_key(|(zxid, _)| *zxid);
        let Some(entry) = self.world.nets.get_mut(&self.id) else { return Ok(()) };
        for (zxid, changes) in log {
            for (number, change) in changes.pages {
                if let Some(page) = entry.pages.get_mut(&number)
                    && let Some(known) =
                        self.zxids.get_mut(&NetworkSpec::page_path(self.zone, self.id, number))
                    && *known < zxid
                    && change.apply(page)
                {
                    // One transaction wrote both the slot and the page.
                    *known = zxid;
                }
            }
        }
        Ok(())
    }

    async fn read_records(&mut self, paths: &[String]) -> Result<(), Error> {
        self.read(paths, |reader, path, node| {
            apply_or_log(&mut reader.world, path, node.map(|node| (node.data, node.version)));
            match node {
                Some(node) => reader.zxids.insert(path.to_owned(), node.zxid),
                None => reader.zxids.remove(path),
            };
        })
        .await
    }

    /// Passes each znode to `apply`, or `None` if it does not exist. Skips znodes that this client may not read.
    async fn read(
        &mut self,
        paths: &[String],
        mut apply: impl FnMut(&mut Self, &str, Option<Node<'_>>),
    ) -> Result<(), Error> {
        for paths in paths.chunks(READS_MAX) {
            let pending: Vec<_> = paths.iter().map(|path| self.client.get(path).send()).collect();
            for (path, reply) in paths.iter().zip(pending) {
                match found(reply.await) {
                    Ok(Some((data, stat))) => {
                        #[cfg(test)]
                        {
                            self.bytes_read += data.len();
                        }
                        apply(
                            self,
                            path,
                            Some(Node { data: &data, version: stat.version, zxid: stat.mzxid }),
                        );
                    }
                    Ok(None) => apply(self, path, None),
                    Err(error) if error.is_no_auth() => {
                        tracing::warn!(path, %error, "a record of a network cannot be read and was skipped");
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }
}

#[derive(Clone, Copy)]
struct Node<'a> {
    data: &'a [u8],
    version: i32,
    zxid: i64,
}

fn found<T>(reply: Result<T, Error>) -> Result<Option<T>, Error> {
    match reply {
        Err(error) if error.is_no_node() => Ok(None),
        reply => reply.map(Some),
    }
}

#[cfg(test)]
mod tests;
