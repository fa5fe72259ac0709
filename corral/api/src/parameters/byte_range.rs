//! The HTTP `Range` header of a download.

use std::ops::Range;

/// Parses a `Range` header with a single range of a file of `size` bytes. The range is empty if it lies
/// outside the file. Returns `None` for any other header, which HTTP allows a server to ignore.
pub fn parse_range(header: &str, size: u64) -> Option<Range<u64>> {
    let (first, last) = header.strip_prefix("bytes=")?.split_once('-')?;
    if first.is_empty() {
        return Some(size.saturating_sub(last.parse().ok()?)..size);
    }
    let (first, last): (u64, u64) =
        (first.parse().ok()?, if last.is_empty() { u64::MAX } else { last.parse().ok()? });
    (first <= last).then(|| first.min(size)..last.saturating_add(1).min(size))
}

/// The entry point of the fuzz target for `Range` headers. Panics if an accepted range lies outside the file, or
/// changes when it is formatted and parsed again.
pub fn fuzz_byte_range(bytes: &[u8]) {
    let header = String::from_utf8_lossy(bytes);
    for size in [0, 1, 100, 1 << 40, u64::MAX] {
        let Some(Range { start, end }) = parse_range(&header, size) else { continue };
        assert!(start <= end && end <= size, "{start}..{end} of {size}");
        if start < end {
            assert_eq!(parse_range(&format!("bytes={start}-{}", end - 1), size), Some(start..end));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn single_byte_range_is_parsed_and_other_ranges_are_ignored() {
        let expected =
            [("0-9", 0..10), ("90-", 90..100), ("-5", 95..100), ("50-500", 50..100), ("100-", 100..100)];
        for (text, range) in expected {
            assert_eq!(parse_range(&format!("bytes={text}"), 100), Some(range), "{text}");
        }
        for text in ["bytes=5-4", "bytes=0-1,5-6", "bytes=-", "lines=0-1", ""] {
            assert_eq!(parse_range(text, 100), None, "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn parsed_range_lies_within_the_file(text in "bytes=[0-9]{0,21}-[0-9]{0,21}[ ,+é-]?") {
            fuzz_byte_range(text.as_bytes());
        }

        #[test]
        fn range_has_exactly_the_requested_bytes_that_exist(first in 0..20_u64, more in 0..20_u64, size in 0..20_u64) {
            let parsed = |text: String| parse_range(&format!("bytes={text}"), size).map(Vec::from_iter);
            let bytes = |is_wanted: &dyn Fn(&u64) -> bool| Some((0..size).filter(is_wanted).collect::<Vec<_>>());
            let last = first + more;
            prop_assert_eq!(parsed(format!("{first}-{last}")), bytes(&|at| (first..=last).contains(at)));
            prop_assert_eq!(parsed(format!("{first}-")), bytes(&|at| *at >= first));
            prop_assert_eq!(parsed(format!("-{more}")), bytes(&|at| at + more >= size));
        }
    }
}
