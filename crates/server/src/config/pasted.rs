//! Keeps a key that was pasted into the configuration out of messages and admin commands, which repeat names and values.

use std::collections::BTreeSet;

use zabra_tls::is_pasted_key;

use super::properties::Entry;

/// Replaces a pasted value.
const PLACEHOLDER: &str = "(pasted key)";

pub(super) const ADVICE: &str = "a key or certificate cannot be given here; save it in a file, and name that file in keyStore.location or trustStore.location";

/// The value, or a placeholder if it is a pasted key.
pub(super) fn hidden(value: &str) -> &str {
    if is_pasted_key(value) { PLACEHOLDER } else { value }
}

/// The lines that are part of a pasted key. A properties file takes each of them for a setting with an unknown name.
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
