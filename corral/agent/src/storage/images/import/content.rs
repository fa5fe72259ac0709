//! Identifies a file by its first bytes, whatever its name or declared format.

use zabra_types::text::TextFile;

use super::vmdk;

/// The number of bytes from the start of a file that [`identify`] needs to detect its format. ISO 9660 has
/// its signature after 32 KiB.
pub(super) const HEAD_BYTES: usize = 36 * 1024;

/// The first bytes of a VHD footer. A dynamic VHD also has a copy of the footer at its start.
pub(super) const VHD_COOKIE: &[u8] = b"conectix";

/// The kind of a file that was offered as a disk image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    Qcow2,
    /// A VMDK with a sparse header.
    Vmdk,
    /// A VMDK descriptor, or a snapshot of ESXi. Both need other files.
    VmdkPart,
    Vhdx,
    /// A raw disk image that either has a boot sector or starts with a blank sector.
    Raw,
    /// A raw file system without a partition table, which can be a data volume but cannot boot.
    FileSystem(FileSystem),
    Packed(Packer),
    /// A disk image in a format that Corral does not import, but that the user can convert with
    /// `qemu-img convert`. Holds the format's name.
    OtherDisk(&'static str),
    /// A VHD file. `qemu-img` converts the fixed-size kind correctly only if it is told the format.
    Vhd,
    /// An ISO 9660 image without a boot sector.
    CdOnly,
    /// A file that is not a disk image. Holds a description for the error message, such as "a text file".
    NoDisk(&'static str),
}

/// A file system that Corral recognizes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileSystem {
    Ext,
    Xfs,
}

/// A compression or archive format that Corral unpacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Packer {
    Gzip,
    Bzip2,
    Xz,
    Zstd,
    Zip,
    Tar,
}

/// File format signatures, with their offsets. They are checked before the boot sector marker, because a file
/// of any format may happen to have 0x55AA at offset 510.
const SIGNATURES: &[(usize, &[u8], Content)] = &[
    (0, b"QFI\xfb\0\0\0\x01", Content::OtherDisk("QCOW version 1")),
    (0, b"QFI\xfb", Content::Qcow2),
    (0, b"\x1f\x8b\x08", Content::Packed(Packer::Gzip)),
    (0, b"BZh", Content::Packed(Packer::Bzip2)),
    (0, b"\xfd7zXZ\0", Content::Packed(Packer::Xz)),
    (0, b"\x28\xb5\x2f\xfd", Content::Packed(Packer::Zstd)),
    // pzstd begins with a skippable frame.
    (0, b"\x50\x2a\x4d\x18", Content::Packed(Packer::Zstd)),
    (0, b"PK\x03\x04", Content::Packed(Packer::Zip)),
    (257, b"ustar", Content::Packed(Packer::Tar)),
    (0, vmdk::MAGIC, Content::Vmdk),
    (0, b"COWD", Content::VmdkPart),
    (0, b"\xbe\xba\xfe\xca\0\0\0\0", Content::VmdkPart),
    (0, b"# Disk DescriptorFile", Content::VmdkPart),
    (0, VHD_COOKIE, Content::Vhd),
    (0, b"vhdxfile", Content::Vhdx),
    (64, b"\x7f\x10\xda\xbe", Content::OtherDisk("VDI")),
    (0, b"QED\0", Content::OtherDisk("QED")),
    (0, b"WithoutFreeSpace", Content::OtherDisk("Parallels")),
    (0, b"WithouFreSpacExt", Content::OtherDisk("Parallels")),
    (0, b"7z\xbc\xaf\x27\x1c", Content::NoDisk("a 7-Zip archive")),
    (0, b"Rar!\x1a\x07", Content::NoDisk("a RAR archive")),
    (0, b"\x04\x22\x4d\x18", Content::NoDisk("an LZ4 file")),
    (0, b"LUKS\xba\xbe", Content::NoDisk("an encrypted LUKS volume")),
    (0, b"\x7fELF", Content::NoDisk("an ELF program")),
];

/// File format signatures, with their offsets, that are checked only if the file has no boot sector. For
/// example, a hybrid ISO image has a boot sector, so it is accepted as a disk.
const UNBOOTABLE: &[(usize, &[u8], Content)] = &[
    (0x8001, b"CD001", Content::CdOnly),
    (1080, b"\x53\xef", Content::FileSystem(FileSystem::Ext)),
    (0, b"XFSB", Content::FileSystem(FileSystem::Xfs)),
    (0, b"hsqs", Content::NoDisk("a SquashFS file system")),
];

/// Identifies a file by its first [`HEAD_BYTES`] bytes.
pub(super) fn identify(head: &[u8]) -> Content {
    let has =
        |offset: usize, signature: &[u8]| head.get(offset..).is_some_and(|at| at.starts_with(signature));
    let find = |table: &[(usize, &[u8], Content)]| {
        table.iter().find(|(offset, signature, _)| has(*offset, signature)).map(|row| row.2)
    };
    if head.is_empty() {
        return Content::NoDisk("an empty file");
    }
    find(SIGNATURES)
        .or_else(|| has(510, b"\x55\xaa").then_some(Content::Raw))
        .or_else(|| find(UNBOOTABLE))
        .or_else(|| has(0, &[0; 512]).then_some(Content::Raw))
        .unwrap_or_else(|| describe(head))
}

fn describe(head: &[u8]) -> Content {
    let is_text = head.iter().all(|byte| !byte.is_ascii_control() || byte.is_ascii_whitespace());
    Content::NoDisk(match (is_text, TextFile::with_nuls(head).text().trim_ascii_start().starts_with('<')) {
        (true, true) => "an HTML or XML page",
        (true, _) => "a text file",
        (false, _) => "a file of unknown type without a boot sector",
    })
}
