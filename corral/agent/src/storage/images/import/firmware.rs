//! Decides from the start of a disk whether only UEFI can boot it.

use super::source::little_endian;

/// The number of bytes to read. They include the GPT's entries at their usual place.
pub(super) const HEAD_BYTES: u64 = 64 << 10;

const SECTOR: usize = 512;

/// The length of the BIOS boot code in the MBR.
const BOOT_CODE_BYTES: usize = 440;

/// The MBR partition types of the EFI system partition, and of the partition that covers a GPT disk.
const MBR_SYSTEM: u8 = 0xef;
const MBR_PROTECTIVE: u8 = 0xee;

/// GPT partition types, in their byte order on the disk.
const EFI_SYSTEM: &[u8] = b"\x28\x73\x2a\xc1\x1f\xf8\xd2\x11\xba\x4b\x00\xa0\xc9\x3e\xc9\x3b";
const MICROSOFT_RESERVED: &[u8] = b"\x16\xe3\xc9\xe3\x5c\x0b\xb8\x4d\x81\x7d\xf9\x2d\xf0\x02\x15\xae";
const BIOS_BOOT: &[u8] = b"Hah!IdontNeedEFI";

/// Returns whether a disk has an EFI system partition, and a BIOS cannot boot it. In doubt, the disk keeps the BIOS.
pub(super) fn needs_uefi(head: &[u8]) -> bool {
    let Some(mbr) = head.get(..SECTOR).filter(|mbr| mbr.ends_with(b"\x55\xaa")) else { return false };
    let entries = || mbr[446..510].as_chunks::<16>().0.iter();
    let is_gpt = entries().any(|entry| entry[4] == MBR_PROTECTIVE);
    let types = if is_gpt { gpt_types(head).unwrap_or_default() } else { Vec::new() };
    let has_system_partition = types.contains(&EFI_SYSTEM) || entries().any(|entry| entry[4] == MBR_SYSTEM);
    // Windows writes boot code to a GPT disk, although that code can start only an active MBR partition.
    let is_windows = types.contains(&MICROSOFT_RESERVED)
        && !types.contains(&BIOS_BOOT)
        && entries().all(|entry| entry[0] == 0);
    has_system_partition && (is_windows || mbr[..BOOT_CODE_BYTES].iter().all(|&byte| byte == 0))
}

fn gpt_types(head: &[u8]) -> Option<Vec<&[u8]>> {
    let header = head.get(SECTOR..2 * SECTOR).filter(|header| header.starts_with(b"EFI PART"))?;
    let [start, count, entry_bytes] =
        [72..80, 80..84, 84..88].map(|field| usize::try_from(little_endian(&header[field])).ok());
    let table = head.get(start?.checked_mul(SECTOR)?..)?;
    let entries = table.chunks_exact(entry_bytes.filter(|&bytes| bytes >= 128)?);
    Some(entries.take(count?).map(|entry| &entry[..16]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gpt(boot_code: u8, types: &[&[u8]]) -> Vec<u8> {
        let mut disk = vec![0; 34 * SECTOR];
        (disk[0], disk[450], disk[510], disk[511]) = (boot_code, MBR_PROTECTIVE, 0x55, 0xaa);
        disk[512..520].copy_from_slice(b"EFI PART");
        (disk[584], disk[592], disk[596]) = (2, 128, 128);
        for (entry, kind) in disk[1024..].as_chunks_mut::<128>().0.iter_mut().zip(types) {
            entry[..16].copy_from_slice(kind);
        }
        disk
    }

    #[test]
    fn disk_needs_uefi_only_if_a_bios_cannot_boot_it() {
        let linux = &[7; 16][..];
        for (boot_code, types, expected) in [
            (0, &[linux, EFI_SYSTEM][..], true),
            (0, &[BIOS_BOOT, EFI_SYSTEM, linux][..], true),
            (0x33, &[EFI_SYSTEM, MICROSOFT_RESERVED][..], true),
            (0xeb, &[BIOS_BOOT, EFI_SYSTEM, linux][..], false),
            (0xeb, &[EFI_SYSTEM, MICROSOFT_RESERVED, BIOS_BOOT][..], false),
            (0xeb, &[EFI_SYSTEM, linux][..], false),
            (0, &[linux][..], false),
        ] {
            assert_eq!(needs_uefi(&gpt(boot_code, types)), expected, "{boot_code} {types:?}");
        }
        let mut mbr = gpt(0, &[EFI_SYSTEM]);
        for (kind, expected) in [(MBR_SYSTEM, true), (0x83, false)] {
            mbr[450] = kind;
            assert_eq!(needs_uefi(&mbr), expected, "{kind}");
        }
    }

    #[test]
    fn damaged_gpt_keeps_the_bios() {
        let disk = gpt(0, &[EFI_SYSTEM]);
        assert!((0..1024 + 128).all(|length| !needs_uefi(&disk[..length])));
        for (field, byte) in [(584..592, 0xff), (592..596, 0), (596..600, 0), (596..600, 0xff)] {
            let mut damaged = disk.clone();
            damaged[field].fill(byte);
            assert!(!needs_uefi(&damaged));
        }
    }
}
