//! Reading and setting ACLs.

use crate::core::Reply;
use crate::ops::set::stat;
use crate::ops::{ANY_VERSION, Operation, sendable};
use crate::pending::RequestContext;
use crate::{Acl, Client, Error, Pending, Stat};
use zabra_proto::{AclEntry, GetAclResponse, PathOnly, Request};

/// A request that reads a node's ACL. See [`Client::acl`].
#[must_use = "the request is not sent until you call .send() or .await it"]
#[derive(Clone, Debug)]
pub struct GetAcl {
    client: Client,
    path: String,
}

/// A request that sets a node's ACL. See [`Client::set_acl`].
#[must_use = "the request is not sent until you call .send() or .await it"]
#[derive(Clone, Debug)]
pub struct SetAcl {
    client: Client,
    path: String,
    acl: Vec<Acl>,
    version: i32,
}

impl Client {
    /// Reads the ACL and `Stat` of a node. Servers hide the hashes of `digest` entries from clients that lack
    /// the admin permission.
    ///
    /// # Errors
    /// `NoNode`, `NoAuth`.
    pub fn acl(&self, path: impl Into<String>) -> GetAcl {
        GetAcl { client: self.clone(), path: path.into() }
    }

    /// Sets the ACL of a node and returns its new `Stat`.
    ///
    /// # Errors
    /// `NoNode`, `NoAuth`, `BadVersion`, `InvalidAcl`.
    pub fn set_acl(&self, path: impl Into<String>, acl: impl IntoIterator<Item = Acl>) -> SetAcl {
        SetAcl {
            client: self.clone(),
            path: path.into(),
            acl: acl.into_iter().collect(),
            version: ANY_VERSION,
        }
    }
}

impl SetAcl {
    /// Sets the ACL only if the node's current ACL version (`aversion`) equals the given value. The node's
    /// data version is not checked.
    pub const fn version(mut self, aversion: i32) -> Self {
        self.version = aversion;
        self
    }
}

impl Operation for GetAcl {
    type Output = (Vec<Acl>, Stat);

    fn client(&self) -> &Client {
        &self.client
    }

    fn attempt(&self, _: Option<&Error>) -> Pending<Self::Output> {
        match self.client.view.full(&self.path) {
            Ok(path) => self.client.call(&self.path, &Request::GetAcl(PathOnly { path }), acl),
            Err(error) => Pending::failed(error),
        }
    }
}

impl Operation for SetAcl {
    type Output = Stat;

    fn client(&self) -> &Client {
        &self.client
    }

    fn attempt(&self, _: Option<&Error>) -> Pending<Stat> {
        let full = match self.client.view.full(&self.path) {
            Ok(full) => full,
            Err(error) => return Pending::failed(error),
        };
        let request = Request::SetAcl(zabra_proto::SetAcl {
            path: Some(full),
            acl: Some(self.acl.iter().map(AclEntry::of).collect()),
            version: self.version,
        });
        self.client.call(&self.path, &request, stat)
    }
}

sendable!(GetAcl => (Vec<Acl>, Stat));
sendable!(SetAcl => Stat);

fn acl(reply: &Reply, context: &mut RequestContext) -> Result<(Vec<Acl>, Stat), Error> {
    let answer = context.read(reply, GetAclResponse::decode)?;
    Ok((answer.acl, answer.stat))
}
