//! Queries about the session and about whole subtrees.

use crate::core::Reply;
use crate::ops::{Operation, read, sendable};
use crate::pending::RequestContext;
use crate::{Client, Error, Pending};
use zabra_proto::{PathOnly, Request, read_client_infos};

/// A request that lists the connection's authenticated identities. See [`Client::whoami`].
#[must_use = "the request is not sent until you call .send() or .await it"]
#[derive(Clone, Debug)]
pub struct WhoAmI {
    client: Client,
}

/// A request that lists the session's ephemeral nodes. See [`Client::ephemerals`].
#[must_use = "the request is not sent until you call .send() or .await it"]
#[derive(Clone, Debug)]
pub struct Ephemerals {
    client: Client,
    prefix: String,
}

/// A request that counts a node's descendants. See [`Client::all_children_number`].
#[must_use = "the request is not sent until you call .send() or .await it"]
#[derive(Clone, Debug)]
pub struct AllChildrenNumber {
    client: Client,
    path: String,
}

/// An authenticated identity of the connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct ClientInfo {
    /// The authentication scheme, such as `ip`, `digest` or `sasl`.
    pub scheme: String,
    /// The user name, without any secret.
    pub user: String,
}

impl Client {
    /// Lists the identities that this connection has authenticated as. Requires server version 3.7 or later.
    pub fn whoami(&self) -> WhoAmI {
        WhoAmI { client: self.clone() }
    }

    /// Lists this session's ephemeral nodes whose paths start with `prefix`, sorted by path. Pass `/` to list
    /// all of them. Requires server version 3.6 or later.
    pub fn ephemerals(&self, prefix: impl Into<String>) -> Ephemerals {
        Ephemerals { client: self.clone(), prefix: prefix.into() }
    }

    /// Counts all descendants of a node. Requires server version 3.6 or later.
    ///
    /// # Errors
    /// `NoNode`, `NoAuth`.
    pub fn all_children_number(&self, path: impl Into<String>) -> AllChildrenNumber {
        AllChildrenNumber { client: self.clone(), path: path.into() }
    }
}

impl Operation for WhoAmI {
    type Output = Vec<ClientInfo>;

    fn client(&self) -> &Client {
        &self.client
    }

    fn attempt(&self, _: Option<&Error>) -> Pending<Self::Output> {
        self.client.call("", &Request::WhoAmI, infos)
    }
}

impl Operation for Ephemerals {
    type Output = Vec<String>;

    fn client(&self) -> &Client {
        &self.client
    }

    fn attempt(&self, _: Option<&Error>) -> Pending<Self::Output> {
        match self.client.view.full(&self.prefix) {
            Ok(full) => self.client.call(&self.prefix, &Request::GetEphemerals(Some(full)), paths),
            Err(error) => Pending::failed(error),
        }
    }
}

impl Operation for AllChildrenNumber {
    type Output = i32;

    fn client(&self) -> &Client {
        &self.client
    }

    fn attempt(&self, _: Option<&Error>) -> Pending<i32> {
        match self.client.view.full(&self.path) {
            Ok(path) => {
                self.client.call(&self.path, &Request::GetAllChildrenNumber(PathOnly { path }), number)
            }
            Err(error) => Pending::failed(error),
        }
    }
}

sendable!(WhoAmI => Vec<ClientInfo>);
sendable!(Ephemerals => Vec<String>);
sendable!(AllChildrenNumber => i32);

fn infos(reply: &Reply, context: &mut RequestContext) -> Result<Vec<ClientInfo>, Error> {
    let infos = context.read(reply, read_client_infos)?.into_iter();
    Ok(infos
        .map(|info| ClientInfo { scheme: info.scheme.into_owned(), user: info.user.into_owned() })
        .collect())
}

fn paths(reply: &Reply, context: &mut RequestContext) -> Result<Vec<String>, Error> {
    let paths = context.read(reply, read::sorted_names)?;
    // The server matches the prefix as a string, so the chroot `/app` also matches `/apple`. Drop paths
    // outside the chroot.
    Ok(paths.iter().filter_map(|path| context.view.within(path)).map(str::to_owned).collect())
}

fn number(reply: &Reply, context: &mut RequestContext) -> Result<i32, Error> {
    context.read(reply, |reader| reader.i32("totalNumber"))
}
