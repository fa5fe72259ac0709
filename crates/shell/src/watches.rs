//! Tracks the shell's watches, and prints watch events and session state changes.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use futures_core::Stream as _;
use serde_json::json;
use tokio::sync::Notify;
use zabra_client::{EventType, OneShot, SessionState, WatchEvent, WatchStream};

use super::output::{EventOutput, Out};

/// The type of a watch. It determines the event name that the shell prints when the watch is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WatchKind {
    /// A data or existence watch.
    Data,
    /// A child watch.
    Child,
    /// A persistent watch.
    Persistent,
}

/// All watches of a shell. Clones share the same state.
#[derive(Clone, Debug)]
pub(crate) struct Watches {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    out: Out,
    on: AtomicBool,
    /// Whether to report session state changes to the user.
    sessions: bool,
    /// Whether the connection is currently lost.
    lost: AtomicBool,
    /// Wakes the polling task when a watch is added.
    added: Notify,
    /// Held while watch events are received and printed, so that [`Watches::flush_events`] waits until they
    /// have been printed.
    printing: Mutex<()>,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    pending: Vec<Pending>,
    /// Recently printed watch events, kept to suppress duplicates. One change can trigger several watches on
    /// a znode, but zkCli prints the event only once.
    printed: VecDeque<WatchEvent>,
}

#[derive(Debug)]
struct Pending {
    kind: WatchKind,
    watch: WatchHandle,
}

#[derive(Debug)]
enum WatchHandle {
    Once(OneShot),
    Persistent(WatchStream),
}

/// The number of recently printed watch events that are remembered in order to suppress duplicates.
const PRINTED_MAX: usize = 64;

impl Watches {
    /// Creates an empty set of watches that prints to `out`. If `sessions` is set, session state changes are
    /// reported too. Must be called inside a Tokio runtime.
    pub(crate) fn new(out: Out, sessions: bool) -> Self {
        let shared = Shared {
            out,
            sessions,
            on: AtomicBool::new(true),
            lost: AtomicBool::new(false),
            added: Notify::new(),
            printing: Mutex::default(),
            inner: Mutex::default(),
        };
        let watches = Self { shared: Arc::new(shared) };
        let shared = Arc::downgrade(&watches.shared);
        tokio::spawn(async move {
            while let Some(shared) = shared.upgrade() {
                let fired = std::future::poll_fn(|cx| shared.poll_events(cx));
                tokio::select! {
                    () = fired => {}
                    () = shared.added.notified() => {}
                }
            }
        });
        watches
    }

    /// Registers a one-shot watch.
    pub(crate) fn once(&self, path: &str, kind: WatchKind, watch: OneShot) {
        let mut inner = self.shared.lock();
        let there = inner.pending.iter().any(|pending| {
            matches!(&pending.watch, WatchHandle::Once(there) if pending.kind == kind && there.path() == path)
        });
        // A duplicate watch would report the same event twice.
        if !there {
            inner.pending.push(Pending { kind, watch: WatchHandle::Once(watch) });
        }
        drop(inner);
        self.shared.added.notify_one();
    }

    /// Registers a persistent watch.
    pub(crate) fn add_persistent(&self, watch: WatchStream) {
        self.shared
            .lock()
            .pending
            .push(Pending { kind: WatchKind::Persistent, watch: WatchHandle::Persistent(watch) });
        self.shared.added.notify_one();
    }

    /// Prints all events received so far.
    pub(crate) fn flush_events(&self) {
        let mut cx = Context::from_waker(std::task::Waker::noop());
        while self.shared.poll_events(&mut cx).is_ready() {}
        // Polling here replaced the background task's waker with a no-op one. Wake the task so that it
        // registers its waker again.
        self.shared.added.notify_one();
    }

    /// Drops all watches.
    pub(crate) fn clear(&self) {
        self.shared.lock().pending.clear();
    }

    /// Turns the printing of events on or off.
    pub(crate) fn set_printing(&self, on: bool) {
        self.shared.on.store(on, Ordering::Relaxed);
    }

    /// Returns whether events are printed.
    pub(crate) fn is_printing(&self) -> bool {
        self.shared.on.load(Ordering::Relaxed)
    }

