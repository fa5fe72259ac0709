//! The `digest` scheme, whose identities are a user name and a hash of `user:password`.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use core::str::FromStr;
use sha2::Digest;

pub(crate) const SCHEME: &str = "digest";

/// The algorithm that hashes `user:password` (`zookeeper.DigestAuthenticationProvider.digestAlg`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DigestAlgorithm {
    /// SHA-1, the default.
    #[default]
    Sha1,
    /// SHA-224.
    Sha224,
    /// SHA-256.
    Sha256,
    /// SHA-384.
    Sha384,
    /// SHA-512.
    Sha512,
    /// SHA-512/224.
    Sha512_224,
    /// SHA-512/256.
    Sha512_256,
    /// SHA3-224.
    Sha3_224,
    /// SHA3-256.
    Sha3_256,
    /// SHA3-384.
    Sha3_384,
    /// SHA3-512.
    Sha3_512,
    /// MD5.
    Md5,
}

/// Each algorithm with its name and its aliases in the JDK. An object identifier may also have the prefix `OID.`.
const NAMES: [(DigestAlgorithm, &str, &[&str]); 12] = [
    (DigestAlgorithm::Sha1, "SHA1", &["SHA", "SHA-1", "1.3.14.3.2.26"]),
    (DigestAlgorithm::Sha224, "SHA-224", &["SHA224", "2.16.840.1.101.3.4.2.4"]),
    (DigestAlgorithm::Sha256, "SHA-256", &["SHA256", "2.16.840.1.101.3.4.2.1"]),
    (DigestAlgorithm::Sha384, "SHA-384", &["SHA384", "2.16.840.1.101.3.4.2.2"]),
    (DigestAlgorithm::Sha512, "SHA-512", &["SHA512", "2.16.840.1.101.3.4.2.3"]),
    (DigestAlgorithm::Sha512_224, "SHA-512/224", &["SHA512/224", "2.16.840.1.101.3.4.2.5"]),
    (DigestAlgorithm::Sha512_256, "SHA-512/256", &["SHA512/256", "2.16.840.1.101.3.4.2.6"]),
    (DigestAlgorithm::Sha3_224, "SHA3-224", &["2.16.840.1.101.3.4.2.7"]),
    (DigestAlgorithm::Sha3_256, "SHA3-256", &["2.16.840.1.101.3.4.2.8"]),
    (DigestAlgorithm::Sha3_384, "SHA3-384", &["2.16.840.1.101.3.4.2.9"]),
    (DigestAlgorithm::Sha3_512, "SHA3-512", &["2.16.840.1.101.3.4.2.10"]),
    (DigestAlgorithm::Md5, "MD5", &[]),
];

/// The error for an unsupported digest algorithm name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name:?} is not a supported digest algorithm; {advice}", name = .0, advice = Self::advice())]
pub struct UnknownAlgorithm(pub String);

impl UnknownAlgorithm {
    /// Lists the supported names. It recommends none, because stored ACLs match only their own algorithm.
    pub fn advice() -> String {
        format!(
            "the name must be that of the algorithm that made the existing digest ACLs, and one of {}",
            NAMES.map(|(_, name, _)| name).join(", ")
        )
    }
}

impl FromStr for DigestAlgorithm {
    type Err = UnknownAlgorithm;

    /// Parses a Java algorithm name, ignoring case.
    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let upper = name.to_ascii_uppercase();
        let alias = upper.strip_prefix("OID.").filter(|oid| oid.contains('.')).unwrap_or(&upper);
        let found = NAMES.iter().find(|(_, name, aliases)| *name == alias || aliases.contains(&alias));
        found.map(|(algorithm, ..)| *algorithm).ok_or_else(|| UnknownAlgorithm(name.to_owned()))
    }
}

