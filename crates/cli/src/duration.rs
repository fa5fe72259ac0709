//! Parses the durations in command-line options.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Parses a number of seconds, or a duration with units such as `10m` or `1h30m`.
pub fn parse(text: &str) -> Result<Duration, String> {
    zabra_config::parse_duration(text, Some(Duration::from_secs(1)))
        .ok_or_else(|| "expected a number of seconds, or a duration such as 90s, 10m or 2h".to_owned())
}

/// Returns a parser like [`parse`] for a whole number of seconds in `range`.
pub fn seconds<T>(range: RangeInclusive<T>) -> impl Fn(&str) -> Result<T, String> + Clone
where
    T: TryFrom<u64> + PartialOrd + Clone + std::fmt::Display,
{
    move |text| {
        let duration = parse(text)?;
        let seconds = T::try_from(duration.as_secs()).ok();
        seconds.filter(|seconds| duration.subsec_nanos() == 0 && range.contains(seconds)).ok_or_else(|| {
            format!("expected a whole number of seconds from {} to {}", range.start(), range.end())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_is_a_number_of_seconds_or_has_units() {
        for (text, millis) in
            [("2.5", 2500), ("500ms", 500), ("10m", 600_000), ("1h30m", 5_400_000), ("2 days", 172_800_000)]
        {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "-1", "-1m", "10m ago", "inf", "NaN", "1e99", "1 month", "10M", "01:30:00", "soon"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn whole_seconds_must_be_in_range() {
        let parse = seconds(1..=3600_u32);
        assert_eq!(parse("1h"), Ok(3600));
        for text in ["0", "61m", "1.5", "1500ms", "4294967297"] {
            assert!(parse(text).unwrap_err().contains("from 1 to 3600"), "{text}");
        }
    }
}
