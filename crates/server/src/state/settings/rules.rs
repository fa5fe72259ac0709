//! The settings for decoding, authorizing and preparing client requests. They do not change while the server
//! runs.

use std::time::Duration;

use zabra_auth::Providers;
use zabra_config::{Config, SuperUsers};
use zabra_node::{Context, MultiReadLimits, NodeOptions, Visitor};
use zabra_proto::{FieldLimit, FrameLimits};
use zabra_system::Clock;
use zabra_tree::{Namespaces, Tree};
use zabra_types::{Identity, WallTime};

use crate::options;

/// The settings needed to process every client request: options, size limits and authentication providers.
#[derive(Debug)]
pub(crate) struct Rules {
    /// The options for preparing writes and answering reads.
    pub(crate) options: NodeOptions,
    /// Size limits for frames and fields.
    pub(crate) limits: FrameLimits,
    /// The limits on one multiRead.
    pub(crate) multi_read: MultiReadLimits,
    /// The authentication providers, for ACL checks. They know no super user, because a reload can remove one.
    pub(crate) schemes: Providers,
    /// The longest time to poll for a request before sleeping.
    pub(crate) busy_poll: Duration,
}

impl Rules {
    pub(in crate::state) fn new(config: &Config) -> Self {
        let mut access = config.access.clone();
        (access.super_users, access.digest.super_digest) = (SuperUsers::default(), None);
        Self {
            options: options::node(config),
            limits: options::limits(config),
            multi_read: options::multi_read(config),
            schemes: options::providers(&access),
            busy_poll: options::busy_poll(config),
        }
    }

    /// Returns the context for processing a request: the tree, the authentication providers, the current time
    /// and the field size limit.
    #[inline]
    pub(crate) fn context<'a>(&'a self, tree: &'a Tree) -> Context<'a> {
        self.context_at(tree, Clock::wall())
    }

    /// Like [`Self::context`], but with a time that the caller has already read.
    #[inline]
    pub(crate) fn context_at<'a>(&'a self, tree: &'a Tree, time: WallTime) -> Context<'a> {
        Context { tree, schemes: &self.schemes, time, field_limit: self.field_limit(), peer: None }
    }

    /// Returns the rule that decides which of `namespaces` the identities `who` may enter.
    pub(crate) fn visitor<'a>(
        &'a self,
        namespaces: &'a Namespaces,
        who: &'a [Identity],
    ) -> Visitor<'a, Providers> {
        Visitor::new(namespaces, who, &self.schemes, self.options.skip_acl)
    }

    /// Returns the size limit for a string or buffer in a request.
    pub(crate) fn field_limit(&self) -> FieldLimit {
        FieldLimit(self.limits.field_len_max)
    }
}
