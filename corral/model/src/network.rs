//! Guest networks. Each zone has one, which is derived from the zone's record.

use alloc::format;
use alloc::string::String;
use core::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::catalog::Zone;
use crate::id::{NetworkId, ZoneId, derive};

impl NetworkId {
    /// Returns the id of the network that all VMs of a zone share.
    pub const fn default_of(zone: ZoneId) -> Self {
        Self::from_bytes(derive(zone.as_bytes(), 1).into_bytes())
    }
}

/// An IPv4 network that NICs are attached to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    /// The network's id in the API.
    pub id: NetworkId,
    /// The zone that the network belongs to.
    pub zone: ZoneId,
    /// The network address.
    pub address: Ipv4Addr,
    /// The prefix length, from 16 to 24.
    pub prefix: u8,
}

impl Network {
    /// Returns the network that all VMs of a zone share.
    pub const fn default_of(id: ZoneId, zone: &Zone) -> Self {
        Self { id: NetworkId::default_of(id), zone: id, address: zone.network, prefix: zone.prefix }
    }

    /// The address of the host on this network, which is the guests' default route.
    pub fn gateway(&self) -> Ipv4Addr {
        self.nth(1)
    }

    /// The addresses that NICs can have, in ascending order.
    pub fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> + use<> {
        let network = *self;
        (2..!self.netmask().to_bits()).map(move |number| network.nth(number))
    }

    /// Returns the network's subnet mask, such as `255.255.255.0` for a prefix length of 24.
    pub fn netmask(&self) -> Ipv4Addr {
        Ipv4Addr::from_bits(u32::MAX << (32 - self.prefix.clamp(16, 24)))
    }

    fn nth(&self, number: u32) -> Ipv4Addr {
        self.address & self.netmask() | Ipv4Addr::from_bits(number)
    }
}

/// An IP address that is reserved for one NIC. The guest receives it by DHCP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Lease(pub Ipv4Addr);

impl Lease {
    /// The MAC address. It is derived from the IP address, so ARP caches stay valid when another VM reuses the address.
    pub fn mac(self) -> String {
        let [_, b, c, d] = self.0.octets();
        format!("52:54:00:{b:02x}:{c:02x}:{d:02x}")
    }
}
