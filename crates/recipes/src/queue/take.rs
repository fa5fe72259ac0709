//! Removing an item from a queue, or claiming it.

use std::sync::Arc;

use bytes::Bytes;
use tokio::runtime::Handle;
use uuid::Uuid;
use zabra_client::{Client, Outcome, SessionState};
use zabra_types::CreateMode;

use super::layout::Layout;
use super::taken::{Claim, Taken};
use crate::common::node::delete_guaranteed;
use crate::common::path::join;
use crate::common::retry::{Backoff, retry_across_sessions, retry_transient};
use crate::receipt::Receipt;
use crate::{Error, Result};

/// The method by which a consumer removes items from the queue, which determines the delivery guarantee.
#[derive(Clone)]
pub(super) enum TakeMode {
    /// The consumer deletes the item's znode before processing the item, so the item is lost if the consumer
    /// crashes.
    Plain,
    /// The consumer deletes the item's znode before processing the item. The delete is recorded in a receipt
    /// znode, which reveals its outcome even if the reply is lost.
    Receipt(Arc<Receipt>),
    /// The consumer locks the item with a znode under this path. The item is deleted after processing.
    Lock(String),
}

impl TakeMode {
    pub(super) fn lock_path(&self) -> Option<String> {
        match self {
            Self::Lock(path) => Some(path.clone()),
            Self::Plain | Self::Receipt(_) => None,
        }
    }
}

/// Takes the named item. Returns `None` if another consumer took it first.
pub(super) async fn take<L: Layout>(
    client: &Client,
    queue: &str,
    name: &str,
    taking: &TakeMode,
) -> Result<Option<Taken>> {
    let path = join(queue, name);
    let taken = match taking {
        TakeMode::Plain => remove(client, &path).await?.map(|data| (data, None)),
        TakeMode::Receipt(receipt) => {
            remove_with_receipt(receipt, client, &path).await?.map(|data| (data, None))
        }
        TakeMode::Lock(locks) => {
            let claimed = claim::<L>(client, &path, &join(locks, name)).await?;
            claimed.map(|(data, claim)| (data, Some(claim)))
        }
    };
    let Some((data, claim)) = taken else { return Ok(None) };
    match L::decode(data.clone()) {
        Ok(items) => Ok(Some(Taken::new(items, String::from(name), claim))),
        Err(reason) => {
            // Remove the item, or it would block the queue forever. Curator also removes it, but discards its
            // data.
            if let Some(claim) = claim {
                Taken::new(Vec::new(), String::from(name), Some(claim)).done().await?;
            }
            Err(Error::BadItem { path, data, reason })
        }
    }
}

/// Deletes a node and returns its data. Returns `None` if another consumer deleted it first.
async fn remove(client: &Client, path: &str) -> Result<Option<Bytes>> {
    let mut backoff = Backoff::default();
    // The item's data, if a delete had an unknown outcome.
    let mut in_doubt = None;
    let on_error = |in_doubt: Option<Bytes>, error: zabra_client::Error| match in_doubt {
        Some(data) => Err(Error::TakenOrGone { path: String::from(path), data }),
        None if error.is_no_node() => Ok(None),
        None => Err(error.into()),
    };
    loop {
        let (data, stat) = match retry_across_sessions(|| client.get(path)).await {
            Ok(found) => found,
            Err(error) => return on_error(in_doubt, error),
        };
        // The item still exists, so the earlier delete was not applied.
        in_doubt = None;
        match client.delete(path).version(stat.version).await {
            Ok(()) => return Ok(Some(data)),
            // The item was taken or modified externally. The next read shows which.
            Err(error) if error.is_no_node() || error.is_bad_version() => {}
            Err(error) if error.outcome() == Outcome::DidNotHappen && error.is_passing() => {
                backoff.pause().await
            }
            Err(error) if error.outcome() == Outcome::Unknown => {
                in_doubt = Some(data);
                backoff.pause().await;
                // Sync first, because the current server may be behind the one that handled the delete.
                if let Err(error) = retry_across_sessions(|| client.sync(path)).await {
                    return on_error(in_doubt, error);
                }
            }
            Err(error) => return on_error(in_doubt, error),
        }
    }
}

/// Deletes an item's znode and returns its data, recording the delete in `receipt` so that its outcome is
/// known even if the reply is lost. Returns `None` if another consumer deleted the znode first.
async fn remove_with_receipt(receipt: &Receipt, client: &Client, path: &str) -> Result<Option<Bytes>> {
    loop {
        let (data, stat) = match retry_across_sessions(|| client.get(path)).await {
            Err(error) if error.is_no_node() => return Ok(None),
            answer => answer?,
        };
        match receipt.commit(|transaction| transaction.delete(path, stat.version)).await {
            Ok(()) => return Ok(Some(data)),
            Err(Error::Client(error)) if error.is_no_node() => return Ok(None),
            Err(Error::Client(error)) if error.is_bad_version() => {}
            Err(error) => return Err(error),
        }
    }
}

/// Locks a queue item by creating the ephemeral znode `lock`, and returns the item's data. Returns `None` if
/// another consumer has locked or consumed the item.
async fn claim<L: Layout>(client: &Client, item: &str, lock: &str) -> Result<Option<(Bytes, Claim)>> {
    let session = live_session(client).await?;
    let owner = session.session_id();
    let id = Bytes::from(Uuid::new_v4().simple().to_string());
    if !create_lock_node(&session, lock, &id).await? {
        return Ok(None);
    }
    let claim = Claim {
        session: session.clone(),
        owner,
        lock: String::from(lock),
        item: String::from(item),
        id,
        requeued_node: |name, items| (L::requeue_name(name), L::encode(items)),
        ended: false,
        runtime: Handle::current(),
    };
    match retry_transient(|| session.get(item)).await {
        Ok((data, _)) => Ok(Some((data, claim))),
        Err(error) if error.is_no_node() => {
            // The item was consumed after the queue was listed.
            Taken::new(Vec::new(), String::new(), Some(claim)).release().await?;
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns a client handle whose requests run only in one session. That is the current session or, if it has
/// already expired, the next one.
async fn live_session(client: &Client) -> Result<Client> {
    let mut states = client.states();
    let mut state = client.state();
    loop {
        match state {
            SessionState::Closed | SessionState::AuthFailed => return Err(Error::Closed),
            SessionState::Expired => state = states.next().await.unwrap_or(SessionState::Closed),
            _ => return Ok(client.pinned()),
        }
    }
}

/// Creates the item's ephemeral lock node. Returns `false` if another consumer holds it.
async fn create_lock_node(session: &Client, lock: &str, id: &Bytes) -> Result<bool> {
    let mut backoff = Backoff::default();
    let mut in_doubt = false;
    loop {
        let error = match session.create(lock, id.clone()).mode(CreateMode::Ephemeral).await {
            Ok(_) => return Ok(true),
            Err(error) => error,
        };
        if error.is_node_exists() {
            if !in_doubt {
                return Ok(false);
            }
            return match retry_transient(|| session.get(lock)).await {
                Ok((data, _)) => Ok(data == *id),
                Err(error) if error.is_no_node() => Ok(false),
                Err(error) => Err(error.into()),
            };
        }
        if !error.is_passing() {
            if in_doubt && !error.is_session_over() {
                // The lock node may exist, and no other client would remove it while the session lives.
                delete_guaranteed(session, lock).await?;
            }
            return Err(error.into());
        }
        in_doubt |= error.outcome() != Outcome::DidNotHappen;
        backoff.pause().await;
    }
}
