//! Hides private keys that were pasted into the configuration. Messages and admin commands echo names and
//! values, and would otherwise leak them.

use std::collections::BTreeSet;

use zabra_tls::is_pasted_key;

use super::properties::Entry;

/// The text shown instead of a private key that was pasted into the configuration.
const PLACEHOLDER: &str = "(pasted key)";

pub(super) const ADVICE: &str = "a key or certificate cannot be given here; save it in a file, and name that file in keyStore.location or trustStore.location";

/// Returns `value`, or a placeholder if it looks like a pasted private key or certificate.
pub(super) fn redact(value: &str) -> &str {
    if is_pasted_key(value) { PLACEHOLDER } else { value }
}

/// Returns the line numbers of any private key that was pasted into the configuration file. The properties
/// parser sees each such line as an unknown setting.
pub(super) fn key_lines(entries: &[Entry], is_setting: impl Fn(&str) -> bool) -> BTreeSet<usize> {
    let mut lines = BTreeSet::new();
    let mut is_open = false;
    for entry in entries {
        is_open &= !is_setting(&entry.key);
        if is_open || is_pasted_key(&entry.key) {
            lines.insert(entry.line);
            is_open = true;
        }
        is_open |= is_pasted_key(&entry.value);
        let last = |marker| format!("{} {}", entry.key, entry.value).rfind(marker);
        is_open &= last("--END") <= last("--BEGIN");
    }
    lines
}

/// Returns `text` with each pasted private key replaced by `#***`, including keys that are commented out.
pub fn without_pasted_keys(text: &str) -> String {
    let mut shown = String::new();
    let mut is_open = false;
    for line in text.split_inclusive('\n') {
        // In base64, `=` occurs only at the end.
        is_open &= !line.trim_end_matches(['\n', '\r', ' ', '\\', '"', '=']).contains('=');
        if !is_open && line.split(['=', ':', ' ', '\t', '#', '!']).any(is_pasted_key) {
            shown.push_str("#***\n");
            is_open = true;
        } else if !is_open {
            shown.push_str(line);
        }
        is_open &= line.rfind("--END") <= line.rfind("--BEGIN");
    }
    shown
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn private_key_pasted_into_a_config_file_is_redacted_and_other_lines_are_kept(
            body in prop::collection::vec("[A-Za-z0-9+/]{64}", 1..5),
            padding in "={0,2}",
            start in prop::sample::select(vec!["", "# ", "ssl.keyStore.location=", "ssl.keyStore.key "]),
            line_end in prop::sample::select(vec!["\n", "\r\n", " ", "\\n", "\\\n  ", "\n# "]),
            has_markers in any::<bool>(),
        ) {
            let mut key = format!("MI{}{padding}", body.join(line_end));
            if has_markers {
                key = ["-----BEGIN PRIVATE KEY-----", &key, "-----END PRIVATE KEY-----"].join(line_end);
            }
            let shown = without_pasted_keys(&format!("tickTime=1\n{start}{key}\nclientPort=2\n"));
            prop_assert_eq!(shown, "tickTime=1\n#***\nclientPort=2\n");
        }
    }
}
