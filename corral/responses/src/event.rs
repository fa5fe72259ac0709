//! The event log.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::field_group::group;
use crate::identity::Owner;

/// An entry of the event log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Event {
    pub id: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub state: String,
    pub level: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    pub description: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resourceid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resourcetype: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resourcename: Option<String>,
    #[schemars(extend("cloudstackType" = "date"))]
    pub created: String,
    pub archived: bool,
    #[serde(flatten, deserialize_with = "group")]
    pub owner: Option<Owner>,
    /// The acting user's ID, because a user name is unique only within a domain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub corraluserid: Option<String>,
}

/// A type of event, such as `VM.CREATE`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct EventType {
    pub name: String,
}
