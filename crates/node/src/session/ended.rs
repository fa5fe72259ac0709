//! Recently closed global sessions.

use alloc::collections::{BTreeSet, VecDeque};
use zabra_types::SessionId;

/// The number of recently closed sessions that the leader remembers in order to reject late requests from
/// them. The number is large enough that a request in flight reaches the leader long before its closed
/// session is forgotten.
const ENDED_MAX: usize = 100_000;

/// The set of recently closed global sessions. The leader keeps this set when local sessions are enabled.
///
/// A request from a learner's local session looks the same as a late request from a closed global session,
/// perhaps sent over a connection that the client has since left. A ZooKeeper leader executes both, so a
/// write can take effect after its session's close was acknowledged. Remembering closed sessions
/// distinguishes the two.
#[derive(Debug, Default)]
pub(super) struct EndedSessions {
    ids: BTreeSet<SessionId>,
    oldest_first: VecDeque<SessionId>,
}

impl EndedSessions {
    pub(super) fn insert(&mut self, id: SessionId) {
        if self.ids.insert(id) {
            self.oldest_first.push_back(id);
        }
        if self.oldest_first.len() > ENDED_MAX
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.ids.remove(&oldest);
        }
    }

    pub(super) fn contains(&self, id: SessionId) -> bool {
        self.ids.contains(&id)
    }

    pub(super) fn clear(&mut self) {
        self.ids.clear();
        self.oldest_first.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_closed_session_ids_are_forgotten_at_capacity() {
        let mut ended = EndedSessions::default();
        let id = |number: usize| SessionId::from_raw(number as i64);
        (0..ENDED_MAX + 2).for_each(|number| ended.insert(id(number)));
        assert_eq!((ended.ids.len(), ended.oldest_first.len()), (ENDED_MAX, ENDED_MAX));
        assert!(!ended.contains(id(1)) && ended.contains(id(2)) && ended.contains(id(ENDED_MAX + 1)));
    }
}
