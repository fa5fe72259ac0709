//! Parses and validates IP addresses, ranges, ports and protocols in API requests. Hosts later write these
//! values into their network configuration.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use corral_model::{Cidr, Notes, Ports, Traffic, Transport};

use crate::error::ApiError;
use crate::parameters::Parameters;

/// The maximum number of CIDR ranges in one API parameter.
const RANGES_MAX: usize = 50;

/// Parses an IPv4 address. `name` is the API parameter's name, used in error messages.
pub(crate) fn parse_address(name: &str, text: &str) -> Result<Ipv4Addr, ApiError> {
    let invalid = |_| invalid!(name = text, "is not an IPv4 address like 10.1.1.5");
    text.trim().parse().map_err(invalid)
}

pub(crate) fn address(parameters: &Parameters, name: &str) -> Result<Option<Ipv4Addr>, ApiError> {
    parameters.text(name)?.map(|text| parse_address(name, text)).transpose()
}

/// Returns whether `address` is in `range`, and is neither its network address nor its broadcast address.
pub(crate) fn is_host_address(range: Cidr, address: Ipv4Addr) -> bool {
    range.contains(address) && address != range.address() && address != range.address() | !range.netmask()
}

/// Reads the `gateway` and `netmask` parameters, and returns the subnet and its router's IP address.
pub(crate) fn subnet(
    parameters: &Parameters,
    prefixes: RangeInclusive<u8>,
) -> Result<Option<(Cidr, Ipv4Addr)>, ApiError> {
    let (router, netmask) = match (address(parameters, "gateway")?, address(parameters, "netmask")?) {
        (Some(router), Some(netmask)) => (router, netmask),
        (None, None) => return Ok(None),
        _ => return Err(ApiError::parameter("gateway and netmask must be passed together")),
    };
    let range = Cidr::new(router, netmask.to_bits().leading_ones() as u8);
    if range.netmask() != netmask || !prefixes.contains(&range.prefix()) {
        let [widest, narrowest] =
            [prefixes.start(), prefixes.end()].map(|&bits| Cidr::new(router, bits).netmask());
        return Err(invalid!("netmask" = netmask, "must be a subnet mask from {widest} to {narrowest}"));
    }
    if !is_host_address(range, router) {
        return Err(invalid!(
            "gateway" = router,
            "is the first or last address of {range}; choose another address in that range"
        ));
    }
    Ok(Some((range, router)))
}

/// Parses `ADDRESS/PREFIX`. As in CloudStack, host bits are ignored, so `192.0.2.7/24` means `192.0.2.0/24`.
fn parse_range(text: &str) -> Option<Cidr> {
    let (range, address): (Cidr, Ipv4Addr) = (text.parse().ok()?, text.split_once('/')?.0.parse().ok()?);
    (format!("{address}/{}", range.prefix()) == text).then_some(range)
}

/// Reads a comma-separated list of ranges, keeping their order and dropping duplicates.
pub(super) fn distinct_ranges<T: PartialEq>(
    parameters: &Parameters,
    name: &str,
    parse: impl Fn(&str) -> Result<T, ApiError>,
) -> Result<Vec<T>, ApiError> {
    let texts = parameters.list(name);
    if texts.len() > RANGES_MAX {
        return Err(invalid!(name, "can have at most {RANGES_MAX} ranges"));
    }
    let mut ranges = Vec::new();
    for text in texts {
        let range = parse(text)?;
        if !ranges.contains(&range) {
            ranges.push(range);
        }
    }
    Ok(ranges)
}

/// Reads a list of IPv4 ranges with [`distinct_ranges`].
pub(crate) fn ranges(parameters: &Parameters, name: &str) -> Result<Vec<Cidr>, ApiError> {
    distinct_ranges(parameters, name, |text| {
        parse_range(text).ok_or_else(|| {
            let shown: String = text.chars().take(50).collect();
            ApiError::parameter(format_args!(
                "{name}: {shown:?} is not an IPv4 range like 10.1.0.0/16; use /32 for a single address"
            ))
        })
    })
}

/// Stores the text of the parameter `name` if one of its [`ranges`] has host bits. Terraform and the Kubernetes provider
/// replace a rule whose ranges they do not read back as they sent them.
pub(crate) fn keep_spelling(notes: &mut Notes, parameters: &Parameters, name: &str) {
    let texts = parameters.list(name);
    if texts.iter().any(|text| parse_range(text).is_some_and(|range| range.to_string() != *text)) {
        notes.settings.insert(name.into(), texts.join(",").into());
    } else if parameters.has(name) {
        notes.settings.remove(name);
    }
}

