//! Files that contain the password of a store (`passwordPath`).

use std::io;

use zabra_types::text::TextFile;

/// Returns the possible interpretations of a password file's contents as a password, in the order in which
/// they should be tried.
///
/// The first candidate is the password as ZooKeeper reads it: the contents minus one trailing line ending.
/// The second candidate also undoes what editors and Windows tools add: a byte-order mark, UTF-16 encoding
/// and trailing empty lines.
pub(super) fn candidates(contents: &[u8]) -> io::Result<Vec<String>> {
    let literal = str::from_utf8(contents)
        .ok()
        .map(|text| text.strip_suffix('\n').map_or(text, |line| line.trim_suffix('\r')).to_owned());
    let cleaned = TextFile::new(contents)
        .and_then(|file| Ok(file.exact_text()?.trim_end_matches(['\r', '\n']).to_owned()));
    match (literal, cleaned) {
        (Some(literal), Ok(cleaned)) if literal != cleaned => Ok(vec![literal, cleaned]),
        (Some(password), _) | (None, Ok(password)) => Ok(vec![password]),
        (None, Err(error)) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn password_file_is_first_interpreted_the_way_zookeeper_reads_it() {
        for (contents, expected) in [
            (&b"secret\n"[..], &["secret"][..]),
            (b"secret\r\n", &["secret"]),
            (b" se cret ", &[" se cret "]),
            (b"a\n\n", &["a\n", "a"]),
            (b"\xef\xbb\xbfa", &["\u{feff}a", "a"]),
            (b"\xff\xfea\0\r\0\n\0", &["a"]),
            (b"a\0b\0", &["a\0b\0"]),
            (b"", &[""]),
        ] {
            assert_eq!(candidates(contents).unwrap(), expected);
        }
    }

    proptest! {
        #[test]
        fn password_file_with_trailing_newline_yields_the_original_password(password in "[^\r]{0,8}") {
            let contents = format!("{password}\n");
            prop_assert_eq!(&candidates(contents.as_bytes()).unwrap()[0], &password);
        }
    }
}
