//! The interface through which confinement changes the host, and its implementation for QEMU.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::firewall::{self, Ports};
use super::relay::Relay;
use super::{access, ids, qcow2_header};
use crate::error::{Error, Operation};
use crate::shared::guest::loopback_address;

/// The host's users, permissions and firewall.
pub(super) trait Enforcer: Debug + Send + Sync {
    /// Fails if something else on the host has the user's id.
    fn check_user(&self, user: u32) -> Operation<'static, ()>;

    fn has_process(&self, user: u32) -> bool;

    fn load_firewall<'a>(&self, users: &'a [u32], ports: &'a Ports) -> Operation<'a, ()>;

    /// Lets a user reach the data directory and the hypervisor.
    fn allow_host(&self, directory: &Path, user: u32) -> Result<(), Error>;

    fn allow_reading(&self, file: &Path, user: u32) -> Result<(), Error>;

    fn revoke(&self, directory: &Path, user: u32) -> Result<(), Error>;

    fn is_open_to_others(&self, file: &Path) -> bool;

    /// Pins the backing file of a disk, and returns it.
    fn pin(&self, disk: &Path) -> Result<Option<PathBuf>, Error>;

    /// Starts the relay through which a user reaches an export, if it needs one.
    fn start_relay(&self, user: u32, server: SocketAddr, export: &str) -> Result<Option<Relay>, Error>;
}

#[derive(Debug)]
pub(super) struct Kernel {
    pub(super) uses_kvm: bool,
}

impl Enforcer for Kernel {
    fn check_user(&self, user: u32) -> Operation<'static, ()> {
        Box::pin(ids::check(user))
    }

    fn has_process(&self, user: u32) -> bool {
        ids::has_process(user)
    }

    fn load_firewall<'a>(&self, users: &'a [u32], ports: &'a Ports) -> Operation<'a, ()> {
        Box::pin(firewall::load(users, ports))
    }

    fn allow_host(&self, directory: &Path, user: u32) -> Result<(), Error> {
        access::allow_host(directory, user, self.uses_kvm)
    }

    fn allow_reading(&self, file: &Path, user: u32) -> Result<(), Error> {
        access::allow_reading(file, user)
    }

    fn revoke(&self, directory: &Path, user: u32) -> Result<(), Error> {
        access::revoke(directory, user)
    }

    fn is_open_to_others(&self, file: &Path) -> bool {
        access::is_open_to_others(file)
    }

    fn pin(&self, disk: &Path) -> Result<Option<PathBuf>, Error> {
        qcow2_header::pin(disk)
    }

    fn start_relay(&self, user: u32, server: SocketAddr, export: &str) -> Result<Option<Relay>, Error> {
        Relay::start(user, server, export, (loopback_address(Some(user)), 0).into()).map(Some)
    }
}
