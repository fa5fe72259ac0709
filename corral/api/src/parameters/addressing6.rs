//! Parses and validates IPv6 addresses and ranges in API requests.

use std::net::Ipv6Addr;
use std::ops::RangeInclusive;

use corral_model::Cidr6;

use crate::error::ApiError;
use crate::parameters::Parameters;

fn parse_range(name: &str, text: &str) -> Result<Cidr6, ApiError> {
    text.parse().map_err(|_| {
        let shown: String = text.chars().take(50).collect();
        ApiError::parameter(format_args!("{name}: {shown:?} is not an IPv6 range like 2001:db8::/48"))
    })
}

pub(crate) fn address(parameters: &Parameters, name: &str) -> Result<Option<Ipv6Addr>, ApiError> {
    let parse = |text: &str| {
        let invalid = |_| invalid!(name = text, "is not an IPv6 address like 2001:db8::1");
        text.trim().parse().map_err(invalid)
    };
    parameters.text(name)?.map(parse).transpose()
}

/// Parses a range of global or unique local addresses, whose prefix length must be within `lengths`.
pub(crate) fn routable(name: &str, text: &str, lengths: RangeInclusive<u8>) -> Result<Cidr6, ApiError> {
    let range = parse_range(name, text)?;
    let refuse = |problem: &str| Err(invalid!(name = text, "{problem}"));
    if !lengths.contains(&range.prefix()) {
        return refuse(&match (lengths.start(), lengths.end()) {
            (only, last) if only == last => format!("must be a /{only}"),
            (first, last) => format!("must have a prefix length from /{first} to /{last}"),
        });
    }
    if text.split('/').next().and_then(|address| address.trim().parse().ok()) != Some(range.address()) {
        return refuse(&format!("has bits set beyond its prefix length; did you mean {range}?"));
    }
    if !matches!(range.address().segments()[0], 0x2000..0x4000 | 0xfc00..0xfe00) {
        return refuse("cannot be routed; choose a range within 2000::/3 or fc00::/7");
    }
    Ok(range)
}

/// Reads a comma-separated list of ranges, keeping their order and dropping duplicates. As in CloudStack, host bits
/// are ignored.
pub(crate) fn ranges(parameters: &Parameters, name: &str) -> Result<Option<Vec<Cidr6>>, ApiError> {
    let ranges = super::addressing::distinct_ranges(parameters, name, |text| parse_range(name, text))?;
    Ok(Some(ranges).filter(|ranges| !ranges.is_empty()))
}

/// Splits a list of ranges of both IP versions. Returns its IPv6 ranges, and parameters that have only its IPv4 ranges.
pub(crate) fn split(parameters: &Parameters, name: &str) -> Result<(Vec<Cidr6>, Parameters), ApiError> {
    let (ipv6, ipv4): (Vec<_>, Vec<_>) =
        parameters.list(name).into_iter().partition(|text| text.contains(':'));
    let only = |texts: Vec<&str>| Parameters::new(&[(name.into(), texts.join(","))]);
    Ok((ranges(&only(ipv6), name)?.unwrap_or_default(), only(ipv4)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_must_be_routable_and_without_host_bits() {
        for valid in ["2001:DB8:100::/56", "fd12:3456::/32"] {
            assert_eq!(routable("prefix", valid, 32..=64).unwrap().to_string(), valid.to_lowercase());
        }
        for wrong in [
            "2001:db8::/65",
            "2001:db8::",
            "2001:db8:100:5::/56",
            "fe80::/64",
            "ff02::/32",
            "::/64",
            "10.0.0.0/32",
        ] {
            assert_eq!(routable("prefix", wrong, 32..=64).unwrap_err().code, 431, "{wrong}");
        }
    }
}
