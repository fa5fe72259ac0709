//! Decides where an HTTP request comes from, for the admin commands and the console alike.

use std::net::{IpAddr, SocketAddr};

use axum::http::{HeaderMap, header};
use zabra_net::Peer;
use zabra_types::Identity;

use crate::state::security::LoginSource;

/// Headers that indicate a request was forwarded by a proxy.
const FORWARDING: [&str; 4] = ["x-forwarded-for", "x-forwarded-host", "x-real-ip", "forwarded"];

/// Returns whether the request came from this machine and was addressed to this machine.
pub(crate) fn is_local(headers: &HeaderMap, peer: &Peer) -> bool {
    is_direct(headers, peer.address().ip(), peer.local_address().map(|address| address.ip()))
}

/// Removes the loopback `ip` identity of a request that is not local. Its source address is that of a proxy, or of
/// a browser that runs another site's script.
pub(crate) fn drop_borrowed_address(identities: &mut Vec<Identity>, headers: &HeaderMap, peer: &Peer) {
    if !is_local(headers, peer) {
        identities.retain(|identity| !is_loopback_identity(identity));
    }
}

/// Returns the origin to which a wrong password in this request is charged.
pub(super) fn login_source(headers: &HeaderMap, peer: &Peer) -> LoginSource {
    let forwarded = last_address(headers, "x-forwarded-for").or_else(|| last_address(headers, "x-real-ip"));
    LoginSource { peer: peer.address().ip(), is_local: is_local(headers, peer), forwarded }
}

/// Returns the last entry of the last header called `name`, if it is an address. The nearest proxy appends its
/// client's address to the list, or adds a header. The client can have written the earlier entries.
pub(super) fn last_address(headers: &HeaderMap, name: &str) -> Option<IpAddr> {
    let list = headers.get_all(name).iter().next_back()?.to_str().ok()?;
    let entry = list.rsplit(',').next()?.trim();
    // Some proxies add the client's port.
    entry.parse().ok().or_else(|| Some(entry.parse::<SocketAddr>().ok()?.ip()))
}

fn is_loopback_identity(identity: &Identity) -> bool {
    identity.scheme == "ip" && identity.id.parse().is_ok_and(is_loopback)
}

fn is_loopback(address: IpAddr) -> bool {
    address.to_canonical().is_loopback()
}

/// The source address is not enough: a service mesh's sidecar forwards remote requests from a loopback address to the
/// machine's external one, and a browser can be made to resolve another site's name to this machine (DNS rebinding).
fn is_direct(headers: &HeaderMap, source: IpAddr, destination: Option<IpAddr>) -> bool {
    // Browsers and HTTP proxies always send a host name, but scripts that speak HTTP/1.0 may not.
    let is_for_loopback =
        headers.get(header::HOST).is_none_or(|host| host.to_str().is_ok_and(is_loopback_name));
    is_loopback(source)
        && destination.is_some_and(is_loopback)
        && is_for_loopback
        && FORWARDING.iter().all(|name| !headers.contains_key(*name))
}

/// Returns whether a `host:port` can only refer to the local machine.
fn is_loopback_name(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    };
    name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderName;

    use super::*;

    fn headers(list: &[(&'static str, &'static str)]) -> HeaderMap {
        list.iter()
            .map(|(name, value)| (HeaderName::from_static(name), value.parse().expect("it is a value")))
            .collect()
    }

    #[test]
    fn request_counts_as_local_only_if_it_arrives_on_loopback_without_a_proxy() {
        let here = IpAddr::from([127, 0, 0, 1]);
        for (list, address, expected) in [
            (&[("host", "localhost:8080")][..], here, true),
            (&[("host", "127.0.0.1")], here, true),
            (&[("host", "[::1]:8080")], "::1".parse().expect("it is an address"), true),
            (&[("host", "127.0.0.1")], "::ffff:127.0.0.1".parse().expect("it is an address"), true),
            (&[("host", "localhost:8080")], IpAddr::from([10, 0, 0, 1]), false),
            // Not local: a foreign host name that resolves to this machine, and a request forwarded by a
            // local proxy.
            (&[("host", "example.com:8080")], here, false),
            (&[("host", "127.0.0.1.example.com")], here, false),
            (&[("host", "localhost"), ("x-forwarded-for", "10.0.0.1")], here, false),
            (&[("x-real-ip", "10.0.0.1")], here, false),
        ] {
            assert_eq!(is_direct(&headers(list), address, Some(here)), expected, "{list:?} from {address}");
        }
    }

    #[test]
    fn request_from_loopback_is_not_local_if_it_was_sent_to_an_external_address() {
        let (headers, sidecar) = (headers(&[("host", "localhost")]), IpAddr::from([127, 0, 0, 6]));
        assert!(!is_direct(&headers, sidecar, Some([10, 0, 0, 1].into())));
        assert!(!is_direct(&headers, sidecar, None));
        assert!(is_direct(&headers, sidecar, "::ffff:127.0.0.1".parse().ok()));
    }

    #[test]
    fn ip_identity_counts_as_loopback_only_if_its_address_is_a_loopback_address() {
        for (id, expected) in [("127.0.0.6", true), ("0:0:0:0:0:0:0:1", true), ("10.0.0.1", false)] {
            let identity = Identity { scheme: "ip".to_owned(), id: id.to_owned() };
            assert_eq!(is_loopback_identity(&identity), expected, "{id}");
        }
    }
}
