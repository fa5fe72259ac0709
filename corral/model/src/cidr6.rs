//! IPv6 address ranges in CIDR notation.

use alloc::format;
use alloc::string::String;
use core::fmt;
use core::net::Ipv6Addr;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

/// An IPv6 range such as `2001:db8::/48`. The host bits of its address are always zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Cidr6 {
    address: Ipv6Addr,
    prefix: u8,
}

impl Cidr6 {
    /// The range of all addresses, `::/0`.
    pub const ALL: Self = Self { address: Ipv6Addr::UNSPECIFIED, prefix: 0 };

    /// Returns the range of the given prefix length that contains `address`. Lengths above 128 count as 128.
    pub fn new(address: Ipv6Addr, prefix: u8) -> Self {
        let prefix = prefix.min(128);
        let mask = u128::MAX.checked_shl(128 - u32::from(prefix)).unwrap_or(0);
        Self { address: Ipv6Addr::from_bits(address.to_bits() & mask), prefix }
    }

    /// Returns the first address of the range.
    pub const fn address(self) -> Ipv6Addr {
        self.address
    }

    /// Returns the prefix length.
    pub const fn prefix(self) -> u8 {
        self.prefix
    }

    /// Returns whether `address` is in the range.
    pub fn contains(self, address: Ipv6Addr) -> bool {
        Self::new(address, self.prefix) == self
    }

    /// Returns whether the two ranges have an address in common.
    pub fn overlaps(self, other: Self) -> bool {
        self.contains(other.address) || other.contains(self.address)
    }
}

impl fmt::Display for Cidr6 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix)
    }
}

impl FromStr for Cidr6 {
    type Err = String;

    /// Parses `ADDRESS/PREFIX`, or a single address, which means `ADDRESS/128`.
    fn from_str(text: &str) -> Result<Self, String> {
        let (address, prefix) = text.split_once('/').unwrap_or((text, "128"));
        match (address.trim().parse(), prefix.trim().parse()) {
            (Ok(address), Ok(prefix @ 0..=128)) => Ok(Self::new(address, prefix)),
            _ => Err(format!("{text:?} is not an IPv6 range; write it like 2001:db8::/48")),
        }
    }
}

crate::record::stored_as_text!(Cidr6);

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;

    #[test]
    fn range_survives_formatting_and_contains_exactly_the_addresses_with_its_prefix() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2000 {
            let (bits, prefix, flipped) = (random.u128(..), random.u8(..=128), random.u8(..128));
            let range = Cidr6::new(bits.into(), prefix);
            assert_eq!(range.to_string().parse(), Ok(range));
            assert_eq!(range.contains((bits ^ 1 << (127 - flipped)).into()), flipped >= prefix, "{range}");
        }
        for wrong in ["", "::/129", "10.0.0.0/8", "fe80::1%eth0/64", "::/-1", "::/0/0"] {
            assert!(wrong.parse::<Cidr6>().is_err(), "{wrong}");
        }
    }
}
