//! Delivery of cache events to listeners.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};

use super::CacheEvent;

/// A stream of cache events for one listener. It starts with a [`CacheEvent::Created`] for each node already
/// cached, followed by all later events.
///
/// The stream ends when the cache is closed. It buffers up to
/// [`EVENTS_MAX_DEFAULT`](super::EVENTS_MAX_DEFAULT) events, or the limit set on the builder. Further events
/// are dropped: the listener receives the buffered ones, then [`CacheEvent::Missed`], and then new events.
#[derive(Debug)]
pub struct CacheEvents {
    queue: Arc<Mutex<Queue>>,
}

/// The sending side of all of a cache's listener queues.
#[derive(Debug)]
pub(super) struct ListenerQueues {
    queues: Vec<Weak<Mutex<Queue>>>,
    events_max: usize,
    closed: bool,
}

#[derive(Debug, Default)]
struct Queue {
    events: VecDeque<CacheEvent>,
    /// The number of events dropped because this listener's queue was full. While the count is non-zero, new
    /// events are dropped too, so that the listener sees one gap instead of several.
    missed: u64,
    closed: bool,
    waker: Option<Waker>,
}

impl ListenerQueues {
    pub(super) const fn new(events_max: usize) -> Self {
        Self { queues: Vec::new(), events_max, closed: false }
    }

    /// Adds a listener whose queue starts with the events in `first`.
    pub(super) fn open(&mut self, first: impl IntoIterator<Item = CacheEvent>) -> CacheEvents {
        let queue = Queue { events: first.into_iter().collect(), closed: self.closed, ..Queue::default() };
        let queue = Arc::new(Mutex::new(queue));
        // Remove the queues of dropped listeners before the list has to grow. Otherwise they would accumulate
        // until the next event.
        if self.queues.len() == self.queues.capacity() {
            self.queues.retain(|queue| queue.strong_count() > 0);
        }
        self.queues.push(Arc::downgrade(&queue));
        CacheEvents { queue }
    }

    /// Sends an event to all listeners.
    pub(super) fn publish(&mut self, event: &CacheEvent) {
        let events_max = self.events_max;
        self.queues.retain(|queue| {
            let Some(queue) = queue.upgrade() else { return false };
            let mut queue = lock(&queue);
            if queue.missed > 0 || queue.events.len() >= events_max {
                queue.missed += 1;
            } else {
                queue.events.push_back(event.clone());
            }
            queue.wake();
            true
        });
    }

    /// Ends all event streams.
    pub(super) fn close(&mut self) {
        self.closed = true;
        for queue in self.queues.drain(..).filter_map(|queue| queue.upgrade()) {
            let mut queue = lock(&queue);
            queue.closed = true;
            queue.wake();
        }
    }
}

impl Queue {
    fn take(&mut self) -> Option<CacheEvent> {
        let missed = std::mem::take(&mut self.missed);
        match self.events.pop_front() {
            Some(event) => {
                self.missed = missed;
                Some(event)
            }
            None => (missed > 0).then_some(CacheEvent::Missed(missed)),
        }
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

fn lock(queue: &Mutex<Queue>) -> MutexGuard<'_, Queue> {
    queue.lock().unwrap_or_else(PoisonError::into_inner)
}

impl CacheEvents {
    /// Returns the next event, or `None` once the cache is closed and all events have been received. This
    /// method is cancel-safe.
    pub async fn next(&mut self) -> Option<CacheEvent> {
        std::future::poll_fn(|context| self.poll_event(context)).await
    }

    /// Returns the next event if one is available, without waiting.
    pub fn try_next(&mut self) -> Option<CacheEvent> {
        lock(&self.queue).take()
    }

    fn poll_event(&self, context: &Context<'_>) -> Poll<Option<CacheEvent>> {
        let mut queue = lock(&self.queue);
        match queue.take() {
            Some(event) => Poll::Ready(Some(event)),
            None if queue.closed => Poll::Ready(None),
            None => {
                queue.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl futures_core::Stream for CacheEvents {
    type Item = CacheEvent;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<CacheEvent>> {
        self.poll_event(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kinds(events: &mut CacheEvents) -> Vec<String> {
        std::iter::from_fn(|| events.try_next()).map(|event| format!("{event:?}")).collect()
    }

    #[test]
    fn listener_with_full_queue_is_told_how_many_events_were_dropped() {
        let mut outlets = ListenerQueues::new(2);
        let mut events = outlets.open([CacheEvent::Initialized, CacheEvent::Suspended]);
        for _ in 0..3 {
            outlets.publish(&CacheEvent::Resumed);
        }
        assert_eq!(kinds(&mut events), ["Initialized", "Suspended", "Missed(3)"]);
        outlets.publish(&CacheEvent::Suspended);
        assert_eq!(kinds(&mut events), ["Suspended"]);
    }

    #[tokio::test]
    async fn events_published_before_close_are_delivered() {
        let mut outlets = ListenerQueues::new(10);
        let mut events = outlets.open([]);
        let receiver = tokio::spawn(async move {
            let mut count = 0;
            while events.next().await.is_some() {
                count += 1;
            }
            count
        });
        tokio::task::yield_now().await;
        outlets.publish(&CacheEvent::Resumed);
        outlets.close();
        assert_eq!(receiver.await.unwrap(), 1);
        assert!(outlets.open([]).next().await.is_none());
    }

    #[test]
    fn cache_removes_the_event_queue_of_a_listener_that_was_dropped() {
        let mut outlets = ListenerQueues::new(10);
        drop(outlets.open([]));
        outlets.publish(&CacheEvent::Resumed);
        assert!(outlets.queues.is_empty());
        for _ in 0..1000 {
            drop(outlets.open([]));
        }
        assert!(outlets.queues.len() < 100);
    }
}
