//! Parses the times and zxids that people type.

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::strtime;
use jiff::tz::{Offset, TimeZone};
use jiff::{Span, Timestamp, ZonedDateTime};
use zabra_archive::replay::Until;
use zabra_types::{WallTime, Zxid};

const EXAMPLES: &str = "expected a time such as '10 minutes ago', '14:30', 'yesterday 14:30', '2026-12-24 14:30:05' or '2026-12-24T14:30:05Z'";

/// The accepted date formats. Formats like `01/02/2026` are deliberately excluded, because the order of day
/// and month differs between countries.
const DATES: [&str; 9] = [
    "%Y-%m-%d",
    "%Y/%m/%d",
    "%d.%m.%Y",
    "%d %b %Y",
    "%d %B %Y",
    "%b %d %Y",
    "%B %d %Y",
    "%b %d, %Y",
    "%B %d, %Y",
];

/// The accepted times of day.
const TIMES: [&str; 5] = ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S%p", "%I:%M%p", "%I%p"];

/// Parses a zxid in hexadecimal with `0x`, or in decimal.
pub(crate) fn zxid(text: &str) -> Result<Zxid, String> {
    let raw = match text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        Some(hex) => i64::from_str_radix(hex, 16),
        None => text.parse(),
    };
    let raw = raw.ok().filter(|raw| *raw >= 0);
    raw.map(Zxid::from_raw).ok_or_else(|| "expected a zxid such as 0x100000012".to_owned())
}

/// Parses a zxid in hexadecimal or a time, and returns the point in history just before it.
pub(crate) fn before(text: &str) -> Result<Until, String> {
    if text.starts_with("0x") || text.starts_with("0X") {
        let previous = zxid(text)?.raw() - 1;
        return (previous >= 0)
            .then_some(Until::Zxid(Zxid::from_raw(previous)))
            .ok_or("nothing precedes zxid 0x0".into());
    }
    let time = time(text).map_err(|error| format!("{error}; a zxid starts with 0x"))?;
    Ok(Until::Time(WallTime::from_millis(time.millis() - 1)))
}

/// Parses a time in the past. A time without a zone is local.
pub(crate) fn time(text: &str) -> Result<WallTime, String> {
    let now = ZonedDateTime::now();
    let at = time_at(text, &now)?;
    if at > now.timestamp() {
        return Err(format!(
            "the given time is in the future; the local time is {}",
            now.strftime("%Y-%m-%d %H:%M:%S %Z")
        ));
    }
    Ok(WallTime::from_millis(at.as_millisecond()))
}

/// Parses `text` as a time, relative to `now` and in its time zone.
pub fn time_at(text: &str, now: &ZonedDateTime) -> Result<Timestamp, String> {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let lower = text.to_ascii_lowercase();
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit() || matches!(c, '-' | '.' | ' '));
    if unit.strip_prefix('M').is_some_and(|rest| !rest.starts_with(char::is_alphabetic)) {
        return Err("M can mean months or minutes; spell the unit out".to_owned());
    }
    if let Some(at) = unix(&text).or_else(|| with_offset(&text)).or_else(|| relative(&lower, now)) {
        return Ok(at);
    }
    let (rest, zone) = split_zone(&reorder_date_output(&lower), now);
    let today = now.with_time_zone(zone.clone()).date();
    let civil = civil(&rest, today).ok_or_else(|| match rest.rsplit_once(' ') {
        Some((time, zone)) if zone.starts_with(char::is_alphabetic) && civil(time, today).is_some() => {
            format!("{} is not the local time zone; use a UTC offset, such as +01:00", zone.to_uppercase())
        }
        _ => EXAMPLES.to_owned(),
    })?;
    zone.to_ambiguous_timestamp(civil).unambiguous().map_err(|_| {
        format!("{civil} is skipped or repeated by a change of daylight saving time; add a UTC offset, such as +01:00")
    })
}

/// Parses `@SECONDS`, or a number of 10 or 13 digits as seconds or milliseconds since the Unix epoch.
fn unix(text: &str) -> Option<Timestamp> {
    let digits = text.trim_prefix('@');
    let number = digits.parse().ok().filter(|_| digits.bytes().all(|byte| byte.is_ascii_digit()))?;
    match digits.len() {
        13 => Timestamp::from_millisecond(number).ok(),
        len if len == 10 || digits != text => Timestamp::from_second(number).ok(),
        _ => None,
    }
}

