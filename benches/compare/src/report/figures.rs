//! Formats figures with no more digits than the measurements justify.

use super::results::Kind;

/// Formats `value` with `digits` significant digits and with commas between thousands.
pub(super) fn rounded(value: f64, digits: i32) -> String {
    if !value.is_normal() {
        return format!("{value}");
    }
    let last_digit = |value: f64| value.abs().log10().floor() as i32 + 1 - digits;
    let step = 10_f64.powi(last_digit(value));
    let value = (value / step).round() * step;
    let mut text = format!("{value:.0$}", (-last_digit(value)).max(0) as usize);
    let first = usize::from(value < 0.0);
    let mut at = text.find('.').unwrap_or(text.len());
    while at > first + 3 {
        at -= 3;
        text.insert(at, ',');
    }
    text
}

/// Formats a whole number with all its digits.
pub(super) fn count(number: usize) -> String {
    rounded(number as f64, number.max(1).ilog10() as i32 + 1)
}

/// Formats a figure with its unit. Operations per second have no unit.
pub(super) fn figure(value: f64, kind: Kind) -> String {
    match kind {
        Kind::Throughput | Kind::Scaling | Kind::Rate => rounded(value, 3),
        Kind::Share => percent(value),
        Kind::Microseconds if value >= 995_000.0 => format!("{} s", rounded(value / 1e6, 2)),
        Kind::Microseconds if value >= 995.0 => format!("{} ms", rounded(value / 1000.0, 2)),
        Kind::Microseconds => format!("{} µs", rounded(value, 2)),
        Kind::Times => format!("{value:.2}×"),
        Kind::PercentOfCore => format!("{}%", rounded(value, 2)),
        Kind::Bytes => format!("{} B", rounded(value, 3)),
    }
}

/// Formats a ratio as a factor.
pub(super) fn times(ratio: f64) -> String {
    format!("{}×", rounded(ratio, 2))
}

/// Formats a ratio as a percentage.
pub(super) fn percent(ratio: f64) -> String {
    format!("{:.0}%", ratio * 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_rounded_to_significant_digits() {
        for (value, digits, text) in [
            (2_099_324.0, 3, "2,100,000"),
            (999.7, 3, "1,000"),
            (9.97, 2, "10"),
            (0.4812, 2, "0.48"),
            (-123_456.0, 3, "-123,000"),
            (0.0, 2, "0"),
        ] {
            assert_eq!(rounded(value, digits), text);
        }
        assert_eq!(figure(51_234.0, Kind::Microseconds), "51 ms");
        assert_eq!(figure(998.0, Kind::Microseconds), "1.0 ms");
        assert_eq!([5, 1000, 18_001].map(count), ["5", "1,000", "18,001"]);
    }
}
