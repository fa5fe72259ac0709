//! Durations and sizes as users write them, in `zoo.cfg` and on the command lines of both products.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

/// Parses a duration such as `500ms`, `1h30m`, `1.5h` or `2 weeks`. A day has 24 hours; months and years are refused.
///
/// A bare number counts in `default_unit`, and is refused if that is `None`.
pub fn parse_duration(text: &str, default_unit: Option<Duration>) -> Option<Duration> {
    if let Ok(number) = text.parse::<f64>() {
        return Duration::try_from_secs_f64(number * default_unit?.as_secs_f64()).ok();
    }
    // jiff also reads `1:30:00`, but a user may mean minutes and seconds by `1:30`.
    let span: Span = text.parse().ok().filter(|_| !text.contains(':'))?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
}

/// Parses a size such as `512M`, `20 GiB` or `1.5T`, and rounds it up to whole bytes. The unit is `B`, or `K`, `M`, `G` or
/// `T` optionally followed by `i`, `B` or `iB`, in any case. All units are powers of 1,024, as in the JVM's flags.
///
/// A bare number counts in `default_unit` bytes, and is refused if that is `None`.
pub fn parse_size(text: &str, default_unit: Option<u64>) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let (number, unit) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    let unit: u64 = match unit.trim_start() {
        "" => default_unit?,
        "b" => 1,
        "k" | "kb" | "ki" | "kib" => 1 << 10,
        "m" | "mb" | "mi" | "mib" => 1 << 20,
        "g" | "gb" | "gi" | "gib" => 1 << 30,
        "t" | "tb" | "ti" | "tib" => 1 << 40,
        _ => return None,
    };
    if !number.contains('.') {
        return number.parse::<u64>().ok()?.checked_mul(unit);
    }
    let bytes = (number.parse::<f64>().ok()? * unit as f64).ceil();
    (unit > 1 && bytes < u64::MAX as f64).then_some(bytes as u64)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: Option<Duration> = Some(Duration::from_secs(1));

    #[test]
    fn each_spelling_of_a_duration_has_its_meaning() {
        let table: [(u64, &[&str]); 7] = [
            (0, &["0s", "0d"]),
            (500, &["500ms", "+500ms", "0500ms", "0.5s", "0,5s", "500 millis", "500000us"]),
            (600_000, &["10m", "10min", "10 minutes", "600s", "PT10M"]),
            (5_400_000, &["1h30m", "1h 30m", "1.5h", "90m", "1 hour, 30 minutes"]),
            (172_800_000, &["2d", "2 days", "48h", "P2D"]),
            (604_800_000, &["1w", "1 week", "7d"]),
            (3_153_600_000_000, &["36500d", "876000h", "52560000m", "3153600000s", "3153600000000ms"]),
        ];
        for (millis, texts) in table {
            for text in texts {
                assert_eq!(parse_duration(text, None), Some(Duration::from_millis(millis)), "{text}");
            }
        }
        for text in ["", "-1", "-1m", "10m ago", "inf", "NaN", "1e99", "1mo", "1y", "10M", "01:30:00", "soon"]
        {
            assert_eq!(parse_duration(text, SECOND), None, "{text}");
        }
    }

    #[test]
    fn each_spelling_of_a_size_has_its_meaning() {
        let table: [(u64, &[&str]); 7] = [
            (7, &["7b", "7 B", "007B"]),
            (103, &["0.1K"]),
            (4 << 10, &["4k", "4K", "4kB", "4KB", "4Ki", "4KiB", "4 kib"]),
            (512 << 20, &["512m", "512M", "512MB", "512Mi", "512MiB", "0.5G", ".5g"]),
            (3 << 29, &["1.5G", "1.50 GB", "1536M"]),
            (2 << 40, &["2T", "2.T", "2.0TB", "2Ti", "2048G", " 2048\tgib "]),
            (u64::MAX, &["18446744073709551615B"]),
        ];
        for (bytes, texts) in table {
            for text in texts {
                assert_eq!(parse_size(text, None), Some(bytes), "{text}");
            }
        }
        for text in [
            "",
            "G",
            ".G",
            "1.5",
            "1,5G",
            "1.2.3G",
            "-1G",
            "1e3",
            "1GG",
            "1iB",
            "1P",
            "1Gé",
            "16777216T",
            "16777216.0T",
        ] {
            assert_eq!(parse_size(text, Some(1)), None, "{text}");
        }
    }

    #[test]
    fn bare_number_has_the_default_unit_or_is_refused() {
        assert_eq!(
            [SECOND, None].map(|unit| parse_duration("2.5", unit)),
            [Some(Duration::from_millis(2500)), None]
        );
        assert_eq!(
            [Some(1), Some(1 << 30), None].map(|unit| parse_size("20", unit)),
            [Some(20), Some(20 << 30), None]
        );
    }

    proptest! {
        #[test]
        fn parts_of_a_duration_add_up(days in 0..40_000_u64, minutes in 0..100_000_u64, millis in 0..100_000_u64) {
            let sum = Duration::from_millis((days * 1440 + minutes) * 60_000 + millis);
            prop_assert_eq!(parse_duration(&format!("{days}d{minutes}m{millis}ms"), None), Some(sum));
        }

        #[test]
        fn unit_multiplies_by_a_power_of_1024(n: u64, shift in 0..64_u32, unit in "[kmgtKMGT]", end in "i?[bB]?") {
            let (n, power) = (n >> shift, "kmgt".find(&unit.to_lowercase()).unwrap() + 1);
            prop_assert_eq!(parse_size(&n.to_string(), Some(1)), Some(n));
            prop_assert_eq!(parse_size(&format!("{n}{unit}{end}"), None), u64::try_from(u128::from(n) << (10 * power)).ok());
        }

        #[test]
        fn text_without_a_digit_is_refused(text in "[0-9.+-]{0,3}.{0,4}") {
            let is_accepted = parse_size(&text, Some(1)).is_some() || parse_duration(&text, SECOND).is_some();
            prop_assert!(!is_accepted || text.contains(|c: char| c.is_ascii_digit()));
        }
    }
}
