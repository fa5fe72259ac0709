//! Reads lines from standard input, which may be a file saved by a Windows tool.

use std::io::{self, BufRead, Cursor};

use zabra_types::text::TextFile;

/// A line without its line ending and without a byte-order mark.
#[derive(Debug, PartialEq, Eq)]
pub struct Line {
    /// The 1-based line number.
    pub number: usize,
    /// The text, with invalid UTF-8 replaced by U+FFFD.
    pub text: String,
    pub is_utf8: bool,
}

/// An iterator that yields each input line as soon as it arrives. The exception is UTF-16 input, which is
/// assumed to come from a file and is read to the end first.
pub struct Lines<'a> {
    input: Box<dyn BufRead + 'a>,
    count: usize,
}

impl<'a> Lines<'a> {
    /// Reads lines from `input`.
    pub fn new(input: impl BufRead + 'a) -> Self {
        Self { input: Box::new(input), count: 0 }
    }

    fn read(&mut self) -> io::Result<Option<Line>> {
        let mut bytes = Vec::new();
        if self.input.read_until(b'\n', &mut bytes)? == 0 {
            return Ok(None);
        }
        if self.count == 0
            && matches!(bytes[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, _, ..] | [_, 0, ..])
        {
            self.input.read_to_end(&mut bytes)?;
            let decoded = TextFile::new(&bytes).map_err(io::Error::other)?.bytes.into_owned();
            self.input = Box::new(Cursor::new(decoded));
            bytes.clear();
            self.input.read_until(b'\n', &mut bytes)?;
        }
        self.count += 1;
        // Concatenated files can have a byte-order mark on later lines too.
        let line = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&bytes);
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let text = String::from_utf8_lossy(line).into_owned();
        Ok(Some(Line { number: self.count, text, is_utf8: str::from_utf8(line).is_ok() }))
    }
}

impl Iterator for Lines<'_> {
    type Item = io::Result<Line>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read().transpose()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn utf8_and_utf16_input_yield_the_same_lines(lines in prop::collection::vec("ab[a é😀\u{10a}]{0,5}", 1..4)) {
            let plain = lines.join("\r\n");
            for text in [format!("\u{feff}{plain}"), plain] {
                let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
                for input in [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                    let read: Vec<_> = Lines::new(&input[..]).map(|line| line.unwrap().text).collect();
                    prop_assert_eq!(&read, &lines);
                }
            }
        }
    }
}
