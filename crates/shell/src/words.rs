//! Splits an input line into words.

use std::ops::Range;

/// A word of an input line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Word {
    /// The text with quotes and backslashes removed.
    pub(crate) text: String,
    /// The byte range in the line, including any quotes.
    pub(crate) span: Range<usize>,
}

/// The error for an input line with an unclosed quote. Contains the byte offset of the opening quote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnclosedQuote(pub(crate) usize);

/// Splits a line as zkCli does. A word that starts with a quote ends at the matching quote, even if no space
/// follows. A quote inside a word is an ordinary character. A backslash escapes the next character and is
/// removed.
///
/// zkCli (JLine) removes backslashes before it parses quotes, so it splits `"a\"b"` at the escaped quote. In
/// this function, an escaped quote never ends a word.
pub(crate) fn split(line: &str) -> Result<Vec<Word>, UnclosedQuote> {
    let mut words = Vec::new();
    let mut rest = line.char_indices().peekable();
    while let Some(&(start, first)) = rest.peek() {
        if is_space(first) {
            rest.next();
            continue;
        }
        let quote = matches!(first, '"' | '\'').then_some(first);
        if quote.is_some() {
            rest.next();
        }
        let mut text = String::new();
        let end = loop {
            match (rest.next(), quote) {
                (None, Some(_)) => return Err(UnclosedQuote(start)),
                (None, None) => break line.len(),
                (Some((at, c)), Some(quote)) if c == quote => break at + c.len_utf8(),
                (Some((_, '\\')), _) => text.extend(rest.next().map(|(_, escaped)| escaped)),
                (Some((at, c)), None) if is_space(c) => break at,
                (Some((_, c)), _) => text.push(c),
            }
        };
        words.push(Word { text, span: start..end });
    }
    Ok(words)
}

/// Returns whether `c` matches Java's `\s`.
fn is_space(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n' | '\u{b}' | '\u{c}' | '\r')
}

/// Quotes a word if needed, so that [`split`] reads it back unchanged.
pub(crate) fn quoted(word: &str) -> String {
    let plain =
        !word.is_empty() && !word.starts_with(['"', '\'']) && !word.chars().any(|c| is_space(c) || c == '\\');
    if plain {
        return word.to_owned();
    }
    let mut text = String::from('"');
    for c in word.chars() {
        if matches!(c, '"' | '\\') {
            text.push('\\');
        }
        text.push(c);
    }
    text.push('"');
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn command_lines_are_split_into_words_as_in_zkcli() {
        for (line, words) in [
            ("", &[][..]),
            ("  ", &[]),
            ("ls", &["ls"]),
            ("  ls \t / ", &["ls", "/"]),
            ("create /a \"hello world\"", &["create", "/a", "hello world"]),
            ("create /a 'it is \"so\"'", &["create", "/a", "it is \"so\""]),
            ("set /a ''", &["set", "/a", ""]),
            ("set /a it's", &["set", "/a", "it's"]),
            ("a\"b c\"", &["a\"b", "c\""]),
            ("\"a\"b", &["a", "b"]),
            (r"set /a back\slash", &["set", "/a", "backslash"]),
            (r"set /a two\ words \\", &["set", "/a", "two words", "\\"]),
            (r#"set /a "an \" inside""#, &["set", "/a", "an \" inside"]),
        ] {
            let texts: Vec<_> = split(line).unwrap().into_iter().map(|word| word.text).collect();
            assert_eq!(texts, words, "{line}");
        }
    }

    #[test]
    fn word_positions_in_a_command_line_are_given_as_byte_ranges() {
        let spans: Vec<_> = split(" ls 'a b' é x").unwrap().into_iter().map(|word| word.span).collect();
        assert_eq!(spans, [1..3, 4..9, 10..12, 13..14]);
    }

    #[test]
    fn unclosed_quotes_are_reported() {
        assert_eq!(split("set /a \"hello"), Err(UnclosedQuote(7)));
        assert_eq!(split("set /a 'it"), Err(UnclosedQuote(7)));
        assert_eq!(split(r#"set /a "x\""#), Err(UnclosedQuote(7)));
    }

    proptest! {
        #[test]
        fn words_are_unchanged_after_quoting_and_splitting(words in prop::collection::vec(any::<String>(), 0..5)) {
            let line: Vec<_> = words.iter().map(|word| quoted(word)).collect();
            let split: Vec<_> = split(&line.join(" ")).unwrap().into_iter().map(|word| word.text).collect();
            prop_assert_eq!(split, words);
        }
    }
}
