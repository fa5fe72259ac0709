//! Escapes untrusted text so that a terminal displays it rather than interpreting it.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Replaces terminal control characters with escapes such as `\u001b`. Line endings and tabs are kept. If the
/// text is JSON, the result still parses to the same value.
pub fn escaped(text: &str) -> Cow<'_, str> {
    if !text.chars().any(is_terminal_control) {
        return text.into();
    }
    let mut safe = String::with_capacity(text.len() + 16);
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        // CRLF is harmless, but a lone carriage return would overwrite the line.
        if is_terminal_control(c) && !(c == '\r' && rest.peek() == Some(&'\n')) {
            let _ = write!(safe, "\\u{:04x}", u32::from(c));
        } else {
            safe.push(c);
        }
    }
    safe.into()
}

/// Like [`escaped`], but also escapes line endings, so that the text cannot add lines to the output.
pub fn one_line(text: &str) -> String {
    escaped(text).replace('\r', "\\u000d").replace('\n', "\\u000a")
}

/// Like [`one_line`], but also escapes tabs, so that the text cannot shift the columns of a table.
pub fn one_field(text: &str) -> String {
    one_line(text).replace('\t', "\\u0009")
}

/// Returns whether a terminal interprets this character rather than displaying it. This includes
/// bidirectional overrides, which can disguise text by reordering it.
pub fn is_terminal_control(c: char) -> bool {
    (c.is_control() && !matches!(c, '\n' | '\t'))
        || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{2028}' | '\u{2029}')
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOSTILE: &str = r#"[a0;\[\]P\\"\x00\x07\x08\t\n\r\x1b\x7f\x{9b}\x{202e}é]{0,16}"#;

    proptest! {
        #[test]
        fn escaped_text_has_no_control_characters(text in HOSTILE) {
            prop_assert!(!one_field(&text).contains(|c: char| c.is_control() || is_terminal_control(c)));
            prop_assert!(!escaped(&text).replace("\r\n", "").contains(is_terminal_control));
        }

        #[test]
        fn escaped_json_has_the_same_value(text in HOSTILE) {
            let value = serde_json::json!({ "name": text });
            let printed = format!("{value:#}");
            prop_assert_eq!(serde_json::from_str::<serde_json::Value>(&escaped(&printed)).unwrap(), value);
        }
    }

    #[test]
    fn terminal_control_characters_are_escaped() {
        for (text, shown) in [
            ("plain\n\ttext é 日本", "plain\n\ttext é 日本"),
            ("\x1b]0;title\x07", "\\u001b]0;title\\u0007"),
            ("\u{9b}31mred", "\\u009b31mred"),
            ("dos\r\nend\r", "dos\r\nend\\u000d"),
            ("a\u{7f}\u{202e}b", "a\\u007f\\u202eb"),
        ] {
            assert_eq!(escaped(text), shown);
        }
        assert_eq!(one_line("a\r\nb\x1b"), "a\\u000d\\u000ab\\u001b");
    }
}
