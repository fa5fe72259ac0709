//! Finds an image's digest in a publisher's checksum file.

use std::collections::BTreeSet;

use zabra_types::text::TextFile;

/// The maximum size of a checksum file in bytes.
pub(in crate::storage) const BYTES_MAX: usize = 1 << 20;

/// The accepted algorithms, strongest first: the name in a BSD line, the prefix of a checksum, and the hex digits.
const ALGORITHMS: [(&str, &str, usize); 2] = [("SHA512", "{SHA-512}", 128), ("SHA256", "{SHA-256}", 64)];

/// One digest in a checksum file.
struct Line<'a> {
    /// The file's name without its directory, or `None` for a bare digest.
    file: Option<&'a str>,
    digest: &'a str,
}

impl<'a> Line<'a> {
    /// Parses `SHA256 (FILE) = HEX`, `HEX  FILE`, `HEX *FILE` or `HEX`.
    fn parse(line: &'a str) -> Option<Self> {
        let bsd = ALGORITHMS.iter().find_map(|(tag, _, digits)| {
            let (file, digest) = line.strip_prefix(tag)?.trim_start().strip_prefix('(')?.rsplit_once(')')?;
            let digest = digest.trim_start().strip_prefix('=')?.trim_start();
            (digest.len() == *digits).then_some((digest, Some(file)))
        });
        let (digest, file) = bsd.unwrap_or_else(|| match line.split_once([' ', '\t']) {
            Some((digest, file)) => (digest, Some(file.trim_start().trim_start_matches('*'))),
            None => (line, None),
        });
        let is_digest = ALGORITHMS.iter().any(|(.., digits)| digest.len() == *digits)
            && digest.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_digest.then(|| Self { file: file.and_then(|path| path.rsplit('/').next()), digest })
    }
}

/// Returns the checksum of the file `name` as `{ALGORITHM}lowercasehex`, or else what is wrong with the checksum file.
///
/// `is_own` means that the checksum file is named after the image. It may then use another name for the image, as
/// happens when both files are links to a dated build.
pub(in crate::storage) fn find(bytes: &[u8], name: &str, is_own: bool) -> Result<String, String> {
    let file = TextFile::new(bytes).map_err(|error| format!("cannot be read: {error}"))?;
    let text = file.text();
    let text = text.split_once("-----BEGIN PGP SIGNED MESSAGE-----").map_or(text, |(_, signed)| signed);
    let text = text.split_once("-----BEGIN PGP SIGNATURE-----").map_or(text, |(signed, _)| signed);
    // A clear-signed file may escape any line with a dash.
    let lines = text.lines().map(|line| line.trim_prefix("- ").trim());
    let mut lines: Vec<_> = lines.filter_map(Line::parse).collect();
    let files: BTreeSet<_> = lines.iter().map(|line| line.file).collect();
    if files.len() != 1 || !is_own && !files.contains(&None) {
        lines.retain(|line| line.file == Some(name));
    }
    for (_, prefix, digits) in ALGORITHMS {
        let digests = lines.iter().filter(|line| line.digest.len() == digits);
        let mut digests: BTreeSet<_> = digests.map(|line| line.digest.to_ascii_lowercase()).collect();
        match (digests.pop_first(), digests.is_empty()) {
            (Some(digest), true) => return Ok(format!("{prefix}{digest}")),
            (Some(_), false) => return Err(format!("has several different checksums for {name}")),
            (None, _) => {}
        }
    }
    Err(format!("has no SHA-256 or SHA-512 checksum for {name}"))
}

/// Reads `bytes` as a checksum file. Panics if it yields a digest that is malformed, or that the file does not contain.
pub fn fuzz_checksum_file(bytes: &[u8]) {
    for checksum in [true, false].into_iter().filter_map(|is_own| find(bytes, "a.img", is_own).ok()) {
        let (prefix, digest) = checksum.split_at("{SHA-256}".len());
        assert!(ALGORITHMS.iter().any(|it| (it.1, it.2) == (prefix, digest.len())), "{checksum}");
        assert!(TextFile::with_nuls(bytes).text().to_ascii_lowercase().contains(digest), "{checksum}");
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Replaces `<a>` and `<b>` with SHA-256 digests, and `<c>` with a SHA-512 digest.
    fn look_up(text: &str, is_own: bool) -> Result<String, String> {
        let text = text.replace("<a>", &"A".repeat(64)).replace("<b>", &"b".repeat(64));
        find(text.replace("<c>", &"c".repeat(128)).as_bytes(), "a.img", is_own)
    }

    #[test]
    fn digest_is_found_in_each_format_with_any_line_ending() {
        for text in [
            "<b> *a.img.manifest\n<a> *a.img\n<b> *aa.img\n",
            "<b>  b.img\n<a>  ./images/a.img",
            "# a.img: 5 bytes\nSHA256 (b.img) = <b>\nSHA256 (a.img) = <a>\n",
            "SHA256(a.img)= <a>\n",
            "<a>\n",
            "<b>  a.img\n-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA256\n\n- SHA256 (a.img) = <a>\n\
             -----BEGIN PGP SIGNATURE-----\n\n<b>\n-----END PGP SIGNATURE-----\n<b>  a.img\n",
        ] {
            for text in [text.to_owned(), format!("\u{feff}{}", text.replace('\n', "\r\n"))] {
                assert_eq!(look_up(&text, false), Ok(format!("{{SHA-256}}{}", "a".repeat(64))), "{text}");
            }
        }
    }

    #[test]
    fn strongest_algorithm_is_chosen() {
        let found = look_up("SHA256 (a.img) = <a>\nSHA512 (a.img) = <c>\n", false);
        assert_eq!(found, Ok(format!("{{SHA-512}}{}", "c".repeat(128))));
    }

    #[test]
    fn other_file_name_counts_only_in_the_checksum_file_of_one_image() {
        assert!(look_up("SHA256 (a-20260101.img) = <a>", true).is_ok());
        assert!(look_up("SHA256 (a-20260101.img) = <a>", false).is_err());
        assert!(look_up("<a>  b.img\n<b>  c.img", true).is_err());
    }

    #[test]
    fn missing_weak_and_contradictory_digests_are_refused() {
        let md5 = format!("{}  a.img", "d".repeat(32));
        for text in ["", "<html>Not found</html>", &md5, "SHA512 (a.img) = <a>", "BLAKE2b (a.img) = <c>"] {
            assert!(look_up(text, true).unwrap_err().contains("has no SHA-256"), "{text}");
        }
        for text in ["<a>  a.img\n<b>  a.img", "<a>\n<b>"] {
            assert!(look_up(text, true).unwrap_err().contains("several different"), "{text}");
        }
    }

    proptest! {
        #[test]
        fn any_file_gives_a_listed_digest_or_an_error(
            text in r"((SHA(256|512) ?\(a\.img\)? ?= ?|- |é)?([0-9a-fA-F]{63,65}|f{128})( [ *]?(é/)?a\.img)?\r?\n?){0,3}",
        ) {
            fuzz_checksum_file(text.as_bytes());
        }
    }
}
