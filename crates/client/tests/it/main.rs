//! Integration tests of the client against real servers.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod examples;
mod operations;
mod session;
