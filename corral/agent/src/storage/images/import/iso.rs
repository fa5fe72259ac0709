//! Checks that a file is a complete ISO 9660 or UDF image.

use std::io::{Read, Seek};

use super::content::{self, Content, HEAD_BYTES};
use super::inspect::Inspected;
use super::problem::ImportError;
use super::source::{Source, little_endian};

const SECTOR: u64 = 2048;

/// The sectors that are searched for volume descriptors. The sectors before them may hold anything.
const DESCRIPTORS: std::ops::Range<u64> = 16..48;

/// The beginning of ISO 9660's primary volume descriptor.
const PRIMARY: &[u8] = b"\x01CD001";

/// Detects whether a file is an ISO or an archive. An ISO is always raw, whatever its first bytes suggest.
pub(super) fn inspect(file: impl Read + Seek) -> Result<Inspected, ImportError> {
    let mut source = Source::new(file)?;
    let bytes = source.len();
    for sector in DESCRIPTORS.take_while(|sector| (sector + 1) * SECTOR <= bytes) {
        let descriptor = source.read(sector * SECTOR, SECTOR)?;
        if descriptor.starts_with(PRIMARY) {
            source.require(0, little_endian(&descriptor[80..84]) * little_endian(&descriptor[128..130]))?;
            return Ok(Inspected::Disk { format: "raw", bytes });
        }
        match &descriptor[1..6] {
            b"NSR02" | b"NSR03" => return Ok(Inspected::Disk { format: "raw", bytes }),
            b"CD001" | b"BEA01" | b"BOOT2" | b"TEA01" => {}
            _ => break,
        }
    }
    match content::identify(&source.read(0, bytes.min(HEAD_BYTES as u64))?) {
        Content::Packed(packer) => Ok(Inspected::Packed(packer)),
        Content::Qcow2
        | Content::Vmdk
        | Content::VmdkPart
        | Content::Vhdx
        | Content::OtherDisk(_)
        | Content::Vhd => Err(ImportError::DiskInsteadOfIso),
        Content::Raw | Content::FileSystem(_) => Err(ImportError::NoIso("a raw disk or file system")),
        Content::NoDisk(description) => Err(ImportError::NoIso(description)),
        Content::CdOnly => Err(ImportError::Truncated),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use proptest::prelude::*;

    use super::*;

    const START: usize = 16 * 2048;

    /// Returns an ISO 9660 image of 20 sectors.
    fn small_iso() -> Vec<u8> {
        let mut file = vec![0; 20 * 2048];
        file[START..START + 6].copy_from_slice(PRIMARY);
        (file[START + 80], file[START + 129]) = (20, 8);
        file
    }

    fn check(file: &[u8]) -> Result<Inspected, String> {
        inspect(Cursor::new(file)).map_err(|error| error.to_string())
    }

    #[test]
    fn iso_is_raw_even_if_it_begins_like_another_format() {
        for magic in [&b""[..], b"QFI\xfb\0\0\0\x03", b"\x1f\x8b\x08", b"KDMV"] {
            let mut file = small_iso();
            file[..magic.len()].copy_from_slice(magic);
            assert_eq!(check(&file), Ok(Inspected::Disk { format: "raw", bytes: 20 * 2048 }));
        }
    }

    #[test]
    fn udf_image_without_iso_9660_is_accepted() {
        let mut file = vec![0; 20 * 2048];
        file[START + 1..START + 6].copy_from_slice(b"BEA01");
        assert!(check(&file).is_err());
        file[START + 2049..START + 2054].copy_from_slice(b"NSR02");
        assert!(check(&file).is_ok());
    }

    #[test]
    fn other_files_are_refused_with_their_type() {
        for (file, expected) in [
            (&b"<html>"[..], "an HTML or XML page"),
            (b"QFI\xfb\0\0\0\x03", "corral image add"),
            (&[0; 4096], "a raw disk"),
            (b"", "an empty file"),
            (&small_iso()[..19 * 2048], "truncated"),
            (&small_iso()[..START + 100], "truncated"),
        ] {
            let error = check(file).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    proptest! {
        #[test]
        fn accepted_iso_is_raw_and_has_the_length_of_its_file(
            changes in prop::collection::vec((prop_oneof![0..8_usize, START..START + 132], any::<u8>()), 0..6),
            length in START - 10..=20 * 2048,
            is_cut: bool,
        ) {
            let mut file = small_iso();
            for (offset, byte) in changes {
                file[offset] = byte;
            }
            file.truncate(if is_cut { length } else { usize::MAX });
            if let Ok(Inspected::Disk { format, bytes }) = check(&file) {
                prop_assert_eq!((format, bytes), ("raw", file.len() as u64));
            }
        }
    }
}
