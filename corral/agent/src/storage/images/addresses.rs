//! Restricts the addresses from which users' images may be downloaded.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

/// Returns whether a user's image may be downloaded from `address`, which must be public and must not belong
/// to any of the cloud's hosts.
///
/// `hosts` has only one recorded address per host, so `is_own` also checks this host's other addresses. It is
/// [`is_own`](crate::storage::own_address::is_own) outside tests.
pub(crate) fn is_external(
    address: IpAddr,
    hosts: &BTreeSet<IpAddr>,
    is_own: impl FnOnce(IpAddr) -> io::Result<bool>,
) -> bool {
    is_public(address)
        && !hosts.contains(&address)
        && !is_own(address).unwrap_or_else(|error| {
            tracing::warn!(%address, %error, "cannot tell whether an address belongs to this host; as a precaution, not downloading from that address");
            true
        })
}

/// Whether an address is publicly routable, as opposed to loopback, private, link-local or otherwise
/// reserved.
fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(ip) => {
            let [a, b, c, _] = ip.octets();
            !matches!(
                (a, b, c),
                (0 | 10 | 127 | 224..=255, _, _)
                    | (100, 64..=127, _)
                    | (169, 254, _)
                    | (172, 16..=31, _)
                    | (192, 168, _)
                    | (192, 0, 0 | 2)
                    | (198, 18 | 19, _)
                    | (198, 51, 100)
                    | (203, 0, 113)
            )
        }
        // Some ranges within global unicast are reserved or embed an IPv4 address.
        IpAddr::V6(ip) => match ip.segments() {
            [0x2001, 0..=0x1ff | 0xdb8, ..] | [0x2002, ..] => false,
            [first, ..] => (0x2000..0x4000).contains(&first),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::own_address::is_own;

    #[test]
    fn loopback_private_and_link_local_addresses_are_not_public() {
        let is_public = |address: &str| is_public(address.parse().unwrap());
        for address in
            ["127.0.0.1", "10.77.0.1", "172.31.0.1", "192.168.1.1", "169.254.1.1", "0.0.0.0", "100.64.0.1"]
        {
            assert!(!is_public(address), "{address}");
        }
        for address in [
            "::1",
            "::",
            "fe80::1",
            "fd00::1",
            "::ffff:127.0.0.1",
            "64:ff9b::a4d:1",
            "2002:7f00:1::",
            "ff02::1",
        ] {
            assert!(!is_public(address), "{address}");
        }
        for address in ["1.1.1.1", "172.32.0.1", "100.128.0.1", "2606:4700::1111"] {
            assert!(is_public(address), "{address}");
        }
    }

    #[test]
    fn downloads_from_the_clouds_own_hosts_are_refused_even_at_public_addresses() {
        let [recorded, own, other] = [1, 2, 3].map(|last| IpAddr::from([1, 1, 1, last]));
        let hosts = BTreeSet::from([recorded]);
        let check = |address| is_external(address, &hosts, |address| Ok(address == own));
        assert_eq!([recorded, own, other].map(check), [false, false, true]);
        assert!(
            !is_external(other, &hosts, |_| Err(io::ErrorKind::OutOfMemory.into())),
            "an error must reject the address"
        );
    }

    #[test]
    fn secondary_loopback_address_is_recognised_as_belonging_to_this_host() {
        for address in [[127, 0, 0, 1], [127, 0, 0, 2]] {
            assert!(is_own(address.into()).unwrap(), "{address:?}");
        }
    }
}
