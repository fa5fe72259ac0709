//! Serves client connections: accepts them, reads their requests and sends their replies.
//!
//! Start with [`task`], which owns the socket, and then read [`admit`]. The connection table and the
//! per-connection output buffers are in [`crate::state`].

mod admit;
mod buffers;
mod closed;
mod dialect;
mod handshake;
mod lifecycle;
mod limited;
pub(crate) mod listener;
mod locks;
mod login;
mod memory;
mod pace;
mod send_buffer;
mod task;
#[cfg(test)]
pub(crate) mod testing;
mod turns;
mod write_outcome;
mod xid64;

pub(crate) use lifecycle::serve;
