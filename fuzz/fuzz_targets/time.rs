#![no_main]

use jiff::Timestamp;
use jiff::tz::TimeZone;

libfuzzer_sys::fuzz_target!(|text: &str| {
    let _ = zabra_tools::when::time_at(text, &Timestamp::constant(1_800_000_000, 0).to_zoned(TimeZone::UTC));
});
