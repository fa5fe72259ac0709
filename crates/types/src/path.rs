//! Paths of znodes.

use alloc::borrow::ToOwned;
use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use core::fmt;

/// The reason why a znode path is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// The path is empty.
    #[error("a path must not be empty")]
    Empty,
    /// The path does not start with `/`.
    #[error("a path must start with /")]
    NotAbsolute,
    /// The path ends with `/` and is not the root.
    #[error("a path other than / must not end in /")]
    TrailingSlash,
    /// The path contains two consecutive slashes.
    #[error("a path must not have an empty component (//)")]
    EmptyComponent,
    /// A component is `.` or `..`.
    #[error("a path must not have . or .. as a component")]
    RelativeComponent,
    /// The path contains a forbidden character.
    #[error("a path must not contain the character U+{code:04X}", code = u32::from(*.0))]
    BadCharacter(char),
}

/// Validates a path as ZooKeeper does (`PathUtils.validatePath`).
///
/// ZooKeeper checks UTF-16 code units and rejects surrogates, so every character above U+FFFF is rejected.
pub fn validate_path(path: &str) -> Result<(), PathError> {
    let bytes = path.as_bytes();
    match bytes {
        [] => return Err(PathError::Empty),
        [b'/'] => return Ok(()),
        [b'/', .., b'/'] => return Err(PathError::TrailingSlash),
        [b'/', ..] => {}
        _ => return Err(PathError::NotAbsolute),
    }
    if is_plain(bytes) {
        return Ok(());
    }
    for component in path[1..].split('/') {
        match component {
            "" => return Err(PathError::EmptyComponent),
            "." | ".." => return Err(PathError::RelativeComponent),
            _ => {}
        }
    }
    match path.chars().find(|&c| is_forbidden(c)) {
        Some(c) => Err(PathError::BadCharacter(c)),
        None => Ok(()),
    }
}

/// Returns whether an absolute path consists of printable ASCII and has no slash or dot directly after a
/// slash. Nearly all paths pass this fast check, which examines eight bytes at a time, and then need no
/// further validation.
fn is_plain(path: &[u8]) -> bool {
    let Some(last) = path.len().checked_sub(9) else {
        let mut pairs = path.iter().zip(path.iter().skip(1));
        return path.iter().all(|byte| matches!(byte, b' '..=b'~'))
            && pairs.all(|(&a, &b)| a != b'/' || !matches!(b, b'/' | b'.'));
    };
    // The loop below checks every byte except the last.
    if !matches!(path.last(), Some(b' '..=b'~')) {
        return false;
    }
    // The last chunk overlaps the previous one unless the length divides evenly.
    let mut at = 0;
    loop {
        let Some(bytes) = path[at..].first_chunk::<9>() else { return false };
        let [these @ .., _] = *bytes;
        let [_, following @ ..] = *bytes;
        if !are_plain(u64::from_le_bytes(these), u64::from_le_bytes(following)) {
            return false;
        }
        if at == last {
            return true;
        }
        at = last.min(at + 8);
    }
}

/// Checks eight bytes of a path at once, packed into `these`. Returns whether they are all printable ASCII
/// and no slash among them is followed by a slash or dot. `following` contains the eight bytes that start one
/// byte later in the path, and is only used to find the byte after each slash.
fn are_plain(these: u64, following: u64) -> bool {
    const ONES: u64 = u64::MAX / 0xff;
    const TOPS: u64 = ONES << 7;
    // A set top bit marks an invalid byte. A carry into a neighbouring byte can only come from a byte whose
    // own top bit is set, and such a byte fails the check anyway, in this chunk or a later one.
    let unprintable = these | !these.wrapping_add(ONES * 0x60) | these.wrapping_add(ONES);
    let is_not = |byte: u8, word: u64| (word ^ (ONES * u64::from(byte))).wrapping_add(ONES * 0x7f);
    let slashes = !is_not(b'/', these);
    let bad_following = !(is_not(b'/', following) & is_not(b'.', following));
    (unprintable | slashes & bad_following) & TOPS == 0
}

const fn is_forbidden(c: char) -> bool {
    matches!(c,
        '\u{0}'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..)
}

/// Returns the offset of the last `/` in `path`. Examines eight bytes at a time, which for the lengths of znode
/// names is faster than both a plain loop and the standard library's search.
#[inline]
pub fn last_slash(path: &str) -> Option<usize> {
    const LOWS: u64 = u64::from_le_bytes([0x7f; 8]);
    let mut rest = path.as_bytes();
    while let Some((before, last)) = rest.split_last_chunk::<8>() {
        let word = u64::from_le_bytes(*last) ^ u64::from_le_bytes([b'/'; 8]);
        // Set the top bit of exactly the bytes that are zero.
        let slashes = !(((word & LOWS) + LOWS) | word | LOWS);
        if slashes != 0 {
            return Some(before.len() + slashes.ilog2() as usize / 8);
        }
        rest = before;
    }
    rest.iter().rposition(|&byte| byte == b'/')
}

/// Returns whether `path` contains a NUL byte. Examines eight bytes at a time, like [`last_slash`].
#[inline]
pub fn contains_nul(path: &str) -> bool {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let has_zero = |bytes: &[u8; 8]| {
        let word = u64::from_le_bytes(*bytes);
        word.wrapping_sub(ONES) & !word & (ONES << 7) != 0
    };
    let bytes = path.as_bytes();
    match bytes.last_chunk() {
        Some(last) => has_zero(last) || bytes.as_chunks().0.iter().any(has_zero),
        None => bytes.contains(&0),
    }
}

