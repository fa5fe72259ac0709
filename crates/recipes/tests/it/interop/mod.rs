//! Interoperability tests with Curator and kazoo: each side reads what the other writes, and shared state
//! stays correct.
//!
//! Requires `testing/interop/install jars kazoo`. The tests are marked `#[ignore]` for that reason.
//! Contention under faults is tested in `testing/contention`.
//!
//! Test tags: serial

mod barriers;
mod caches;
mod numbers;
mod peer;
mod presence;
mod queues;
mod services;
