//! Quotas: limits on the resources of an account, a project or a domain.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::id::{QuotaId, QuotaTurnId, TemplateId, ZoneId};
use crate::record::Versioned;
use crate::resource::{Directory, NoStatus, Resource, plain_resource};

plain_resource!(QuotaTurn, QuotaTurnId, Directory::Zone("quotaturns"));

/// The limits of the account or domain with the same UUID.
///
/// Usage is not stored. Every transaction that adds to a limited resource rewrites this record instead, so that two
/// such transactions conflict.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Quota {
    /// The limits by CloudStack's name of the resource type, with -1 for unlimited. Other types have their default.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub limits: BTreeMap<String, i64>,
    /// The marker that the latest growing transaction created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub turn: Option<QuotaTurnId>,
    /// The account's templates whose size the controller checks against the limits once they are downloaded.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unmeasured: BTreeSet<TemplateId>,
    /// Whether the account is a project, which decides the record's [path](Self::znode).
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub is_of_project: bool,
}

impl Quota {
    /// The znode name suffix of a project's quota. It hides the record from a controller that cannot decode the project,
    /// and would therefore try to delete the quota.
    pub const PROJECT_SUFFIX: &str = ".project";

    /// Returns the path of this record.
    pub fn znode(&self, zone: ZoneId, id: QuotaId) -> String {
        Self::path(zone, id) + if self.is_of_project { Self::PROJECT_SUFFIX } else { "" }
    }
}

impl Resource for Quota {
    type Id = QuotaId;
    type Spec = Self;
    type Status = NoStatus;
    type Entry = Versioned<Self>;

    const DIRECTORY: Directory = Directory::Zone("quotas");
    const SUFFIXES: &'static [&'static str] = &["", Self::PROJECT_SUFFIX];
}

/// A marker that a transaction creates after its other writes. A cache reads new znodes in the order of their creation,
/// so a cache that holds the marker also holds the resources of that transaction and of all earlier ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaTurn {}
