//! Checks that a raw disk image is long enough to contain all of its partitions. This is the only way to
//! detect that such a file is truncated.

use std::io::{Read, Seek};

use super::content::{FileSystem, VHD_COOKIE};
use super::problem::ImportError;
use super::source::{Source, big_endian, little_endian};

const SECTOR: u64 = 512;

/// The MBR partition type of the protective partition on a GPT disk. Its recorded size may differ from the
/// disk's, so it is ignored.
const PROTECTIVE: u8 = 0xee;

/// The maximum size in bytes of a GPT partition table that is accepted. A typical one is 16 KiB.
const GPT_BYTES_MAX: u64 = 1 << 20;

/// Returns the size of a raw disk image, or an error if a partition extends past the end of the file.
pub(super) fn check<F: Read + Seek>(source: &mut Source<F>) -> Result<u64, ImportError> {
    let sectors = mbr_end(&source.read(0, SECTOR)?).max(gpt_end(source)?);
    // Some tools for hybrid ISO images leave out the padding of the last sector.
    if sectors > source.len().div_ceil(SECTOR) {
        return Err(ImportError::Truncated);
    }
    Ok(source.len())
}

/// Returns whether the file ends with a VHD footer. A fixed-size VHD is a raw disk followed by that footer.
pub(super) fn has_vhd_footer<F: Read + Seek>(source: &mut Source<F>) -> Result<bool, ImportError> {
    let Some(start) = source.len().checked_sub(SECTOR) else { return Ok(false) };
    let footer = source.read(start, SECTOR)?;
    // Early versions of Virtual PC wrote a footer of 511 bytes.
    Ok(footer.starts_with(VHD_COOKIE) || footer[1..].starts_with(VHD_COOKIE))
}

/// Like [`check`], for the disk that precedes a VHD footer.
pub(super) fn check_fixed_vhd<F: Read + Seek>(source: Source<F>) -> Result<u64, ImportError> {
    let footer_start = source.len().saturating_sub(SECTOR - 1) / SECTOR * SECTOR;
    check(&mut source.up_to(footer_start))
}

/// Returns the size of a bare file system's image, or an error if its superblock describes a larger one.
pub(super) fn check_file_system<F: Read + Seek>(
    source: &mut Source<F>,
    kind: FileSystem,
) -> Result<u64, ImportError> {
    let (blocks, block_bytes) = match kind {
        FileSystem::Ext => {
            let superblock = source.read(1024, 1024)?;
            let is_64_bit = superblock[0x60] & 0x80 != 0;
            let high = if is_64_bit { little_endian(&superblock[0x150..0x154]) } else { 0 };
            (
                high << 32 | little_endian(&superblock[4..8]),
                1024 << little_endian(&superblock[24..28]).min(32),
            )
        }
        FileSystem::Xfs => {
            let superblock = source.read(0, 16)?;
            (big_endian(&superblock[8..16]), big_endian(&superblock[4..8]))
        }
    };
    source.require(0, blocks.saturating_mul(block_bytes)).map(|()| source.len())
}

/// Returns the number of sectors from the start of the disk to the end of the last MBR partition.
fn mbr_end(sector: &[u8]) -> u64 {
    let entries = sector[446..510].as_chunks::<16>().0.iter();
    // An invalid boot flag means that these bytes are boot code, not a partition table.
    if entries.clone().any(|entry| entry[0] & 0x7f != 0) {
        return 0;
    }
    let used = entries.filter(|entry| ![0, PROTECTIVE].contains(&entry[4]));
    used.map(|entry| little_endian(&entry[8..12]) + little_endian(&entry[12..])).max().unwrap_or(0)
}

/// Returns the number of sectors up to the end of the last GPT partition. The backup GPT at the end of the
/// disk may be missing, because guests recreate it.
fn gpt_end<F: Read + Seek>(source: &mut Source<F>) -> Result<u64, ImportError> {
    if source.len() < 2 * SECTOR {
        return Ok(0);
    }
    let header = source.read(SECTOR, SECTOR)?;
    if !header.starts_with(b"EFI PART") {
        return Ok(0);
    }
    let (count, entry_bytes) = (little_endian(&header[80..84]), little_endian(&header[84..88]));
    if entry_bytes < 128 || count * entry_bytes > GPT_BYTES_MAX {
        return Err(ImportError::Damaged("its GPT partition table is not valid"));
    }
    let table = source.read(little_endian(&header[72..80]).saturating_mul(SECTOR), count * entry_bytes)?;
    let used = table.chunks_exact(entry_bytes as usize).filter(|entry| entry[..16] != [0; 16]);
    Ok(used.map(|entry| little_endian(&entry[40..48]).saturating_add(1)).max().unwrap_or(0))
}
