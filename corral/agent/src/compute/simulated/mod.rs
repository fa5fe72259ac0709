//! The hypervisor drivers whose VMs run nothing.

mod disks;
mod hypervisor;
mod mirrors;
mod namespace_guests;
mod test_driver;

pub(crate) use hypervisor::SimulatedHypervisor;
pub use namespace_guests::has_namespace_guests;
pub(crate) use test_driver::TestDriver;
