//! The serial numbers that guests read from their disks.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::id::VolumeId;

/// The number of characters of a serial number that a virtio disk passes to the guest.
const DIGITS: usize = 20;

/// The serial number of a disk, which has 20 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct DiskSerial(u128);

impl DiskSerial {
    /// Returns the serial number that a volume has by default, which is the start of its id.
    pub const fn of(volume: VolumeId) -> Self {
        Self(u128::from_be_bytes(*volume.as_bytes()) >> (128 - 4 * DIGITS))
    }
}

impl fmt::Display for DiskSerial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:0DIGITS$x}", self.0)
    }
}

impl From<DiskSerial> for String {
    fn from(serial: DiskSerial) -> Self {
        alloc::format!("{serial}")
    }
}

impl TryFrom<String> for DiskSerial {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let is_valid = text.len() == DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let number = u128::from_str_radix(&text, 16).ok().filter(|_| is_valid);
        number.map(Self).ok_or("a serial number must have 20 hexadecimal digits")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serial_number_has_exactly_twenty_hexadecimal_digits() {
        let serial = DiskSerial::of("00112233-4455-6677-8899-aabbccddeeff".parse().unwrap());
        assert_eq!(String::from(serial), "00112233445566778899");
        assert_eq!(DiskSerial::try_from(String::from(serial)), Ok(serial));
        for text in ["", "0011", "+0112233445566778899", "00112233445566778899a", "<0112233445566778899"] {
            assert!(DiskSerial::try_from(String::from(text)).is_err(), "{text}");
        }
    }
}
