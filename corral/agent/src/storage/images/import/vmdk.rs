//! Checks a single-file VMDK: a monolithic sparse or a stream-optimized one.
//!
//! QEMU opens other files for a VMDK in three cases, which are all refused here:
//!
//! - The file has no sparse header, so QEMU reads it as a descriptor and opens its extents.
//! - The header's capacity is 0, so QEMU opens the extents of the embedded descriptor.
//! - The 20 sectors after the header name a parent. QEMU searches them even if the descriptor is elsewhere.

use std::io::{Read, Seek};

use super::problem::ImportError;
use super::source::{Source, little_endian};

pub(super) const MAGIC: &[u8] = b"KDMV";

const SECTOR: u64 = 512;

/// The offset of the grain directory in the header of a stream whose footer has the real one.
const AT_END: u64 = u64::MAX;

/// The number of sectors after the header that QEMU searches for a parent.
const SEARCHED_SECTORS: u64 = 20;

/// The maximum size of a descriptor, in sectors.
const DESCRIPTOR_SECTORS_MAX: u64 = 2048;

/// QEMU's limits for the size of a grain in sectors, and for the entries of a grain table and of the directory.
const GRAIN_SECTORS_MAX: u64 = 1 << 21;
const TABLE_ENTRIES_MAX: u64 = 512;
const DIRECTORY_ENTRIES_MAX: u64 = 32 << 20;

/// The size of the marker before a compressed grain: its sector number, and then its length in four bytes.
const MARKER_BYTES: u64 = 12;

/// A header or a footer. All offsets and sizes are in sectors.
struct Header {
    capacity: u64,
    grain: u64,
    descriptor_offset: u64,
    descriptor_size: u64,
    table_entries: u64,
    directory_offset: u64,
    is_compressed: bool,
}

/// Validates a VMDK file and returns its virtual disk size in bytes. Fails if the file refers to other files or is
/// missing a grain that its tables list.
pub(super) fn check<F: Read + Seek>(source: &mut Source<F>) -> Result<u64, ImportError> {
    let mut header = read_header(source, 0)?;
    check_descriptor(source, &header)?;
    if header.directory_offset == AT_END {
        // The footer is followed by the sector that marks the end of the stream.
        let offset = source.len().saturating_sub(2 * SECTOR);
        if offset == 0 || !offset.is_multiple_of(SECTOR) || source.read(offset, 4)? != MAGIC {
            return Err(ImportError::Truncated);
        }
        header = read_header(source, offset)?;
    }
    check_grains(source, &header)?;
    Ok(header.capacity * SECTOR)
}

fn read_header<F: Read + Seek>(source: &mut Source<F>, offset: u64) -> Result<Header, ImportError> {
    let bytes = source.read(offset, SECTOR)?;
    let field = |offset: usize, length: usize| little_endian(&bytes[offset..offset + length]);
    let header = Header {
        capacity: field(12, 8),
        grain: field(20, 8),
        descriptor_offset: field(28, 8),
        descriptor_size: field(36, 8),
        table_entries: field(44, 4),
        directory_offset: field(56, 8),
        is_compressed: field(77, 2) == 1,
    };
    if header.capacity == 0 {
        return Err(ImportError::NotSelfContained);
    }
    let damage = [
        (!(1..=3).contains(&field(4, 4)), "its VMDK version is not 1, 2 or 3"),
        (!header.grain.is_power_of_two() || header.grain > GRAIN_SECTORS_MAX, "its grain size is not valid"),
        (
            !(1..=TABLE_ENTRIES_MAX).contains(&header.table_entries),
            "the size of its grain tables is not valid",
        ),
        (header.capacity > i64::MAX.unsigned_abs() / SECTOR, "its virtual size is too large"),
        (header.descriptor_size > DESCRIPTOR_SECTORS_MAX, "its descriptor is too large"),
    ];
    match damage.into_iter().find(|(is_damaged, _)| *is_damaged) {
        Some((_, reason)) => Err(ImportError::Damaged(reason)),
        None => Ok(header),
    }
}

/// Fails unless the embedded descriptor says that this file is the whole disk.
fn check_descriptor<F: Read + Seek>(source: &mut Source<F>, header: &Header) -> Result<(), ImportError> {
    let searched = source.read(SECTOR, (source.len() - SECTOR).min(SEARCHED_SECTORS * SECTOR))?;
    let declared =
        source.read(header.descriptor_offset.saturating_mul(SECTOR), header.descriptor_size * SECTOR)?;
    let [searched, declared] = [searched, declared].map(|bytes| {
        let text = bytes.split(|byte| *byte == 0).next().unwrap_or_default();
        String::from_utf8_lossy(text).to_ascii_lowercase()
    });
    let lines = || declared.lines().map(str::trim);
    let values = |key: &'static str| {
        let pairs = lines().filter_map(|line| line.split_once('='));
        pairs.filter(move |(name, _)| name.trim() == key).map(|(_, value)| value.trim().trim_matches('"'))
    };
    if [&searched, &declared].iter().any(|text| text.contains("parentfilenamehint"))
        || values("parentcid").any(|parent| parent != "ffffffff")
    {
        return Err(ImportError::NotSelfContained);
    }
    let is_extent =
        |line: &&str| matches!(line.split_whitespace().next(), Some("rw" | "rdonly" | "noaccess"));
    // The only extent is this file, under the name that it had when it was created.
    let is_own = |line: &str| line.split_whitespace().nth(2) == Some("sparse") && !line.contains('/');
    match (values("createtype").next(), &lines().filter(is_extent).collect::<Vec<_>>()[..]) {
        (Some("monolithicsparse" | "streamoptimized"), [only]) if is_own(only) => Ok(()),
        (None, []) => Err(ImportError::VmdkPart),
        _ => Err(ImportError::NotSelfContained),
    }
}

