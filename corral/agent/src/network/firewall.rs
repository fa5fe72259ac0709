//! Blocks guests from the ports that hosts use to communicate with each other.

use std::ops::RangeInclusive;

use super::program;
use crate::error::Error;
use crate::xml::NETWORK;

/// Drops TCP traffic from this host's guests to these ports, on this or any other host. Requires `nft` and
/// permission to use it.
///
/// # Errors
/// `nft` is missing or fails.
pub async fn block_guest_access(ports: RangeInclusive<u16>) -> Result<(), Error> {
    program::nft(None, &rules(&ports)).await
}

/// Returns an nftables script that creates Corral's own table, replacing the one from an earlier start.
fn rules(ports: &RangeInclusive<u16>) -> String {
    let (first, last) = (ports.start(), ports.end());
    let table = format!("inet corral_{first}");
    let drop = format!("iifname \"{NETWORK}\" tcp dport {first}-{last} drop;");
    format!(
        "table {table} {{}}
delete table {table}
table {table} {{
  chain to_this_host {{ type filter hook input priority -1; {drop} }}
  chain to_others {{ type filter hook forward priority -1; {drop} }}
}}
"
    )
}
