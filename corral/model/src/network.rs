//! The address ranges of guest networks, and the addresses in them.

use alloc::format;
use alloc::string::String;
use core::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::catalog::Zone;
use crate::cidr::Cidr;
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
    /// The prefix length of the network's address range. For the shared network, it is from 16 to 24.
    pub prefix: u8,
    /// The IP address of the default router for VMs in this network.
    pub router: Ipv4Addr,
}

impl Network {
    /// Returns the network that all VMs of a zone share.
    pub fn default_of(id: ZoneId, zone: &Zone) -> Self {
        let range = Cidr::new(zone.network, zone.prefix.clamp(16, 24));
        let (address, prefix) = (range.address(), range.prefix());
        let router = address | Ipv4Addr::from_bits(1);
        Self { id: NetworkId::default_of(id), zone: id, address, prefix, router }
    }

    /// Returns the IP address of the VMs' default router. In the shared network, each VM's own host acts as
    /// the router. In an isolated network, the network's gateway does.
    pub const fn gateway(&self) -> Ipv4Addr {
        self.router
    }

    /// Returns the network's address range.
    pub fn range(&self) -> Cidr {
        Cidr::new(self.address, self.prefix)
    }

    /// The addresses that NICs can have, in ascending order.
    pub fn addresses(&self) -> impl DoubleEndedIterator<Item = Ipv4Addr> + use<> {
        let (first, router) = (self.range().address(), self.router);
        let all = (1..!self.netmask().to_bits()).map(move |number| first | Ipv4Addr::from_bits(number));
        all.filter(move |address| *address != router)
    }

    /// Returns whether `address` is one of the [`addresses`](Self::addresses) that NICs can have.
    pub fn offers(&self, address: Ipv4Addr) -> bool {
        let first = self.range().address();
        self.range().contains(address) && ![first, first | !self.netmask(), self.router].contains(&address)
    }

    /// Returns the network's subnet mask, such as `255.255.255.0` for a prefix length of 24.
    pub fn netmask(&self) -> Ipv4Addr {
        self.range().netmask()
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
