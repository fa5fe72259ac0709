//! Distinguished names and host names in certificates.

use std::net::IpAddr;

use x509_parser::asn1_rs::{Any, Tag};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};
use zabra_types::hex;

/// The distinguished name attributes that have a short name in RFC 2253, such as `CN`. Java formats all other
/// attributes as numeric OIDs.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Formats a name like Java's `X500Principal.getName()`, with the last RDN first. ACLs store this text, so it
/// must match Java's exactly.
pub(crate) fn java_name(name: &X509Name<'_>) -> String {
    let parts: Vec<_> = name.iter_rdn().collect();
    let part = |attributes: Vec<String>| attributes.join("+");
    parts.iter().rev().map(|rdn| part(rdn.iter().map(java_attribute).collect())).collect::<Vec<_>>().join(",")
}

fn java_attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let oid = attribute.attr_type().to_id_string();
    let value = attribute.attr_value();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    match keyword.zip(text_of(value)) {
        Some((keyword, text)) => format!("{keyword}={}", escaped(&text)),
        None => format!("{}=#{}", keyword.unwrap_or(&oid), hex(&encoded(value))),
    }
}

/// Decodes an attribute value, or returns `None` if its type is not one that Java writes as text.
fn text_of(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::PrintableString | Tag::Utf8String | Tag::T61String | Tag::Ia5String | Tag::GeneralString => {
            Some(String::from_utf8_lossy(value.data).into_owned())
        }
        Tag::BmpString => Some(String::from_utf16be_lossy(value.data)),
        _ => None,
    }
}

/// Returns the DER encoding of a value, including its tag and length.
fn encoded(value: &Any<'_>) -> Vec<u8> {
    let len = value.data.len();
    let mut encoded = vec![value.tag().0 as u8];
    match len {
        0..=0x7f => encoded.push(len as u8),
        _ => {
            let bytes = len.to_be_bytes();
            let bytes = &bytes[len.leading_zeros() as usize / 8..];
            encoded.push(0x80 | bytes.len() as u8);
            encoded.extend_from_slice(bytes);
        }
    }
    encoded.extend_from_slice(value.data);
    encoded
}

fn escaped(text: &str) -> String {
    let is_blank = |c: &char| matches!(c, ' ' | '\r');
    let leading = text.chars().take_while(is_blank).count();
    let trailing = text.chars().rev().take_while(is_blank).count();
    let len = text.chars().count();
    let mut escaped = String::with_capacity(text.len());
    for (at, c) in text.chars().enumerate() {
        match c {
            '\0' => escaped.push_str("\\00"),
            ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\' => escaped.extend(['\\', c]),
            _ if at < leading || at >= len - trailing => escaped.extend(['\\', c]),
            _ => escaped.push(c),
        }
    }
    escaped
}

/// Normalizes a name for comparison, so that string type, letter case and extra whitespace do not matter.
pub(crate) fn canonical(name: &X509Name<'_>) -> Vec<String> {
    let attribute = |attribute: &AttributeTypeAndValue<'_>| {
        let value = match text_of(attribute.attr_value()) {
            Some(text) => text.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase(),
            None => format!("{:?}", attribute.attr_value().data),
        };
        format!("{}={value}", attribute.attr_type())
    };
    name.iter_rdn().map(|rdn| rdn.iter().map(attribute).collect::<Vec<_>>().join("+")).collect()
}

/// Returns a certificate's subject alternative names.
pub(crate) fn alternative_names<'a>(certificate: &'a X509Certificate<'a>) -> &'a [GeneralName<'a>] {
    match certificate.subject_alternative_name() {
        Ok(Some(names)) => &names.value.general_names,
        _ => &[],
    }
}

/// Returns the common name (CN) in the certificate's subject. Older certificates store their host name there.
pub(crate) fn common_name(certificate: &X509Certificate<'_>) -> Option<String> {
    certificate.subject().iter_common_name().last().and_then(|name| text_of(name.attr_value()))
}

/// Returns the host names and IP addresses that a certificate is valid for.
pub(crate) fn host_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let mut names: Vec<_> = alternative_names(certificate)
        .iter()
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            GeneralName::IPAddress(bytes) => address(bytes).map(|address| address.to_string()),
            _ => None,
        })
        .collect();
    if !has_dns_name(certificate) {
        names.extend(common_name(certificate));
    }
    names
}

/// Returns whether a certificate is valid for `host`, which is a host name or an IP address. As in Java, an
/// IP address must match a subject alternative name. A host name is compared with the common name only if the
/// certificate has no DNS alternative names.
pub(crate) fn matches_host(certificate: &X509Certificate<'_>, host: &str) -> bool {
    let names = alternative_names(certificate);
    if let Ok(wanted) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
        return names
            .iter()
            .any(|name| matches!(name, GeneralName::IPAddress(bytes) if address(bytes) == Some(wanted)));
    }
    if has_dns_name(certificate) {
        return names
            .iter()
            .any(|name| matches!(name, GeneralName::DNSName(pattern) if matches_pattern(host, pattern)));
    }
    common_name(certificate).is_some_and(|pattern| matches_pattern(host, &pattern))
}

fn has_dns_name(certificate: &X509Certificate<'_>) -> bool {
    alternative_names(certificate).iter().any(|name| matches!(name, GeneralName::DNSName(_)))
}

pub(crate) fn address(bytes: &[u8]) -> Option<IpAddr> {
    match bytes.len() {
        4 => <[u8; 4]>::try_from(bytes).ok().map(IpAddr::from),
        16 => <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from),
        _ => None,
    }
}

/// Returns whether a host name matches a pattern, in which a single `*` stands for all or part of one label.
fn matches_pattern(host: &str, pattern: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let pattern = pattern.trim_end_matches('.').to_ascii_lowercase();
    match pattern.split_once('*') {
        None => host == pattern,
        // A wildcard is allowed only in the first label, and other labels must follow it.
        Some((begin, end)) if !begin.contains('.') && end.contains('.') && !end.contains('*') => {
            let rest = host.strip_circumfix(begin, end);
            rest.is_some_and(|label| !label.contains('.') && (!label.is_empty() || !begin.is_empty()))
        }
        Some(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_in_a_certificate_name_matches_only_within_the_first_dns_label() {
        for (host, pattern, expected) in [
            ("zk1.example.com", "zk1.example.com", true),
            ("ZK1.example.com.", "zk1.Example.com", true),
            ("zk1.example.com", "*.example.com", true),
            ("zk1.example.com", "zk*.example.com", true),
            ("a.zk1.example.com", "*.example.com", false),
            ("example.com", "*.example.com", false),
            (".example.com", "*.example.com", false),
            ("zk1.example.com", "zk1.*.com", false),
            ("zk1", "*", false),
            ("zk1.example.com", "*.*.com", false),
            ("zk1.example.com", "", false),
        ] {
            assert_eq!(matches_pattern(host, pattern), expected, "{host} {pattern}");
        }
    }
}
