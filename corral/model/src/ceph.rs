//! The details with which hosts reach a Ceph pool.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

/// The monitors, pool and identity of a Ceph pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CephAccess {
    /// The Ceph monitors.
    pub monitors: Vec<Monitor>,
    /// The pool's name in Ceph.
    pub pool: String,
    /// The cephx user, without the prefix `client.`.
    pub user: String,
    /// The user's key.
    pub key: CephKey,
}

/// A Ceph monitor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Monitor {
    /// A host name or IP address.
    pub host: String,
    /// The port, or `None` for Ceph's default ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

/// A cephx key, which is sealed in a pool's record. It does not implement `Display`, and its `Debug` output hides the key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CephKey(String);

impl CephKey {
    /// Wraps a key in standard base64.
    pub const fn new(base64: String) -> Self {
        Self(base64)
    }

    /// Returns the key in standard base64, once the record has been opened. Pass it only to libvirt, or write it to a private file.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for CephKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CephKey(..)")
    }
}
