//! Alerts, and the webhooks that receive them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An alert. The fields after `sent` are Corral's own.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Alert {
    pub id: String,
    #[serde(rename = "type")]
    pub code: i16,
    pub name: String,
    pub description: String,
    #[schemars(extend("cloudstackType" = "date"))]
    pub sent: String,
    pub kind: String,
    pub severity: String,
    pub state: String,
    pub summary: String,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub advice: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resourcetype: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resourceid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("cloudstackType" = "date"))]
    pub cleared: Option<String>,
}

/// A webhook that receives alerts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AlertWebhook {
    pub id: String,
    pub name: String,
    pub origin: String,
    #[schemars(extend("cloudstackType" = "date"))]
    pub created: String,
    /// The number of messages that are waiting.
    pub pending: usize,
    /// The number of messages that were given up in the last day.
    pub failed: usize,
    /// The error of the latest attempt, if that attempt failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A message to a webhook. `testAlertWebhook` returns only its `id`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AlertDelivery {
    pub id: String,
    pub webhookid: String,
    pub webhookname: String,
    pub event: String,
    pub alertid: String,
    pub kind: String,
    #[schemars(extend("cloudstackType" = "date"))]
    pub created: String,
    pub state: String,
    pub attempts: u32,
    /// The time of the next attempt, after one has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("cloudstackType" = "date"))]
    pub retry: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
