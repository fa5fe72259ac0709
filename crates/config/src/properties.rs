//! A parser for Java properties files, compatible with `java.util.Properties.load(InputStream)`.
//!
//! Some rules are surprising:
//!
//! - The encoding is ISO-8859-1.
//! - `=`, `:` and whitespace all end a key.
//! - A backslash at the end of a line joins it to the next, whose leading whitespace is dropped.
//! - `\uXXXX` is one UTF-16 code unit.
//! - A backslash that starts no known escape is dropped.
//!
//! ZooKeeper also trims keys and values.

use std::fmt::Write as _;

use super::text::{NotText, TextFile};

/// Escapes a value for a properties file, which is read as ISO-8859-1.
pub fn escape(value: &str) -> String {
    let mut escaped = String::new();
    for unit in value.encode_utf16() {
        match u8::try_from(unit) {
            Ok(b'\\') => escaped.push_str("\\\\"),
            Ok(byte @ 0x20..=0x7e) => escaped.push(char::from(byte)),
            _ => {
                let _ = write!(escaped, "\\u{unit:04x}");
            }
        }
    }
    escaped
}

/// Converts a properties file to ISO-8859-1 without a byte-order mark, so that it can be edited line by line.
/// Contents that are not text are returned unchanged.
pub fn plain(contents: &[u8]) -> Vec<u8> {
    TextFile::new(contents).map_or_else(|_| contents.to_vec(), |file| file.latin_1().into_owned())
}

/// A `key=value` entry in a properties file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The line on which the entry begins, counted from 1.
    pub line: usize,
    /// The key, unescaped and trimmed.
    pub key: String,
    /// The value, unescaped and trimmed.
    pub value: String,
    /// Whether the value had trailing whitespace. ZooKeeper ignores it for most keys, but not all.
    pub trailing_blanks: bool,
}

/// The entries of a properties file, in file order and including duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Properties {
    entries: Vec<Entry>,
}

/// A `\u` that is not followed by four hexadecimal digits. This is the only possible syntax error in a
/// properties file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: \\u must be followed by four hexadecimal digits")]
pub struct MalformedEscape {
    /// The line on which the entry begins, counted from 1.
    pub line: usize,
}

/// An error from reading a properties file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PropertiesError {
    /// The contents are not text.
    #[error(transparent)]
    NotText(#[from] NotText),
    /// Some entries have malformed escapes. The message shows the first.
    #[error("{}", .0.first().map_or_else(String::new, ToString::to_string))]
    Malformed(Vec<MalformedEscape>),
}

impl Properties {
    /// Parses a file that is plain text or has a byte-order mark.
    ///
    /// # Errors
    /// See [`PropertiesError`].
    pub fn read(contents: &[u8]) -> Result<Self, PropertiesError> {
        let file = TextFile::new(contents)?;
        Self::parse(&file.latin_1()).map_err(PropertiesError::Malformed)
    }

    /// Parses ISO-8859-1 bytes without a byte-order mark.
    ///
    /// # Errors
    /// Returns every entry that has a malformed `\u` escape.
    pub fn parse(bytes: &[u8]) -> Result<Self, Vec<MalformedEscape>> {
        let mut entries = Vec::new();
        let mut malformed = Vec::new();
        for LogicalLine { line, chars } in LogicalLines::new(bytes) {
            match split(&chars) {
                Some((key, value)) => entries.push(Entry {
                    line,
                    key: trimmed(&key),
                    trailing_blanks: value.ends_with(|c| c <= ' '),
                    value: trimmed(&value),
                }),
                None => malformed.push(MalformedEscape { line }),
            }
        }
        if malformed.is_empty() { Ok(Self { entries }) } else { Err(malformed) }
    }

    /// Returns all entries in file order, including those overridden by a later duplicate.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Returns the effective entry for `key`, which is the last one.
    pub fn get(&self, key: &str) -> Option<&Entry> {
        self.entries.iter().rev().find(|entry| entry.key == key)
    }

