#![no_main]

use jiff::Timestamp;
use jiff::tz::TimeZone;

libfuzzer_sys::fuzz_target!(|text: &str| {
    let _ = zabra_tools::shared::when::time_at(
        text,
        &Timestamp::constant(1_800_000_000, 0).to_zoned_datetime(TimeZone::UTC),
    );
    let _ = zabra_config::parse_duration(text, Some(std::time::Duration::from_secs(1)));
    let _ = zabra_config::parse_size(text, Some(1 << 30));
});
