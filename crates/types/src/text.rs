//! Decodes text files: UTF-8, or UTF-16 with a byte-order mark, as Windows tools often save them.

use alloc::borrow::{Cow, ToOwned};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use encoding_rs::{Encoding, UTF_8};

/// The decoded contents of a text file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextFile<'a> {
    contents: &'a [u8],
    text: Cow<'a, str>,
    is_malformed: bool,
}

/// The encoding that a byte-order mark announces. Other programs may be unable to read such a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ByteOrderMark {
    /// UTF-8.
    Utf8,
    /// UTF-16, in either byte order.
    Utf16,
}

impl ByteOrderMark {
    /// Returns the mark with which `contents` begin.
    pub fn of(contents: &[u8]) -> Option<Self> {
        Encoding::for_bom(contents)
            .map(|(encoding, _)| if encoding == UTF_8 { Self::Utf8 } else { Self::Utf16 })
    }
}

/// The reason why a file cannot be read as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// The text contains a NUL. ASCII text in UTF-16 is valid UTF-8, and differs from it only in this way.
    #[error(
        "line {line} has a NUL byte, so the file is binary, corrupt, or UTF-16 without a byte-order mark; if it is text, \
         save it as UTF-8"
    )]
    Nul {
        /// The line of the first NUL, counted from 1.
        line: usize,
    },
    /// Some bytes are invalid in the file's encoding.
    #[error("the file is neither UTF-8 nor UTF-16 with a byte-order mark; save it as UTF-8")]
    Malformed,
}

impl<'a> TextFile<'a> {
    /// Decodes a file that must be text.
    ///
    /// # Errors
    /// Fails if the text contains a NUL, or is invalid UTF-16.
    pub fn new(contents: &'a [u8]) -> Result<Self, NotText> {
        let file = Self::with_nuls(contents);
        match file.text.split_once('\0') {
            Some((before, _)) => Err(NotText::Nul { line: before.split('\n').count() }),
            // Invalid UTF-8 may be ISO-8859-1, but invalid UTF-16 has been cut or appended to.
            None if file.is_malformed && ByteOrderMark::of(contents) == Some(ByteOrderMark::Utf16) => {
                Err(NotText::Malformed)
            }
            None => Ok(file),
        }
    }

    /// Decodes a file that may be binary, or whose format allows NULs.
    pub fn with_nuls(contents: &'a [u8]) -> Self {
        let (text, _, is_malformed) = UTF_8.decode(contents);
        Self { contents, text, is_malformed }
    }

    /// Returns the text without a byte-order mark, and with invalid bytes replaced by U+FFFD.
    pub fn text(&self) -> &str {
        // A tool that converts a file with a mark may add a second one.
        self.text.trim_start_matches('\u{feff}')
    }

    /// Like [`Self::text`], for secrets and data, which a replaced character would silently change.
    ///
    /// # Errors
    /// Fails if the file has invalid bytes.
    pub fn exact_text(&self) -> Result<&str, NotText> {
        if self.is_malformed { Err(NotText::Malformed) } else { Ok(self.text()) }
    }

    /// Returns the first line without its line ending.
    pub fn first_line(&self) -> String {
        self.text().split(['\n', '\r']).next().unwrap_or_default().to_owned()
    }

    /// Returns the contents in ISO-8859-1, the encoding of properties files, with other characters escaped as
    /// `\uXXXX`. Only UTF-16 files are converted; other properties files are already ISO-8859-1.
    pub fn latin_1(&self) -> Cow<'a, [u8]> {
        let (encoding, mark_len) = Encoding::for_bom(self.contents).unwrap_or((UTF_8, 0));
        if encoding == UTF_8 {
            return Cow::Borrowed(&self.contents[mark_len..]);
        }
        let mut bytes = Vec::with_capacity(self.text.len());
        for unit in self.text().encode_utf16() {
            match u8::try_from(unit) {
                Ok(byte) => bytes.push(byte),
                Err(_) => bytes.extend_from_slice(format!("\\u{unit:04x}").as_bytes()),
            }
        }
        Cow::Owned(bytes)
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use proptest::prelude::*;

    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn text_file_decodes_to_the_same_text_in_every_supported_encoding() {
        let text = "tickTime=2000\r\ndataDir=/é😀\r\n";
        let marked = format!("\u{feff}{text}");
        for (contents, mark) in [
            (text.as_bytes().to_vec(), None),
            (marked.clone().into_bytes(), Some(ByteOrderMark::Utf8)),
            (utf16(&marked, u16::to_le_bytes), Some(ByteOrderMark::Utf16)),
            (utf16(&marked, u16::to_be_bytes), Some(ByteOrderMark::Utf16)),
            (utf16(&format!("\u{feff}{marked}"), u16::to_le_bytes), Some(ByteOrderMark::Utf16)),
        ] {
            assert_eq!(TextFile::new(&contents).unwrap().exact_text(), Ok(text));
            assert_eq!(ByteOrderMark::of(&contents), mark);
        }
        assert_eq!(TextFile::new(b"").unwrap().text(), "");
        assert_eq!(TextFile::new(b"7 \r\n8").unwrap().first_line(), "7 ");
    }

    #[test]
    fn conversion_to_latin_1_escapes_only_characters_that_latin_1_cannot_represent() {
        let contents = utf16("\u{feff}a=é😀", u16::to_le_bytes);
        assert_eq!(TextFile::new(&contents).unwrap().latin_1().as_ref(), b"a=\xe9\\ud83d\\ude00");
        assert_eq!(TextFile::new(b"a=\xe9").unwrap().latin_1().as_ref(), b"a=\xe9");
        assert_eq!(
            TextFile::new(b"\xef\xbb\xbfa=\xc3\xa9\xe9").unwrap().latin_1().as_ref(),
            b"a=\xc3\xa9\xe9"
        );
    }

    #[test]
    fn text_file_containing_a_zero_byte_is_rejected() {
        assert_eq!(TextFile::new(b"a=b\n\0\0\0"), Err(NotText::Nul { line: 2 }));
        assert_eq!(TextFile::new(&[0; 64]), Err(NotText::Nul { line: 1 }));
    }

    #[test]
    fn utf16_without_a_byte_order_mark_is_rejected() {
        for contents in [u16::to_le_bytes, u16::to_be_bytes].map(|bytes| utf16("a=é\n", bytes)) {
            let error = TextFile::new(&contents).unwrap_err().to_string();
            assert!(error.ends_with("UTF-16 without a byte-order mark; if it is text, save it as UTF-8"));
        }
    }

    #[test]
    fn file_with_invalid_bytes_has_no_exact_text() {
        for contents in [&b"a\xe4"[..], b"\xff\xfea\0b", b"\xfe\xff\0a\xd8\x3d"] {
            let file = TextFile::with_nuls(contents);
            assert_eq!((file.text(), file.exact_text()), ("a\u{fffd}", Err(NotText::Malformed)));
        }
    }

    #[test]
    fn utf_16_file_with_an_appended_byte_is_not_text() {
        assert_eq!(TextFile::new(b"\xff\xfe1\0\n"), Err(NotText::Malformed));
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
