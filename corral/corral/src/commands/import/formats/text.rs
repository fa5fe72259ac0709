//! Decodes text files as other systems write them.

use zabra_types::text::{ByteOrderMark, TextFile};

/// The maximum size of a descriptor in bytes.
pub(crate) const BYTES_MAX: u64 = 8 << 20;

/// Decodes UTF-8, UTF-16 with a byte-order mark, or Latin-1. Returns `None` for an empty or binary file.
pub(crate) fn decode(bytes: &[u8]) -> Option<String> {
    let file = TextFile::with_nuls(bytes);
    // VMware writes descriptors in the code page of its host. The names in them must still match those of the files.
    let is_latin_1 = file.exact_text().is_err() && ByteOrderMark::of(bytes) != Some(ByteOrderMark::Utf16);
    let text = if is_latin_1 {
        file.latin_1().iter().copied().map(char::from).collect()
    } else {
        file.text().to_owned()
    };
    // VMware pads a descriptor with zeros, and some Windows tools end a file with Ctrl-Z.
    let text = text.trim_end_matches(['\0', '\x1a']);
    let is_text = !text.is_empty() && !text.contains(|it: char| it.is_ascii_control() && !it.is_whitespace());
    is_text.then(|| text.replace("\r\n", "\n").replace('\r', "\n"))
}
