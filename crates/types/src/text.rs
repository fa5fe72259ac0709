//! Decodes text files that may have a byte-order mark or be in UTF-16, as Windows tools often save them.

use alloc::borrow::{Cow, ToOwned};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

/// The decoded contents of a text file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextFile<'a> {
    /// The contents without a byte-order mark. UTF-16 is converted to UTF-8.
    pub bytes: Cow<'a, [u8]>,
    /// The file's original encoding, if it is one that other programs may be unable to read (UTF-16, or UTF-8
    /// with a byte-order mark). `None` for any other file.
    pub form: Option<TextEncoding>,
}

/// A text file encoding that other programs may be unable to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextEncoding {
    /// UTF-8 that begins with a byte-order mark.
    Utf8WithBom,
    /// UTF-16, with or without a byte-order mark.
    Utf16,
}

impl fmt::Display for TextEncoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Utf8WithBom => "a byte-order mark",
            Self::Utf16 => "UTF-16",
        })
    }
}

/// The error returned when a file is not text because it contains a zero byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the file is binary or corrupt: byte {offset} is zero (NUL)")]
pub struct NotText {
    /// The offset of the first zero byte.
    pub offset: usize,
}

impl<'a> TextFile<'a> {
    /// Detects the encoding of a file's contents and decodes them.
    ///
    /// # Errors
    /// Fails if the decoded contents contain a zero byte.
    pub fn new(contents: &'a [u8]) -> Result<Self, NotText> {
        let utf16 = |unit: fn([u8; 2]) -> u16, rest: &[u8]| {
            let units = rest.chunks(2).map(|pair| unit([pair[0], pair.get(1).copied().unwrap_or(0)]));
            let text: String =
                char::decode_utf16(units).map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)).collect();
            Self { bytes: Cow::Owned(text.into_bytes()), form: Some(TextEncoding::Utf16) }
        };
        let text = match contents {
            [0xef, 0xbb, 0xbf, rest @ ..] => {
                Self { bytes: Cow::Borrowed(rest), form: Some(TextEncoding::Utf8WithBom) }
            }
            [0xff, 0xfe, rest @ ..] => utf16(u16::from_le_bytes, rest),
            [0xfe, 0xff, rest @ ..] => utf16(u16::from_be_bytes, rest),
            // Without a byte-order mark, detect UTF-16 by the zero bytes in the first two characters.
            [1..=u8::MAX, 0, 1..=u8::MAX, 0, ..] => utf16(u16::from_le_bytes, contents),
            [0, 1..=u8::MAX, 0, 1..=u8::MAX, ..] => utf16(u16::from_be_bytes, contents),
            plain => Self { bytes: Cow::Borrowed(plain), form: None },
        };
        match text.bytes.iter().position(|byte| *byte == 0) {
            Some(offset) => Err(NotText { offset }),
            None => Ok(text),
        }
    }

    /// Returns the text, with invalid UTF-8 replaced by U+FFFD.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.bytes)
    }

    /// Returns the first line without its line ending.
    pub fn first_line(&self) -> String {
        self.text().split(['\n', '\r']).next().unwrap_or_default().to_owned()
    }

    /// Returns the contents in ISO-8859-1, the encoding of properties files, with other characters escaped as
    /// `\uXXXX`. Only UTF-16 files are converted; other properties files are already ISO-8859-1.
    pub fn latin_1(&self) -> Cow<'_, [u8]> {
        if self.form != Some(TextEncoding::Utf16) {
            return Cow::Borrowed(&self.bytes);
        }
        let mut bytes = Vec::with_capacity(self.bytes.len());
        for c in self.text().chars() {
            match u8::try_from(c) {
                Ok(byte) => bytes.push(byte),
                Err(_) => {
                    for unit in c.encode_utf16(&mut [0; 2]) {
                        bytes.extend_from_slice(format!("\\u{unit:04x}").as_bytes());
                    }
                }
            }
        }
        Cow::Owned(bytes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn text_file_decodes_to_the_same_text_in_every_supported_encoding() {
        let text = "tickTime=2000\r\ndataDir=/é😀\r\n";
        for (contents, form) in [
            (text.as_bytes().to_vec(), None),
            (format!("\u{feff}{text}").into_bytes(), Some(TextEncoding::Utf8WithBom)),
            (utf16(&format!("\u{feff}{text}"), u16::to_le_bytes), Some(TextEncoding::Utf16)),
            (utf16(&format!("\u{feff}{text}"), u16::to_be_bytes), Some(TextEncoding::Utf16)),
            (utf16(text, u16::to_le_bytes), Some(TextEncoding::Utf16)),
            (utf16(text, u16::to_be_bytes), Some(TextEncoding::Utf16)),
        ] {
            let file = TextFile::new(&contents).unwrap();
            assert_eq!((file.text().as_ref(), file.form), (text, form));
        }
        assert_eq!(TextFile::new(b"").unwrap().text(), "");
        assert_eq!(TextFile::new(b"7 \r\n8").unwrap().first_line(), "7 ");
    }

    #[test]
    fn conversion_to_latin_1_escapes_only_characters_that_latin_1_cannot_represent() {
        let contents = utf16("a=é😀", u16::to_le_bytes);
        assert_eq!(TextFile::new(&contents).unwrap().latin_1().as_ref(), b"a=\xe9\\ud83d\\ude00");
        assert_eq!(TextFile::new(b"a=\xe9").unwrap().latin_1().as_ref(), b"a=\xe9");
    }

    #[test]
    fn text_file_containing_a_zero_byte_is_rejected() {
        assert_eq!(TextFile::new(b"a=b\n\0\0\0"), Err(NotText { offset: 4 }));
        assert_eq!(TextFile::new(&[0; 64]), Err(NotText { offset: 0 }));
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_bytes_as_text_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            if let Ok(file) = TextFile::new(&bytes) {
                let _ = (file.text(), file.latin_1());
            }
        }
    }
}
