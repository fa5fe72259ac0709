//! Names of the nodes that clients create to contend for a lock, such as `_c_<uuid>-lock-0000000007`.

use std::cmp::Ordering;

use uuid::Uuid;

/// The prefix of znode names that contain a UUID (Curator's `ProtectedUtils.PROTECTED_PREFIX`). If the reply
/// to a create is lost, the client uses the UUID to find its znode.
pub(crate) const PROTECTED_PREFIX: &str = "_c_";

/// Returns a unique name of the form `_c_<uuid>-<base>`.
///
/// With the server's sequence number appended, this is Curator's name for a protected sequential node. The
/// UUID identifies the node if the reply to the create is lost.
pub(crate) fn protected(base: &str) -> String {
    format!("{PROTECTED_PREFIX}{}-{base}", Uuid::new_v4().hyphenated())
}

/// Returns a unique name in kazoo's format, `<uuid without hyphens><base>`, where `base` is `__lock__` or
/// `__rlock__`.
pub(crate) fn kazoo(base: &str) -> String {
    format!("{}{base}", Uuid::new_v4().simple())
}

/// Returns the sequence number at the end of `name` as text, or `None` if there is none.
///
/// The number is a signed 32-bit integer padded to ten characters. After 2^31 creates under one parent it
/// becomes negative and may take eleven. Most base names end in a hyphen, so a hyphen before the digits
/// counts as a minus sign only if it follows another separator.
pub(crate) fn sequence(name: &str) -> Option<&str> {
    let bytes = name.as_bytes();
    let start = bytes.len().checked_sub(10)?;
    let (head, tail) = bytes.split_at(start);
    let is_number = |digits: &[u8]| digits.iter().all(u8::is_ascii_digit);
    match (head, tail) {
        ([.., b'-' | b'_', b'-'], tail) if is_number(tail) => Some(&name[start - 1..]),
        (_, tail) if is_number(tail) => Some(&name[start..]),
        (_, [b'-', digits @ ..]) if is_number(digits) => Some(&name[start..]),
        _ => None,
    }
}

/// Returns whether the name is that of a Curator or kazoo read lock.
pub(crate) fn is_shared(name: &str) -> bool {
    name.contains("__READ__") || name.contains("__rlock__")
}

/// Compares the znode names of two lock contenders by queue position. Only the sequence numbers are compared,
/// as text, and the name prefixes are ignored.
///
/// Curator and kazoo also compare the text, which matters once numbers are negative, because all contenders
/// must agree on the order. Names without a number sort first, and no contender waits for them.
pub(crate) fn by_sequence(left: &str, right: &str) -> Ordering {
    sequence(left).cmp(&sequence(right)).then_with(|| left.cmp(right))
}

/// Sorts children by their sequence numbers.
pub(crate) fn sort_by_sequence(names: &mut [String]) {
    names.sort_by(|left, right| by_sequence(left, right));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_number_is_parsed_from_curator_and_kazoo_names() {
        let cases = [
            ("_c_1aa-lock-0000000001", Some("0000000001")),
            ("_c_1aa-__READ__0000000001", Some("0000000001")),
            ("_c_1aa-__READ__-2147483648", Some("-2147483648")),
            ("_c_1aa-lock--2147483648", Some("-2147483648")),
            ("_c_1aa-lock--000000001", Some("-000000001")),
            ("6f5e__lock__0000000012", Some("0000000012")),
            ("6f5e__rlock__0000000012", Some("0000000012")),
            ("x-72057594037927936-0000000003", Some("0000000003")),
            ("0000000003", Some("0000000003")),
            // Parsed as a negative number, because no server writes only nine digits.
            ("lock-000000001", Some("-000000001")),
            ("lock-00000001", None),
            ("leases", None),
            ("", None),
            ("äöüäöüä", None),
        ];
        for (name, expected) in cases {
            assert_eq!(sequence(name), expected, "{name}");
        }
    }

    #[test]
    fn lock_contenders_created_by_different_libraries_are_sorted_by_sequence_number() {
        let mut names = [
            "_c_zz-lock-0000000003",
            "aa__lock__0000000004",
            "_c_aa-lock-0000000010",
            "config",
            "_c_x-lock-0000000001",
        ]
        .map(String::from);
        sort_by_sequence(&mut names);
        assert_eq!(
            names,
            [
                "config",
                "_c_x-lock-0000000001",
                "_c_zz-lock-0000000003",
                "aa__lock__0000000004",
                "_c_aa-lock-0000000010"
            ]
        );
    }

    #[test]
    fn lock_node_names_have_the_same_format_as_in_curator_and_kazoo() {
        let curator = protected("lock-");
        assert_eq!((curator.len(), &curator[..3], &curator[39..]), (45, "_c_", "-lock-"));
        let kazoo = kazoo("__lock__");
        assert_eq!((kazoo.len(), &kazoo[32..]), (40, "__lock__"));
    }
}
