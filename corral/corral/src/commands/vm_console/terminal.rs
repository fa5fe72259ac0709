//! Makes a guest's serial output safe to print.

use zabra_cli::escape::is_terminal_control;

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
            _ if is_terminal_control(character) => {}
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
        fn plain_log_has_no_control_characters(text in HOSTILE) {
            prop_assert!(!plain_log(&text).contains(is_terminal_control));
        }
    }
}
