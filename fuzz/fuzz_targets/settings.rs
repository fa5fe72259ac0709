#![no_main]

use std::time::Duration;

use corral_model::settings::{self, parse_ranges};
use corral_model::{AddressSet, Cidr, Cidr6, IpRange, MacAddress, Opening, VmId};
use zabra_config::{decode_integer, parse_duration, parse_size};
use zabra_fuzz::round_trip;

fn units(text: &str) {
    if let Some(duration) = parse_duration(text, None) {
        assert_eq!(parse_duration(text, Some(Duration::from_secs(1))), Some(duration));
        // jiff limits each unit of a span.
        if let Ok(nanos) = i64::try_from(duration.as_nanos()) {
            assert_eq!(parse_duration(&format!("{nanos}ns"), None), Some(duration));
        }
    }
    if let Some(bytes) = parse_size(text, None) {
        assert_eq!(parse_size(text, Some(1 << 30)), Some(bytes));
        assert_eq!(parse_size(&format!("{bytes}B"), None), Some(bytes));
    }
    if let Some(number) = decode_integer(text) {
        assert_eq!(decode_integer(&number.to_string()), Some(number));
    }
}

fn addresses(text: &str) {
    round_trip::<Cidr>(text);
    round_trip::<Cidr6>(text);
    round_trip::<MacAddress>(text);
    round_trip::<Opening>(text);
    round_trip::<VmId>(text);
    assert!(round_trip::<IpRange>(text).is_none_or(|range| range.first() <= range.last()));
    if let Ok(set) = text.parse::<AddressSet>() {
        let ranges: Vec<_> = set.ranges().map(|range| range.to_string()).collect();
        assert_eq!(ranges.join(",").parse().as_ref(), Ok(&set));
        for range in text.split([',', ' ']).filter_map(|item| item.parse::<IpRange>().ok()) {
            // `contains` looks up an IPv4-mapped address as IPv4, and a wider IPv6 range can end with one.
            if range.first().to_canonical().is_ipv6() == range.last().to_canonical().is_ipv6() {
                assert!(set.contains(range.first()) && set.contains(range.last()));
            } else {
                assert!(set.ranges().any(|kept| kept.covers(range)));
            }
        }
        assert!(set.without(&set).is_empty());
    }
    assert!(parse_ranges(text).unwrap_or_default().iter().all(|range| !range.is_empty()));
}

libfuzzer_sys::fuzz_target!(|text: &str| {
    units(text);
    addresses(text);
    for setting in settings::ALL {
        if let Ok(stored) = setting.normalize(text) {
            assert_eq!(setting.normalize(&stored).as_ref(), Ok(&stored), "{}", setting.name);
        }
    }
});
