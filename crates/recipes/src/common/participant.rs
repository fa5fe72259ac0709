//! Listing the contenders of a lock or election.

use bytes::Bytes;
use zabra_client::Client;

use super::path::join;
use super::retry::retry_transient;
use super::{Fence, Result, name};

/// A contender for a lock or election, as read from its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Participant {
    /// The path of the contender's node.
    pub path: String,
    /// The node's data. In most recipes and libraries, this identifies the contender.
    pub data: Bytes,
    /// The fencing token that this contender has, or will have, while it holds the lock.
    pub fence: Fence,
    /// The session that owns the node.
    pub session: zabra_types::SessionId,
    /// The time the node was created, in milliseconds since the Unix epoch by the server's clock.
    pub since_millis: i64,
}

impl Participant {
    /// Returns the node's data as text.
    pub fn id(&self) -> String {
        String::from_utf8_lossy(&self.data).into_owned()
    }
}

/// Returns the contenders under `dir` in queue order, or an empty list if `dir` does not exist.
pub(crate) async fn participants(client: &Client, dir: &str) -> Result<Vec<Participant>> {
    let mut children = match retry_transient(|| client.children(dir)).await {
        Err(error) if error.is_no_node() => return Ok(Vec::new()),
        children => children?,
    };
    children.retain(|child| name::sequence(child).is_some());
    name::sort_by_sequence(&mut children);
    read(client, dir, children).await
}

/// Returns all children of `dir` as lock participants, oldest first, including children whose names have no
/// sequence number.
pub(crate) async fn holders(client: &Client, dir: &str) -> Result<Vec<Participant>> {
    let children = match retry_transient(|| client.children(dir)).await {
        Err(error) if error.is_no_node() => return Ok(Vec::new()),
        children => children?,
    };
    let mut holders = read(client, dir, children).await?;
    holders.sort_by_key(|holder| holder.fence);
    Ok(holders)
}

/// Reads the children with pipelined requests, skipping any that have been deleted in the meantime.
async fn read(client: &Client, dir: &str, children: Vec<String>) -> Result<Vec<Participant>> {
    let paths: Vec<String> = children.iter().map(|child| join(dir, child)).collect();
    let sent: Vec<_> = paths.iter().map(|path| client.get(path).send()).collect();
    let mut found = Vec::with_capacity(paths.len());
    for (path, reply) in paths.into_iter().zip(sent) {
        let read = match reply.await {
            Err(error) if error.is_passing() => retry_transient(|| client.get(&path)).await,
            read => read,
        };
        match read {
            Ok((data, stat)) => found.push(Participant {
                path,
                data,
                fence: Fence::from_czxid(stat.czxid),
                session: zabra_types::SessionId::from_raw(stat.ephemeral_owner),
                since_millis: stat.ctime,
            }),
            Err(error) if error.is_no_node() => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(found)
}
