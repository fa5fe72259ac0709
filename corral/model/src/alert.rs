//! Alerts, the webhooks that receive them, and the queue of deliveries to those webhooks.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::id::{AlertId, DeliveryId, WebhookId};
use crate::resource::{Directory, plain_resource};
use crate::secret::{Purpose, Secret};
use crate::suspended::Suspended;
use crate::target::Target;

plain_resource!(Alert, AlertId, Directory::Zone("alerts"));
plain_resource!(Webhook, WebhookId, Directory::Zone("webhooks"));
plain_resource!(Delivery, DeliveryId, Directory::Zone("deliveries"));

/// One occurrence of a problem. If the problem returns after the alert was cleared, it gets a new alert.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// The kind of problem, such as `host-down`.
    pub kind: String,
    /// CloudStack's number for the type of the alert.
    pub code: i16,
    /// CloudStack's name for the type of the alert, such as `ALERT.COMPUTE.HOST`.
    pub name: String,
    /// How urgent the problem is.
    pub severity: AlertSeverity,
    /// The resource that has the problem. `None` for an alert that an administrator generated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource: Option<Target>,
    /// The problem, in full sentences.
    pub summary: String,
    /// The remedy, in full sentences.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub advice: String,
    /// The time at which the alert was raised, in milliseconds since 1970.
    pub raised_ms: i64,
    /// The time at which the alert was cleared, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cleared_ms: Option<i64>,
    /// Whether an administrator has hidden the alert from the list of current alerts.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_archived: bool,
    /// Whether an administrator has deleted the alert. The record stays until the alert is cleared, because the
    /// problem would otherwise raise a new alert at once.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_deleted: bool,
}

impl Alert {
    /// Returns whether the alert has not been cleared.
    pub const fn is_active(&self) -> bool {
        self.cleared_ms.is_none()
    }

    /// Returns whether the alert is active, and no administrator has archived or deleted it.
    pub const fn needs_attention(&self) -> bool {
        self.is_active() && !self.is_archived && !self.is_deleted
    }
}

/// The urgency of an alert, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlertSeverity {
    /// Part of the cloud is out of service.
    Critical,
    /// The cloud works, but needs attention. Unknown severities of later versions also decode to this variant.
    #[serde(other)]
    Warning,
}

impl AlertSeverity {
    /// Returns the name that users see.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        }
    }
}

/// An HTTP endpoint that is told when alerts are raised and cleared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Webhook {
    /// The webhook's unique name.
    pub name: String,
    /// The scheme, host and port of the URL, for display.
    pub origin: String,
    /// The whole URL. It is a secret because many services put a token into the path.
    pub url: Secret,
    /// The signing key, as `whsec_` followed by base64.
    pub key: Secret,
    /// The URL while a restore has suspended the webhook. Read it through [`suspension`](Self::suspension).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspended: Option<Suspended<Secret>>,
    /// The creation time, in milliseconds since 1970.
    pub created_ms: i64,
}

impl Webhook {
    /// The purpose with which [`url`](Self::url) is sealed.
    pub const URL: Purpose = Purpose::new("webhook URL");
    /// The purpose with which [`key`](Self::key) is sealed.
    pub const KEY: Purpose = Purpose::new("webhook key");

    /// Returns the suspended URL. Release 0.1.5 leaves it in the record when it stores a new one.
    pub fn suspension(&self) -> Option<&Suspended<Secret>> {
        self.suspended.as_ref().filter(|_| self.url.is_empty())
    }
}

/// One message to one webhook. It is created in the transaction that raises or clears its alert.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The receiver.
    pub webhook: WebhookId,
    /// The change that the message announces.
    pub event: AlertEvent,
    /// The id of the alert.
    pub alert_id: AlertId,
    /// The alert at the time of the change, so that every attempt sends the same body.
    pub alert: Alert,
    /// The position in the queue. Unlike a time, it does not depend on the clock of the host that wrote it.
    pub sequence: u64,
    /// The time of the change, in milliseconds since 1970.
    pub created_ms: i64,
    /// The progress of the delivery.
    pub state: DeliveryState,
    /// The number of finished attempts.
    #[serde(default)]
    pub attempts: u32,
    /// The time at which the last attempt ended, in milliseconds since 1970.
    #[serde(default)]
    pub attempted_ms: i64,
    /// The reason why the last attempt failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<DeliveryFailure>,
}

/// The subject of a [`Delivery`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlertEvent {
    /// The alert was raised.
    Raised,
    /// The alert was cleared.
    Cleared,
    /// An administrator is testing the webhook.
    Test,
}

impl AlertEvent {
    /// Returns the event type that webhooks receive.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Raised => "alert.raised",
            Self::Cleared => "alert.cleared",
            Self::Test => "alert.test",
        }
    }
}

/// The progress of a [`Delivery`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeliveryState {
    /// The message waits for its first or next attempt.
    Pending,
    /// The receiver has accepted the message.
    Delivered,
    /// Corral has given up.
    Failed,
}

/// The reason why an attempt to deliver a message failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryFailure {
    /// The error, without the URL.
    pub text: String,
    /// Whether the receiver is unreachable or overloaded, so that other messages would fail too.
    pub is_outage: bool,
}
