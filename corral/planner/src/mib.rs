//! Disk sizes in messages.

use core::fmt;

/// A disk size in MiB. It is displayed in GiB from 1 GiB on, as the command line lists sizes.
#[derive(Clone, Copy, Debug)]
pub struct Mib(pub u64);

impl fmt::Display for Mib {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0 / 1024, self.0 % 1024) {
            (0, mib) => write!(f, "{mib} MiB"),
            // Rounding down keeps the free space in a refusal below the whole GiB that was asked for.
            (gib, mib) => match mib * 10 / 1024 {
                0 => write!(f, "{gib} GiB"),
                tenths => write!(f, "{gib}.{tenths} GiB"),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;

    #[test]
    fn size_is_shown_in_the_largest_unit_that_fits() {
        let shown = [0, 1023, 51_200, 1536, 258_019].map(|mib| Mib(mib).to_string());
        assert_eq!(shown, ["0 MiB", "1023 MiB", "50 GiB", "1.5 GiB", "251.9 GiB"]);
    }
}
