//! The `x509` scheme, whose identity is the subject of the client certificate verified in the TLS handshake.

pub(crate) const SCHEME: &str = "x509";

/// The attribute keywords that Java's `X500Principal` accepts. Other attributes must be written as numeric
/// OIDs.
const KEYWORDS: [&str; 21] = [
    "CN",
    "C",
    "L",
    "S",
    "ST",
    "O",
    "OU",
    "T",
    "IP",
    "STREET",
    "DC",
    "DNQUALIFIER",
    "DNQ",
    "SURNAME",
    "GIVENNAME",
    "INITIALS",
    "GENERATION",
    "EMAIL",
    "EMAILADDRESS",
    "UID",
    "SERIALNUMBER",
];

/// Returns whether `id` is a distinguished name: `attribute=value` pairs separated by `,`, `;` or `+`. The
/// empty name is valid.
pub(crate) fn is_valid_id(id: &str) -> bool {
    let mut rest = id;
    if rest.trim().is_empty() {
        return true;
    }
    loop {
        let Some((attribute, value)) = rest.split_once('=') else { return false };
        if !is_attribute(attribute.trim()) {
            return false;
        }
        match end_of_value(value) {
            None => return false,
            Some(end) if end == value.len() => return true,
            Some(end) => rest = &value[end + 1..],
        }
    }
}

fn is_attribute(name: &str) -> bool {
    let number =
        name.get(..4).filter(|start| start.eq_ignore_ascii_case("OID.")).map_or(name, |_| &name[4..]);
    let is_number = number.contains('.')
        && number.split('.').all(|part| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit()));
    is_number || KEYWORDS.iter().any(|keyword| keyword.eq_ignore_ascii_case(name))
}

/// Returns the offset at which an attribute value of a distinguished name ends: the first separator that is
/// neither quoted nor escaped, or the end of the input. Returns `None` if the value is malformed.
fn end_of_value(value: &str) -> Option<usize> {
    let start = value.len() - value.trim_start().len();
    match value[start..].bytes().next() {
        Some(b'#') => {
            let end = value.find([',', ';', '+']).unwrap_or(value.len());
            let digits = value[start + 1..end].trim_end();
            let is_hex = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
            (is_hex && !digits.is_empty() && digits.len().is_multiple_of(2)).then_some(end)
        }
        Some(b'"') => {
            let quoted = start + 1;
            let closing = quoted + find_unescaped(&value[quoted..], |byte| byte == b'"')?;
            let after_quote = value.get(closing + 1..)?;
            let end = after_quote.find([',', ';', '+']).unwrap_or(after_quote.len());
            after_quote[..end].trim().is_empty().then_some(closing + 1 + end)
        }
        _ => {
            let is_special = |byte| matches!(byte, b',' | b';' | b'+' | b'<' | b'>' | b'"' | b'\n');
            let end = find_unescaped(value, is_special)?;
            let is_separator = |byte: &u8| matches!(byte, b',' | b';' | b'+');
            value.as_bytes().get(end).is_none_or(is_separator).then_some(end)
        }
    }
}

/// Returns the offset of the first unescaped byte that satisfies `wanted`, or the length of `text`. Returns
/// `None` on an invalid escape: a backslash must be followed by a special character or two hex digits.
fn find_unescaped(text: &str, wanted: impl Fn(u8) -> bool) -> Option<usize> {
    let bytes = text.as_bytes();
    let mut at = 0;
    while let Some(&byte) = bytes.get(at) {
        if wanted(byte) {
            return Some(at);
        }
        at += match (byte, bytes.get(at + 1), bytes.get(at + 2)) {
            (
                b'\\',
                Some(b',' | b'=' | b'\n' | b'+' | b'<' | b'>' | b'#' | b';' | b'\\' | b'"' | b' '),
                _,
            ) => 2,
            (b'\\', Some(high), Some(low)) if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => 3,
            (b'\\', ..) => return None,
            _ => 1,
        };
    }
    Some(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn x509_acl_id_must_be_a_distinguished_name() {
        for (id, is_valid) in [
            ("CN=app,OU=team,O=Example\\, Inc.,C=DE", true),
            ("cn=app; o=\"a, b\"", true),
            ("CN=a+UID=7,DC=example,DC=com", true),
            ("1.2.840.113549.1.9.1=#1603612e62,CN=a", true),
            ("OID.2.5.4.3=a", true),
            ("CN=", true),
            ("", true),
            ("app", false),
            ("user:hash", false),
            ("CN=a,b", false),
            ("CN=a,", false),
            ("XX=a", false),
            ("CN=\"a", false),
            ("CN=\"a\"b", false),
            ("CN=a\\", false),
            ("CN=a\\2C", true),
            ("CN=a\\zb", false),
            ("CN=a<b", false),
            ("CN=#zz", false),
        ] {
            assert_eq!(is_valid_id(id), is_valid, "{id}");
        }
    }
}
