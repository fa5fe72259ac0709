//! Builds the headers of disk images for tests. The images hold no data.

fn image(bytes: usize, fields: &[(usize, &[u8])]) -> Vec<u8> {
    let mut file = vec![0; bytes];
    for (offset, field) in fields {
        file[*offset..offset + field.len()].copy_from_slice(field);
    }
    file
}

/// Builds a qcow2 image of 1 MiB, which is an overlay unless `backing` is empty.
pub(crate) fn qcow2(backing: &str) -> Vec<u8> {
    let (offset, length) = ([u8::from(!backing.is_empty())], [u8::try_from(backing.len()).unwrap()]);
    image(
        512,
        &[(0, b"QFI\xfb\0\0\0\x03"), (14, &offset), (19, &length), (29, &[16]), (256, backing.as_bytes())],
    )
}

pub(crate) fn vmdk_descriptor(lines: &[u8]) -> Vec<u8> {
    [b"# Disk DescriptorFile\r\ncreateType=\"any\"\r\n", lines].concat()
}

pub(crate) fn sparse_vmdk(lines: &str) -> Vec<u8> {
    image(
        1024,
        &[(0, b"KDMV"), (13, &[8]), (28, &[1]), (36, &[1]), (512, &vmdk_descriptor(lines.as_bytes()))],
    )
}

/// Builds a fixed VHD whose ID consists of the byte `id`.
pub(crate) fn fixed_vhd(id: u8) -> Vec<u8> {
    image(1024, &[(512, b"conectix"), (512 + 54, &[2]), (512 + 63, &[2]), (512 + 68, &[id; 16])])
}

pub(crate) fn differencing_vhd(parent_id: u8, parent: &str) -> Vec<u8> {
    let name: Vec<_> = parent.encode_utf16().flat_map(u16::to_be_bytes).collect();
    image(1536, &[(0, b"conectix"), (22, &[2]), (63, &[4]), (552, &[parent_id; 16]), (576, &name)])
}

/// Builds a VHDX image whose ID consists of the byte `id`, with a parent locator that has this one entry.
pub(crate) fn vhdx(id: u8, locator: Option<(&str, &str)>) -> Vec<u8> {
    const ITEMS: usize = 256 << 10;
    let guid = |value| uuid::Uuid::from_u128(value).to_bytes_le();
    let (key, value) = locator.unwrap_or_default();
    let [key, value] =
        [key, value].map(|it| it.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    let [key_bytes, value_bytes] = [&key, &value].map(|it| u8::try_from(it.len()).unwrap());
    image(
        ITEMS + 1024,
        &[
            (0, b"vhdxfile"),
            ((128 << 10) + 32, &[id; 16]),
            ((192 << 10) + 16, &guid(0x8b7c_a206_4790_4b9a_b8fe_575f_050f_886e)),
            ((192 << 10) + 32, &[0, 0, 4]),
            (ITEMS + 32, &guid(0x2fa5_4224_cd1b_4876_b211_5dbe_d83b_f4b8)),
            (ITEMS + 48, &[0, 1, 0, 0, 8]),
            (ITEMS + 64, &guid(locator.map_or(0, |_| 0xa8d3_5f2d_b30b_454d_abf7_d3d8_4834_ab0c))),
            (ITEMS + 80, &[0, 2, 0, 0, 0, 2]),
            (ITEMS + 256, &[0, 0, 16]),
            (ITEMS + 512 + 18, &[1, 0, 64, 0, 0, 0, 128, 0, 0, 0, key_bytes, 0, value_bytes]),
            (ITEMS + 512 + 64, &key),
            (ITEMS + 512 + 128, &value),
        ],
    )
}