/// Parses the formats of RFC 3339, RFC 9557 and RFC 2822.
fn with_offset(text: &str) -> Option<Timestamp> {
    let zoned = || text.parse::<ZonedDateTime>().or_else(|_| jiff::fmt::rfc2822::parse(text)).ok();
    text.parse().ok().or_else(|| zoned().map(|zoned| zoned.timestamp()))
}

/// Parses `now` and durations such as `10 minutes ago`, `an hour ago`, `1h30m` and `-5m`.
fn relative(text: &str, now: &ZonedDateTime) -> Option<Timestamp> {
    if text == "now" {
        return Some(now.timestamp());
    }
    let text = text.trim_suffix(" ago").replace(" and ", " ");
    let one = text.strip_prefix("an ").or_else(|| text.strip_prefix("a "));
    let span: Span = one.map_or_else(|| text.clone(), |unit| format!("1 {unit}")).parse().ok()?;
    // jiff also reads `14:30:05` as a duration.
    let is_duration = !text.contains(':') && !text.starts_with('+');
    now.checked_sub(span.abs()).ok().filter(|_| is_duration).map(|at| at.timestamp())
}

/// Removes the weekday from the output of `date`, and moves a final year before the time of day. For example,
/// `thu dec 24 02:30:05 pm utc 2026` becomes `dec 24 2026 02:30:05 pm utc`.
fn reorder_date_output(text: &str) -> String {
    let mut words: Vec<_> = text.split(' ').collect();
    let Some(mut time) = words.iter().position(|word| word.contains(':')) else { return text.to_owned() };
    let is_year = |word: &&str| word.len() == 4 && word.bytes().all(|byte| byte.is_ascii_digit());
    if let Some(year) = words.last().copied().filter(is_year) {
        words.pop();
        words.insert(time, year);
        time += 1;
    }
    // A date has three words, so a fourth one before the time of day is the weekday.
    let has_weekday = time == 4 && words[3] != "at" && words[0].starts_with(char::is_alphabetic);
    words[usize::from(has_weekday)..].join(" ")
}

/// Splits `text` into a time and a time zone. The last word is treated as the zone if it is `UTC`, a UTC
/// offset, or the local zone's abbreviation for its standard or daylight saving time.
fn split_zone(text: &str, now: &ZonedDateTime) -> (String, TimeZone) {
    let local = |word: &str| {
        if word.eq_ignore_ascii_case(&now.strftime("%Z").to_string()) {
            return Some(now.offset());
        }
        let mut changes = now.time_zone().preceding(now.timestamp()).take(2);
        changes.find(|change| change.abbreviation().eq_ignore_ascii_case(word)).map(|change| change.offset())
    };
    let numeric = |word: &str| {
        // `date` prints zones without an abbreviation as `+03`.
        let word = if word.len() == 3 { format!("{word}00") } else { word.to_owned() };
        ["%z", "%:z"].iter().find_map(|format| strtime::parse(format, &word).ok()?.offset())
    };
    let zone = text.rsplit_once(' ').and_then(|(rest, word)| {
        let offset = match word {
            "utc" | "gmt" | "z" => Offset::UTC,
            _ => local(word).or_else(|| numeric(word))?,
        };
        Some((rest.to_owned(), TimeZone::fixed(offset)))
    });
    zone.unwrap_or_else(|| (text.to_owned(), now.time_zone().clone()))
}

