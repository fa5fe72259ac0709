//! Formatting that several crates share.

use alloc::format;
use alloc::string::String;

/// Returns a phrase such as "1 VM" or "2 VMs", for a noun whose plural ends in s.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
