//! The period that `startdate` and `enddate` select.

use std::ops::RangeInclusive;

use crate::error::ApiError;
use crate::parameters::Parameters;
use crate::time::parse_timestamp;

/// Returns the range from `startdate` to `enddate` in Unix milliseconds. A date without a time covers the
/// whole day, and a time without seconds the whole minute. A time without an offset is in UTC.
pub(crate) fn period(parameters: &Parameters) -> Result<RangeInclusive<i64>, ApiError> {
    let bound = |name, [time_of_day, seconds]: [&str; 2], open| {
        let Some(text) = parameters.if_declared(name, Parameters::text)?.map(str::trim) else {
            return Ok(open);
        };
        let joined = text.replace(' ', "T");
        let forms = [
            text.to_owned(),
            format!("{joined}Z"),
            format!("{joined}:{seconds}Z"),
            format!("{text}T{time_of_day}Z"),
        ];
        // 30-12-26 would be read as a day in the year 30, and select events that the caller did not mean.
        let has_year = text.bytes().take_while(u8::is_ascii_digit).count() == 4;
        let found = forms.iter().filter(|_| has_year).find_map(|form| parse_timestamp(form));
        let found = found.map(|at| at.as_millisecond());
        found.ok_or_else(|| invalid!(name = text, "is not a date like 2026-01-31 or 2026-01-31 12:00:00"))
    };
    Ok(bound("startdate", ["00:00:00", "00"], i64::MIN)?
        ..=bound("enddate", ["23:59:59.999", "59.999"], i64::MAX)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn period_covers_whole_days_and_minutes_and_needs_a_year_of_four_digits() {
        let of = |text: &str| {
            period(&Parameters::new(&["startdate", "enddate"].map(|name| (name.into(), text.into()))))
        };
        for (text, first, length) in [
            ("1970-01-02", 86_400_000, 86_400_000),
            (" 1970-01-01 00:02 ", 120_000, 60_000),
            ("1970-01-01 00:00:03", 3000, 1),
            ("1970-01-01T01:00:03+0100", 3000, 1),
        ] {
            assert_eq!(of(text).unwrap(), first..=first + length - 1, "{text}");
        }
        for text in ["30-12-26", "1-2-3 10:00:00", "026-12-30", "-2026-12-30", "30-12-2026", "2026-12-30 10"]
        {
            assert!(of(text).is_err(), "{text}");
        }
    }
}
