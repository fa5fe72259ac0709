//! One-shot watches and persistent watch streams.

use crate::core::{WatchNotification, WatcherId};
use crate::handle::{Session, WeakSession};
use crate::view::View;
use crate::{EventType, SessionState, WatchEvent};
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::sync::mpsc;

/// The channel on which the client's I/O task sends a watch's events.
pub(crate) type EventSender = mpsc::UnboundedSender<WatchNotification>;

/// The receiving end of a watch, shared by [`OneShot`] and [`WatchStream`]. Dropping it cancels the watch.
pub(crate) struct Watcher {
    id: WatcherId,
    /// The watched path, relative to the client's chroot.
    path: String,
    view: View,
    session: WeakSession,
    events: mpsc::UnboundedReceiver<WatchNotification>,
    ended: bool,
}

impl Watcher {
    /// Creates a watcher and the sender for its events.
    pub(crate) fn new(session: &Session, view: &View, path: &str) -> (Self, EventSender) {
        let (sender, events) = mpsc::unbounded_channel();
        let watcher = Self {
            id: session.next_watcher(),
            path: path.to_owned(),
            view: view.clone(),
            session: session.downgrade(),
            events,
            ended: false,
        };
        (watcher, sender)
    }

    pub(crate) const fn id(&self) -> WatcherId {
        self.id
    }

    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Option<WatchEvent>> {
        if self.ended {
            return Poll::Ready(None);
        }
        let notification = ready!(self.events.poll_recv(cx));
        Poll::Ready(Some(self.event(notification)))
    }

    /// Converts a notification from the client's I/O task to a [`WatchEvent`]. `None` means that the task has
    /// closed the channel, and is converted to an event that ends the watch.
    fn event(&mut self, notification: Option<WatchNotification>) -> WatchEvent {
        let event = match notification {
            Some(WatchNotification::Node { event, path, zxid, state }) => {
                WatchEvent { kind: event.into(), path: self.view.strip(&path).to_owned(), zxid, state }
            }
            Some(WatchNotification::Removed) => {
                WatchEvent::end(&self.path, EventType::Removed, SessionState::Connected)
            }
            Some(WatchNotification::Session(state)) => {
                WatchEvent::end(&self.path, EventType::Session(state), state)
            }
            None => {
                let state = SessionState::Closed;
                WatchEvent::end(&self.path, EventType::Session(state), state)
            }
        };
        self.ended = event.kind.is_end();
        event
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        if !self.ended {
            self.session.forget_watcher(self.id);
        }
    }
}

/// A one-shot watch: a future that resolves to the watch's event.
///
/// The future always resolves. If the session ends before the watch fires, the event is of kind
/// [`EventType::Session`], and if the watch is removed, of kind [`EventType::Removed`]. The watch survives
/// reconnects, and a change made while the client was disconnected is reported after it reconnects. Dropping
/// the future cancels the watch.
#[must_use = "dropping a watch cancels it"]
pub struct OneShot {
    watcher: Watcher,
}

impl OneShot {
    pub(crate) const fn new(watcher: Watcher) -> Self {
        Self { watcher }
    }

    /// Returns the watched path, relative to the chroot of the client that set the watch.
    pub fn path(&self) -> &str {
        &self.watcher.path
    }

    /// Returns the event if the watch has already fired, without waiting.
    pub fn try_now(&mut self) -> Option<WatchEvent> {
        if self.watcher.ended {
            return None;
        }
        let notification = match self.watcher.events.try_recv() {
            Ok(told) => Some(told),
            Err(mpsc::error::TryRecvError::Empty) => return None,
            Err(mpsc::error::TryRecvError::Disconnected) => None,
        };
        let event = self.watcher.event(notification);
        self.watcher.ended = true;
        Some(event)
    }

    /// Blocks the current thread until the watch fires.
    ///
    /// # Panics
    /// Panics if called from asynchronous code. Use `.await` there instead.
    pub fn wait(mut self) -> WatchEvent {
        let notification = self.watcher.events.blocking_recv();
        let event = self.watcher.event(notification);
        self.watcher.ended = true;
        event
    }
}

impl Future for OneShot {
    type Output = WatchEvent;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<WatchEvent> {
        let notification = ready!(self.watcher.events.poll_recv(cx));
        let event = self.watcher.event(notification);
        self.watcher.ended = true;
        Poll::Ready(event)
    }
}

impl fmt::Debug for OneShot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OneShot").field("path", &self.watcher.path).finish_non_exhaustive()
    }
}

/// A persistent watch: a stream of the watch's events.
///
/// The stream ends after an event of kind [`EventType::Session`] or [`EventType::Removed`]. Changes made
/// while the client was disconnected are *not* reported, because servers do not keep events for persistent
/// watches. After [`SessionState::Disconnected`] (see `Client::states`), read the data you depend on again.
///
/// Events are buffered in memory until they are consumed. Dropping the stream removes the watch from the
/// server, unless another stream of this client uses the same watch.
#[must_use = "dropping a watch cancels it"]
pub struct WatchStream {
    watcher: Watcher,
}

impl WatchStream {
    pub(crate) const fn new(watcher: Watcher) -> Self {
        Self { watcher }
    }

    /// Returns the watched path, relative to the chroot of the client that set the watch.
    pub fn path(&self) -> &str {
        &self.watcher.path
    }

    /// Returns the next event, or `None` after the last one. This method is cancel-safe: dropping the future
    /// loses no event.
    pub async fn next(&mut self) -> Option<WatchEvent> {
        std::future::poll_fn(|cx| self.watcher.poll_event(cx)).await
    }

    /// Returns the next event if one is available, without waiting.
    pub fn try_next(&mut self) -> Option<WatchEvent> {
        if self.watcher.ended {
            return None;
        }
        match self.watcher.events.try_recv() {
            Ok(told) => Some(self.watcher.event(Some(told))),
            Err(mpsc::error::TryRecvError::Empty) => None,
            Err(mpsc::error::TryRecvError::Disconnected) => Some(self.watcher.event(None)),
        }
    }

    /// Blocks the current thread until the next event. Returns `None` after the last one.
    ///
    /// # Panics
    /// Panics if called from asynchronous code. Use [`Self::next`] there instead.
    pub fn wait_next(&mut self) -> Option<WatchEvent> {
        if self.watcher.ended {
            return None;
        }
        let notification = self.watcher.events.blocking_recv();
        Some(self.watcher.event(notification))
    }
}

impl futures_core::Stream for WatchStream {
    type Item = WatchEvent;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<WatchEvent>> {
        self.watcher.poll_event(cx)
    }
}

impl fmt::Debug for WatchStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchStream").field("path", &self.watcher.path).finish_non_exhaustive()
    }
}

impl fmt::Debug for Watcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watcher").field("id", &self.id).field("path", &self.path).finish_non_exhaustive()
    }
}
