//! Makes text from other accounts and from guests safe to print. A terminal would obey the control characters in it.

use std::fmt::Write as _;

/// Whether a character controls the terminal, or changes the order in which the text after it is shown.
fn is_unsafe(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes a value that has to stay on one line.
pub(crate) fn escape_value(text: &str) -> String {
    escape(text, is_unsafe)
}

/// Escapes a text of several lines. JSON keeps its meaning, because the escapes are those of its strings.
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

/// The output of a serial console without its control sequences. Boot messages are full of them, so escapes would be unreadable.
pub(crate) fn plain_log(log: &str) -> String {
    let (mut plain, mut rest) = (String::with_capacity(log.len()), log.chars().peekable());
    // A carriage return would have let the following text overwrite the line.
    let mut has_returned = false;
    while let Some(character) = rest.next() {
        match character {
            '\x1b' => match rest.next_if(|next| matches!(next, '[' | ']' | 'P')) {
                Some('[') => {
                    while rest.next_if(|next| matches!(next, ' '..='?')).is_some() {}
                    rest.next_if(|next| matches!(next, '@'..='~'));
                }
                // A string such as a window title. An unterminated one hides no more than its line.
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
    fn a_log_loses_its_control_sequences_and_keeps_its_text() {
        let log = "\x1bc\x1b[2J[\x1b[0;32m OK \x1b[0m]\r\r\n\x1b]0;title\x07a\x1b(Bb\x1bP+q\x1b\\\n1%\r2%\x1b]open\nend";
        assert_eq!(plain_log(log), "[ OK ]\nab\n1%\n2%\nend");
    }

    proptest! {
        #[test]
        fn nothing_unsafe_is_left(text in HOSTILE) {
            prop_assert!(!escape_value(&text).contains(is_unsafe));
            for printed in [escape_lines(&text), plain_log(&text)] {
                prop_assert!(!printed.replace(['\n', '\t'], "").contains(is_unsafe), "{:?}", printed);
            }
        }

        #[test]
        fn escaped_json_has_the_same_value(text in HOSTILE) {
            let value = serde_json::json!({ "name": text });
            let printed = escape_lines(&format!("{value:#}"));
            prop_assert_eq!(serde_json::from_str::<serde_json::Value>(&printed).unwrap(), value);
        }
    }
}