impl DigestAlgorithm {
    /// Returns the algorithm's name in Java.
    pub fn name(self) -> &'static str {
        NAMES.iter().find(|(algorithm, ..)| *algorithm == self).map_or("", |(_, name, _)| name)
    }

    /// Returns the length of the base64 hash in an identity.
    pub fn hash_text_len(self) -> usize {
        self.hash(&[]).len().div_ceil(3) * 4
    }

    /// Returns the identity for `user:password`: the text before the first colon, a colon, and the base64
    /// hash of the whole string (`DigestAuthenticationProvider.generateDigest`).
    pub fn identity(self, user_and_password: &str) -> String {
        let user = user_of(user_and_password);
        let mut id = String::with_capacity(user.len() + 32);
        id.push_str(user);
        id.push(':');
        STANDARD.encode_string(self.hash(user_and_password.as_bytes()), &mut id);
        id
    }

    fn hash(self, bytes: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha1 => sha1::Sha1::digest(bytes).to_vec(),
            Self::Sha224 => sha2::Sha224::digest(bytes).to_vec(),
            Self::Sha256 => sha2::Sha256::digest(bytes).to_vec(),
            Self::Sha384 => sha2::Sha384::digest(bytes).to_vec(),
            Self::Sha512 => sha2::Sha512::digest(bytes).to_vec(),
            Self::Sha512_224 => sha2::Sha512_224::digest(bytes).to_vec(),
            Self::Sha512_256 => sha2::Sha512_256::digest(bytes).to_vec(),
            Self::Sha3_224 => sha3::Sha3_224::digest(bytes).to_vec(),
            Self::Sha3_256 => sha3::Sha3_256::digest(bytes).to_vec(),
            Self::Sha3_384 => sha3::Sha3_384::digest(bytes).to_vec(),
            Self::Sha3_512 => sha3::Sha3_512::digest(bytes).to_vec(),
            Self::Md5 => md5::Md5::digest(bytes).to_vec(),
        }
    }
}

/// Returns whether `id` consists of two colon-separated parts, the second non-empty. Trailing colons are
/// ignored, because Java's `split` drops trailing empty strings.
pub(crate) fn is_valid_id(id: &str) -> bool {
    id.trim_end_matches(':').split(':').count() == 2
}

/// Returns whether the comma-separated `list` of digest identities contains `id`. The whole list is also
/// compared as a single identity, because a user name may contain commas.
pub(crate) fn is_listed(id: &str, list: &str) -> bool {
    list == id || list.split(',').any(|listed| listed.trim() == id)
}

/// Returns the user name of a digest identity or `user:password` string: the text before the first colon.
pub(crate) fn user_of(id: &str) -> &str {
    id.split(':').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sha1_digest_of_a_user_and_password_equals_the_known_value() {
        assert_eq!(DigestAlgorithm::Sha1.identity("u:p"), "u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=");
    }

    #[test]
    fn only_the_first_colon_separates_user_and_password() {
        let id = DigestAlgorithm::Sha1.identity("u:p:q");
        assert!(id.starts_with("u:") && id != DigestAlgorithm::Sha1.identity("u:p"));
        assert!(DigestAlgorithm::Sha1.identity("no colon").starts_with("no colon:"));
    }

    #[test]
    fn every_name_in_the_jdk_except_md2_gives_the_same_identity_as_in_java() {
        let recorded = include_str!("../testdata/jdk_digests.txt");
        for line in recorded.lines().filter(|line| !line.starts_with('#') && !line.starts_with("MD2 ")) {
            let (name, identity) = line.split_once(' ').unwrap();
            let algorithm: DigestAlgorithm = name.to_ascii_lowercase().parse().unwrap();
            assert_eq!(algorithm.identity("u:p"), identity, "{name}");
            assert_eq!(algorithm.hash_text_len(), identity.len() - "u:".len(), "{name}");
            assert_eq!(algorithm.name().parse(), Ok(algorithm));
        }
        for name in ["MD2", "SHA3", "SHA3256", "OID.SHA1", "OID.", ""] {
            assert_eq!(name.parse::<DigestAlgorithm>(), Err(UnknownAlgorithm(name.to_owned())));
        }
    }

    #[test]
    fn digest_acl_id_is_validated_with_java_string_split_rules() {
        let cases = [
            ("u:h", true),
            (":x", true),
            ("a:", false),
            ("a", false),
            ("", false),
            (":", false),
            ("a:b:c", false),
            ("a:b:", true),
            ("a::", false),
            ("::b", false),
        ];
        for (id, valid) in cases {
            assert_eq!(is_valid_id(id), valid, "{id:?}");
        }
    }
}
