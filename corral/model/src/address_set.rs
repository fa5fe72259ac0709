//! Ranges and sets of IPv4 and IPv6 addresses.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use core::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::cidr::Cidr;

/// An inclusive range of addresses of one family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct IpRange {
    is_ipv6: bool,
    first: u128,
    last: u128,
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

const fn width(is_ipv6: bool) -> u32 {
    if is_ipv6 { 128 } else { 32 }
}

impl IpRange {
    /// Returns the range from `first` to `last`, or `None` if their families differ or `last` is lower.
    pub fn new(first: IpAddr, last: IpAddr) -> Option<Self> {
        let range = Self { is_ipv6: first.is_ipv6(), first: bits(first), last: bits(last) };
        (last.is_ipv6() == range.is_ipv6 && first <= last).then_some(range)
    }

    /// Returns the subnet that contains `address`, or `None` if `prefix` is too long for its family.
    pub fn subnet(address: IpAddr, prefix: u8) -> Option<Self> {
        let host_bits = width(address.is_ipv6()).checked_sub(prefix.into())?;
        let hosts = u128::MAX.checked_shr(128 - host_bits).unwrap_or(0);
        Some(Self { is_ipv6: address.is_ipv6(), first: bits(address) & !hosts, last: bits(address) | hosts })
    }

    /// Returns whether the addresses are IPv6 addresses.
    pub const fn is_ipv6(self) -> bool {
        self.is_ipv6
    }

    /// Returns the lowest address.
    pub fn first(self) -> IpAddr {
        self.address(self.first)
    }

    /// Returns the highest address.
    pub fn last(self) -> IpAddr {
        self.address(self.last)
    }

    /// Returns whether every address of `other` is in this range.
    pub const fn covers(self, other: Self) -> bool {
        self.is_ipv6 == other.is_ipv6 && self.first <= other.first && other.last <= self.last
    }

    /// Converts a range that has only IPv4-mapped addresses to IPv4, and leaves any other range unchanged.
    pub(crate) fn to_canonical(self) -> Self {
        Self::new(self.first().to_canonical(), self.last().to_canonical()).unwrap_or(self)
    }

    fn address(self, bits: u128) -> IpAddr {
        if self.is_ipv6 { Ipv6Addr::from_bits(bits).into() } else { Ipv4Addr::from_bits(bits as u32).into() }
    }
}

impl From<IpAddr> for IpRange {
    fn from(address: IpAddr) -> Self {
        Self { is_ipv6: address.is_ipv6(), first: bits(address), last: bits(address) }
    }
}

impl From<Cidr> for IpRange {
    fn from(range: Cidr) -> Self {
        let (first, last) = (range.address(), range.address() | !range.netmask());
        Self { is_ipv6: false, first: first.to_bits().into(), last: last.to_bits().into() }
    }
}

impl fmt::Display for IpRange {
    /// Writes an address, a subnet or `FIRST-LAST`. nftables accepts all three.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = width(self.is_ipv6) - (self.first ^ self.last).count_ones();
        if self.first == self.last {
            write!(f, "{}", self.first())
        } else if Self::subnet(self.first(), prefix as u8) == Some(*self) {
            write!(f, "{}/{prefix}", self.first())
        } else {
            write!(f, "{}-{}", self.first(), self.last())
        }
    }
}

impl FromStr for IpRange {
    type Err = String;

    /// Parses `ADDRESS`, `ADDRESS/PREFIX` or `FIRST-LAST`.
    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || match (text.split_once('/'), text.split_once('-')) {
            (Some((address, prefix)), _) => Self::subnet(address.parse().ok()?, prefix.parse().ok()?),
            (_, Some((first, last))) => Self::new(first.parse().ok()?, last.parse().ok()?),
            _ => text.parse::<IpAddr>().ok().map(Self::from),
        };
        parse().ok_or_else(|| format!("{text:?} is not a range of addresses; write it like 10.1.0.0/16"))
    }
}

crate::record::stored_as_text!(IpRange);

/// A set of addresses, stored as sorted ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<IpRange>")]
pub struct AddressSet(Vec<IpRange>);

impl AddressSet {
    /// Returns whether the set has no address.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the ranges in ascending order, those of IPv4 first.
    pub fn ranges(&self) -> impl Iterator<Item = IpRange> {
        self.0.iter().copied()
    }

