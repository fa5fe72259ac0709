//! Integration tests of `zabra-auth`.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod java;
