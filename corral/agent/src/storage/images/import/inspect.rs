//! Checks that a file is a complete disk image that refers to no other files, before `qemu-img` is allowed to
//! read it.

use std::io::{Read, Seek};

use super::content::{self, Content, HEAD_BYTES, Packer};
use super::problem::ImportError;
use super::source::Source;
use super::{qcow2, raw, vhdx, vmdk};

/// The result of inspecting an acceptable image file: a disk, or an archive that must be unpacked first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Inspected {
    /// A disk image. `format` is its `qemu-img` format name, and `bytes` is the size that the guest sees.
    Disk {
        format: &'static str,
        bytes: u64,
    },
    /// A raw disk of this size, followed by a VHD footer.
    FixedVhd {
        bytes: u64,
    },
    /// A raw file system without a partition table.
    FileSystem {
        bytes: u64,
    },
    Packed(Packer),
}

/// Detects whether a file is a disk image or an archive, and validates it if it is a disk image. The time and
/// memory used are proportional to the file's length.
pub(super) fn inspect(file: impl Read + Seek) -> Result<Inspected, ImportError> {
    let mut source = Source::new(file)?;
    let head = source.read(0, source.len().min(HEAD_BYTES as u64))?;
    match content::identify(&head) {
        Content::Qcow2 => Ok(Inspected::Disk { format: "qcow2", bytes: qcow2::check(&mut source)? }),
        Content::Vmdk => Ok(Inspected::Disk { format: "vmdk", bytes: vmdk::check(&mut source)? }),
        Content::VmdkPart => Err(ImportError::VmdkPart),
        Content::Vhdx => Ok(Inspected::Disk { format: "vhdx", bytes: vhdx::check(&mut source)? }),
        Content::Packed(packer) => Ok(Inspected::Packed(packer)),
        Content::Vhd => Err(ImportError::Vhd),
        Content::Raw if raw::has_vhd_footer(&mut source)? => {
            Ok(Inspected::FixedVhd { bytes: raw::check_fixed_vhd(source)? })
        }
        _ if raw::has_vhd_footer(&mut source)? => Err(ImportError::Vhd),
        Content::Raw => Ok(Inspected::Disk { format: "raw", bytes: raw::check(&mut source)? }),
        Content::FileSystem(kind) => {
            Ok(Inspected::FileSystem { bytes: raw::check_file_system(&mut source, kind)? })
        }
        Content::OtherDisk(format) => Err(ImportError::OtherFormat(format)),
        Content::CdOnly => Err(ImportError::IsoInsteadOfDisk),
        Content::NoDisk(description) => Err(ImportError::NoDisk(description)),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use proptest::prelude::*;

    use super::*;

    /// Builds a minimal qcow2 file with one 512-byte cluster each for the header, the refcount table, the L1
    /// table, an L2 table and data.
    fn small_qcow2() -> Vec<u8> {
        let mut file = vec![0; 5 * 512];
        file[..8].copy_from_slice(b"QFI\xfb\0\0\0\x03");
        for (offset, value) in [(20, 9_u32), (36, 1), (56, 1)] {
            file[offset..offset + 4].copy_from_slice(&value.to_be_bytes());
        }
        for (offset, value) in [(24, 4096_u64), (40, 1024), (48, 512), (1024, 1536), (1536, 2048)] {
            file[offset..offset + 8].copy_from_slice(&value.to_be_bytes());
        }
        file
    }

    #[test]
    fn qcow2_file_truncated_at_any_length_is_rejected() {
        let file = small_qcow2();
        assert_eq!(inspect(Cursor::new(&file)).unwrap(), Inspected::Disk { format: "qcow2", bytes: 4096 });
        for length in 4..file.len() {
            assert!(matches!(inspect(Cursor::new(&file[..length])), Err(ImportError::Truncated)), "{length}");
        }
    }

    #[test]
    fn qcow2_file_that_lists_one_l2_table_repeatedly_is_rejected() {
        let mut file = small_qcow2();
        file[36..40].copy_from_slice(&64_u32.to_be_bytes());
        file[1024..1536].copy_from_slice(&1536_u64.to_be_bytes().repeat(64));
        assert!(matches!(inspect(Cursor::new(file)), Err(ImportError::Damaged(_))));
    }

    #[test]
    fn fixed_size_vhd_is_recognized_by_its_footer_whatever_its_disk_holds() {
        for (byte, footer_bytes) in [(0, 512), (0, 511), (7, 512)] {
            let mut file = [&[byte; 4096][..], b"conectix"].concat();
            file.resize(4096 + footer_bytes, 0);
            match inspect(Cursor::new(file)) {
                Ok(found) => assert_eq!((byte, found), (0, Inspected::FixedVhd { bytes: 4096 })),
                Err(error) => assert!(byte == 7 && matches!(error, ImportError::Vhd), "{error}"),
            }
        }
        let mut holds_a_vhd = small_qcow2();
        holds_a_vhd[2048..2056].copy_from_slice(b"conectix");
        assert!(inspect(Cursor::new(holds_a_vhd)).is_ok());
    }

    #[test]
    fn bare_file_system_is_recognized_and_must_be_complete() {
        let (mut ext, mut xfs) = (vec![0; 8192], vec![0; 8192]);
        (ext[1028], ext[1048], ext[1080], ext[1081]) = (2, 2, 0x53, 0xef);
        xfs[..16].copy_from_slice(b"XFSB\0\0\x10\0\0\0\0\0\0\0\0\x02");
        for file in [ext, xfs] {
            assert_eq!(inspect(Cursor::new(&file)).unwrap(), Inspected::FileSystem { bytes: 8192 });
            assert!(matches!(inspect(Cursor::new(&file[..8191])), Err(ImportError::Truncated)));
        }
    }

    proptest! {
        #[test]
        fn accepted_qcow2_file_has_no_backing_file_or_external_data_file(
            changes in prop::collection::vec((prop_oneof![4..104_usize, 1024..1040_usize, 1536..1552_usize], any::<u8>()), 1..6),
        ) {
            let mut file = small_qcow2();
            for (offset, byte) in changes {
                file[offset] = byte;
            }
            if inspect(Cursor::new(&file)).is_ok() {
                prop_assert_eq!(&file[8..16], [0; 8]);
                prop_assert!(file[7] == 2 || file[79] & 4 == 0);
            }
        }

        #[test]
        fn inspecting_an_arbitrary_partition_table_never_panics(mut file in prop::collection::vec(any::<u8>(), 512..2048), is_gpt: bool) {
            file[..8].fill(0);
            file[510..512].copy_from_slice(b"\x55\xaa");
            if is_gpt && file.len() >= 520 {
                file[512..520].copy_from_slice(b"EFI PART");
            }
            if let Ok(inspected) = inspect(Cursor::new(&file)) {
                prop_assert_eq!(inspected, Inspected::Disk { format: "raw", bytes: file.len() as u64 });
            }
        }
    }
}
