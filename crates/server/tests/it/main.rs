//! Integration tests of the server, run inside the test process.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod keys;
mod members;
mod operators;
mod serving;
mod tls;
mod xid64;