/// Joins `ranges` as the client wrote them. The stored text is ignored if it describes other ranges, because a host of
/// an earlier release changes a rule without updating that text.
pub(crate) fn spelled(notes: &Notes, name: &str, ranges: &[Cidr]) -> String {
    let is_current = |text: &&str| {
        let written: Option<Vec<_>> = text.split(',').map(parse_range).collect();
        written.is_some_and(|written| {
            written.iter().all(|it| ranges.contains(it)) && ranges.iter().all(|it| written.contains(it))
        })
    };
    let stored = notes.settings.get(name).and_then(|text| text.as_str());
    stored.filter(is_current).map_or_else(|| join_ranges(ranges), Into::into)
}

pub(crate) fn join_ranges(ranges: &[Cidr]) -> String {
    ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// Reads an integer parameter that must be within `allowed`.
pub(crate) fn bounded(
    parameters: &Parameters,
    name: &str,
    allowed: RangeInclusive<i64>,
) -> Result<Option<i64>, ApiError> {
    match parameters.read::<i64>(name)? {
        Some(value) if !allowed.contains(&value) => {
            Err(invalid!(name = value, "must be from {} to {}", allowed.start(), allowed.end()))
        }
        value => Ok(value),
    }
}

pub(crate) fn required_port(parameters: &Parameters, name: &str) -> Result<u16, ApiError> {
    parameters.require(name)?;
    Ok(bounded(parameters, name, 1..=65535)?.unwrap_or_default() as u16)
}

/// Reads a range of ports from the parameters `first` and `last`. Without `last`, the range has one port.
pub(crate) fn ports(
    parameters: &Parameters,
    [first, last]: [&str; 2],
    lowest: u16,
) -> Result<Option<Ports>, ApiError> {
    let port = |name| bounded(parameters, name, lowest.into()..=65535);
    match (port(first)?, port(last)?) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(ApiError::parameter(format_args!("{last} requires {first}"))),
        (Some(start), Some(end)) if end < start => Err(invalid!(last = end, "is lower than {first}={start}")),
        (Some(start), end) => Ok(Some(Ports { first: start as u16, last: end.unwrap_or(start) as u16 })),
    }
}

pub(crate) const fn ports_overlap(one: Ports, other: Ports) -> bool {
    one.first <= other.last && other.first <= one.last
}

/// Reads the protocol, ports and ICMP parameters of a firewall or egress rule, for which CloudStack accepts no
/// other protocols. `lowest` is the lowest valid port.
pub(crate) fn traffic(parameters: &Parameters, lowest: u16) -> Result<Traffic, ApiError> {
    read_traffic(parameters, lowest, false)
}

/// Like [`traffic`], but also accepts any IP protocol number.
pub(crate) fn traffic_or_protocol(parameters: &Parameters, lowest: u16) -> Result<Traffic, ApiError> {
    read_traffic(parameters, lowest, true)
}

fn read_traffic(parameters: &Parameters, lowest: u16, takes_numbers: bool) -> Result<Traffic, ApiError> {
    let protocol = parameters.text("protocol")?.unwrap_or("all").trim().to_lowercase();
    let ports = ports(parameters, ["startport", "endport"], lowest)?;
    // -1 stands for all types or codes.
    let icmp = |name| {
        bounded(parameters, name, -1..=255).map(|value| value.and_then(|value| u8::try_from(value).ok()))
    };
    let (kind, code) = (icmp("icmptype")?, icmp("icmpcode")?);
    let traffic = match (protocol.as_str(), protocol.parse::<u8>()) {
        ("tcp", _) | (_, Ok(6)) => Traffic::Ports { transport: Transport::Tcp, ports },
        ("udp", _) | (_, Ok(17)) => Traffic::Ports { transport: Transport::Udp, ports },
        ("icmp", _) | (_, Ok(1)) => Traffic::Icmp { kind, code },
        ("all", _) => Traffic::All,
        (_, Ok(number)) if takes_numbers => Traffic::Protocol(number),
        (other, _) => {
            let rest = if takes_numbers { ", all or a number from 0 to 255" } else { " or all" };
            return Err(invalid!("protocol" = other, "must be tcp, udp, icmp{rest}"));
        }
    };
    if ports.is_some() && !matches!(traffic, Traffic::Ports { .. }) {
        return Err(ApiError::parameter("ports require the protocol tcp or udp"));
    }
    if kind.or(code).is_some() && !matches!(traffic, Traffic::Icmp { .. }) {
        return Err(ApiError::parameter("icmptype and icmpcode require protocol=icmp"));
    }
    if kind.is_none() && code.is_some() {
        return Err(invalid!(
            "icmpcode",
            "requires a specific icmptype; pass icmptype too, or omit icmpcode"
        ));
    }
    Ok(traffic)
}

