//! Parses the date in `VM@DATE`.

use jiff::civil::{Date, Time};
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};

const FORMS: &str = "write it like 2027-01-05, 2027-01-05T14:30, '2027-01-05 14:30:15 +01:00', \
    '2027-01-05 14:30 Europe/Berlin' or yesterday; the default time zone is UTC";

/// Returns the end of the day, minute or second that `text` names, which is the first moment after it.
pub(super) fn end_of(text: &str, now: Timestamp) -> Result<Timestamp, String> {
    let invalid = || format!("{text:?} is not a valid date; {FORMS}");
    let (date, rest) = split_date(text.trim()).ok_or_else(invalid)?;
    let (time, zone) = split_time(rest).ok_or_else(invalid)?;
    let zone = time_zone(zone).ok_or_else(|| format!("the time zone in {text:?} is unknown; {FORMS}"))?;
    let date = match date {
        Day::Fixed(date) => date,
        Day::Today => zone.to_datetime(now).date(),
        Day::Yesterday => zone.to_datetime(now).date().yesterday().map_err(|_| invalid())?,
    };
    let Some((time, length)) = time else {
        let next = date.tomorrow().and_then(|next| next.to_zoned_datetime(zone));
        return next.map(|next| next.timestamp()).map_err(|_| invalid());
    };
    let start = zone.to_ambiguous_timestamp(date.to_datetime(time));
    if start.is_ambiguous() {
        return Err(format!(
            "{text:?} is skipped or occurs twice, because the clocks change; give an offset such as +01:00 instead"
        ));
    }
    start.unambiguous().and_then(|start| start.checked_add(length)).map_err(|_| invalid())
}

enum Day {
    Fixed(Date),
    Today,
    Yesterday,
}

/// Removes exactly `count` digits from the start of `text`, and returns their value.
fn digits<T: std::str::FromStr>(text: &mut &str, count: usize) -> Option<T> {
    let (number, rest) = text.split_at_checked(count)?;
    let value = number.parse().ok().filter(|_| number.bytes().all(|byte| byte.is_ascii_digit()))?;
    *text = rest;
    Some(value)
}

/// Like [`digits`] for two digits, which may follow one of the `separators`. After a separator, one digit is enough.
fn field(text: &mut &str, separators: &[char]) -> Option<i8> {
    let Some(mut rest) = text.strip_prefix(separators) else { return digits(text, 2) };
    let value = digits(&mut rest, 2).or_else(|| digits(&mut rest, 1))?;
    *text = rest;
    Some(value)
}

/// The year must come first, because 01/05/2027 means different days in different countries.
fn split_date(mut text: &str) -> Option<(Day, &str)> {
    for (word, day) in [("today", Day::Today), ("yesterday", Day::Yesterday)] {
        if let Some((_, rest)) =
            text.split_at_checked(word.len()).filter(|it| it.0.eq_ignore_ascii_case(word))
        {
            return Some((day, rest));
        }
    }
    let (year, separators) = (digits(&mut text, 4)?, ['-', '/', '.']);
    let (month, day) = (field(&mut text, &separators)?, field(&mut text, &separators)?);
    let is_complete = !text.starts_with(|c: char| c.is_ascii_digit());
    is_complete.then_some((Day::Fixed(Date::new(year, month, day).ok()?), text))
}

/// Returns the time of day with the length of its last unit, if there is one, and the text after it.
fn split_time(text: &str) -> Option<(Option<(Time, SignedDuration)>, &str)> {
    let clock = text.strip_prefix(['T', 't', '_', ' ']).map(str::trim_start);
    let Some(mut rest) = clock.filter(|it| it.starts_with(|c: char| c.is_ascii_digit())) else {
        // In 2027-01-05-03, the last number is more likely an hour than an offset.
        return (!text.starts_with('-')).then_some((None, text));
    };
    let hour = digits(&mut rest, 2).or_else(|| digits(&mut rest, 1))?;
    let minute = digits(&mut rest, 2).or_else(|| {
        rest = rest.strip_prefix(':')?;
        digits(&mut rest, 2)
    })?;
    let second = field(&mut rest, &[':']);
    // The API's times have whole seconds.
    if let Some(fraction) = rest.strip_prefix(['.', ',']).filter(|_| second.is_some()) {
        rest = fraction.trim_start_matches(|c: char| c.is_ascii_digit());
    }
    let length = SignedDuration::from_secs(if second.is_some() { 1 } else { 60 });
    Some((Some((Time::new(hour, minute, second.unwrap_or(0), 0).ok()?, length)), rest))
}

