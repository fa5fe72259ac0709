//! Finds the routes and servers of this host that keep libvirt from starting the network `corral0`.

use std::net::SocketAddrV4;

use corral_model::Cidr;
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketType, bind, socket, sockopt};
use zabra_system::proc_files::{Route, all_tcp_sockets, routes};

/// The fix for a DNS server that listens on all addresses.
pub(crate) const FREE_PORT_53: &str = "libvirt's dnsmasq needs port 53 on corral0. Find the other server with `sudo ss -lntup sport = :53`, and \
     make it listen only on specific addresses, as dnsmasq does with bind-interfaces and except-interface=corral0";

/// A route of this host that overlaps the range of the VMs.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RouteConflict {
    /// Whether the route has exactly the same range, which libvirt refuses.
    pub(crate) is_fatal: bool,
    pub(crate) summary: String,
}

impl RouteConflict {
    pub(crate) const ADVICE: &str = "choose an unused range with --network, such as 10.78.0.0/24, or with network= in the service's corral.conf. \
         Corral puts that network behind NAT, so it cannot be the LAN's own range";

    pub(crate) fn find(range: Cidr) -> Option<Self> {
        Self::among(&routes(), range)
    }

    fn among(routes: &[Route], range: Cidr) -> Option<Self> {
        let conflicts = routes.iter().filter_map(|Route { interface, destination, mask, gateway }| {
            let route = Cidr::new(*destination, mask.to_bits().count_ones().try_into().ok()?);
            // A wide route, such as the default one or a VPN's, is meant to have exceptions.
            let is_neighbor = gateway.is_unspecified() && route.prefix() >= 16;
            (interface != "corral0" && (route == range || is_neighbor && route.overlaps(range))).then(|| {
                Self {
                    is_fatal: route == range,
                    summary: format!(
                        "the VMs' network {range} overlaps this host's route to {route} on {interface}"
                    ),
                }
            })
        });
        conflicts.max_by_key(|it| it.is_fatal)
    }
}

/// Returns whether a server has port 53 on all addresses of this host.
pub(crate) fn is_port_53_taken() -> bool {
    // Only such a server conflicts with an unused loopback address. dnsmasq sets the same option.
    let try_bind = |kind| {
        let probe = socket(AddressFamily::INET, kind, None)?;
        sockopt::set_socket_reuseaddr(&probe, true)?;
        bind(&probe, &SocketAddrV4::new([127, 77, 0, 53].into(), 53))
    };
    match [SocketType::STREAM, SocketType::DGRAM].map(try_bind) {
        // Without privileges, the kernel's tables must do. They do not show whether an IPv6 socket also takes IPv4.
        [Err(Errno::ACCESS), _] => all_tcp_sockets()
            .any(|it| it.local_address.ip().is_unspecified() && it.local_address.port() == 53),
        results => results.contains(&Err(Errno::ADDRINUSE)),
    }
}

/// Returns the fix if `error` is libvirt's or dnsmasq's message about a conflict.
pub(crate) fn advice_for(error: &str) -> Option<&'static str> {
    if error.contains("already in use by interface") {
        Some(
            "this host has a route to the VMs' network, whose range cannot be changed. Remove that route, or start another \
             cloud with --data DIR and an unused --network",
        )
    } else if error.contains("failed to create listening socket") && is_port_53_taken() {
        Some(FREE_PORT_53)
    } else if error.contains("failed to bind DHCP server socket") {
        Some(
            "libvirt's dnsmasq needs UDP port 67 on corral0. Find the other DHCP server with `sudo ss -lnup sport = :67`, and \
             bind it to its own interface",
        )
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_equal_route_is_fatal_and_wide_routes_are_no_conflict() {
        let routes = [
            ("eth0", "0.0.0.0/0", [192, 168, 1, 1]),
            ("eth0", "192.168.1.0/24", [0; 4]),
            ("wg0", "10.0.0.0/8", [0; 4]),
            ("eth0", "172.16.5.0/24", [192, 168, 1, 2]),
            ("corral0", "10.77.0.0/24", [0; 4]),
        ]
        .map(|(interface, range, router)| {
            let range: Cidr = range.parse().unwrap();
            Route {
                interface: interface.into(),
                destination: range.address(),
                mask: range.netmask(),
                gateway: router.into(),
            }
        });
        for (range, is_fatal) in [
            ("192.168.1.0/24", Some(true)),
            ("172.16.5.0/24", Some(true)),
            ("192.168.0.0/16", Some(false)),
            ("10.77.0.0/24", None),
            ("192.168.2.0/24", None),
        ] {
            let found = RouteConflict::among(&routes, range.parse().unwrap());
            assert_eq!(found.map(|it| it.is_fatal), is_fatal, "{range}");
        }
    }
}