    /// Returns whether the set has an address. An IPv4-mapped IPv6 address counts as its IPv4 address.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.ranges().any(|range| range.covers(address.to_canonical().into()))
    }

    /// Returns the addresses that are not in `holes`.
    #[must_use]
    pub fn without(&self, holes: &Self) -> Self {
        let mut kept = Vec::new();
        for range in self.ranges() {
            let overlaps = |hole: &IpRange| {
                hole.is_ipv6 == range.is_ipv6 && hole.first <= range.last && range.first <= hole.last
            };
            let mut rest = Some(range);
            for hole in holes.ranges().filter(overlaps) {
                let Some(part) = rest else { break };
                if part.first < hole.first {
                    kept.push(IpRange { last: hole.first - 1, ..part });
                }
                rest = (hole.last < part.last).then(|| IpRange { first: hole.last + 1, ..part });
            }
            kept.extend(rest);
        }
        Self(kept)
    }
}

impl From<Vec<IpRange>> for AddressSet {
    fn from(mut ranges: Vec<IpRange>) -> Self {
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let joins = next.is_ipv6 == kept.is_ipv6 && next.first <= kept.last.saturating_add(1);
            if joins {
                kept.last = kept.last.max(next.last);
            }
            joins
        });
        Self(ranges)
    }
}

impl FromIterator<IpRange> for AddressSet {
    fn from_iter<I: IntoIterator<Item = IpRange>>(ranges: I) -> Self {
        Vec::from_iter(ranges).into()
    }
}

impl FromStr for AddressSet {
    type Err = String;

    /// Parses ranges that are separated by commas or spaces.
    ///
    /// A range of IPv4-mapped addresses means its IPv4 addresses. As an IPv6 range, it would match no packet.
    fn from_str(text: &str) -> Result<Self, String> {
        let items = text.split([',', ' ']).filter(|item| !item.is_empty());
        items.map(|item| item.parse().map(IpRange::to_canonical)).collect()
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;

    #[test]
    fn ranges_are_merged_and_written_in_their_shortest_form() {
        let set: AddressSet =
            "fd00::1/64, 10.0.1.0/24,10.0.0.7/24 10.0.3.1-10.0.3.2,10.0.3.9".parse().unwrap();
        let json = r#"["10.0.0.0/23","10.0.3.1-10.0.3.2","10.0.3.9","fd00::/64"]"#;
        assert_eq!(serde_json::to_string(&set).unwrap(), json);
        assert_eq!(serde_json::from_str::<AddressSet>(json).unwrap(), set);
        assert!(
            set.contains("::ffff:10.0.3.9".parse().unwrap()) && !set.contains("::a00:309".parse().unwrap())
        );
        for text in ["::/0", "0.0.0.0/0"] {
            assert_eq!(text.parse::<IpRange>().unwrap().to_string(), text);
        }
        for wrong in ["10.0.0.0/33", "10.0.0.2-10.0.0.1", "10.0.0.1-fd00::", "host", "10.0.0.0/", "-"] {
            wrong.parse::<AddressSet>().unwrap_err();
        }
    }

    #[test]
    fn only_a_range_of_mapped_addresses_means_ipv4() {
        let set: AddressSet = "::ffff:10.0.0.0/104,::ffff:192.168.1.7".parse().unwrap();
        assert_eq!(Ok(set), "10.0.0.0/8,192.168.1.7".parse());
        for wider in ["::/0", "::/80", "::ffff:10.0.0.0-fd00::"] {
            let set: AddressSet = wider.parse().unwrap();
            assert_eq!(Vec::from_iter(set.ranges()), [wider.parse::<IpRange>().unwrap()]);
            assert!(!set.contains("10.0.0.1".parse().unwrap()), "{wider}");
        }
    }

    #[test]
    fn difference_of_random_sets_has_exactly_the_expected_addresses() {
        let mut random = fastrand::Rng::with_seed(1);
        let addresses: Vec<IpAddr> = (0..12)
            .flat_map(|n| {
                [Ipv4Addr::from_bits(n).into(), Ipv6Addr::from_bits(u128::MAX - u128::from(n)).into()]
            })
            .collect();
        for _ in 0..2000 {
            let mut pick = || addresses[random.usize(..addresses.len())];
            let [some, holes] = [12, 6]
                .map(|count| (0..count).filter_map(|_| IpRange::new(pick(), pick())).collect::<Vec<_>>());
            let rest = AddressSet::from(some.clone()).without(&holes.clone().into());
            for &address in &addresses {
                let is_in = |ranges: &[IpRange]| ranges.iter().any(|range| range.covers(address.into()));
                assert_eq!(rest.contains(address), is_in(&some) && !is_in(&holes));
            }
            let text: Vec<_> = rest.ranges().map(String::from).collect();
            assert_eq!(text.join(",").parse(), Ok(rest));
        }
    }
}