/// Returns the parent path: everything before the last `/`, or `/` for a child of the root. Returns `None`
/// for the root and for a string without a slash.
pub fn parent_of(path: &str) -> Option<&str> {
    if path == "/" {
        return None;
    }
    match last_slash(path)? {
        0 => Some("/"),
        at => Some(&path[..at]),
    }
}

/// Returns the path of the child `name` of `parent`.
pub fn child_path(parent: &str, name: &str) -> String {
    if parent == "/" { format!("/{name}") } else { format!("{parent}/{name}") }
}

/// The znode name prefix with which the super user can raise a parent's sequence counter. Creating a znode
/// whose name is this prefix plus a number makes that number the parent's next sequence number, unless the
/// counter is already higher.
pub const SEQUENCE_MARKER: &str = ".zabra-sequence-";

/// A validated znode path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ZnodePath(Box<str>);

impl ZnodePath {
    /// Validates `path` and stores a copy of it.
    pub fn new(path: &str) -> Result<Self, PathError> {
        validate_path(path)?;
        Ok(Self(path.to_owned().into_boxed_str()))
    }

    /// Returns the path as a string slice.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the parent path, or `None` for the root.
    pub fn parent(&self) -> Option<&str> {
        parent_of(&self.0)
    }

    /// Returns the last component, which is empty for the root.
    pub fn name(&self) -> &str {
        self.0.rsplit('/').next().unwrap_or("")
    }
}

impl fmt::Display for ZnodePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The fillers include the bytes that differ from a slash or NUL in one bit.
    #[test]
    fn slashes_and_nul_bytes_are_found_at_every_position() {
        for filler in ["a", ".", "\u{1}", "\u{af}", "\u{80}"] {
            for (before, after) in (0..20).flat_map(|before| (0..20).map(move |after| (before, after))) {
                for (first, middle) in [("", ""), ("", "/"), ("/", "/"), ("/", "\0")] {
                    let path = [first, &filler.repeat(before), middle, &filler.repeat(after)].concat();
                    assert_eq!(last_slash(&path), path.rfind('/'), "{path:?}");
                    assert_eq!(contains_nul(&path), path.contains('\0'), "{path:?}");
                }
            }
        }
    }

    #[test]
    fn validate_path_accepts_only_valid_paths() {
        let cases: &[(&str, Result<(), PathError>)] = &[
            ("/", Ok(())),
            ("/a", Ok(())),
            ("/a/b.c/...", Ok(())),
            ("/.a", Ok(())),
            ("/a b~", Ok(())),
            ("/\u{a0}\u{ffef}", Ok(())),
            ("/é漢", Ok(())),
            ("", Err(PathError::Empty)),
            ("a", Err(PathError::NotAbsolute)),
            ("/a/", Err(PathError::TrailingSlash)),
            ("//", Err(PathError::TrailingSlash)),
            ("/a//b", Err(PathError::EmptyComponent)),
            ("/a/./b", Err(PathError::RelativeComponent)),
            ("/a/..", Err(PathError::RelativeComponent)),
            ("/a\u{0}", Err(PathError::BadCharacter('\u{0}'))),
            ("/a\u{1f}", Err(PathError::BadCharacter('\u{1f}'))),
            ("/a\u{7f}", Err(PathError::BadCharacter('\u{7f}'))),
            ("/a\u{9f}", Err(PathError::BadCharacter('\u{9f}'))),
            ("/\u{e000}", Err(PathError::BadCharacter('\u{e000}'))),
            ("/\u{f8ff}", Err(PathError::BadCharacter('\u{f8ff}'))),
            ("/\u{fffd}", Err(PathError::BadCharacter('\u{fffd}'))),
            ("/\u{1f600}", Err(PathError::BadCharacter('\u{1f600}'))),
        ];
        for (path, expected) in cases {
            assert_eq!(validate_path(path), *expected, "{path:?}");
        }
    }

    /// The fast check must agree with a naive one for boundary characters at every position and path length.
    #[test]
    fn optimized_path_check_agrees_with_a_naive_check_wherever_a_special_character_appears() {
        for len in 2..30 {
            let plain = ['a'; 29];
            for at in 1..len {
                for c in "\0\u{1}\u{1f} !-./0Aaz~\u{7f}\u{80}\u{ff}".chars() {
                    for before in ['a', '/', '.'] {
                        let mut path: String = plain[..len].iter().collect();
                        path.replace_range(0..1, "/");
                        path.replace_range(at..at + 1, c.encode_utf8(&mut [0; 4]));
                        if at > 1 {
                            path.replace_range(at - 1..at, before.encode_utf8(&mut [0; 4]));
                        }
                        let plain = path.bytes().all(|byte| matches!(byte, b' '..=b'~'))
                            && !path.contains("//")
                            && !path.contains("/.");
                        assert_eq!(is_plain(path.as_bytes()), plain, "{path:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn parent_path_is_the_path_without_its_last_component() {
        let cases = [("/", None), ("", None), ("a", None), ("/a", Some("/")), ("/a/b", Some("/a"))];
        for (path, expected) in cases {
            assert_eq!(parent_of(path), expected, "{path:?}");
        }
    }
}
