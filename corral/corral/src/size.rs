//! Disk sizes as they are typed and shown on the command line.

const GIB: u64 = 1 << 30;

/// The API's limit for the size of a volume.
const VOLUME_MAX_GIB: u64 = 16_000;

/// Parses the size of a volume into GiB.
pub(crate) fn parse_volume_gib(text: &str) -> Result<u64, String> {
    if text.trim_start().starts_with('+') {
        return Err("give the total size, such as 40G, not an increase".into());
    }
    match parse_gib(text)? {
        gib if gib > VOLUME_MAX_GIB => {
            Err(format!("a volume can have at most {VOLUME_MAX_GIB}G, about 15.6T"))
        }
        gib => Ok(gib),
    }
}

/// Parses the capacity of a pool into GiB. `auto` and `0` give 0, with which the API selects the detected capacity.
pub(crate) fn parse_capacity_gib(text: &str) -> Result<u64, String> {
    if text.trim() == "0" || text.trim().eq_ignore_ascii_case("auto") { Ok(0) } else { parse_gib(text) }
}

/// Parses an amount of memory into MiB. The unit is required, because `512` could mean MiB or GiB.
pub(crate) fn parse_memory_mib(text: &str) -> Result<u32, &'static str> {
    match to_gib(text, None).map(|gib| gib * 1024.0) {
        Some(mib) if mib > f64::from(u32::MAX) => Err("the size is too large"),
        Some(mib) if mib.fract() == 0.0 => Ok(mib as u32),
        Some(_) => Err("the memory must be a whole number of MiB"),
        None => Err("write the memory with a unit, like 512M or 4G"),
    }
}

/// Converts a size to GiB. A bare number counts in `default_unit` bytes, and is refused if that is `None`.
pub(crate) fn to_gib(text: &str, default_unit: Option<u64>) -> Option<f64> {
    Some(zabra_config::parse_size(text, default_unit)? as f64 / GIB as f64)
}

/// Parses a size into a whole number of GiB, the unit of the API.
fn parse_gib(text: &str) -> Result<u64, String> {
    match to_gib(text, Some(GIB)) {
        Some(gib) if gib > f64::from(u32::MAX) => Err("the size is too large".into()),
        Some(gib) if gib >= 1.0 && gib.fract() == 0.0 => Ok(gib as u64),
        Some(gib) => Err(format!("the size must be a whole number of GiB, such as {}G", gib.ceil().max(1.0))),
        None => Err("write the size like 20G or 2T".into()),
    }
}

/// Describes the sustained I/O limits of a disk, or returns `None` if it has none.
pub(crate) fn show_rates(rates: &corral_responses::DiskRates) -> Option<String> {
    let side = |verb: &str, bytes: Option<u64>, iops: Option<u64>| {
        let limits =
            [bytes.map(|it| format!("{} MB/s", it as f64 / 1e6)), iops.map(|it| format!("{it} IOPS"))];
        let limits: Vec<_> = limits.into_iter().flatten().collect();
        (!limits.is_empty()).then(|| format!("{verb} {}", limits.join(" and ")))
    };
    let reads = side("reads", rates.disk_bytes_read_rate, rates.disk_iops_read_rate);
    let writes = side("writes", rates.disk_bytes_write_rate, rates.disk_iops_write_rate);
    reads.into_iter().chain(writes).reduce(|reads, writes| format!("{reads}, {writes}"))
}

/// Formats a number of bytes from an API response, or returns `-` if the field is missing.
pub(crate) fn show(bytes: impl Into<Option<u64>>) -> String {
    let Some(bytes) = bytes.into() else { return "-".into() };
    let (unit, shift) = match bytes {
        _ if bytes >= 1 << 40 => ("TiB", 40),
        _ if bytes >= 1 << 30 || bytes == 0 => ("GiB", 30),
        _ => ("MiB", 20),
    };
    let number = format!("{:.1}", bytes as f64 / (1u64 << shift) as f64);
    format!("{} {unit}", number.trim_end_matches(".0"))
}

/// Like [`show`], for a size that can be far below 1 MiB.
pub(crate) fn show_small(bytes: u64) -> String {
    if bytes < 1 << 20 { format!("{} KiB", bytes.div_ceil(1024)) } else { show(bytes) }
}

/// Like [`show`], for a size that is 0 until an import has finished.
pub(crate) fn show_unless_zero(bytes: u64) -> String {
    if bytes == 0 { "-".into() } else { show(bytes) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn sizes_are_accepted_in_common_spellings() {
        for text in ["2048", "2048G", " 2048 gib ", "2T", "2.0TB", "2097152M"] {
            assert_eq!(parse_gib(text), Ok(2048), "{text}");
        }
    }

    #[test]
    fn size_that_is_not_a_whole_number_of_gib_is_refused_with_a_suggestion() {
        assert!(parse_gib("1.5G").unwrap_err().ends_with("2G"));
        assert!(parse_gib("0").unwrap_err().ends_with("1G"));
        for text in ["", "G", "-1", "1,5G", "1e3", "inf"] {
            assert_eq!(parse_gib(text).unwrap_err(), "write the size like 20G or 2T", "{text}");
        }
    }

    #[test]
    fn volume_sizes_and_capacities_have_their_own_rules() {
        assert!(parse_volume_gib("+10G").unwrap_err().contains("total"));
        assert!(parse_volume_gib("16T").unwrap_err().contains("16000G"));
        assert_eq!(["0", "Auto", "16T"].map(parse_capacity_gib), [Ok(0), Ok(0), Ok(16_384)]);
    }

    #[test]
    fn bytes_are_shown_in_the_largest_unit_that_fits() {
        let shown = [Some(0), Some(5 << 20), Some(3u64 << 29), Some(1 << 40), None].map(show);
        assert_eq!(shown, ["0 GiB", "5 MiB", "1.5 GiB", "1 TiB", "-"]);
    }

    proptest! {
        #[test]
        fn any_text_gives_a_positive_size_or_an_error(text in "[0-9.]{0,25} ?[gGtTmMé]?i?B?") {
            prop_assert!(parse_gib(&text).ok().is_none_or(|gib| gib > 0));
        }
    }
}
