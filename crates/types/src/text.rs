//! Text files as people save them: plain, with a byte-order mark, or in UTF-16, as Windows tools do.

use alloc::borrow::{Cow, ToOwned};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

/// The text of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextFile<'a> {
    /// The bytes without a byte-order mark; UTF-16 as UTF-8.
    pub bytes: Cow<'a, [u8]>,
    /// How it was saved, if that may be an obstacle to other programs.
    pub form: Option<TextForm>,
}

/// A form in which other programs may not be able to read a text file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextForm {
    /// UTF-8 that begins with a byte-order mark.
    Marked,
    /// UTF-16, with or without a mark.
    Utf16,
}

impl fmt::Display for TextForm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Marked => "a byte-order mark",
            Self::Utf16 => "UTF-16",
        })
    }
}

/// A file that holds no text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotText {
    /// Where the first zero byte is.
    pub offset: usize,
}

impl fmt::Display for NotText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "it is no text file, or a damaged one: byte {} is zero", self.offset)
    }
}

impl core::error::Error for NotText {}

impl<'a> TextFile<'a> {
    /// Takes the contents of a file.
    ///
    /// # Errors
    /// Zero bytes, which no text has.
    pub fn new(contents: &'a [u8]) -> Result<Self, NotText> {
        let utf16 = |unit: fn([u8; 2]) -> u16, rest: &[u8]| {
            let units = rest.chunks(2).map(|pair| unit([pair[0], pair.get(1).copied().unwrap_or(0)]));
            let text: String =
                char::decode_utf16(units).map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)).collect();
            Self { bytes: Cow::Owned(text.into_bytes()), form: Some(TextForm::Utf16) }
        };
        let text = match contents {
            [0xef, 0xbb, 0xbf, rest @ ..] => {
                Self { bytes: Cow::Borrowed(rest), form: Some(TextForm::Marked) }
            }
            [0xff, 0xfe, rest @ ..] => utf16(u16::from_le_bytes, rest),
            [0xfe, 0xff, rest @ ..] => utf16(u16::from_be_bytes, rest),
            // Without a mark the zeros beside the first two letters give it away.
            [1..=u8::MAX, 0, 1..=u8::MAX, 0, ..] => utf16(u16::from_le_bytes, contents),
            [0, 1..=u8::MAX, 0, 1..=u8::MAX, ..] => utf16(u16::from_be_bytes, contents),
            plain => Self { bytes: Cow::Borrowed(plain), form: None },
        };
        match text.bytes.iter().position(|byte| *byte == 0) {
            Some(offset) => Err(NotText { offset }),
            None => Ok(text),
        }
    }

    /// The text; bytes that are not UTF-8 become replacement characters.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.bytes)
    }

    /// The first line, without its end.
    pub fn first_line(&self) -> String {
        self.text().split(['\n', '\r']).next().unwrap_or_default().to_owned()
    }

    /// The same in the ISO-8859-1 of properties files, with `\uXXXX` for other letters. Only what was saved as
    /// UTF-16 is converted: other files of this kind are ISO-8859-1 already.
    pub fn latin_1(&self) -> Cow<'_, [u8]> {
        if self.form != Some(TextForm::Utf16) {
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
    fn the_same_text_comes_out_of_every_form() {
        let text = "tickTime=2000\r\ndataDir=/é😀\r\n";
        for (contents, form) in [
            (text.as_bytes().to_vec(), None),
            (format!("\u{feff}{text}").into_bytes(), Some(TextForm::Marked)),
            (utf16(&format!("\u{feff}{text}"), u16::to_le_bytes), Some(TextForm::Utf16)),
            (utf16(&format!("\u{feff}{text}"), u16::to_be_bytes), Some(TextForm::Utf16)),
            (utf16(text, u16::to_le_bytes), Some(TextForm::Utf16)),
            (utf16(text, u16::to_be_bytes), Some(TextForm::Utf16)),
        ] {
            let file = TextFile::new(&contents).unwrap();
            assert_eq!((file.text().as_ref(), file.form), (text, form));
        }
        assert_eq!(TextFile::new(b"").unwrap().text(), "");
        assert_eq!(TextFile::new(b"7 \r\n8").unwrap().first_line(), "7 ");
    }

    #[test]
    fn properties_keep_their_letters() {
        let contents = utf16("a=é😀", u16::to_le_bytes);
        assert_eq!(TextFile::new(&contents).unwrap().latin_1().as_ref(), b"a=\xe9\\ud83d\\ude00");
        assert_eq!(TextFile::new(b"a=\xe9").unwrap().latin_1().as_ref(), b"a=\xe9");
    }

    #[test]
    fn zeros_are_no_text() {
        assert_eq!(TextFile::new(b"a=b\n\0\0\0"), Err(NotText { offset: 4 }));
        assert_eq!(TextFile::new(&[0; 64]), Err(NotText { offset: 0 }));
    }

    proptest! {
        #[test]
        fn any_bytes_are_text_or_not(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            if let Ok(file) = TextFile::new(&bytes) {
                let _ = (file.text(), file.latin_1());
            }
        }
    }
}
