//! Hosts and endpoints. Host names are not resolved until they are used.

use alloc::borrow::ToOwned;
use alloc::string::String;
use core::fmt;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The host part of an [`Endpoint`]: an IP address, a host name or the wildcard address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Host {
    /// The wildcard address, which stands for all local IPv4 and IPv6 addresses.
    Any,
    /// An IP address literal.
    Ip(IpAddr),
    /// An unresolved host name.
    Name(String),
}

impl Host {
    /// Parses an IP address (IPv6 with or without brackets) or a host name. Does not resolve names.
    pub fn new(text: &str) -> Self {
        let bare = text.strip_circumfix('[', ']').unwrap_or(text);
        let name = if has_zone(bare) { bare } else { text };
        bare.parse().map_or_else(|_| Self::Name(name.to_owned()), Self::Ip)
    }

    /// Returns whether this is a wildcard address.
    pub fn is_any(&self) -> bool {
        match self {
            Self::Any => true,
            Self::Ip(ip) => ip.is_unspecified(),
            Self::Name(_) => false,
        }
    }

    /// Returns a wrapper that formats the host as Java does, with all eight groups of an IPv6 address.
    pub(super) const fn expanded(&self) -> ExpandedHost<'_> {
        ExpandedHost(self)
    }
}

impl fmt::Display for Host {
    /// Formats the host as in a configuration file: IPv6 in brackets, [`Host::Any`] as `0.0.0.0`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("0.0.0.0"),
            Self::Ip(IpAddr::V6(ip)) => write!(f, "[{ip}]"),
            Self::Ip(IpAddr::V4(ip)) => write!(f, "{ip}"),
            Self::Name(name) if has_zone(name) => write!(f, "[{name}]"),
            Self::Name(name) => f.write_str(name),
        }
    }
}

/// Returns whether `text` is an IPv6 address with a zone id, such as `fe80::1%eth0`. Such an address is
/// stored as a host name, because only the system's name resolver can interpret zone ids.
fn has_zone(text: &str) -> bool {
    text.split_once('%').is_some_and(|(address, _)| address.parse::<Ipv6Addr>().is_ok())
}

/// A wrapper that formats a host as Java does, with all eight groups of an IPv6 address.
pub(super) struct ExpandedHost<'a>(&'a Host);

impl fmt::Display for ExpandedHost<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ip = match self.0 {
            Host::Ip(IpAddr::V6(ip)) => ip,
            // Without brackets, the colons would be read as the start of the ports.
            Host::Name(name) if name.contains(':') => return write!(f, "[{name}]"),
            host => return host.fmt(f),
        };
        for (index, group) in ip.segments().into_iter().enumerate() {
            write!(f, "{}{group:x}", if index == 0 { "[" } else { ":" })?;
        }
        f.write_str("]")
    }
}

/// A host and a port, to listen on or to connect to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Endpoint {
    /// The host name or IP address.
    pub host: Host,
    /// The port number. If it is 0, the operating system chooses a free port to listen on.
    pub port: u16,
}

impl Endpoint {
    /// Creates an endpoint for `port` on all local addresses.
    pub const fn any(port: u16) -> Self {
        Self { host: Host::Any, port }
    }

    /// Creates an endpoint for `port` on 127.0.0.1.
    pub const fn loopback(port: u16) -> Self {
        Self { host: Host::Ip(IpAddr::V4(Ipv4Addr::LOCALHOST)), port }
    }

    /// Creates an endpoint for `port` on `host`.
    pub const fn new(host: Host, port: u16) -> Self {
        Self { host, port }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn endpoints_are_displayed_with_brackets_around_ipv6_addresses_and_wildcard_hosts_are_recognized() {
        for (text, shown) in [
            ("10.0.0.1", "10.0.0.1:2181"),
            ("::1", "[::1]:2181"),
            ("[::1]", "[::1]:2181"),
            ("fe80::1%eth0", "[fe80::1%eth0]:2181"),
            ("[fe80::1%eth0]", "[fe80::1%eth0]:2181"),
            ("zoo-1.example", "zoo-1.example:2181"),
            ("0.0.0.0", "0.0.0.0:2181"),
        ] {
            assert_eq!(Endpoint::new(Host::new(text), 2181).to_string(), shown);
        }
        assert!(Host::new("::").is_any() && Host::new("0.0.0.0").is_any() && Host::Any.is_any());
        assert!(!Host::new("localhost").is_any());
    }
}
