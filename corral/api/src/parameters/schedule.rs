//! The parameters of snapshot policies and backup schedules.

use corral_model::Interval;
use jiff::tz::TimeZone;

use crate::error::ApiError;

/// The intervals, in the order of CloudStack's numbers for them.
pub(crate) const INTERVALS: [Interval; 4] =
    [Interval::Hourly, Interval::Daily, Interval::Weekly, Interval::Monthly];

pub(crate) const fn interval_name(interval: Option<Interval>) -> &'static str {
    match interval {
        None => "MANUAL",
        Some(Interval::Hourly) => "HOURLY",
        Some(Interval::Daily) => "DAILY",
        Some(Interval::Weekly) => "WEEKLY",
        Some(Interval::Monthly) => "MONTHLY",
    }
}

/// Parses the value `text` of the parameter `name`.
pub(crate) fn parse_interval(name: &str, text: &str) -> Result<Interval, ApiError> {
    INTERVALS
        .into_iter()
        .find(|it| interval_name(Some(*it)).eq_ignore_ascii_case(text))
        .ok_or_else(|| invalid!(name = text, "must be one of HOURLY, DAILY, WEEKLY, MONTHLY"))
}

pub(crate) fn check_time_zone(name: &str) -> Result<&str, ApiError> {
    if !TimeZone::get(name).is_ok_and(|found| !found.is_unknown()) {
        return Err(invalid!(
            "timezone" = name,
            "is unknown; use UTC or a name such as Europe/Zurich, which needs the package \
             tzdata on the hosts"
        ));
    }
    Ok(name)
}

/// Parses CloudStack's `MM`, `MM:HH` or `MM:HH:DD` into the minute, hour and day.
pub(crate) fn parse_schedule(interval: Interval, text: &str) -> Result<[u8; 3], ApiError> {
    let (ranges, expected): (&[_], _) = match interval {
        Interval::Hourly => (&[0..=59; 1], "MM, the minute"),
        Interval::Daily => (&[0..=59, 0..=23], "MM:HH, the minute and the hour"),
        Interval::Weekly => (&[0..=59, 0..=23, 1..=7], "MM:HH:DD, with a day from 1 (Sunday) to 7"),
        Interval::Monthly => (&[0..=59, 0..=23, 1..=28], "MM:HH:DD, with a day from 1 to 28"),
    };
    let invalid = || {
        let interval = interval_name(Some(interval));
        invalid!("schedule" = text, "is not valid; {interval} schedules take {expected}")
    };
    let (mut parts, mut schedule) = (text.split(':'), [0; 3]);
    for (number, range) in schedule.iter_mut().zip(ranges) {
        let parsed = parts.next().and_then(|part| part.parse().ok());
        *number = parsed.filter(|number| range.contains(number)).ok_or_else(invalid)?;
    }
    if parts.next().is_some() { Err(invalid()) } else { Ok(schedule) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedule_has_exactly_the_parts_that_its_interval_uses() {
        for (interval, valid, parts, invalid) in [
            (Interval::Hourly, "05", [5, 0, 0], ["60", "5:0", "-1"]),
            (Interval::Daily, "30:23", [30, 23, 0], ["30", "0:24", "0:0:1"]),
            (Interval::Weekly, "0:1:7", [0, 1, 7], ["0:1:0", "0:1:8", "0:1"]),
            (Interval::Monthly, "0:1:28", [0, 1, 28], ["0:1:29", "0:1:1:", "a:b:c"]),
        ] {
            assert_eq!(parse_schedule(interval, valid), Ok(parts));
            for text in invalid {
                assert_eq!(parse_schedule(interval, text).unwrap_err().code, 431, "{text}");
            }
        }
    }
}