    /// Returns the effective entries in file order, each with the earlier duplicates that it overrides.
    pub fn effective(&self) -> Vec<(&Entry, Vec<&Entry>)> {
        let mut last: std::collections::HashMap<&str, (usize, Vec<&Entry>)> =
            std::collections::HashMap::new();
        for (index, entry) in self.entries.iter().enumerate() {
            if let Some((at, overridden)) = last.get_mut(entry.key.as_str()) {
                overridden.push(&self.entries[*at]);
                *at = index;
            } else {
                last.insert(&entry.key, (index, Vec::new()));
            }
        }
        let mut effective: Vec<_> = last.into_values().collect();
        effective.sort_unstable_by_key(|(index, _)| *index);
        effective.into_iter().map(|(index, overridden)| (&self.entries[index], overridden)).collect()
    }
}

/// One entry of a properties file, with backslash-continued lines joined and escape sequences not yet
/// decoded.
struct LogicalLine {
    line: usize,
    chars: Vec<u8>,
}

struct LogicalLines<'a> {
    rest: &'a [u8],
    line: usize,
}

const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | 0x0c)
}

fn trim_start(line: &[u8]) -> &[u8] {
    &line[line.iter().take_while(|byte| is_space(**byte)).count()..]
}

impl<'a> LogicalLines<'a> {
    const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, line: 0 }
    }

    /// Returns the next physical line without its terminator, which may be LF, CR or CRLF.
    fn natural_line(&mut self) -> Option<&'a [u8]> {
        if self.rest.is_empty() {
            return None;
        }
        self.line += 1;
        let end = self.rest.iter().position(|byte| matches!(byte, b'\n' | b'\r')).unwrap_or(self.rest.len());
        let (line, rest) = self.rest.split_at(end);
        self.rest = match rest {
            [b'\r', b'\n', rest @ ..] | [_, rest @ ..] => rest,
            [] => rest,
        };
        Some(line)
    }
}

impl Iterator for LogicalLines<'_> {
    type Item = LogicalLine;

    fn next(&mut self) -> Option<LogicalLine> {
        'fresh: loop {
            let first = trim_start(self.natural_line()?);
            // Comments start only at the beginning of a logical line, and cannot be continued.
            if matches!(first, [] | [b'#' | b'!', ..]) {
                continue;
            }
            let line = self.line;
            let mut chars = Vec::new();
            let mut part = first;
            loop {
                let backslashes = part.iter().rev().take_while(|byte| **byte == b'\\').count();
                if backslashes % 2 == 0 {
                    chars.extend_from_slice(part);
                    break;
                }
                // Drop the continuation backslash even if no line follows.
                chars.extend_from_slice(&part[..part.len() - 1]);
                if chars.is_empty() {
                    // The logical line is still empty, so the next line may be a comment.
                    continue 'fresh;
                }
                match self.natural_line() {
                    Some(next) => part = trim_start(next),
                    None => break,
                }
            }
            return Some(LogicalLine { line, chars });
        }
    }
}

/// Splits a logical line into key and value at the first unescaped separator. Returns `None` for a malformed
/// `\u`.
fn split(line: &[u8]) -> Option<(String, String)> {
    let mut escaped = false;
    let key_end = line
        .iter()
        .position(|&byte| {
            let ends = !escaped && (is_space(byte) || matches!(byte, b'=' | b':'));
            escaped = byte == b'\\' && !escaped;
            ends
        })
        .unwrap_or(line.len());
    let (key, rest) = line.split_at(key_end);
    let rest = trim_start(rest);
    let value = match rest {
        [b'=' | b':', value @ ..] => trim_start(value),
        value => value,
    };
    Some((unescape(key)?, unescape(value)?))
}