/// Reads the `networkdomain` parameter, which must be a DNS name.
pub(crate) fn dns_suffix(parameters: &Parameters) -> Result<Option<String>, ApiError> {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    // The limit leaves room for a VM's name of 63 characters within the 253 of a DNS name.
    match parameters.long_text("networkdomain", 189)? {
        Some(name) if !name.split('.').all(is_label) => Err(ApiError::parameter(format_args!(
            "networkdomain={name:?} is not a DNS name; use letters, digits, hyphens and dots, as in app.internal"
        ))),
        name => Ok(name.map(Into::into)),
    }
}

/// Describes a protocol and its ports for an event or an error, as in `tcp 80-81`.
pub(crate) fn describe_traffic(traffic: Traffic) -> String {
    match traffic {
        Traffic::All => "all protocols".into(),
        Traffic::Protocol(number) => format!("protocol {number}"),
        Traffic::Ports { transport, ports: None } => format!("all {} ports", transport.name()),
        Traffic::Ports { transport, ports: Some(Ports { first, last }) } if first == last => {
            format!("{} {first}", transport.name())
        }
        Traffic::Ports { transport, ports: Some(Ports { first, last }) } => {
            format!("{} {first}-{last}", transport.name())
        }
        Traffic::Icmp { kind: None, .. } => "icmp".into(),
        Traffic::Icmp { kind: Some(kind), .. } => format!("icmp type {kind}"),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parameters(pairs: &[(&str, &str)]) -> Parameters {
        let pairs: Vec<_> = pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        Parameters::new(&pairs)
    }

    #[test]
    fn subnet_is_rejected_if_its_netmask_or_gateway_is_invalid() {
        let read =
            |gateway, netmask| subnet(&parameters(&[("gateway", gateway), ("netmask", netmask)]), 16..=29);
        let (range, router) = read("10.1.2.9", "255.255.254.0").unwrap().unwrap();
        assert_eq!((range.to_string(), router), ("10.1.2.0/23".into(), Ipv4Addr::new(10, 1, 2, 9)));
        for (gateway, netmask) in [
            ("10.1.1.1", "255.255.0.255"),
            ("10.1.1.1", "255.0.0.0"),
            ("10.1.1.1", "255.255.255.252"),
            ("10.1.1.0", "255.255.255.0"),
            ("10.1.1.255", "255.255.255.0"),
            ("10.1.1.1", ""),
        ] {
            assert_eq!(read(gateway, netmask).unwrap_err().code, 431, "{gateway} {netmask}");
        }
    }

    #[test]
    fn protocol_numbers_are_refused_for_firewall_rules_and_with_ports() {
        let number = |text| parameters(&[("protocol", text)]);
        assert_eq!(traffic_or_protocol(&number("112"), 0), Ok(Traffic::Protocol(112)));
        assert_eq!(traffic_or_protocol(&number("06"), 0), traffic(&number("tcp"), 0));
        traffic(&number("112"), 1).unwrap_err();
        traffic_or_protocol(&number("256"), 0).unwrap_err();
        traffic_or_protocol(&parameters(&[("protocol", "4"), ("startport", "1")]), 0).unwrap_err();
    }

    #[test]
    fn network_rule_rejects_parameters_that_do_not_apply_to_its_protocol() {
        let any_icmp = [("protocol", "ICMP"), ("icmptype", "-1"), ("icmpcode", "-1")];
        assert_eq!(traffic(&parameters(&any_icmp), 1), Ok(Traffic::Icmp { kind: None, code: None }));
        for wrong in [
            &[("protocol", "all"), ("startport", "22")][..],
            &[("protocol", "tcp"), ("icmptype", "8")],
            &[("protocol", "tcp"), ("endport", "22")],
            &[("protocol", "icmp"), ("icmpcode", "0")],
            &[("protocol", "icmp"), ("icmptype", "256")],
        ] {
            assert_eq!(traffic(&parameters(wrong), 1).unwrap_err().code, 431, "{wrong:?}");
        }
    }

    proptest! {
        #[test]
        fn valid_cidr_list_is_unchanged_after_parsing_and_formatting(text in "[0-9]{1,3}(\\.(0|[0-9]{1,3})){3}(/[+0]?[0-9]{1,2})?") {
            let (sent, mut notes) = (parameters(&[("cidrlist", &text)]), Notes::default());
            if let Ok(found) = ranges(&sent, "cidrlist") {
                keep_spelling(&mut notes, &sent, "cidrlist");
                prop_assert_eq!(spelled(&notes, "cidrlist", &[]), "");
                prop_assert_eq!(spelled(&notes, "cidrlist", &found), text);
            }
        }

        #[test]
        fn dns_suffix_is_accepted_only_if_it_consists_of_letters_digits_dots_and_hyphens(text in "[a-c.\\-/,#= \n]{1,6}") {
            if let Ok(Some(name)) = dns_suffix(&parameters(&[("networkdomain", &text)])) {
                prop_assert!(name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte)));
            }
        }
    }
}
