//! Timestamps in the formats of the CloudStack API.

pub(crate) use corral_store::now_ms;
use jiff::Timestamp;

/// Parses a client's timestamp. It must have an offset such as `+0000` or `Z`, and may have fractional
/// seconds.
pub(crate) fn parse_timestamp(text: &str) -> Option<Timestamp> {
    let forms = ["%Y-%m-%dT%H:%M:%S%.f%z", "%Y-%m-%dT%H:%M:%S%.f%:z"];
    let read = |form: &&str| Timestamp::strptime(form, text.replace('Z', "+0000")).ok();
    forms.iter().find_map(read)
}

/// Formats Unix milliseconds for a response.
pub(crate) fn time(ms: i64) -> String {
    let moment = Timestamp::from_millisecond(ms).unwrap_or_default();
    moment.strftime("%Y-%m-%dT%H:%M:%S+0000").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_parsed_in_every_format_that_clients_send() {
        let expected = "2026-12-19T02:00:00Z".parse().unwrap();
        for text in [
            "2026-12-19T02:00:00+0000",
            "2026-12-19T02:00:00Z",
            "2026-12-19T03:00:00.000+01:00",
            "2026-12-19T03:00:00+0100",
        ] {
            assert_eq!(parse_timestamp(text), Some(expected), "{text}");
        }
        assert_eq!(parse_timestamp("tomorrow"), None);
    }
}
