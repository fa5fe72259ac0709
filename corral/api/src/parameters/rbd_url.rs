//! The `rbd://` URL of a Ceph pool.
//!
//! The parts of the URL end up in command lines, libvirt XML and librbd options, so each part accepts only a
//! small set of characters. No error quotes the URL, because any part of a malformed URL could be the key.

use std::net::{Ipv4Addr, Ipv6Addr};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use corral_model::{CephAccess, CephKey, Monitor};
use percent_encoding::percent_decode_str;

use crate::error::ApiError;

const MONITORS_MAX: usize = 9;

/// The maximum length of a Ceph user or pool name.
const NAME_MAX: usize = 100;

/// Parses `rbd://USER:KEY@MONITOR[,MONITOR...][:PORT]/POOL`.
pub(crate) fn parse(url: &str) -> Result<CephAccess, ApiError> {
    parse_parts(url).map_err(|problem| {
        invalid!("url", "is not valid: {problem}. Give the pool's address and key")
            .with_hint("url=rbd://USER:KEY@MONITOR[,MONITOR...][:PORT]/POOL")
    })
}

fn parse_parts(url: &str) -> Result<CephAccess, &'static str> {
    let (_, rest) = url
        .split_once("://")
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("rbd"))
        .ok_or("only Ceph pools can be added through the API")?;
    let (identity, place) = rest.split_once('@').ok_or("the Ceph user and key are missing")?;
    let (user, key) = identity.split_once(':').ok_or("the Ceph key is missing")?;
    let (monitors, pool) = place.split_once('/').ok_or("the Ceph pool is missing")?;
    let user = user.trim_prefix("client.");
    if !is_name(user) {
        return Err(
            "the Ceph user must begin with a letter or digit, and contain only letters, digits, '.', '-' and '_'",
        );
    }
    if !is_name(pool) {
        return Err(
            "the Ceph pool must begin with a letter or digit, and contain only letters, digits, '.', '-' and '_'",
        );
    }
    let key =
        parse_key(key).ok_or("the key is not a cephx key; `ceph auth get-key client.USER` prints it")?;
    Ok(CephAccess { monitors: parse_monitors(monitors)?, pool: pool.into(), user: user.into(), key })
}

fn is_name(name: &str) -> bool {
    name.len() <= NAME_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

/// Accepts standard base64, percent-encoded base64, and the URL-safe alphabet that CloudStack's UI sends.
fn parse_key(text: &str) -> Option<CephKey> {
    let text = percent_decode_str(text).decode_utf8().ok()?.replace('-', "+").replace('_', "/");
    let bytes = STANDARD_NO_PAD.decode(text.trim_end_matches('=')).ok()?;
    // A key has a 2-byte type, an 8-byte creation time, and a 2-byte length before the secret.
    let (header, secret) = bytes.split_first_chunk::<12>()?;
    let length = usize::from(u16::from_le_bytes([header[10], header[11]]));
    (length == secret.len() && (16..=64).contains(&length)).then(|| CephKey::new(STANDARD.encode(&bytes)))
}

fn parse_monitors(text: &str) -> Result<Vec<Monitor>, &'static str> {
    let mut monitors = text.split(',').map(parse_monitor).collect::<Result<Vec<_>, _>>()?;
    if monitors.len() > MONITORS_MAX {
        return Err("a pool can have at most 9 monitors");
    }
    // As in CloudStack, a port at the end applies to all monitors.
    let common_port = monitors.last().and_then(|last| last.port);
    for monitor in &mut monitors {
        monitor.port = monitor.port.or(common_port);
    }
    Ok(monitors)
}

fn parse_monitor(text: &str) -> Result<Monitor, &'static str> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, Some(port)),
        _ => (text, None),
    };
    let host = match host.strip_circumfix('[', ']') {
        Some(address) => address.parse::<Ipv6Addr>().ok().map(|address| address.to_string()),
        None => (host.parse::<Ipv4Addr>().is_ok() || is_host_name(host)).then(|| host.to_ascii_lowercase()),
    };
    let host =
        host.ok_or("each monitor must be a host name, an IPv4 address, or an IPv6 address in brackets")?;
    let parse_port = |digits: &str| {
        let port = digits.parse().ok().filter(|port| *port != 0 && !digits.starts_with('+'));
        port.ok_or("a port must be a number from 1 to 65535")
    };
    Ok(Monitor { host, port: port.map(parse_port).transpose()? })
}

fn is_host_name(host: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    // Ceph reads `v1:` and `v2:` as protocol prefixes, and a name without letters is a malformed IP address.
    host.len() <= 253
        && host.split('.').all(is_label)
        && host.bytes().any(|byte| byte.is_ascii_alphabetic())
        && !["v1", "v2", "any"].iter().any(|prefix| host.eq_ignore_ascii_case(prefix))
}

