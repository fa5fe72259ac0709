//! Tags on resources.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::field_group::group;
use crate::identity::Owner;

/// A key and a value that an owner has attached to a resource.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Tag {
    pub key: String,
    pub value: String,
    pub resourcetype: String,
    pub resourceid: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub customer: Option<String>,
    #[serde(flatten, deserialize_with = "group")]
    pub owner: Option<Owner>,
}
