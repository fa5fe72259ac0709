//! The `sync` operation.

use crate::ops::delete::decode_empty;
use crate::ops::{Operation, sendable};
use crate::{Client, Error, Pending};
use zabra_proto::Request;

/// A request that waits until the server has caught up with the leader. See [`Client::sync`].
#[must_use = "the request is not sent until you call .send() or .await it"]
#[derive(Clone, Debug)]
pub struct SyncRequest {
    client: Client,
    path: String,
}

impl Client {
    /// Waits until the connected server has caught up with everything committed at the time the leader
    /// received this request. A read sent after the sync sees all those changes, even if the sync is not
    /// awaited first. Current servers ignore the path.
    ///
    /// # Errors
    /// `NotReadOnly` if the server is read-only because it has no leader.
    pub fn sync(&self, path: impl Into<String>) -> SyncRequest {
        SyncRequest { client: self.clone(), path: path.into() }
    }
}

impl Operation for SyncRequest {
    type Output = ();

    fn client(&self) -> &Client {
        &self.client
    }

    fn attempt(&self, _: Option<&Error>) -> Pending<()> {
        match self.client.view.full(&self.path) {
            Ok(full) => self.client.call(&self.path, &Request::Sync(Some(full)), decode_empty),
            Err(error) => Pending::failed(error),
        }
    }
}

sendable!(SyncRequest => ());