/// Parses a day, a time of day, or both.
fn civil(text: &str, today: Date) -> Option<DateTime> {
    let text = text.replace(" at ", " ").replace(" am", "am").replace(" pm", "pm");
    let day = |text: &str| match text {
        "today" => Some(today),
        "yesterday" => today.yesterday().ok(),
        _ => DATES
            .iter()
            .find_map(|format| Date::strptime(format, text).ok().filter(|date| date.year() >= 1970)),
    };
    // ZooKeeper's log puts a comma before the milliseconds.
    let time =
        |text: &str| TIMES.iter().find_map(|format| Time::strptime(format, text.replace(',', ".")).ok());
    let both = |separator: char| {
        let (first, second) = text.rsplit_once(separator)?;
        Some(day(first.trim_end_matches(','))?.to_datetime(time(second)?))
    };
    let alone = day(&text).map(DateTime::from).or_else(|| Some(today.to_datetime(time(&text)?)));
    alone.or_else(|| both(' ')).or_else(|| both('t'))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn now() -> ZonedDateTime {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        "2026-12-24T17:00:00Z".parse::<Timestamp>().unwrap().to_zoned_datetime(zone)
    }

    #[test]
    fn common_time_formats_are_parsed() {
        for (expected, forms) in [
            ("2026-12-24T17:00:00Z", &["now", "18:00", "6pm", "6:00 PM", "today at 18:00", "17:00 UTC"][..]),
            (
                "2026-12-24T16:50:00Z",
                &["10 minutes ago", "10m", "-10m", "10 min ago", "600s ago", "17:50:00"],
            ),
            ("2026-10-25T00:30:00Z", &["Sun Oct 25 02:30:00 CEST 2026"]),
            ("2026-10-25T01:30:00Z", &["Sun Oct 25 02:30:00 CET 2026"]),
            ("2026-12-24T16:00:00Z", &["an hour ago", "1 Hour ago"]),
            ("2026-12-24T15:30:00Z", &["1h30m", "1 hour and 30 minutes ago", "1.5 hours ago"]),
            ("2026-12-22T23:00:00Z", &["yesterday", "2026-12-23", "23.12.2026", "December 23, 2026"]),
            (
                "2026-12-23T13:30:05.250Z",
                &["2026-12-23 14:30:05.250", "2026-12-23 14:30:05,250", "1798032605250"],
            ),
            (
                "2026-12-23T13:30:00Z",
                &[
                    "yesterday 14:30",
                    "2026-12-23 14:30",
                    "2026-12-23T14:30:00",
                    "2026/12/23 14:30",
                    "2026-12-23T13:30:00Z",
                    "2026-12-23 15:30+02:00",
                    "2026-12-23 15:30:00 +0200",
                    "2026-12-23 13:30 UTC",
                    "23 Dec 2026 14:30",
                    "Dec 23, 2026, 2:30:00 PM",
                    "Wed Dec 23 14:30:00 CET 2026",
                    "Wed Dec 23 01:30:00 PM UTC 2026",
                    "Wed 23 Dec 2026 02:30:00 PM CET",
                    "Wed 23 Dec 14:30:00 CET 2026",
                    "Wed Dec 23 16:30:00 +03 2026",
                    "Dec 23, 2026 at 14:30",
                    "2026-12-23 14:30:00.000+01:00",
                    "Wed, 23 Dec 2026 13:30:00 GMT",
                    "@1798032600",
                ],
            ),
        ] {
            for form in forms {
                assert_eq!(time_at(form, &now()), Ok(expected.parse().unwrap()), "{form}");
            }
        }
    }

    #[test]
    fn ambiguous_time_arguments_are_rejected() {
        for text in ["", "10", "01/02/2026", "26-12-24", "soon", "+5m", "25:00"] {
            assert_eq!(time_at(text, &now()), Err(EXAMPLES.to_owned()), "{text}");
        }
        assert!(time_at("2026-10-25 02:30", &now()).unwrap_err().contains("daylight"));
        for text in ["14:30 PST", "Tue Dec 22 10:00:00 PST 2026"] {
            assert!(
                time_at(text, &now()).unwrap_err().starts_with("PST is not the local time zone"),
                "{text}"
            );
        }
        assert!(time_at("1M ago", &now()).unwrap_err().contains("months or minutes"));
        assert!(time("2999-01-01").unwrap_err().contains("future"));
    }

    #[test]
    fn zxid_arguments_can_be_hexadecimal_or_decimal() {
        assert_eq!([zxid("0x10"), zxid("16")], [Ok(Zxid::from_raw(16)), Ok(Zxid::from_raw(16))]);
        assert!(zxid("-1").is_err() && zxid("10000000a").is_err());
    }

    proptest! {
        #[test]
        fn parsing_arbitrary_text_never_panics(text in "([0-9]{1,14}|[-+:./@, tTé]|ago|years|yesterday|pm|dec|utc){0,10}") {
            let _ = time_at(&text, &now());
        }
    }
}
