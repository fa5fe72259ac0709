//! Reading and changing the ensemble's dynamic configuration.

use crate::ops::{Get, Operation, read, sendable};
use crate::{Client, Error, Pending, Stat};
use bytes::Bytes;
use std::borrow::Cow;
use zabra_proto::Request;

/// The znode that holds the dynamic configuration. The chroot does not apply to it.
const CONFIG_NODE: &str = "/zookeeper/config";

/// A request that changes the ensemble's membership. See [`Client::reconfig`].
#[must_use = "the request is not sent until you call .send() or .await it"]
#[derive(Clone, Debug)]
pub struct Reconfig {
    client: Client,
    joining: Option<String>,
    leaving: Option<String>,
    members: Option<String>,
    version: i64,
}

impl Client {
    /// Reads the ensemble's dynamic configuration and the `Stat` of its node. Ignores the client's chroot.
    pub fn config(&self) -> Get {
        self.without_chroot().get(CONFIG_NODE)
    }

    /// Changes the ensemble's membership, either incrementally or by replacing the whole member list. Returns
    /// the new configuration and the `Stat` of its node.
    ///
    /// # Errors
    /// `ReconfigDisabled`, `NoAuth`, `BadVersion`, `BadArguments`, `ReconfigInProgress`, `NewConfigNoQuorum`,
    /// or `Unimplemented` from a standalone server.
    pub fn reconfig(&self) -> Reconfig {
        Reconfig { client: self.without_chroot(), joining: None, leaving: None, members: None, version: -1 }
    }

    pub(crate) fn without_chroot(&self) -> Self {
        Self { view: self.view.without_chroot(), ..self.clone() }
    }
}

impl Reconfig {
    /// Sets the servers to add or change, in the form `server.1=host:port:port:role;port,...`.
    pub fn joining(mut self, servers: impl Into<String>) -> Self {
        self.joining = Some(servers.into());
        self
    }

    /// Sets the servers to remove, as a comma-separated list of ids.
    pub fn leaving(mut self, ids: impl Into<String>) -> Self {
        self.leaving = Some(ids.into());
        self
    }

    /// Sets the complete new member list, as an alternative to `joining` and `leaving`.
    pub fn members(mut self, servers: impl Into<String>) -> Self {
        self.members = Some(servers.into());
        self
    }

    /// Applies the change only if the current configuration has this version, as given in its `version=`
    /// line.
    pub const fn version(mut self, version: i64) -> Self {
        self.version = version;
        self
    }
}

impl Operation for Reconfig {
    type Output = (Bytes, Stat);

    fn client(&self) -> &Client {
        &self.client
    }

    fn attempt(&self, _: Option<&Error>) -> Pending<Self::Output> {
        let request = Request::Reconfig(zabra_proto::Reconfig {
            joining_servers: self.joining.as_deref().map(Cow::Borrowed),
            leaving_servers: self.leaving.as_deref().map(Cow::Borrowed),
            new_members: self.members.as_deref().map(Cow::Borrowed),
            config_version: self.version,
        });
        self.client.call(CONFIG_NODE, &request, read::data)
    }
}

sendable!(Reconfig => (Bytes, Stat));
