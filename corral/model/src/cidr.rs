//! IPv4 address ranges in CIDR notation.

use alloc::format;
use alloc::string::String;
use core::fmt;
use core::net::Ipv4Addr;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

/// An IPv4 range such as `10.1.0.0/16`. The host bits of its address are always zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Cidr {
    address: Ipv4Addr,
    prefix: u8,
}

impl Cidr {
    /// The range of all addresses, `0.0.0.0/0`.
    pub const ALL: Self = Self { address: Ipv4Addr::UNSPECIFIED, prefix: 0 };

    /// Returns the range of the given prefix length that contains `address`. Lengths above 32 count as 32.
    pub fn new(address: Ipv4Addr, prefix: u8) -> Self {
        let range = Self { address, prefix: prefix.min(32) };
        Self { address: address & range.netmask(), ..range }
    }

    /// Returns the first address of the range.
    pub const fn address(self) -> Ipv4Addr {
        self.address
    }

    /// Returns the prefix length.
    pub const fn prefix(self) -> u8 {
        self.prefix
    }

    /// Returns the subnet mask, such as `255.255.255.0` for a prefix length of 24.
    pub fn netmask(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(u32::MAX.checked_shl(32 - u32::from(self.prefix)).unwrap_or(0))
    }

    /// Returns whether `address` is in the range.
    pub fn contains(self, address: Ipv4Addr) -> bool {
        address & self.netmask() == self.address
    }

    /// Returns whether the two ranges have an address in common.
    pub fn overlaps(self, other: Self) -> bool {
        self.contains(other.address) || other.contains(self.address)
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix)
    }
}

impl FromStr for Cidr {
    type Err = String;

    /// Parses `ADDRESS/PREFIX`, or a single address, which means `ADDRESS/32`.
    fn from_str(text: &str) -> Result<Self, String> {
        let (address, prefix) = text.split_once('/').unwrap_or((text, "32"));
        match (address.trim().parse(), prefix.trim().parse()) {
            (Ok(address), Ok(prefix @ 0..=32)) => Ok(Self::new(address, prefix)),
            _ => Err(format!("{text:?} is not an IPv4 range; write it like 10.1.0.0/16")),
        }
    }
}

crate::record::stored_as_text!(Cidr);
