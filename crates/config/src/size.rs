//! Sizes with a unit, such as `1G`.

/// Parses a number of bytes with an optional unit: `K`, `M`, `G` or `T`, in any case and optionally followed by `i`,
/// `B` or `iB`. The units are powers of 1,024, as in the JVM's flags.
pub fn parse_size(text: &str) -> Option<u64> {
    let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let unit = unit.trim_start_matches(' ').to_ascii_lowercase();
    let power = match unit.strip_suffix('b').unwrap_or(&unit) {
        "" => 0,
        "k" | "ki" => 1,
        "m" | "mi" => 2,
        "g" | "gi" => 3,
        "t" | "ti" => 4,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(1024_u64.pow(power))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn text_that_is_not_a_whole_size_is_refused() {
        for text in ["", "G", "1.5G", "-1G", "1GG", "1iB", "1P", "1Gé", "16777216T"] {
            assert_eq!(parse_size(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn unit_multiplies_by_a_power_of_1024(n: u64, shift in 0..64_u32, unit in "[kmgtKMGT]", end in "i?[bB]?") {
            let (n, power) = (n >> shift, "kmgt".find(&unit.to_lowercase()).unwrap() + 1);
            prop_assert_eq!(parse_size(&n.to_string()), Some(n));
            prop_assert_eq!(parse_size(&format!("{n}{unit}{end}")), u64::try_from(u128::from(n) << (10 * power)).ok());
        }

        #[test]
        fn only_text_that_starts_with_a_digit_is_a_size(text in "[0-9]{0,3}.{0,4}") {
            prop_assert!(parse_size(&text).is_none() || text.starts_with(|c: char| c.is_ascii_digit()));
        }
    }
}
