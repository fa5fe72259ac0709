//! Locks, leader elections, barriers, counters, queues, caches, group membership and service discovery, built
//! on zabra-client.
//!
//! Recipes that also exist in Apache Curator use exactly its znode layout, so programs in different languages
//! can share the same locks, elections and queues.
//!
//! # Common behaviour
//!
//! - **Locks, leases and leadership are held through a guard.** Release it with `release().await`, or drop it
//!   to release it in the background. Dropping an acquiring future withdraws from the queue and leaves no
//!   node behind.
//! - **Connection loss** puts a hold in doubt ([`HoldState::InDoubt`]): the ephemeral node may still exist,
//!   but this process cannot know. If the session resumes, the hold continues as before.
//! - **Session expiry** ends the hold ([`HoldState::Lost`]): the server has deleted the node, and another
//!   process may have taken over.
//! - **A fencing token** ([`Fence`]) comes with every exclusive hold. Pass it to the resource that you
//!   protect.

/// Compiles the code examples in the user documentation as doctests.
#[cfg(doctest)]
mod pages {
    #[doc = include_str!("../../../docs/develop/client.md")]
    mod client {}
    #[doc = include_str!("../../../docs/develop/embedded.md")]
    mod embedded {}
    #[doc = include_str!("../../../docs/develop/recipes.md")]
    mod recipes {}
    #[doc = include_str!("../../client/README.md")]
    mod client_readme {}
    #[doc = include_str!("../../embedded/README.md")]
    mod embedded_readme {}
    #[doc = include_str!("../README.md")]
    mod readme {}
}

pub mod atomic;
pub mod barrier;
pub mod blocking;
pub mod cache;
pub mod common;
pub mod configuration;
pub mod discovery;
pub mod kazoo;
pub mod leader;
pub mod lock;
pub mod membership;
pub mod persistent;
pub mod queue;
mod receipt;
pub mod shared;

pub use common::{
    Acquiring, Error, Fence, Guard, HoldState, HoldStates, Loss, NameStyle, Participant, Patience, Result,
};
pub use receipt::Receipt;
