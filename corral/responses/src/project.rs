//! Projects and their members.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::quota::Quotas;
use crate::tag::Tag;

/// A project, which owns resources that its members share.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Project {
    pub id: String,
    pub name: String,
    pub displaytext: String,
    pub domainid: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    /// The members with the role `Admin`.
    pub owner: Vec<ProjectOwner>,
    /// The name that stands for the project where only an account can appear, such as in the labels of metrics.
    pub projectaccountname: String,
    /// `Active` or `Suspended`.
    pub state: String,
    #[schemars(extend("cloudstackType" = "date"))]
    pub created: String,
    pub tags: Vec<Tag>,
    /// `vmtotal` includes destroyed VMs, which do not count toward the quota.
    #[serde(flatten)]
    pub quotas: Quotas<u64>,
    pub vmrunning: usize,
    pub vmstopped: usize,
}

/// An administrator of a project: a whole account, or one of its users.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProjectOwner {
    pub account: String,
    pub accountid: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub userid: Option<String>,
}

/// A member of a project: a whole account, or one of its users.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProjectAccount {
    pub projectid: String,
    pub project: String,
    pub accountid: String,
    pub account: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    pub accounttype: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub userid: Option<String>,
    /// `Admin` or `Regular`.
    pub role: String,
    pub domainid: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    pub domainpath: String,
}
