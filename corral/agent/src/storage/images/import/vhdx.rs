//! Checks a VHDX file, as specified in Microsoft's `[MS-VHDX]`.
//!
//! Only a differencing disk names another file. QEMU verifies the checksums and the log.

use std::io::{Read, Seek};

use super::problem::ImportError;
use super::source::{Source, little_endian};

const MIB: u64 = 1 << 20;

/// The offset of the region table, and the size of that table and of the metadata table.
const REGIONS_OFFSET: u64 = 192 << 10;
const TABLE_BYTES: u64 = 64 << 10;
const ENTRY_BYTES: usize = 32;

const DISK_BYTES_MAX: u64 = 64 << 40;

/// The number of bytes of a disk after which the block allocation table has the entry of a sector bitmap.
const CHUNK_BYTES: u64 = 512 << 23;

const BLOCK_TABLE: [u8; 16] = guid(0x2dc2_7766_f623_4200_9d64_115e_9bfd_4a08);
const METADATA: [u8; 16] = guid(0x8b7c_a206_4790_4b9a_b8fe_575f_050f_886e);
const FILE_PARAMETERS: [u8; 16] = guid(0xcaa1_6737_fa36_4d43_b3b6_33f0_aa44_e76b);
const DISK_SIZE: [u8; 16] = guid(0x2fa5_4224_cd1b_4876_b211_5dbe_d83b_f4b8);
const SECTOR_SIZE: [u8; 16] = guid(0x8141_bf1d_a96f_4709_ba47_f233_a8fa_ab5f);
const PARENT_LOCATOR: [u8; 16] = guid(0xa8d3_5f2d_b30b_454d_abf7_d3d8_4834_ab0c);

/// The flag of a differencing disk in the file parameters.
const HAS_PARENT: u64 = 1 << 33;

/// The state of a block whose data is in the file.
const FULLY_PRESENT: u64 = 6;

/// Returns a GUID as it is stored: its first three fields are little-endian.
const fn guid(value: u128) -> [u8; 16] {
    let [a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p] = value.to_be_bytes();
    [d, c, b, a, f, e, h, g, i, j, k, l, m, n, o, p]
}

/// Validates a VHDX file and returns its virtual disk size in bytes. Fails if the file has a parent or is missing a
/// block that its table lists.
pub(super) fn check<F: Read + Seek>(source: &mut Source<F>) -> Result<u64, ImportError> {
    let regions = source.read(REGIONS_OFFSET, TABLE_BYTES)?;
    let region = |id| {
        let entry = find(&regions[16..], little_endian(&regions[8..12]), id);
        entry.map(|entry| little_endian(&entry[..8])).ok_or(ImportError::Damaged("it lacks a VHDX region"))
    };
    let start = region(METADATA)?;
    let metadata = source.read(start, TABLE_BYTES)?;
    let entry = |id| find(&metadata[ENTRY_BYTES..], little_endian(&metadata[10..12]), id);
    let mut item = |id, length| {
        let entry = entry(id).ok_or(ImportError::Damaged("its VHDX metadata is incomplete"))?;
        source.read(start + little_endian(&entry[..4]), length).map(|bytes| little_endian(&bytes))
    };
    let (parameters, disk_bytes) = (item(FILE_PARAMETERS, 8)?, item(DISK_SIZE, 8)?);
    if parameters & HAS_PARENT != 0 || entry(PARENT_LOCATOR).is_some() {
        return Err(ImportError::DifferencingVhdx);
    }
    if item(SECTOR_SIZE, 4)? != 512 {
        return Err(ImportError::LargeSectors);
    }
    let block = parameters & u64::from(u32::MAX);
    if !block.is_power_of_two() || !(MIB..=256 * MIB).contains(&block) {
        return Err(ImportError::Damaged("its VHDX block size is not valid"));
    }
    if !(1..=DISK_BYTES_MAX).contains(&disk_bytes) {
        return Err(ImportError::Damaged("its virtual size is not valid"));
    }
    let (mut offset, entries) = (region(BLOCK_TABLE)?, CHUNK_BYTES / block);
    for chunk in (0..disk_bytes.div_ceil(CHUNK_BYTES)).map(|number| number * CHUNK_BYTES) {
        let table = source.read(offset, entries.min((disk_bytes - chunk).div_ceil(block)) * 8)?;
        for (number, entry) in (0..).zip(table.as_chunks::<8>().0.iter().map(|entry| little_endian(entry))) {
            if entry & 7 == FULLY_PRESENT {
                source.require(entry & !(MIB - 1), block.min(disk_bytes - chunk - number * block))?;
            }
        }
        offset += (entries + 1) * 8;
    }
    Ok(disk_bytes)
}

