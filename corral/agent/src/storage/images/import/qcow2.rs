//! Checks a qcow2 file, as specified in QEMU's `docs/interop/qcow2`.
//!
//! `qemu-img` reads the missing part of a truncated file as zeros, and it opens the files that a header names (before the fix
//! for CVE-2024-4467, even in `qemu-img info`). So both are checked here first.

use std::io::{Read, Seek};

use super::problem::ImportError;
use super::source::{Source, big_endian};

/// Flags in the qcow2 header's `incompatible_features` field.
const CORRUPT: u64 = 1 << 1;
const EXTERNAL_DATA_FILE: u64 = 1 << 2;
const EXTENDED_L2: u64 = 1 << 4;

/// Bit masks for the entries of qcow2's L1 and L2 cluster tables.
const OFFSET: u64 = 0x00ff_ffff_ffff_fe00;
const COMPRESSED: u64 = 1 << 62;
const READS_AS_ZEROS: u64 = 1;

/// The maximum size in bytes that QEMU allows for the L1 table of a qcow2 file.
const L1_BYTES_MAX: u64 = 32 << 20;

struct Header {
    cluster_bits: u64,
    disk_bytes: u64,
    l1_offset: u64,
    l1_entries: u64,
    has_subclusters: bool,
}

/// Validates a qcow2 file and returns its virtual disk size in bytes. Fails if the file refers to other files
/// or is missing a cluster that its tables list.
pub(super) fn check<F: Read + Seek>(source: &mut Source<F>) -> Result<u64, ImportError> {
    let header = read_header(source)?;
    let cluster = 1 << header.cluster_bits;
    let entry_bytes = if header.has_subclusters { 16 } else { 8 };
    let entries = cluster / entry_bytes as u64;
    let mut tables_left = source.len() / cluster;
    for (table, l1_entry) in
        (0..).zip(source.read(header.l1_offset, header.l1_entries * 8)?.as_chunks::<8>().0.iter())
    {
        let offset = big_endian(l1_entry) & OFFSET;
        if offset == 0 {
            continue;
        }
        let l2 = source.read(offset, cluster)?;
        tables_left = tables_left.checked_sub(1).ok_or(ImportError::Damaged("its L2 tables overlap"))?;
        for (index, entry) in (table * entries..).zip(l2.chunks_exact(entry_bytes)) {
            if let Some((offset, length)) = header.stored_range(index, entry) {
                source.require(offset, length)?;
            }
        }
    }
    Ok(header.disk_bytes)
}

fn read_header<F: Read + Seek>(source: &mut Source<F>) -> Result<Header, ImportError> {
    let bytes = source.read(0, 80)?;
    let field = |offset: usize, length: usize| big_endian(&bytes[offset..offset + length]);
    let features = match field(4, 4) {
        2 => 0,
        3 => field(72, 8),
        _ => return Err(ImportError::Damaged("its qcow2 version is neither 2 nor 3")),
    };
    if field(8, 8) != 0 || features & EXTERNAL_DATA_FILE != 0 {
        return Err(ImportError::NotSelfContained);
    }
    if field(32, 4) != 0 {
        return Err(ImportError::Encrypted);
    }
    let header = Header {
        cluster_bits: field(20, 4),
        disk_bytes: field(24, 8),
        l1_entries: field(36, 4),
        l1_offset: field(40, 8),
        has_subclusters: features & EXTENDED_L2 != 0,
    };
    let damage = [
        (features & CORRUPT != 0, "QEMU has marked it as corrupt"),
        (!(9..=21).contains(&header.cluster_bits), "its qcow2 cluster size is not valid"),
        (header.l1_entries * 8 > L1_BYTES_MAX, "its qcow2 L1 table is too large"),
        (header.disk_bytes == 0, "its virtual size is 0"),
    ];
    if let Some((_, reason)) = damage.into_iter().find(|(is_damaged, _)| *is_damaged) {
        return Err(ImportError::Damaged(reason));
    }
    // The refcount table.
    source.require(field(48, 8), 8)?;
    Ok(header)
}

impl Header {
    /// Decodes the L2 table `entry` for the virtual disk's cluster `index`. Returns the file offset and
    /// minimum length of the cluster's data, or `None` if the file stores no data for it.
    fn stored_range(&self, index: u64, entry: &[u8]) -> Option<(u64, u64)> {
        let (descriptor, cluster) = (big_endian(&entry[..8]), 1_u64 << self.cluster_bits);
        if descriptor & COMPRESSED != 0 {
            // A compressed cluster's length is given in 512-byte sectors, and the file may end anywhere in
            // the last one.
            let offset_bits = 62 - (self.cluster_bits - 8);
            let offset = descriptor & ((1 << offset_bits) - 1);
            let more_sectors = (descriptor & (COMPRESSED - 1)) >> offset_bits;
            return Some((offset.max((offset & !511) + more_sectors * 512), 1));
        }
        let allocated = if self.has_subclusters {
            let subclusters = u64::from(64 - big_endian(&entry[12..]).leading_zeros());
            subclusters * (cluster / 32)
        } else if descriptor & READS_AS_ZEROS == 0 {
            cluster
        } else {
            0
        };
        let length = allocated.min(self.disk_bytes.saturating_sub(index.saturating_mul(cluster)));
        (descriptor & OFFSET != 0 && length != 0).then_some((descriptor & OFFSET, length))
    }
}
