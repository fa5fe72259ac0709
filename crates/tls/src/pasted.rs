//! Recognizes keys that were pasted into a setting, so that messages do not repeat them.

/// The base64 of `-----BEGIN`, as in a Kubernetes secret.
const ENCODED_PEM: &str = "LS0tLS1CRUdJT";
/// How the base64 of a key or a key store starts: RSA or PKCS#12, two forms each of EC and Ed25519, and JKS.
const ENCODED_STARTS: [&str; 6] = ["MI", "MEECAQ", "MHcCAQ", "MC4CAQ", "MFECAQ", "/u3+7Q"];
/// Shorter than a line of PEM, and longer than a file name without a dot or a dash.
const ENCODED_LEN_MIN: usize = 60;

/// Whether a value looks like the content of a PEM file or a key store, rather than the name of one.
pub fn is_pasted_key(value: &str) -> bool {
    let value = value.trim_start_matches(['"', '\'', ' ']);
    let base64 =
        value.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(byte)).count();
    value.contains("--BEGIN")
        || value.contains(ENCODED_PEM)
        || (base64 >= ENCODED_LEN_MIN && ENCODED_STARTS.iter().any(|start| value.starts_with(start)))
}