/// Returns the bytes after the GUID of the entry `id`, among the first `count` entries of a table.
fn find(entries: &[u8], count: u64, id: [u8; 16]) -> Option<&[u8]> {
    (0..count).zip(entries.as_chunks::<ENTRY_BYTES>().0.iter()).find_map(|(_, entry)| entry.strip_prefix(&id))
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const REGIONS: usize = 192 << 10;
    const ITEMS: usize = 256 << 10;
    const VALUES: usize = 320 << 10;

    /// Builds a disk of 512 bytes. The block allocation table follows the values of the metadata items.
    fn small() -> Vec<u8> {
        let mut file = vec![0; (1 << 20) + 512];
        let mut put = |offset: usize, bytes: &[u8]| file[offset..offset + bytes.len()].copy_from_slice(bytes);
        put(REGIONS + 8, &[2]);
        put(ITEMS + 10, &[3]);
        for (offset, id, value) in [
            (REGIONS + 16, METADATA, ITEMS),
            (REGIONS + 48, BLOCK_TABLE, VALUES + 24),
            (ITEMS + 32, FILE_PARAMETERS, VALUES - ITEMS),
            (ITEMS + 64, DISK_SIZE, VALUES - ITEMS + 8),
            (ITEMS + 96, SECTOR_SIZE, VALUES - ITEMS + 16),
        ] {
            put(offset, &id);
            put(offset + 16, &value.to_le_bytes());
        }
        put(VALUES, &[MIB, 512, 512, MIB | FULLY_PRESENT].map(u64::to_le_bytes).concat());
        file
    }

    fn checked(file: &[u8]) -> Result<u64, ImportError> {
        check(&mut Source::new(Cursor::new(file))?)
    }

    #[test]
    fn truncated_differencing_and_4k_vhdx_files_are_refused() {
        let file = small();
        assert_eq!(checked(&file).unwrap(), 512);
        assert!(matches!(checked(&file[..file.len() - 1]), Err(ImportError::Truncated)));
        let (mut flagged, mut located, mut large) = (small(), small(), small());
        flagged[VALUES + 4] = 2;
        located[ITEMS + 10] = 4;
        located[ITEMS + 128..ITEMS + 144].copy_from_slice(&PARENT_LOCATOR);
        large[VALUES + 17] = 16;
        assert!(matches!(checked(&flagged), Err(ImportError::DifferencingVhdx)));
        assert!(matches!(checked(&located), Err(ImportError::DifferencingVhdx)));
        assert!(matches!(checked(&large), Err(ImportError::LargeSectors)));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn accepted_vhdx_has_a_valid_size(
            changes in prop::collection::vec(
                (prop_oneof![REGIONS..REGIONS + 80, ITEMS..ITEMS + 128, VALUES..VALUES + 32], any::<u8>()),
                1..4,
            ),
        ) {
            let mut file = small();
            for (offset, byte) in changes {
                file[offset] = byte;
            }
            if let Ok(bytes) = checked(&file) {
                prop_assert!((1..=DISK_BYTES_MAX).contains(&bytes));
            }
        }
    }
}