    /// Prints a session state change. In JSON mode, only unexpected changes are printed, to standard error.
    pub(crate) fn report_session_state(&self, state: SessionState) {
        if self.shared.out.is_json() {
            if !state.is_connected() && state != SessionState::Closed {
                self.shared.out.note(json!({ "session": state.name() }));
            }
            return;
        }
        if self.shared.out.mode().prints_zkcli_framing() {
            self.shared.show(state, "None", None, -1);
            return;
        }
        let connected = state.is_connected();
        let was_lost = self.shared.lost.swap(!connected, Ordering::Relaxed);
        let told = match state {
            SessionState::Disconnected => "connection lost; reconnecting",
            SessionState::Expired => "the session has expired; use `connect` to open a new one",
            SessionState::AuthFailed => "authentication failed; use `connect` to open a new session",
            _ if connected && was_lost => "reconnected",
            _ => return,
        };
        if self.shared.sessions {
            self.shared.out.screen().print_event(told, EventOutput::Stderr);
        }
    }
}

impl Shared {
    /// Polls all watches and prints their events. Returns `Ready` if there were any.
    fn poll_events(&self, cx: &mut Context<'_>) -> Poll<()> {
        let _telling = self.printing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut told = Vec::new();
        {
            let mut inner = self.lock();
            inner.pending.retain_mut(|pending| {
                loop {
                    let (event, over) = match &mut pending.watch {
                        WatchHandle::Once(watch) => match Pin::new(watch).poll(cx) {
                            Poll::Ready(event) => (event, true),
                            Poll::Pending => return true,
                        },
                        WatchHandle::Persistent(watch) => match Pin::new(watch).poll_next(cx) {
                            Poll::Ready(Some(event)) => {
                                let over = event.kind.is_end();
                                (event, over)
                            }
                            Poll::Ready(None) => return false,
                            Poll::Pending => return true,
                        },
                    };
                    told.push((pending.kind, event));
                    if over {
                        return false;
                    }
                }
            });
        }
        if told.is_empty() {
            return Poll::Pending;
        }
        // Restore the server's order across watches: by zxid, with a node's event before its parent's.
        if told.iter().all(|(_, event)| event.zxid.is_some()) {
            told.sort_by_key(|(_, event)| (event.zxid, event.kind == EventType::NodeChildrenChanged));
        }
        for (kind, event) in told {
            self.report_event(kind, event);
        }
        Poll::Ready(())
    }

    fn report_event(&self, kind: WatchKind, event: WatchEvent) {
        let name = match event.kind {
            // Session state changes are reported separately.
            EventType::Session(_) => return,
            EventType::Removed => match kind {
                WatchKind::Data => "DataWatchRemoved",
                WatchKind::Child => "ChildWatchRemoved",
                WatchKind::Persistent => "PersistentWatchRemoved",
            },
            other => other.name(),
        };
        let zxid = event.zxid.map_or(-1, |zxid| i64::from_ne_bytes(zxid.raw().to_ne_bytes()));
        let (state, path) = (event.state, event.path.clone());
        if event.zxid.is_some() {
            let mut inner = self.lock();
            if inner.printed.contains(&event) {
                return;
            }
            inner.printed.push_back(event);
            if inner.printed.len() > PRINTED_MAX {
                inner.printed.pop_front();
            }
        }
        self.show(state, name, Some(&path), zxid);
    }

    fn show(&self, state: SessionState, kind: &str, path: Option<&str>, zxid: i64) {
        if !self.on.load(Ordering::Relaxed) {
            return;
        }
        let state = state.name();
        let (block, place) = if self.out.is_json() {
            let event = json!({ "event": { "state": state, "type": kind, "path": path, "zxid": zxid } });
            (event.to_string(), EventOutput::Stdout)
        } else if self.out.mode().prints_zkcli_framing() {
            let path = path.unwrap_or("null");
            let event = format!("WatchedEvent state:{state} type:{kind} path:{path} zxid: {zxid}");
            (format!("\nWATCHER::\n\n{event}"), EventOutput::Stdout)
        } else {
            (format!("event: {kind} {} (zxid {zxid:#x})", path.unwrap_or_default()), EventOutput::Stderr)
        };
        self.out.screen().print_event(&block, place);
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
