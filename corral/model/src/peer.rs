//! The addresses and keys through which hosts exchange guest traffic.

use alloc::collections::BTreeMap;
use alloc::string::String;
use core::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};

use crate::id::{HostId, PeerPageId};
use crate::resource::{Directory, plain_resource};

plain_resource!(PeerPage, PeerPageId, Directory::Zone("peers"));

/// The networking abilities that an agent detected at startup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkFacts {
    /// The reason why the host cannot provide networks that span hosts, with the command that fixes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlay_problem: Option<String>,
    /// The reason why the host cannot run gateways, with the command that fixes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway_problem: Option<String>,
    /// Whether the host serves the API, and therefore needs its own address in the shared network.
    #[serde(default)]
    pub wants_address: bool,
}

/// Up to 64 hosts. Every agent watches all these pages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerPage {
    /// The hosts of this page.
    pub peers: BTreeMap<HostId, Peer>,
}

/// The addresses at which other hosts reach one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The host's address on the physical network.
    pub address: IpAddr,
    /// The host's WireGuard identity, if the host has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<Tunnel>,
}

/// A host's WireGuard identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tunnel {
    /// The host's address inside the tunnel.
    pub address: Ipv4Addr,
    /// The host's public key, in base64.
    pub public_key: String,
}

/// The networking settings of a zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneNetworking {
    /// Whether networks span all hosts. Otherwise each host has its own separate copy of the shared network.
    #[serde(default)]
    pub overlay: bool,
    /// Whether hosts exchange guest traffic, disks and VM memory only through WireGuard.
    #[serde(default)]
    pub encrypted: bool,
    /// The name of the hosts' network interface on which gateways hold public addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uplink: Option<String>,
}

impl ZoneNetworking {
    /// Returns whether all settings have their defaults.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Peer {
    /// Returns the address to which other hosts send VXLAN packets, or `None` if `encrypted` is set and the host has no
    /// tunnel.
    pub fn vxlan_address(&self, encrypted: bool) -> Option<IpAddr> {
        if encrypted { self.tunnel.as_ref().map(|tunnel| tunnel.address.into()) } else { Some(self.address) }
    }
}
