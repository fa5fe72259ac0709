//! The `ensemble` authentication scheme. A client sends the name of the ensemble that it expects, and the
//! server disconnects the client if the name does not match.

use alloc::collections::BTreeSet;
use alloc::string::String;

pub(crate) const SCHEME: &str = "ensemble";

/// Returns whether `sent`, the ensemble name from a client, matches this ensemble. As in
/// `EnsembleAuthenticationProvider`, an empty name is always accepted, and any name is accepted if the server
/// has no names configured.
pub(crate) fn accepts_name(names: &BTreeSet<String>, sent: &[u8]) -> bool {
    sent.is_empty() || names.is_empty() || names.contains(String::from_utf8_lossy(sent).as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ensemble_name_is_accepted_if_it_is_configured_or_empty_or_if_no_names_are_configured() {
        let names = BTreeSet::from(["blue".into(), "green".into()]);
        assert!(accepts_name(&names, b"blue") && accepts_name(&names, b"green") && accepts_name(&names, b""));
        assert!(!accepts_name(&names, b"red"));
        assert!(accepts_name(&BTreeSet::new(), b"red"));
    }
}
