//! Whether the server is serving clients, shutting down or has failed.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering::SeqCst};

use tokio::sync::{Notify, watch};
use zabra_config::Config;
use zabra_node::{Serving, ServingRole};

/// The server's availability to clients, readable without locking `serving_state`. It mirrors
/// [`Serving::role`](zabra_node::Serving::role) until shutdown begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Availability {
    /// The server is serving clients.
    Serving,
    /// The server rejects new clients, either because the ensemble has no leader or because this server is the
    /// leader and `leaderServes` is off.
    Closed,
    /// Only read-only clients are served, because there is no leader (`readonlymode.enabled`).
    ReadOnly,
    /// Shutdown has begun. New requests are refused, but those already waiting in the request throttler are
    /// still served.
    Draining,
    /// No clients are served, because the server is shutting down or has failed.
    ShuttingDown,
}

impl Availability {
    fn of<W>(role: &ServingRole<W>, config: &Config) -> Self {
        match role {
            ServingRole::Leading(_) if !config.quorum.leader_serves => Self::Closed,
            ServingRole::Standalone(_) | ServingRole::Leading(_) | ServingRole::Learning(_) => Self::Serving,
            ServingRole::Looking(_) => Self::Closed,
            ServingRole::ReadOnly => Self::ReadOnly,
        }
    }
}

/// Tracks whether the server is serving clients, shutting down or has failed. The state can be read without a
/// lock.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    availability: AtomicU8,
    /// Whether the server sends its clients to other members.
    sheds: AtomicBool,
    /// Signals a change of the role or of the reason for shedding.
    pub(crate) role_updated: Notify,
    failure: watch::Sender<Option<String>>,
}

impl Lifecycle {
    pub(super) fn new<W>(role: &ServingRole<W>, config: &Config) -> Self {
        Self {
            availability: AtomicU8::new(Availability::of(role, config) as u8),
            sheds: AtomicBool::new(false),
            role_updated: Notify::new(),
            failure: watch::Sender::new(None),
        }
    }

    /// Returns whether the server accepts clients, including in read-only mode.
    pub(crate) fn accepts_clients(&self) -> bool {
        self.is(Availability::ReadOnly) || self.is(Availability::Serving) && !self.is_shedding()
    }

    /// Returns whether the server sends its clients to other members.
    pub(crate) fn is_shedding(&self) -> bool {
        self.sheds.load(SeqCst)
    }

    pub(crate) fn set_shedding(&self, sheds: bool) {
        self.sheds.store(sheds, SeqCst);
    }

    /// Returns whether the server has a role in which it can serve clients, including read-only mode.
    pub(crate) fn is_running(&self) -> bool {
        self.is(Availability::Serving) || self.is(Availability::ReadOnly)
    }

    /// Returns whether the server is in read-only mode because there is no leader.
    pub(crate) fn is_read_only(&self) -> bool {
        self.is(Availability::ReadOnly)
    }

    /// Returns whether the server is shutting down or has failed.
    pub(crate) fn is_shutting_down(&self) -> bool {
        self.is(Availability::ShuttingDown)
    }

    /// Returns whether shutdown has begun, including while requests are still being completed.
    pub(crate) fn is_stopping(&self) -> bool {
        self.availability.load(SeqCst) >= Availability::Draining as u8
    }

    /// Whether the server is running but accepts no clients, as during an election.
    pub(crate) fn is_closed(&self) -> bool {
        self.is(Availability::Closed)
    }

    fn is(&self, availability: Availability) -> bool {
        self.availability.load(SeqCst) == availability as u8
    }

    /// Updates the server's availability to match its role, unless the server is shutting down.
    pub(crate) fn update_for_role<W>(&self, serving: &Serving<W>, config: &Config) {
        self.change_availability(match serving.is_read_only() {
            true => Availability::ReadOnly,
            false => Availability::of(serving.role(), config),
        });
        self.role_updated.notify_one();
    }

    fn change_availability(&self, to: Availability) {
        let unless_ending = |now| (now < Availability::Draining as u8).then_some(to as u8);
        // The update is refused once shutdown has begun.
        let _ = self.availability.try_update(SeqCst, SeqCst, unless_ending);
    }

    /// Stops accepting requests. Requests already waiting in the throttler still run.
    pub(crate) fn drain(&self) {
        self.change_availability(Availability::Draining);
    }

    /// Returns a receiver that yields the reason if the server fails.
    pub(crate) fn failure(&self) -> watch::Receiver<Option<String>> {
        self.failure.subscribe()
    }

    /// Returns whether the server has hit a fatal error.
    pub(crate) fn has_failed(&self) -> bool {
        self.is_shutting_down() && self.failure.borrow().is_some()
    }

    /// Marks the server as shutting down. No later call can undo this.
    pub(super) fn mark_shutting_down(&self) {
        self.availability.store(Availability::ShuttingDown as u8, SeqCst);
    }

    /// Records why the server failed. Only the first reason is kept.
    pub(super) fn record_failure(&self, why: String) {
        self.failure.send_if_modified(|failure| {
            let first = failure.is_none();
            failure.get_or_insert(why);
            first
        });
    }
}
