//! Sanitizes text from other accounts and from guests before printing, so that its control characters cannot
//! manipulate the terminal.

use std::fmt::Write as _;

/// Whether a character controls the terminal, or changes the order in which the text after it is shown.
fn is_unsafe(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes all control characters in `text`, including newlines, so that it prints safely on one line.
pub(crate) fn escape_value(text: &str) -> String {
    escape(text, is_unsafe)
}

/// Escapes control characters, except newlines and tabs. Uses JSON's `\uXXXX` escapes, so JSON output still
/// parses to the same value.
pub(crate) fn escape_lines(text: &str) -> String {
    escape(text, |character| is_unsafe(character) && !matches!(character, '\n' | '\t'))
}

fn escape(text: &str, needs_escape: impl Fn(char) -> bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if needs_escape(character) {
            let _ = write!(escaped, "\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Strips terminal control sequences from serial console output. Boot messages contain so many that escaping
/// them would make the log unreadable.
pub(crate) fn plain_log(log: &str) -> String {
    let (mut plain, mut rest) = (String::with_capacity(log.len()), log.chars().peekable());
    // Tracks a pending carriage return, which becomes a newline so that the following text cannot overwrite
    // the line.
    let mut has_returned = false;
    while let Some(character) = rest.next() {
        match character {
            '\x1b' => match rest.next_if(|next| matches!(next, '[' | ']' | 'P')) {
                Some('[') => {
                    while rest.next_if(|next| matches!(next, ' '..='?')).is_some() {}
                    rest.next_if(|next| matches!(next, '@'..='~'));
                }
                // Skip an OSC or DCS string, such as a window title. If it is unterminated, skipping stops at
                // the end of the line.
                Some(_) => while rest.next_if(|next| !next.is_control()).is_some() {},
                None => {
                    while rest.next_if(|next| matches!(next, ' '..='/')).is_some() {}
                    rest.next_if(|next| matches!(next, '0'..='~'));
                }
            },
            '\r' => has_returned = !plain.is_empty() && !plain.ends_with('\n'),
            _ if is_unsafe(character) && !matches!(character, '\n' | '\t') => {}
            _ => {
                if std::mem::take(&mut has_returned) && character != '\n' {
                    plain.push('\n');
                }
                plain.push(character);
            }
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOSTILE: &str = r#"[a0;\[\]P\\"\x00\x07\x08\t\n\r\x1b\x7f\x{9b}\x{202e}é]{0,16}"#;

    #[test]
    fn converting_a_log_to_plain_text_removes_terminal_control_sequences() {
        let log = "\x1bc\x1b[2J[\x1b[0;32m OK \x1b[0m]\r\r\n\x1b]0;title\x07a\x1b(Bb\x1bP+q\x1b\\\n1%\r2%\x1b]open\nend";
        assert_eq!(plain_log(log), "[ OK ]\nab\n1%\n2%\nend");
    }

    proptest! {
        #[test]
        fn sanitized_text_contains_no_unsafe_control_characters(text in HOSTILE) {
            prop_assert!(!escape_value(&text).contains(is_unsafe));
            for printed in [escape_lines(&text), plain_log(&text)] {
                prop_assert!(!printed.replace(['\n', '\t'], "").contains(is_unsafe), "{:?}", printed);
            }
        }

        #[test]
        fn escaping_json_for_the_terminal_does_not_change_its_parsed_value(text in HOSTILE) {
            let value = serde_json::json!({ "name": text });
            let printed = escape_lines(&format!("{value:#}"));
            prop_assert_eq!(serde_json::from_str::<serde_json::Value>(&printed).unwrap(), value);
        }
    }
}