fn unescape(escaped: &[u8]) -> Option<String> {
    let mut units: Vec<u16> = Vec::with_capacity(escaped.len());
    let mut rest = escaped;
    while let [byte, tail @ ..] = rest {
        rest = tail;
        if *byte != b'\\' {
            units.push(u16::from(*byte));
            continue;
        }
        let [byte, tail @ ..] = rest else { break };
        rest = tail;
        units.push(match byte {
            b'u' => {
                let (digits, tail) = rest.split_at_checked(4)?;
                rest = tail;
                digits.iter().try_fold(0, |unit: u16, digit| {
                    Some(unit << 4 | u16::try_from(char::from(*digit).to_digit(16)?).ok()?)
                })?
            }
            b't' => u16::from(b'\t'),
            b'n' => u16::from(b'\n'),
            b'r' => u16::from(b'\r'),
            b'f' => 0x0c,
            other => u16::from(*other),
        });
    }
    Some(String::from_utf16_lossy(&units))
}

/// Trims like Java's `String.trim`, which removes characters up to U+0020 but no other whitespace.
fn trimmed(text: &str) -> String {
    text.trim_matches(|c| c <= ' ').to_owned()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn pairs(file: &str) -> Vec<(usize, String, String)> {
        let properties = Properties::parse(file.as_bytes()).unwrap();
        properties.entries.into_iter().map(|entry| (entry.line, entry.key, entry.value)).collect()
    }

    fn one(file: &str) -> (String, String) {
        let mut all = pairs(file);
        assert_eq!(all.len(), 1, "{file:?} gave {all:?}");
        let (_, key, value) = all.remove(0);
        (key, value)
    }

    #[test]
    fn equals_colon_and_whitespace_all_separate_key_from_value() {
        for file in [
            "tickTime=2000",
            "tickTime = 2000",
            "tickTime:2000",
            "tickTime : 2000 ",
            "tickTime 2000",
            "tickTime\t2000\n",
            "  \ttickTime   =2000\r\n",
            "\u{c}tickTime\u{c}2000\r",
            "tickTime=\\\n   2000",
            "tick\\\r\n  Time=2000",
            "tickTime=2000\\",
        ] {
            assert_eq!(one(file), ("tickTime".into(), "2000".into()), "{file:?}");
        }
    }

    #[test]
    fn separator_characters_after_the_first_separator_are_part_of_the_property_value() {
        for (file, key, value) in [
            ("a==b", "a", "=b"),
            ("a=:b", "a", ":b"),
            ("a = = b", "a", "= b"),
            ("a b=c", "a", "b=c"),
            ("server.1=host:2888:3888", "server.1", "host:2888:3888"),
            ("a", "a", ""),
            ("a=", "a", ""),
            ("=a", "", "a"),
            ("a\\=b=c", "a=b", "c"),
            ("a\\ b\\:c d", "a b:c", "d"),
            ("a\\\\=b", "a\\", "b"),
        ] {
            assert_eq!(one(file), (key.into(), value.into()), "{file:?}");
        }
    }

    #[test]
    fn comments_and_blank_lines_are_skipped() {
        assert_eq!(pairs(" # a=b\n!c=d\n\n \t\n#e\\\nf=g\n"), [(6, "f".into(), "g".into())]);
        // Anywhere else, `#` is part of the text.
        assert_eq!(one("a=b # c"), ("a".into(), "b # c".into()));
        assert_eq!(one("a=\\\n# b"), ("a".into(), "# b".into()));
        // A lone backslash does not start an entry.
        assert_eq!(pairs("\\\n#a=b\nc=d"), [(3, "c".into(), "d".into())]);
    }

    #[test]
    fn trailing_backslash_continues_the_line() {
        assert_eq!(one("a=b,\\\n  c,\\\n\t d"), ("a".into(), "b,c,d".into()));
        // A blank line ends the continuation instead of being joined.
        assert_eq!(pairs("a=b\\\n\nc=d"), [(1, "a".into(), "b".into()), (3, "c".into(), "d".into())]);
        // An even number of backslashes is an escaped backslash, not a continuation.
        assert_eq!(pairs("a=b\\\\\nc=d"), [(1, "a".into(), "b\\".into()), (2, "c".into(), "d".into())]);
        assert_eq!(pairs("x\n\\\na=b")[1], (3, "a".into(), "b".into()));
        // Java turns a lone backslash at the end of the file into an empty entry. This parser deliberately
        // does not.
        assert_eq!(pairs("\\\n\\"), []);
    }

    #[test]
    fn escape_sequences_in_a_properties_file_are_decoded() {
        assert_eq!(one("a=\\u0041\\u00e9\\uD83D\\uDE00"), ("a".into(), "Aé😀".into()));
        assert_eq!(one("a=x\\ty\\qz\\n\\\\"), ("a".into(), "x\tyqz\n\\".into()));
        assert_eq!(one("\\u0061=1").0, "a");
        // An unpaired surrogate becomes the replacement character.
        assert_eq!(one("a=\\uD83D").1, "\u{fffd}");
    }

    #[test]
    fn every_malformed_escape_sequence_in_a_properties_file_is_reported() {
        assert_eq!(
            Properties::parse(b"a=1\nb=\\u12\n\nc=\\uZZZZ\n\\u=1"),
            Err(vec![MalformedEscape { line: 2 }, MalformedEscape { line: 4 }, MalformedEscape { line: 5 }])
        );
    }

    #[test]
    fn properties_file_is_decoded_as_latin_1() {
        let properties = Properties::parse(b"dataDir=/donn\xe9es").unwrap();
        assert_eq!(properties.get("dataDir").unwrap().value, "/données");
    }

    #[test]
    fn keys_and_values_are_trimmed_like_java_string_trim() {
        assert_eq!(one("a= \u{c}b\\u0001 \\u0020").1, "b");
        assert_eq!(one("a=b\\u2003").1, "b\u{2003}");
        assert_eq!(one("\\ a\\ =b").0, "a");
    }

    #[test]
    fn last_value_of_a_duplicate_key_wins() {
        let properties = Properties::parse(b"a=1\nb=2\na=3\na=4").unwrap();
        assert_eq!(properties.get("a").unwrap().value, "4");
        let effective: Vec<_> = properties
            .effective()
            .into_iter()
            .map(|(entry, old)| (entry.line, old.iter().map(|entry| entry.line).collect::<Vec<_>>()))
            .collect();
        assert_eq!(effective, [(2, vec![]), (4, vec![1, 3])]);
    }

    /// Formats an entry with every character escaped, as Java's `Properties.store` could write it.
    fn stored(key: &str, value: &str) -> String {
        let escape =
            |text: &str| text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect::<String>();
        format!("{}={}\n", escape(key), escape(value))
    }

    /// Checks the round trip: if `bytes` is a valid properties file, writing its entries out and parsing them
    /// again must give the same entries.
    fn check_read_back(bytes: &[u8]) -> Result<(), TestCaseError> {
        let Ok(properties) = Properties::parse(bytes) else { return Ok(()) };
        let said = || properties.entries.iter().map(|entry| (entry.key.clone(), entry.value.clone()));
        let file: String = said().map(|(key, value)| stored(&key, &value)).collect();
        let read: Vec<_> = pairs(&file).into_iter().map(|(_, key, value)| (key, value)).collect();
        prop_assert_eq!(read, said().collect::<Vec<_>>());
        Ok(())
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_round_trip_or_are_rejected(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
            check_read_back(&bytes)?;
        }

        #[test]
        fn properties_text_with_special_characters_is_either_read_back_unchanged_or_rejected(text in "[a-c=: \\\\#!u0-9\r\n\t\u{c}]{0,80}") {
            check_read_back(text.as_bytes())?;
        }

        #[test]
        fn escaped_text_round_trips(key in "\\PC{1,12}", value in "\\PC{0,24}") {
            prop_assert_eq!(one(&stored(&key, &value)), (trimmed(&key), trimmed(&value)));
        }
    }
}
