//! Human-readable formatting of nodes, sizes and times.

use zabra_types::Stat;

/// Formats a byte count in the largest unit that keeps the value at 1 or more.
pub(super) fn size(bytes: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let mut amount = bytes as f64 / 1024.0;
    let mut unit = 0;
    while amount >= 1023.95 && unit + 1 < UNITS.len() {
        amount /= 1024.0;
        unit += 1;
    }
    format!("{amount:.1} {}", UNITS[unit])
}

/// Formats a duration using only its two largest units, such as hours and minutes.
pub(super) fn duration_text(milliseconds: i64) -> String {
    let seconds = milliseconds.max(0) / 1000;
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, minutes) => format!("{minutes}m {}s", seconds % 60),
        (0, hours, minutes) => format!("{hours}h {minutes}m"),
        (days, hours, _) => format!("{days}d {hours}h"),
    }
}

/// Formats a session id in hex, as ZooKeeper does.
pub(super) fn session(owner: i64) -> String {
    format!("{owner:#x}")
}

/// Returns a node's data size and ephemeral owner, where present, for a one-line summary.
pub(super) fn details(stat: &Stat) -> Vec<String> {
    let mut details = Vec::new();
    if let Ok(len @ 1..) = u64::try_from(stat.data_length) {
        details.push(size(len));
    }
    if stat.ephemeral_owner != 0 {
        details.push(format!("ephemeral of {}", session(stat.ephemeral_owner)));
    }
    details
}

/// Returns a one-line preview of data, as quoted text or hex bytes.
pub(super) fn preview(data: &[u8], width: usize) -> String {
    let Ok(text) = str::from_utf8(data) else {
        let hex: String = data.iter().take(width / 3).map(|byte| format!("{byte:02x} ")).collect();
        let cut = if data.len() > width / 3 { "…" } else { "" };
        return format!("<{}{cut}>", hex.trim_end());
    };
    let mut shown = String::from("\"");
    for (at, c) in text.chars().enumerate() {
        if at == width {
            shown.push('…');
            break;
        }
        match c {
            '"' => shown.push('"'),
            c => shown.extend(c.escape_debug()),
        }
    }
    shown.push('"');
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_sizes_are_formatted_with_binary_units() {
        let cases = [
            (0, "0 B"),
            (1023, "1023 B"),
            (1024, "1.0 KiB"),
            (1_048_524, "1023.9 KiB"),
            (1_048_560, "1.0 MiB"),
            (1_048_576, "1.0 MiB"),
            (5 << 30, "5.0 GiB"),
        ];
        for (bytes, shown) in cases {
            assert_eq!(size(bytes), shown, "{bytes}");
        }
        assert!(size(u64::MAX).ends_with("TiB"));
    }

    #[test]
    fn durations_are_formatted_with_two_largest_units() {
        let cases = [(-5, "0s"), (999, "0s"), (61_000, "1m 1s"), (3_600_000, "1h 0m"), (90_061_000, "1d 1h")];
        for (milliseconds, shown) in cases {
            assert_eq!(duration_text(milliseconds), shown, "{milliseconds}");
        }
    }

    #[test]
    fn preview_of_znode_data_fits_on_one_line() {
        let cases: [(&[u8], &str); 5] = [
            (b"", "\"\""),
            (b"a\n\tb", "\"a\\n\\tb\""),
            (b"{\"a\":1}", "\"{\"a\":1}\""),
            (b"0123456789xyz", "\"0123456789…\""),
            (&[0xff, 0, 1, 2], "<ff 00 01…>"),
        ];
        for (data, shown) in cases {
            assert_eq!(preview(data, 10), shown);
        }
    }
}
