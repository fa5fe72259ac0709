//! Setting a node's data.

use crate::core::Reply;
use crate::ops::{ANY_VERSION, Operation, sendable};
use crate::pending::RequestContext;
use crate::{Client, Error, Pending, Stat};
use bytes::Bytes;
use zabra_proto::{Request, SetData, get_stat};

/// A request that sets a node's data. See [`Client::set`].
#[must_use = "the request is not sent until you call .send() or .await it"]
#[derive(Clone, Debug)]
pub struct Set {
    client: Client,
    path: String,
    data: Option<Bytes>,
    version: i32,
    idempotent: bool,
}

impl Client {
    /// Sets the data of a node and returns its new `Stat`.
    ///
    /// ```
    /// # use zabra_client::Client;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let server = zabra_embedded::Server::start().await?;
    /// # let client = Client::connect(&server.connect_string()).await?;
    /// client.create("/count", "41").await?;
    /// // Increment the counter, retrying if another client changes it first.
    /// loop {
    ///     let (data, stat) = client.get("/count").await?;
    ///     let next = std::str::from_utf8(&data)?.parse::<u64>()? + 1;
    ///     match client.set("/count", next.to_string()).version(stat.version).await {
    ///         Ok(_) => break,
    ///         Err(error) if error.is_bad_version() => continue,
    ///         Err(error) => return Err(error.into()),
    ///     }
    /// }
    /// assert_eq!(client.get("/count").await?.0, "42");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `NoNode`, `NoAuth`, `BadVersion`, `QuotaExceeded`.
    pub fn set(&self, path: impl Into<String>, data: impl AsRef<[u8]>) -> Set {
        Set {
            client: self.clone(),
            path: path.into(),
            data: Some(Bytes::copy_from_slice(data.as_ref())),
            version: ANY_VERSION,
            idempotent: false,
        }
    }
}

impl Set {
    /// Sets the data only if the node has this version.
    pub const fn version(mut self, version: i32) -> Self {
        self.version = version;
        self
    }

    /// Stores null instead of the given data. ZooKeeper distinguishes null from empty data.
    pub fn null(mut self) -> Self {
        self.data = None;
        self
    }

    /// Marks the write as idempotent, so that it is retried if the connection breaks before the reply.
    ///
    /// If a version is given and the retry finds the node at the next version with exactly this data, the
    /// first attempt counts as successful. That is correct only if no other client writes the same data, so
    /// include something unique to the writer, such as the session id and a counter.
    pub const fn idempotent(mut self) -> Self {
        self.idempotent = true;
        self
    }
}

impl Operation for Set {
    type Output = Stat;

    fn client(&self) -> &Client {
        &self.client
    }

    fn is_repeatable(&self) -> bool {
        self.idempotent
    }

    fn attempt(&self, earlier: Option<&Error>) -> Pending<Stat> {
        let full = match self.client.view.full(&self.path) {
            Ok(full) => full,
            Err(error) => return Pending::failed(error),
        };
        let request =
            Request::SetData(SetData { path: Some(full), data: self.data.as_deref(), version: self.version });
        let pending = self.client.call(&self.path, &request, stat);
        if earlier.is_none() || self.version == ANY_VERSION {
            return pending;
        }
        let set = self.clone();
        Pending::steps(self.client.session.runtime(), async move {
            match pending.await {
                Err(error) if error.is_bad_version() => set.recover_earlier_set(error).await,
                result => result,
            }
        })
    }
}

impl Set {
    /// Handles a `BadVersion` error on a retried write. If the node's version and data show that an earlier
    /// attempt was applied, returns the node's `Stat`. Otherwise returns the original error, `refusal`.
    async fn recover_earlier_set(&self, refusal: Error) -> Result<Stat, Error> {
        let (data, stat) = self.client.get(&self.path).or_null().send().await?;
        let is_own = is_next_version(self.version, stat.version) && data == self.data;
        if is_own { Ok(stat) } else { Err(refusal) }
    }
}

sendable!(Set => Stat);

pub(crate) fn stat(reply: &Reply, context: &mut RequestContext) -> Result<Stat, Error> {
    context.read(reply, get_stat)
}

/// Returns whether one write can change a version from `before` to `after`. Zabra skips -1, but ZooKeeper 3.9
/// does not.
fn is_next_version(before: i32, after: i32) -> bool {
    after == before.wrapping_add(1) || (before, after) == (-2, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_version_may_skip_only_the_wildcard() {
        assert!(is_next_version(-2, -1) && is_next_version(-2, 0) && is_next_version(i32::MAX, i32::MIN));
        assert!(!is_next_version(-3, -1) && !is_next_version(0, 2));
    }
}
