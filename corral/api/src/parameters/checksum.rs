//! The `checksum` parameter of `registerTemplate`.

use crate::error::ApiError;

/// The algorithms that CloudStack supports, with the number of hex digits in a digest.
const ALGORITHMS: [(&str, usize); 6] =
    [("MD5", 32), ("SHA-1", 40), ("SHA-224", 56), ("SHA-256", 64), ("SHA-384", 96), ("SHA-512", 128)];

/// Converts `{ALGORITHM}hex`, `algorithm:hex` or a bare MD5 digest, to `{ALGORITHM}lowercasehex`.
pub(crate) fn normalize(checksum: &str) -> Result<String, ApiError> {
    let checksum = checksum.trim();
    let prefixed = checksum.strip_prefix('{').and_then(|rest| rest.split_once('}'));
    let prefixed = prefixed.or_else(|| checksum.split_once(':'));
    let (name, digest) = prefixed.unwrap_or(("MD5", checksum));
    // Java also knows these algorithms without the hyphen.
    let is_named =
        |known: &str| name.eq_ignore_ascii_case(known) || name.eq_ignore_ascii_case(&known.replace('-', ""));
    let Some((algorithm, digits)) = ALGORITHMS.into_iter().find(|(known, _)| is_named(known)) else {
        return Err(invalid!(
            "checksum",
            "has the unknown algorithm {name}; use one of {}",
            ALGORITHMS.map(|(known, _)| known).join(", ")
        ));
    };
    if digest.len() != digits || !digest.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        let hint = if prefixed.is_some() {
            ""
        } else {
            "; to use another algorithm, put its name before the digits, as in {SHA-256}HEX"
        };
        return Err(invalid!("checksum", "must have {digits} hexadecimal digits for {algorithm}{hint}"));
    }
    Ok(format!("{{{algorithm}}}{}", digest.to_ascii_lowercase()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn checksum_accepts_algorithm_colon_digest_form() {
        let digest = "ab".repeat(32);
        assert_eq!(normalize(&format!("sha256:{digest}")), Ok(format!("{{SHA-256}}{digest}")));
        assert!(normalize(&format!("sha1:{digest}")).is_err());
        assert!(normalize(&format!("crc:{digest}")).is_err());
    }

    proptest! {
        #[test]
        fn normalizing_a_checksum_twice_changes_nothing(text in r"(\{(md5|SHA-?1|é|)\}?)?[0-9a-fA-F]{31,41}é?") {
            if let Ok(normalized) = normalize(&text) {
                prop_assert_eq!(normalize(&normalized), Ok(normalized));
            }
        }
    }
}
