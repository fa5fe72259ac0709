//! Adding persistent watches, and checking and removing watches.

use crate::core::WatchKind;
use crate::core::{Reply, WatchEffect, WatchRemoval};
use crate::ops::delete::decode_empty;
use crate::ops::{Operation, sendable};
use crate::pending::RequestContext;
use crate::{AddWatchMode, Client, Error, Pending, WatchStream, WatcherType};
use zabra_proto::{Request, WatchQuery};
use zabra_types::KeeperError;

/// A request that sets a persistent watch. See [`Client::add_watch`].
#[must_use = "the request is not sent until you call .send() or .await it"]
#[derive(Clone, Debug)]
pub struct AddWatch {
    client: Client,
    path: String,
    mode: AddWatchMode,
}

/// A request that checks whether a watch is set. See [`Client::check_watches`].
#[must_use = "the request is not sent until you call .send() or .await it"]
#[derive(Clone, Debug)]
pub struct CheckWatches(Query);

/// A request that removes watches. See [`Client::remove_watches`].
#[must_use = "the request is not sent until you call .send() or .await it"]
#[derive(Clone, Debug)]
pub struct RemoveWatches(Query);

#[derive(Clone, Debug)]
struct Query {
    client: Client,
    path: String,
    kind: WatcherType,
}

impl Client {
    /// Sets a persistent watch on a node or, with [`AddWatchMode::PersistentRecursive`], on a node and all
    /// its descendants. The watch lasts until the stream is dropped. The node does not have to exist.
    /// Requires server version 3.6 or later.
    pub fn add_watch(&self, path: impl Into<String>, mode: AddWatchMode) -> AddWatch {
        AddWatch { client: self.clone(), path: path.into(), mode }
    }

    /// Checks whether the server has a watch of the given type on the node for this client. Requires server
    /// version 3.6 or later.
    pub fn check_watches(&self, path: impl Into<String>, kind: WatcherType) -> CheckWatches {
        CheckWatches(Query { client: self.clone(), path: path.into(), kind })
    }

    /// Removes all of this client's watches of the given type from a node, both on the server and locally.
    /// Each removed watch receives an [`EventType::Removed`](crate::EventType::Removed) event. To cancel a
    /// single watch, drop its `OneShot` or `WatchStream`.
    ///
    /// # Errors
    /// `NoWatcher` if there is no such watch.
    pub fn remove_watches(&self, path: impl Into<String>, kind: WatcherType) -> RemoveWatches {
        RemoveWatches(Query { client: self.clone(), path: path.into(), kind })
    }
}

impl Operation for AddWatch {
    type Output = WatchStream;

    fn client(&self) -> &Client {
        &self.client
    }

    fn attempt(&self, _: Option<&Error>) -> Pending<WatchStream> {
        let full = match self.client.view.full(&self.path) {
            Ok(full) => full,
            Err(error) => return Pending::failed(error),
        };
        let kind = match self.mode {
            AddWatchMode::Persistent => WatchKind::Persistent,
            AddWatchMode::PersistentRecursive => WatchKind::PersistentRecursive,
        };
        let request = Request::AddWatch(zabra_proto::AddWatch { path: full.clone(), mode: self.mode.code() });
        self.client.call_watching(&self.path, &full, kind, &request, |reply, asked| {
            decode_empty(reply, asked)?;
            Ok(WatchStream::new(asked.take_watcher()))
        })
    }
}

impl Operation for CheckWatches {
    type Output = bool;

    fn client(&self) -> &Client {
        &self.0.client
    }

    fn attempt(&self, _: Option<&Error>) -> Pending<bool> {
        let Query { client, path, kind } = &self.0;
        match client.view.full(path) {
            Ok(full) => {
                let query = WatchQuery { path: full, watcher_type: kind.code() };
                client.call(path, &Request::CheckWatches(query), decode_watch_exists)
            }
            Err(error) => Pending::failed(error),
        }
    }
}

impl Operation for RemoveWatches {
    type Output = ();

    fn client(&self) -> &Client {
        &self.0.client
    }

    fn attempt(&self, _: Option<&Error>) -> Pending<()> {
        let Query { client, path, kind } = &self.0;
        match client.view.full(path) {
            Ok(full) => {
                let removal = WatchRemoval { path: full.clone().into_owned(), watches: *kind };
                let query = WatchQuery { path: full, watcher_type: kind.code() };
                let effect = WatchEffect::Remove(Box::new(removal));
                client.call_with(path, &Request::RemoveWatches(query), effect, None, Vec::new(), decode_empty)
            }
            Err(error) => Pending::failed(error),
        }
    }
}

sendable!(AddWatch => WatchStream);
sendable!(CheckWatches => bool);
sendable!(RemoveWatches => ());

fn decode_watch_exists(reply: &Reply, context: &mut RequestContext) -> Result<bool, Error> {
    if reply.err == KeeperError::NoWatcher.code() {
        return Ok(false);
    }
    decode_empty(reply, context).map(|()| true)
}
