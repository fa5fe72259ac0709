//! Date formatting that matches Java's.

use jiff::Timestamp;
use zabra_types::WallTime;

/// Formats a time as `java.util.Date` does, always in UTC: `Sat Nov 21 05:23:26 UTC 2026`.
pub(crate) fn java(time: WallTime) -> String {
    let time = Timestamp::from_millisecond(time.millis()).unwrap_or(Timestamp::MAX);
    time.strftime("%a %b %d %H:%M:%S UTC %Y").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn date_format_matches_java() {
        for (millis, text) in [
            (0, "Thu Jan 01 00:00:00 UTC 1970"),
            (-1, "Wed Dec 31 23:59:59 UTC 1969"),
            (951_782_400_000, "Tue Feb 29 00:00:00 UTC 2000"),
            (1_795_251_255_289, "Sat Nov 21 08:54:15 UTC 2026"),
            (4_107_542_399_999, "Sun Feb 28 23:59:59 UTC 2100"),
            (4_107_542_400_000, "Mon Mar 01 00:00:00 UTC 2100"),
        ] {
            assert_eq!(java(WallTime::from_millis(millis)), text);
        }
    }
}