fn time_zone(text: &str) -> Option<TimeZone> {
    let text = text.trim();
    if ["", "Z", "UTC", "GMT"].iter().any(|name| name.eq_ignore_ascii_case(text)) {
        return Some(TimeZone::UTC);
    }
    let Some(mut rest) = text.strip_prefix(['+', '-']) else {
        // An abbreviation such as EST or CET is also the name of a zone, but not always the one that the user means.
        let name = text.strip_circumfix('[', ']').unwrap_or(text);
        return name.contains('/').then(|| TimeZone::get(name).ok())?;
    };
    let hours: i32 = digits(&mut rest, 2)?;
    let minutes = if rest.is_empty() { 0 } else { field(&mut rest, &[':']).filter(|it| *it < 60)? };
    let seconds = (hours * 60 + i32::from(minutes)) * if text.starts_with('-') { -60 } else { 60 };
    Offset::from_seconds(seconds).ok().filter(|_| rest.is_empty()).map(TimeZone::fixed)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn end(text: &str) -> Result<String, String> {
        end_of(text, "2027-03-01T00:30:00Z".parse().unwrap()).map(|end| end.to_string())
    }

    #[test]
    fn date_ends_after_its_last_unit() {
        for (text, expected) in [
            ("2027-01-05", "2027-01-06T00:00:00Z"),
            (" 2027/1/5 ", "2027-01-06T00:00:00Z"),
            ("20270105", "2027-01-06T00:00:00Z"),
            ("2027-01-05 +02", "2027-01-05T22:00:00Z"),
            ("2027-01-05 3:07", "2027-01-05T03:08:00Z"),
            ("2027-01-05_14:30", "2027-01-05T14:31:00Z"),
            ("20270105T143015Z", "2027-01-05T14:30:16Z"),
            ("2027-01-05 14:30:15 UTC", "2027-01-05T14:30:16Z"),
            ("2027-01-05T14:30:15.250-0330", "2027-01-05T18:00:16Z"),
            ("2027-07-05 14:30 Europe/Berlin", "2027-07-05T12:31:00Z"),
            ("2027-03-28[Europe/Berlin]", "2027-03-28T22:00:00Z"),
            ("Today", "2027-03-02T00:00:00Z"),
            ("yesterday 23:00", "2027-02-28T23:01:00Z"),
            ("yesterday -05:00", "2027-02-28T05:00:00Z"),
        ] {
            assert_eq!(end(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn unclear_date_is_refused() {
        for (text, said) in [
            ("", "not a valid date"),
            ("01/05/2027", "not a valid date"),
            ("01052027", "not a valid date"),
            ("2027-01", "not a valid date"),
            ("2027-02-30", "not a valid date"),
            ("2027-01-05-03", "not a valid date"),
            ("2027-01-05 14", "not a valid date"),
            ("2027-01-05 24:00", "not a valid date"),
            ("9999-12-31", "not a valid date"),
            ("2027-01-05 2:30 pm", "time zone"),
            ("2027-01-05 14:30 EST", "time zone"),
            ("2027-01-05 14:30 Mars/Olympus", "time zone"),
            ("2027-10-31 02:30 Europe/Berlin", "clocks change"),
        ] {
            assert!(end(text).unwrap_err().contains(said), "{text}: {:?}", end(text));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn printed_time_selects_the_period_that_contains_it(
            second in 0..4_000_000_000_i64,
            quarters in -48..=56_i32,
            date in prop::sample::select(vec!["%Y-%m-%d", "%Y/%-m/%-d", "%Y%m%d"]),
            (time, length) in prop::sample::select(vec![
                ("T%H:%M:%S", 1), ("_%H%M%S", 1), (" %-H:%M", 60), ("T%H%M", 60), (" ", 86_400),
            ]),
            zone in prop::sample::select(vec!["%z", " %:z"]),
        ) {
            let (moment, offset) = (Timestamp::from_second(second).unwrap(), quarters * 900);
            let local = moment.to_zoned_datetime(TimeZone::fixed(Offset::from_seconds(offset).unwrap()));
            let text = local.strftime(&format!("{date}{time}{zone}")).to_string();
            let expected = second + length - (second + i64::from(offset)).rem_euclid(length);
            prop_assert_eq!(end_of(&text, Timestamp::UNIX_EPOCH).map(|end| end.as_second()), Ok(expected), "{}", text);
        }

        #[test]
        fn arbitrary_text_never_panics(text in r"(9999-12-3[01]|0000-01-01|2027|today)?[-0-9T:+/. Zé\[\]]{0,16}") {
            if let Err(error) = end(&text) {
                let quoted = format!("{text:?}");
                prop_assert!(error.contains(&quoted));
            }
        }
    }
}
