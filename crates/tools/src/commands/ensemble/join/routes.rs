//! Finds the networks to which this machine is directly connected.

use std::net::IpAddr;

use zabra_system::proc_files::Route;

/// Returns whether two addresses are on the same subnet, that is, one route without a gateway covers both.
pub(super) fn is_same_subnet(own: IpAddr, other: IpAddr, routes: &[Route]) -> bool {
    let (own, other) = match (own, other) {
        _ if own == other => return true,
        (IpAddr::V4(own), IpAddr::V4(other)) => (own, other),
        (IpAddr::V6(own), IpAddr::V6(other)) => return own.segments()[..4] == other.segments()[..4],
        _ => return false,
    };
    if own.is_loopback() && other.is_loopback() {
        return true;
    }
    let mut direct =
        routes.iter().filter(|route| route.gateway.is_unspecified() && !route.mask.is_unspecified());
    direct.any(|route| own & route.mask == route.destination && other & route.mask == route.destination)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a container on a bridge network: 172.17.0.0/16 is local, and everything else is behind a
    /// gateway.
    #[test]
    fn address_counts_as_same_subnet_only_if_routed_without_a_gateway() {
        let routes =
            [[[0; 4], [172, 17, 0, 1], [0; 4]], [[172, 17, 0, 0], [0; 4], [255, 255, 0, 0]]].map(|route| {
                let [destination, gateway, mask] = route.map(Into::into);
                Route { interface: "eth0".into(), destination, mask, gateway }
            });
        let near =
            |other: &str| is_same_subnet("172.17.0.2".parse().unwrap(), other.parse().unwrap(), &routes);
        assert!(near("172.17.9.1"));
        assert!(!near("10.0.0.1") && !near("fd00::1"));
        assert!(is_same_subnet("fd00::1".parse().unwrap(), "fd00::2".parse().unwrap(), &[]));
    }
}
