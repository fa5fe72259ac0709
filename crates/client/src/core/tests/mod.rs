//! Tests that run the client's state machine against simulated servers.

mod corrupt_input;
mod model;
mod random;
mod scenarios;
mod world;

pub(crate) use world::options;
