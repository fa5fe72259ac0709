//! Detects private keys that were pasted into a setting in place of a file path, so that error messages do
//! not leak them.

/// The base64 encoding of `-----BEGIN`, as found in a Kubernetes secret.
const ENCODED_PEM: &str = "LS0tLS1CRUdJT";
/// The prefixes with which base64-encoded private keys and key stores begin: one for RSA and PKCS#12, two
/// each for EC and Ed25519, and one for JKS.
const ENCODED_STARTS: [&str; 6] = ["MI", "MEECAQ", "MHcCAQ", "MC4CAQ", "MFECAQ", "/u3+7Q"];
/// The minimum length at which a base64 setting value is treated as a private key pasted in place of a file
/// path. It is shorter than one PEM line, but longer than most file names that could pass for base64.
const ENCODED_LEN_MIN: usize = 60;

/// Returns whether a value appears to be the content of a PEM file or a key store rather than a file name.
pub fn is_pasted_key(value: &str) -> bool {
    let value = value.trim_start_matches(['"', '\'', ' ']);
    let base64 =
        value.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(byte)).count();
    value.contains("--BEGIN")
        || value.contains(ENCODED_PEM)
        || (base64 >= ENCODED_LEN_MIN && ENCODED_STARTS.iter().any(|start| value.starts_with(start)))
}
