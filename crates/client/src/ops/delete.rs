//! Deleting a node.

use crate::core::Reply;
use crate::ops::{ANY_VERSION, Operation, sendable};
use crate::pending::RequestContext;
use crate::{Client, Error, Pending};
use zabra_proto::Request;
use zabra_types::KeeperError;

/// A request that deletes a node. See [`Client::delete`].
#[must_use = "the request is not sent until you call .send() or .await it"]
#[derive(Clone, Debug)]
pub struct Delete {
    client: Client,
    path: String,
    version: i32,
    idempotent: bool,
}

impl Client {
    /// Deletes a node that has no children.
    ///
    /// # Errors
    /// `NoNode`, `NoAuth`, `BadVersion`, `NotEmpty`.
    pub fn delete(&self, path: impl Into<String>) -> Delete {
        Delete { client: self.clone(), path: path.into(), version: ANY_VERSION, idempotent: false }
    }
}

impl Delete {
    /// Deletes the node only if it has this version.
    pub const fn version(mut self, version: i32) -> Self {
        self.version = version;
        self
    }

    /// Marks the delete as idempotent, so that the client retries it if the connection breaks before the
    /// reply arrives. If the retry finds that the node no longer exists, the delete succeeds.
    pub const fn idempotent(mut self) -> Self {
        self.idempotent = true;
        self
    }
}

impl Operation for Delete {
    type Output = ();

    fn client(&self) -> &Client {
        &self.client
    }

    fn is_repeatable(&self) -> bool {
        self.idempotent
    }

    fn is_settled_by(&self, refusal: KeeperError) -> bool {
        // These errors show that the node still exists, so the earlier attempt did not delete it.
        matches!(refusal, KeeperError::BadVersion | KeeperError::NotEmpty)
    }

    fn attempt(&self, earlier: Option<&Error>) -> Pending<()> {
        let full = match self.client.view.full(&self.path) {
            Ok(full) => full,
            Err(error) => return Pending::failed(error),
        };
        let request = Request::Delete(zabra_proto::Delete { path: Some(full), version: self.version });
        self.client.call(
            &self.path,
            &request,
            if earlier.is_some() { decode_deleted_or_missing } else { decode_empty },
        )
    }
}

sendable!(Delete => ());

/// Decodes a reply that has no body.
pub(crate) fn decode_empty(reply: &Reply, context: &mut RequestContext) -> Result<(), Error> {
    context.read(reply, |_| Ok(()))
}

/// Decodes a delete reply, treating `NoNode` as success.
fn decode_deleted_or_missing(reply: &Reply, context: &mut RequestContext) -> Result<(), Error> {
    if reply.err == KeeperError::NoNode.code() { Ok(()) } else { decode_empty(reply, context) }
}
