//! Recipes with kazoo's znode layout, for the cases in which that layout differs from Curator's.
//!
//! kazoo's `Barrier` and `DoubleBarrier` are [the same](crate::barrier) as Curator's, and its `Counter` with
//! `support_curator=True` is an [`AtomicInteger`](crate::atomic::AtomicInteger).

mod locking;
mod queue;

pub use locking::LockingQueue;
pub use queue::Queue;

use crate::atomic::{AtomicNumber, DecimalFloat, DecimalInt};

/// kazoo's `Counter`: an integer stored as decimal text. A missing node counts as zero.
pub type Counter = AtomicNumber<DecimalInt>;

/// kazoo's `Counter` with a float default: a floating-point number stored as decimal text.
pub type FloatCounter = AtomicNumber<DecimalFloat>;

/// kazoo's default priority.
pub const PRIORITY_DEFAULT: u16 = 100;

/// The largest allowed priority number. Items with larger numbers are dequeued later.
pub const PRIORITY_MAX: u16 = 999;
