//! The names of the namespaces and devices that Corral creates, and the ports that it uses.

use corral_model::{HostId, Lease, NetworkId, hex};

use super::program;

/// The UDP port of VXLAN.
pub(crate) const VXLAN_PORT: u16 = 8096;

/// The UDP port of WireGuard.
pub(in crate::network) const TUNNEL_PORT: u16 = 8097;

/// The TCP port of a network's router on which guests expect the metadata service.
pub(in crate::network) const METADATA_PORT: u16 = 80;

/// The TCP port of a network's router on which guests expect CloudStack's password server.
pub(in crate::network) const PASSWORD_PORT: u16 = 8080;

/// The packet mark that exempts a request to the metadata service from the sender's security groups.
pub(in crate::network) const TO_METADATA: u8 = 4;

/// The packet mark that exempts the tunnel of `corral ssh` from the receiver's security groups.
pub(in crate::network) const TO_SSH: u8 = 8;

/// The port to which both are redirected. It is privileged, so that no other user can answer guests while the agent
/// is down.
pub(crate) const METADATA_LISTEN_PORT: u16 = 290;

/// The name of the bridge device in a network's namespace.
pub(in crate::network) const BRIDGE: &str = "br0";

/// The name of the VXLAN device that connects a network's bridge to other hosts.
pub(in crate::network) const VXLAN: &str = "vx";

/// The bridge port of the shared network that leads to libvirt's `corral0`.
pub(in crate::network) const NAT_PORT: &str = "nat";

/// The veth peer of [`NAT_PORT`]. It is attached to libvirt's bridge `corral0`.
pub(in crate::network) const NAT_INTERFACE: &str = "corral-nat";

/// The bridge port of the shared network that carries the host's own address.
pub(in crate::network) const HOST_PORT: &str = "host";

/// The veth peer of [`HOST_PORT`]. It is in the host's network namespace.
pub(in crate::network) const HOST_INTERFACE: &str = "corral1";

/// The device in a LAN network's namespace that leads to the host's bridge.
pub(in crate::network) const LAN_PORT: &str = "lan";

/// The start of the names that [`lan_interface`] returns. When Proxmox reloads its network configuration, it removes
/// unknown ports from bridges, but spares those that begin with `veth`.
pub(in crate::network) const LAN_PREFIX: &str = "vethlan";

/// Returns the name of the veth peer of [`LAN_PORT`]. It is attached to the host's bridge.
pub(in crate::network) fn lan_interface(network: NetworkId) -> String {
    format!("{LAN_PREFIX}{:08x}", u128::from_be_bytes(*network.as_bytes()) & 0xffff_ffff)
}

/// Returns the name of the bridge port through which a gateway uses the address `lease`.
pub(in crate::network) fn gateway_port(lease: Lease) -> String {
    format!("gw{:08x}", lease.0.to_bits())
}

/// The names of one host's namespaces. They include the host's id, because several agents may share `/run/netns`.
#[derive(Clone, Debug)]
pub(in crate::network) struct Names {
    prefix: String,
}

impl Names {
    pub(in crate::network) fn new(host: HostId) -> Self {
        Self { prefix: format!("corral-{}", hex(&host.as_bytes()[..6])) }
    }

    /// Returns the name of the namespace that holds a network's bridge.
    pub(in crate::network) fn network(&self, id: NetworkId) -> String {
        format!("{}-net-{id}", self.prefix)
    }

    /// Returns the name of the namespace of a network's gateway.
    pub(in crate::network) fn gateway(&self, id: NetworkId) -> String {
        format!("{}-gw-{id}", self.prefix)
    }

    /// Lists the networks that have a namespace on this host.
    pub(in crate::network) fn networks(&self) -> Vec<NetworkId> {
        self.existing("net")
    }

    /// Lists the networks whose gateway has a namespace on this host.
    pub(in crate::network) fn gateways(&self) -> Vec<NetworkId> {
        self.existing("gw")
    }

    fn existing(&self, kind: &str) -> Vec<NetworkId> {
        let prefix = format!("{}-{kind}-", self.prefix);
        program::namespaces().iter().filter_map(|name| name.strip_prefix(&prefix)?.parse().ok()).collect()
    }
}
