//! Removes keys from a server's `zoo.cfg`, in any encoding.

use zabra_config::properties::plain;

/// Prefixes of the configuration keys that define the membership and whether it can change.
pub const MEMBER_KEYS: [&str; 7] =
    ["server.", "group", "weight", "peerType", "dynamicConfigFile", "reconfigEnabled", "standaloneEnabled"];

/// Returns a `zoo.cfg` without the lines that start with any of `keys`.
pub fn without_keys(text: &[u8], keys: &[&str]) -> Vec<u8> {
    let is_kept = |line: &&[u8]| !keys.iter().any(|key| line.trim_ascii_start().starts_with(key.as_bytes()));
    let text = plain(text);
    let lines = text.trim_suffix(b"\n").split(|byte| *byte == b'\n');
    lines.filter(is_kept).flat_map(|line| [line, b"\n"].concat()).collect()
}
