//! Tests of the driver against a real Ceph cluster, with `qemu-io` in the role of guests.
//!
//! Each test starts a Ceph cluster, and may first have to install Ceph.
//! Test tags: serial, timeout=10m, suite=ceph

mod captures;
mod fencing;
mod ownership;
mod rig;
mod tasks;
