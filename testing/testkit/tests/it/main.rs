//! Tests of the test harness against ZooKeeper.
//!
//! Test tags: serial

mod ensemble;
mod zookeeper;
