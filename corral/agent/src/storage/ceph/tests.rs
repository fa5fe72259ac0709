//! Tests of the driver against a real Ceph cluster, with `qemu-io` in the role of guests.

mod fencing;
mod rig;
mod tasks;
