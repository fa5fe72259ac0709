//! Creating and deleting nodes reliably across connection loss.

use bytes::Bytes;
use zabra_client::{Acl, Client, Create, Created, Error, Outcome, Pending};
use zabra_types::{CreateMode, Stat};

use super::path::{join, name_of, prefixes};
use super::retry::{
    Backoff, UnknownOutcome, is_retryable_in_session, retry_transient, retry_until_session_ends,
};

/// Creates `path` and any missing ancestors as container znodes (Curator's
/// `creatingParentContainersIfNeeded`). The server deletes a container some time after its last child is
/// deleted.
pub(crate) async fn ensure_container(client: &Client, path: &str) -> Result<(), Error> {
    for prefix in prefixes(path) {
        let made = retry_transient(|| client.create(prefix, Bytes::new()).mode(CreateMode::Container)).await;
        match made {
            Err(error) if !error.is_node_exists() => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Creates `path`, and any missing parents as containers.
pub(crate) async fn create_with_parents(
    client: &Client,
    path: &str,
    data: Bytes,
    mode: CreateMode,
) -> Result<Created, Error> {
    loop {
        match client.create(path, data.clone()).mode(mode).await {
            Err(error) if error.is_no_node() => {
                let parent = zabra_types::parent_of(path).unwrap_or("/");
                ensure_container(client, parent).await?;
            }
            answer => return answer,
        }
    }
}

/// A node created by `UniqueCreate`, which avoids duplicates when a request is retried.
#[derive(Clone, Debug)]
pub(crate) struct CreatedNode {
    /// The last path component, including the sequence number.
    pub(crate) name: String,
    pub(crate) path: String,
    pub(crate) stat: Stat,
}

/// A request to create a uniquely named child znode exactly once. If the reply is lost, the client checks
/// whether the create succeeded by looking for a child whose name starts with `unique`.
pub(crate) struct UniqueCreate<'a> {
    /// A client that is pinned to one session, so its requests fail instead of continuing in a new session.
    pub(crate) client: &'a Client,
    pub(crate) dir: &'a str,
    pub(crate) unique: &'a str,
    pub(crate) data: &'a Bytes,
    /// The node's ACL. If `None`, the client's default ACL.
    pub(crate) acl: Option<&'a [Acl]>,
    pub(crate) mode: CreateMode,
}

/// An exactly-once znode creation whose first create request has been sent but not answered yet.
#[must_use = "call finish() to complete the creation of the node"]
pub(crate) struct PendingUniqueCreate<'a> {
    creation: UniqueCreate<'a>,
    path: String,
    first: Pending<Created>,
}

impl<'a> UniqueCreate<'a> {
    /// Sends the first create request without waiting for its reply. The server executes the session's later
    /// requests after this create.
    pub(crate) fn begin(self) -> PendingUniqueCreate<'a> {
        let path = join(self.dir, self.unique);
        let first = self.request(&path).send();
        PendingUniqueCreate { creation: self, path, first }
    }

    fn request(&self, path: &str) -> Create {
        let create = self.client.create(path, self.data).mode(self.mode);
        match self.acl {
            Some(acl) => create.acl(acl.iter().cloned()),
            None => create,
        }
    }
}

impl PendingUniqueCreate<'_> {
    /// Waits for the reply to the create request, and retries the create until the znode exists or a
    /// permanent error occurs.
    pub(crate) async fn finish(self) -> Result<CreatedNode, Error> {
        let Self { creation, path, first } = self;
        let UniqueCreate { client, dir, unique, .. } = creation;
        let mut backoff = Backoff::default();
        let mut reply = first.await;
        loop {
            let error = match reply {
                Ok(created) => {
                    let name = name_of(&created.path).to_owned();
                    return Ok(CreatedNode { name, path: created.path, stat: created.stat });
                }
                Err(error) => error,
            };
            if error.is_session_over() {
                return Err(error);
            }
            if error.outcome() != Outcome::DidNotHappen {
                if let Some(made) = find(client, dir, unique).await? {
                    return Ok(made);
                }
            } else if error.is_no_node() {
                ensure_container(client, dir).await?;
            }
            match error {
                error if error.is_passing() => backoff.pause().await,
                error if error.is_no_node() => {}
                error => return Err(error),
            }
            reply = creation.request(&path).await;
        }
    }
}

/// Finds the child of `dir` whose name starts with `unique`.
///
/// Syncs first, because the server reached after the connection loss may be behind the one that created the
/// node.
async fn find(client: &Client, dir: &str, unique: &str) -> Result<Option<CreatedNode>, Error> {
    retry_until_session_ends(|| client.sync(dir)).await?;
    let children = match retry_until_session_ends(|| client.children(dir)).await {
        Err(error) if error.is_no_node() => return Ok(None),
        children => children?,
    };
    let Some(name) = children.into_iter().find(|child| child.starts_with(unique)) else { return Ok(None) };
    let path = join(dir, &name);
    let stat = retry_until_session_ends(|| client.exists(&path)).await?;
    Ok(stat.map(|stat| CreatedNode { name, path, stat }))
}

/// The result of a delete that is retried across connection losses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deleted {
    /// This call deleted the znode, or may have: an earlier attempt got no reply, and the retry found the
    /// znode missing.
    ByUs,
    /// The node was already gone.
    AlreadyGone,
}

/// Deletes a node, retrying after each connection loss until the server responds or the session ends
/// (Curator's `guaranteed`). The end of the session also removes the node if it is ephemeral.
pub(crate) async fn delete_guaranteed(client: &Client, path: &str) -> Result<Deleted, Error> {
    let mut backoff = Backoff::default();
    let mut unknown_outcome = UnknownOutcome::default();
    loop {
        match client.delete(path).await {
            Ok(()) => return Ok(Deleted::ByUs),
            Err(error) if error.is_no_node() => {
                return Ok(if unknown_outcome.may_have_been_applied() {
                    Deleted::ByUs
                } else {
                    Deleted::AlreadyGone
                });
            }
            Err(error) if is_retryable_in_session(&error) => {
                unknown_outcome.record_failure(&error);
                backoff.pause().await;
            }
            Err(error) => return Err(unknown_outcome.final_error(error)),
        }
    }
}