/// The entry point of the fuzz target for `rbd://` URLs. Panics if an accepted URL has a part with an unsafe
/// character, or changes its meaning when it is formatted and parsed again.
pub fn fuzz_rbd_url(bytes: &[u8]) {
    let Ok(access) = parse(&String::from_utf8_lossy(bytes)) else { return };
    let CephAccess { user, pool, key, monitors } = &access;
    let has_only = |text: &str, others: &[u8]| {
        !text.starts_with('-')
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || others.contains(&byte))
    };
    assert!(has_only(user, b".-_") && has_only(pool, b".-_") && has_only(key.expose(), b"+/="), "{access:?}");
    assert!(monitors.iter().all(|monitor| has_only(&monitor.host, b".-:")), "{access:?}");
    let format = |Monitor { host, port }: &Monitor| {
        let port = port.map_or_default(|port| format!(":{port}"));
        if host.contains(':') { format!("[{host}]{port}") } else { format!("{host}{port}") }
    };
    let monitors = monitors.iter().map(format).collect::<Vec<_>>().join(",");
    assert_eq!(
        parse(&format!("rbd://client.{user}:{}@{monitors}/{pool}", key.expose())).as_ref(),
        Ok(&access)
    );
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    /// A key that belongs to no Ceph cluster.
    const KEY: &str = "AQAAAAAAAAAAABAA+/+/AAAAAAAAAAAAAAAAAA==";

    #[test]
    fn every_spelling_of_a_key_gives_standard_base64() {
        let url_safe = KEY.replace('+', "-").replace('/', "_");
        let escaped = KEY.replace('+', "%2B").replace('/', "%2f").replace('=', "%3D");
        for key in [KEY, &url_safe, &escaped, KEY.trim_end_matches('=')] {
            let access = parse(&format!("rbd://client.corral:{key}@mon/vms")).unwrap();
            assert_eq!((access.key.expose(), &*access.user, &*access.pool), (KEY, "corral", "vms"));
        }
    }

    #[test]
    fn last_port_applies_to_monitors_without_their_own() {
        let access =
            parse(&format!("rbd://a:{KEY}@10.0.0.1,Mon.example:6789,[fd00::1],[fd00::2]:3300/p")).unwrap();
        let monitors: Vec<_> = access.monitors.iter().map(|it| (&*it.host, it.port.unwrap())).collect();
        assert_eq!(
            monitors,
            [("10.0.0.1", 3300), ("mon.example", 6789), ("fd00::1", 3300), ("fd00::2", 3300)]
        );
    }

    #[test]
    fn malformed_urls_are_refused_without_quoting_the_key() {
        for url in [
            "nfs://a:KEY@mon/p",
            "rbd://mon/p",
            "rbd://KEY@mon/p",
            "rbd://KEY:a@mon/p",
            "rbd://-a:KEY@mon/p",
            "rbd://a:KEYAAAA@mon/p",
            "rbd://a:KEY@mon",
            "rbd://a:KEY@/p",
            "rbd://a:KEY@mon,/p",
            "rbd://a:KEY@mon:0/p",
            "rbd://a:KEY@mon:+1/p",
            "rbd://a:KEY@mon:65536/p",
            "rbd://a:KEY@10.0.0.256/p",
            "rbd://a:KEY@fd00::1/p",
            "rbd://a:KEY@v2:10.0.0.1/p",
            "rbd://a:KEY@a;b/p",
            "rbd://a:KEY@a,a,a,a,a,a,a,a,a,a/p",
            "rbd://a:KEY@mon/",
            "rbd://a:KEY@mon/p/namespace",
            "rbd://a:KEY@mon/p:conf=x",
            "rbd://a:KEY@mon/p'",
            "rbd://a:KEY@mon/p\n",
        ] {
            let error = parse(&url.replace("KEY", KEY)).unwrap_err();
            assert!(error.code == 431 && !error.text.contains("AQAA"), "{url}: {error:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(27), ..ProptestConfig::with_cases(2000) })]

        #[test]
        fn accepted_url_has_only_safe_parts(at in 0..90_usize, removed in 0..3_usize, inserted in "[ -~é\n]{0,2}") {
            let mut url = format!("rbd://corral:{KEY}@10.0.0.1,mon-b:6789,[fd00::1]:3300/vms");
            url.replace_range(at..(at + removed).min(url.len()), &inserted);
            fuzz_rbd_url(url.as_bytes());
        }
    }
}
