//! The history of VM events that are not recorded as jobs, such as automatic restarts.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

/// How long an event is kept, in milliseconds: 30 days.
const KEPT_MS: i64 = 30 * 24 * 60 * 60 * 1000;
/// The maximum number of events kept per VM. The history is stored in the VM's record, so every host that
/// watches the VM has to read it.
const EVENTS_MAX: usize = 10;
/// The maximum number of characters in the text of an event.
const TEXT_MAX: usize = 300;

/// The latest events of a VM, oldest first. The history is stored inside the VM's records, so an event is
/// written atomically with the change that it describes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct VmEvents(Vec<Event>);

/// Something that happened to a VM.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The time of the event, in milliseconds since 1970. It is unique within a history.
    pub at_ms: i64,
    /// The type of the event.
    pub kind: EventKind,
    /// The name of the user who requested the change, or `None` if the controller initiated it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// A description of why the event happened, or of what was changed.
    pub text: String,
}

/// The type of an [`Event`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// The VM was started again after a crash, a failed start or the loss of its host.
    Restarted,
    /// The VM stopped and stays off.
    Stopped,
    /// The VM migrated to another host.
    Migrated,
    /// A migration was cancelled.
    MigrationFailed,
    /// The VM was resized to another service offering.
    Scaled,
    /// The VM's settings changed. Unknown event types written by later versions also decode to this variant.
    #[serde(other)]
    Updated,
}

impl VmEvents {
    /// Whether there are no events.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over all events, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Event> {
        self.0.iter()
    }

    /// The events that have not expired, oldest first.
    pub fn recent(&self, now_ms: i64) -> impl Iterator<Item = &Event> {
        self.0.iter().filter(move |event| now_ms.saturating_sub(event.at_ms) <= KEPT_MS)
    }

    /// Returns a copy of the history with a new event appended. Drops the oldest events beyond `EVENTS_MAX`, but none for
    /// its age, because `now_ms` may be wrong.
    #[must_use]
    pub fn with(&self, now_ms: i64, kind: EventKind, user: Option<String>, text: &str) -> Self {
        let mut events = self.0.clone();
        let at_ms = events.last().map_or(now_ms, |last| now_ms.max(last.at_ms.saturating_add(1)));
        events.push(Event { at_ms, kind, user, text: text.chars().take(TEXT_MAX).collect() });
        events.drain(..events.len().saturating_sub(EVENTS_MAX));
        Self(events)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_history_is_limited_by_count_and_age() {
        let add = |history: VmEvents, now_ms| history.with(now_ms, EventKind::Restarted, None, "it crashed");
        let history = [0; 25].into_iter().fold(VmEvents::default(), add);
        assert!(history.recent(0).map(|event| event.at_ms).eq(15..25));
        assert_eq!(history.recent(KEPT_MS + 24).count(), 1);
        assert_eq!(add(history, 2 * KEPT_MS).recent(0).count(), EVENTS_MAX);
    }
}
