//! Escapes text that clients control, such as znode names, for monitoring output that scripts split into
//! lines and words.

use std::borrow::Cow;
use std::fmt::Write;

/// The prefix that marks an escaped byte in a metric name. It is followed by two upper-case hexadecimal
/// digits.
const NAME_ESCAPE: &str = "_0x";

/// Escapes text for use in a metric name. Collectors such as Telegraf accept only ASCII letters, digits, `_`,
/// `.` and `-`, so every other byte is escaped. An underscore is also escaped if it could be mistaken for the
/// start of an escape sequence, so different inputs never produce the same name.
pub(crate) fn metric_name(text: &str) -> Cow<'_, str> {
    let looks_escaped = |at: usize| {
        let digits = text[at..].strip_prefix(NAME_ESCAPE).and_then(|rest| rest.get(..2));
        digits.is_some_and(|digits| digits.chars().all(|c| matches!(c, '0'..='9' | 'A'..='F')))
    };
    escape(text, NAME_ESCAPE, |at, c| !(c.is_ascii_alphanumeric() || "_.-".contains(c)) || looks_escaped(at))
}

/// Escapes text so that it stays on one line: characters that some programs treat as line breaks are
/// percent-encoded.
pub(crate) fn line(text: &str) -> Cow<'_, str> {
    escape(text, "%", |_, c| c.is_control() || matches!(c, '\u{2028}' | '\u{2029}'))
}

fn escape<'a>(text: &'a str, prefix: &str, is_escaped: impl Fn(usize, char) -> bool) -> Cow<'a, str> {
    if !text.char_indices().any(|(at, c)| is_escaped(at, c)) {
        return Cow::Borrowed(text);
    }
    let mut out = String::new();
    for (at, c) in text.char_indices() {
        if is_escaped(at, c) {
            for byte in c.encode_utf8(&mut [0; 4]).bytes() {
                // Writing to a string does not fail.
                let _ = write!(out, "{prefix}{byte:02X}");
            }
        } else {
            out.push(c);
        }
    }
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whitespace_and_line_breaks_are_escaped_in_metric_names_and_text_output() {
        for (text, as_name, as_line) in [
            ("app-1_x86.y_0", "app-1_x86.y_0", "app-1_x86.y_0"),
            ("a b", "a_0x20b", "a b"),
            ("a_0x20b", "a_0x5F0x20b", "a_0x20b"),
            ("a\tb\r\nc", "a_0x09b_0x0D_0x0Ac", "a%09b%0D%0Ac"),
            ("é:", "_0xC3_0xA9_0x3A", "é:"),
            ("\u{85}\u{2028}", "_0xC2_0x85_0xE2_0x80_0xA8", "%C2%85%E2%80%A8"),
            ("", "", ""),
        ] {
            assert_eq!((&*metric_name(text), &*line(text)), (as_name, as_line));
        }
    }

    fn unescape(mut name: &str) -> Vec<u8> {
        let mut bytes = Vec::new();
        while let Some(first) = name.bytes().next() {
            let digits = name.strip_prefix(NAME_ESCAPE).and_then(|rest| rest.get(..2));
            let escaped = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
            bytes.push(escaped.unwrap_or(first));
            name = &name[if escaped.is_some() { NAME_ESCAPE.len() + 2 } else { 1 }..];
        }
        bytes
    }

    proptest::proptest! {
        #[test]
        fn escaped_metric_name_is_ascii_and_can_be_unescaped(text in "(_0x|[_0x2F %é]){0,12}") {
            let name = metric_name(&text);
            assert!(name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'), "{name}");
            assert_eq!(unescape(&name), text.as_bytes());
        }
    }
}
