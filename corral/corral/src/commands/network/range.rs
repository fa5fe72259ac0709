//! Address ranges as they are typed on the command line.

use corral_model::Cidr;

/// Parses a CIDR range or a single IP address. Input with host bits set, such as `10.0.0.5/24`, is rejected:
/// it may mean one address or 256, and a wrong guess would open a firewall too widely.
pub(super) fn exact_range(text: &str) -> Result<Cidr, String> {
    let range: Cidr = text.parse()?;
    let address = text.split('/').next().unwrap_or_default().trim();
    if address == range.address().to_string() {
        Ok(range)
    } else {
        Err(format!(
            "the range has host bits set (bits beyond the prefix length); write {range} for the whole range, or {address} for a single address"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cidr_range_with_host_bits_set_is_rejected() {
        assert_eq!(exact_range("10.0.0.5").unwrap().to_string(), "10.0.0.5/32");
        assert_eq!(exact_range(" 10.0.0.0/24").unwrap().to_string(), "10.0.0.0/24");
        assert!(exact_range("10.0.0.5/24").unwrap_err().contains("10.0.0.0/24"));
    }
}
