//! Tests of the driver against a real Ceph cluster, with `qemu-io` in the role of guests.

mod captures;
mod fencing;
mod ownership;
mod rig;
mod tasks;
