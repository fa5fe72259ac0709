//! The disks of simulated VMs: valid qcow2 files that read as zeros and occupy three blocks.
//!
//! The names of a disk's dirty bitmaps are lines of text in the unused part of its header, which QEMU ignores.

use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const MIB: u64 = 1 << 20;
const CLUSTER: u64 = 1 << 16;

/// The data that one entry of the L1 table addresses, in MiB.
const L1_ENTRY_MIB: u64 = 512;

/// The largest size in MiB that QEMU allows with these clusters: 2 PiB.
const SIZE_MIB_MAX: u64 = 1 << 31;

/// The offsets of the backing file's name and of the bitmaps' names.
const BACKING: u64 = 512;
const BITMAPS: u64 = 2048;

/// Returns the length of an image's file, and the offsets and contents of its parts that depend on the size.
fn layout(size_mib: u64) -> (u64, Vec<(u64, Vec<u8>)>) {
    let size_mib = size_mib.min(SIZE_MIB_MAX);
    let l1_entries = size_mib.div_ceil(L1_ENTRY_MIB);
    // The header, the refcount table and one refcount block precede the L1 table.
    let clusters = 3 + (8 * l1_entries).div_ceil(CLUSTER).max(1);
    let number = |offset, value: u64, bytes: usize| (offset, value.to_be_bytes()[8 - bytes..].to_vec());
    let parts = vec![
        (0, b"QFI\xfb\0\0\0\x03".to_vec()),
        number(20, CLUSTER.ilog2().into(), 4),
        number(24, size_mib * MIB, 8),
        number(36, l1_entries, 4),
        number(40, 3 * CLUSTER, 8),
        number(48, CLUSTER, 8),
        number(56, 1, 4),
        // The refcounts have 16 bits, and the header has 104 bytes.
        number(96, 4, 4),
        number(100, 104, 4),
        number(CLUSTER, 2 * CLUSTER, 8),
        (2 * CLUSTER, [0, 1].repeat(clusters as usize)),
    ];
    (clusters * CLUSTER, parts)
}

fn open(file: &Path) -> io::Result<File> {
    File::options().read(true).write(true).open(file)
}

/// Returns the bytes of a standalone image.
pub(super) fn bytes(size_mib: u64) -> Vec<u8> {
    let (length, parts) = layout(size_mib);
    let mut image = vec![0; length as usize];
    for (offset, part) in parts {
        image[offset as usize..][..part.len()].copy_from_slice(&part);
    }
    image
}

/// Formats an existing file.
pub(super) fn create(file: &Path, size_mib: u64, backing: Option<&Path>) -> io::Result<()> {
    open(file)?.set_len(0)?;
    resize(file, size_mib)?;
    backing.map_or(Ok(()), |backing| rebase(file, backing))
}

/// Formats an existing file as a template's image. An unknown feature makes QEMU refuse it, so that no real VM can ever
/// start from it.
pub(super) fn create_template(file: &Path, size_mib: u64) -> io::Result<()> {
    create(file, size_mib, None)?;
    open(file)?.write_all_at(&[0x80], 72)
}

pub(super) fn resize(file: &Path, size_mib: u64) -> io::Result<()> {
    let ((length, parts), file) = (layout(size_mib), open(file)?);
    file.set_len(length)?;
    parts.iter().try_for_each(|(offset, part)| file.write_all_at(part, *offset))
}

pub(super) fn rebase(file: &Path, backing: &Path) -> io::Result<()> {
    let (file, name) = (open(file)?, backing.as_os_str().as_bytes());
    if name.len() as u64 > BITMAPS - BACKING {
        return Err(io::Error::other("the name of the backing file is too long"));
    }
    file.write_all_at(name, BACKING)?;
    file.write_all_at(&[&BACKING.to_be_bytes()[..], &(name.len() as u32).to_be_bytes()].concat(), 8)
}

/// Returns the virtual size. Fails if the file is no image.
pub(super) fn size_mib(file: &Path) -> io::Result<u64> {
    let (file, mut magic, mut size) = (File::open(file)?, [0; 4], [0; 8]);
    if file.read_exact_at(&mut magic, 0).and_then(|()| file.read_exact_at(&mut size, 24)).is_err()
        || magic != *b"QFI\xfb"
    {
        return Err(io::Error::other("the image is not in the qcow2 format"));
    }
    Ok(u64::from_be_bytes(size) / MIB)
}

pub(super) fn bitmaps(file: &Path) -> io::Result<Vec<String>> {
    let mut area = vec![0; (CLUSTER - BITMAPS) as usize];
    File::open(file)?.read_exact_at(&mut area, BITMAPS)?;
    let text = area.split(|byte| *byte == 0).next().unwrap_or_default();
    Ok(String::from_utf8_lossy(text).lines().map(Into::into).collect())
}

/// Adds or removes a bitmap.
pub(super) fn set_bitmap(file: &Path, name: &str, exists: bool) -> io::Result<()> {
    let mut names = bitmaps(file)?;
    names.retain(|other| other != name);
    names.extend(exists.then(|| name.into()));
    let text = names.join("\n") + "\0";
    if text.len() as u64 > CLUSTER - BITMAPS {
        return Err(io::Error::other("the image has too many bitmaps"));
    }
    open(file)?.write_all_at(text.as_bytes(), BITMAPS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::work::qemu_img::{Input, QemuImg};

    #[tokio::test]
    #[ignore = "needs qemu-img"]
    async fn qemu_accepts_a_simulated_disk_but_not_a_simulated_template() {
        let (file, qemu) = (tempfile::NamedTempFile::new().unwrap(), QemuImg::default());
        let (file, input) = (file.path(), Input::qcow2(file.path()));
        for size_mib in [1, 5120, 5 << 20] {
            create(file, size_mib, None).unwrap();
            assert!(std::fs::read(file).unwrap() == bytes(size_mib));
            set_bitmap(file, "name", true).unwrap();
            assert_eq!(qemu.size(&input).await.unwrap(), size_mib * MIB);
            qemu.check_copy(file).await.unwrap();
        }
        create_template(file, 1).unwrap();
        assert!(qemu.size(&input).await.unwrap_err().to_string().contains("Unsupported qcow2 feature"));
    }
}
