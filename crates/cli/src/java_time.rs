//! Date formatting. Most formats match ZooKeeper's tools: local time, as Java 17 prints it in English. Java
//! 20 and later put a narrow space before AM and PM; a plain space is used here so that scripts can split on
//! it.

use jiff::Timestamp;
use jiff::tz::TimeZone;

/// Formats like `Date.toString`: `Thu Jan 01 00:00:00 UTC 1970`.
pub fn date(millis: i64) -> String {
    formatted(millis, "%a %b %d %H:%M:%S %Z %Y")
}

/// Formats like a `DateFormat` with a short date and a long time: `1/1/70, 12:00:00 AM UTC`.
pub fn short_with_zone(millis: i64) -> String {
    formatted(millis, "%-m/%-d/%y, %-I:%M:%S %p %Z")
}

/// Formats like a `DateFormat` with a medium date and time: `Jan 1, 1970, 12:00:00 AM`.
pub fn medium(millis: i64) -> String {
    formatted(millis, "%b %-d, %Y, %-I:%M:%S %p")
}

/// Formats a sortable timestamp with second precision and its UTC offset: `1970-01-01 01:00:00+01:00`.
pub fn sortable(millis: i64) -> String {
    formatted(millis, "%Y-%m-%d %H:%M:%S%:z")
}

/// Like [`sortable`], with milliseconds: `1970-01-01 01:00:00.000+01:00`.
pub fn precise(millis: i64) -> String {
    formatted(millis, "%Y-%m-%d %H:%M:%S%.3f%:z")
}

/// Formats the time of day: `00:00:00.000`.
pub fn time_of_day(millis: i64) -> String {
    formatted(millis, "%H:%M:%S%.3f")
}

/// Formats as ISO 8601 in UTC, for JSON output.
pub fn iso(millis: i64) -> String {
    Timestamp::from_millisecond(millis).map_or_else(|_| millis.to_string(), |at| at.to_string())
}

/// Formats in the local time zone. An out-of-range timestamp, which a corrupt file may contain, is printed as
/// a number.
fn formatted(millis: i64, format: &str) -> String {
    formatted_in(millis, format, TimeZone::system())
}

fn formatted_in(millis: i64, format: &str, zone: TimeZone) -> String {
    match Timestamp::from_millisecond(millis) {
        Ok(at) => at.to_zoned_datetime(zone).strftime(format).to_string(),
        Err(_) => millis.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn date_formats_match_java() {
        let at = 1_795_248_500_123;
        let utc = |format| formatted_in(at, format, TimeZone::UTC);
        assert_eq!(utc("%a %b %d %H:%M:%S %Z %Y"), "Sat Nov 21 08:08:20 UTC 2026");
        assert_eq!(utc("%-m/%-d/%y, %-I:%M:%S %p %Z"), "11/21/26, 8:08:20 AM UTC");
        assert_eq!(utc("%b %-d, %Y, %-I:%M:%S %p"), "Nov 21, 2026, 8:08:20 AM");
        assert_eq!(iso(at), "2026-11-21T08:08:20.123Z");
    }

    #[test]
    fn formatting_the_smallest_and_largest_timestamps_produces_non_empty_text() {
        for millis in [i64::MIN, i64::MAX, -1, 0] {
            assert!(!date(millis).is_empty());
            assert!(!iso(millis).is_empty());
        }
        assert_eq!(date(i64::MAX), i64::MAX.to_string());
    }
}
