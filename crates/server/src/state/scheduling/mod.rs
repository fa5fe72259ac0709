//! The sharing of the CPUs: turns for greedy connections, yielding, and polling instead of sleeping.

mod busy_poll;
mod cpu_yield;
mod fairness;
mod storm;
mod write_window;

pub(crate) use self::busy_poll::BusyPoll;
pub(crate) use self::cpu_yield::yield_to_backlog;
pub(super) use self::fairness::Fairness;
pub(crate) use self::fairness::Ticket;
pub(crate) use self::write_window::{PacedTurn, Reservation};