/// Fails if a grain lies beyond the end of the file. QEMU would read it as zeros.
fn check_grains<F: Read + Seek>(source: &mut Source<F>, header: &Header) -> Result<(), ImportError> {
    let tables = header.capacity.div_ceil(header.grain * header.table_entries);
    if tables > DIRECTORY_ENTRIES_MAX {
        return Err(ImportError::Damaged("its grain directory is too large"));
    }
    let directory = source.read(header.directory_offset.saturating_mul(SECTOR), tables * 4)?;
    let mut tables_left = source.len() / SECTOR;
    // The sector of the last grain in the file, and that grain's number in the disk.
    let mut last = (0, 0);
    for (table, offset) in (0..).zip(directory.as_chunks::<4>().0.iter().map(|entry| little_endian(entry))) {
        // The entries 0 and 1 stand for zeros, in the directory and in the tables.
        if offset <= 1 {
            continue;
        }
        let entries = source.read(offset * SECTOR, header.table_entries * 4)?;
        tables_left = tables_left.checked_sub(1).ok_or(ImportError::Damaged("its grain tables overlap"))?;
        let grains = entries
            .as_chunks::<4>()
            .0
            .iter()
            .map(|entry| little_endian(entry))
            .zip(table * header.table_entries..);
        last = grains.fold(last, Ord::max);
    }
    let (offset, number) = (last.0 * SECTOR, last.1);
    if offset <= SECTOR {
        return Ok(());
    }
    let length = if header.is_compressed {
        MARKER_BYTES + little_endian(&source.read(offset, MARKER_BYTES)?[8..])
    } else {
        header.grain.min(header.capacity.saturating_sub(number * header.grain)) * SECTOR
    };
    source.require(offset, length)
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const DESCRIPTOR: &str =
        "CID=1\nparentCID=ffffffff\ncreateType=\"monolithicSparse\"\nRW 8 SPARSE \"disk.vmdk\"\n";

    fn put(file: &mut [u8], offset: usize, bytes: &[u8]) {
        file[offset..offset + bytes.len()].copy_from_slice(bytes);
    }

    /// Builds a file with one sector each for the header, the descriptor, the directory, a table and a grain.
    fn small(descriptor: &str) -> Vec<u8> {
        let mut file = vec![0; 5 * 512];
        put(&mut file, 0, MAGIC);
        put(&mut file, 512, descriptor.as_bytes());
        for (offset, value) in
            [(4, 1), (12, 8), (20, 1), (28, 1), (36, 1), (44, 128), (56, 2), (1024, 3), (1536, 4)]
        {
            file[offset] = value;
        }
        file
    }

    /// Like [`small`], with the offset of the directory in a footer.
    fn stream() -> Vec<u8> {
        let body = small(DESCRIPTOR);
        let mut file = [&body[..], &[0; 512], &body[..512], &[0; 512]].concat();
        put(&mut file, 56, &AT_END.to_le_bytes());
        file
    }

    fn checked(file: &[u8]) -> Result<u64, ImportError> {
        check(&mut Source::new(Cursor::new(file))?)
    }

    #[test]
    fn vmdk_truncated_at_any_length_is_refused() {
        for file in [small(DESCRIPTOR), stream()] {
            assert_eq!(checked(&file).unwrap(), 4096);
            for length in 4..file.len() {
                assert!(matches!(checked(&file[..length]), Err(ImportError::Truncated)), "{length}");
            }
        }
    }

    #[test]
    fn vmdk_that_names_another_file_is_refused() {
        let mut files: Vec<_> = [
            ("CID=1", "parentFileNameHint=\"base.vmdk\""),
            ("CID=1", "# parentFileNameHint=\"base.vmdk\""),
            ("ffffffff", "12345678"),
            ("monolithicSparse", "monolithicFlat"),
            ("SPARSE", "FLAT"),
            ("disk.vmdk", "/srv/other.vmdk"),
            ("CID=1", "RW 8 SPARSE \"other.vmdk\""),
        ]
        .map(|(old, new)| small(&DESCRIPTOR.replacen(old, new, 1)))
        .into();
        // A capacity of 0 in the header, and in the footer.
        for (mut file, offset) in [(small(DESCRIPTOR), 12), (stream(), 12), (stream(), 6 * 512 + 12)] {
            file[offset] = 0;
            files.push(file);
        }
        // The header points to a harmless descriptor, away from the sectors that QEMU searches.
        let mut moved = [small("parentFileNameHint=\"base.vmdk\""), small(DESCRIPTOR)].concat();
        moved[28] = 6;
        files.push(moved);
        for (number, file) in files.iter().enumerate() {
            assert!(matches!(checked(file), Err(ImportError::NotSelfContained)), "{number}");
        }
        assert!(matches!(checked(&small("")), Err(ImportError::VmdkPart)));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn accepted_vmdk_has_a_capacity(
            mut file in prop::sample::select(vec![small(DESCRIPTOR), stream()]),
            changes in prop::collection::vec(
                (prop_oneof![4..80_usize, 512..600_usize, 1024..1028_usize, 1536..1544_usize, 3076..3152_usize], prop_oneof![Just(0), Just(255), any::<u8>()]),
                1..6,
            ),
        ) {
            for (offset, byte) in changes {
                let offset = offset % file.len();
                file[offset] = byte;
            }
            if let Ok(bytes) = checked(&file) {
                prop_assert!(bytes > 0 && file[12..20] != [0; 8]);
            }
        }
    }
}
