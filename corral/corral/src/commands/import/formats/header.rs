//! Reads the size and the parent of a disk image from its header. The cloud validates the image itself.

use std::io::{Read, Seek, SeekFrom};

use super::{text, vmdk};

/// The maximum size of a VMDK descriptor or a VHDX table that is read.
const TABLE_BYTES: u64 = 64 << 10;

/// The GUIDs of VHDX's metadata region, and of its items for the disk's size and its parent.
const VHDX_METADATA: &str = "8b7ca206-4790-4b9a-b8fe-575f050f886e";
const VHDX_SIZE: &str = "2fa54224-cd1b-4876-b211-5dbed83bf4b8";
const VHDX_PARENT: &str = "a8d35f2d-b30b-454d-abf7-d3d84834ab0c";

/// The facts in a header. Each is absent if the format lacks it, or if the file is damaged.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Header {
    /// The size that the guest sees.
    pub(crate) disk_bytes: Option<u64>,
    /// The identifiers by which children refer to this disk, and those by which it refers to its parent.
    pub(crate) ids: Vec<String>,
    pub(crate) parent_ids: Vec<String>,
    /// The paths of the parent on the original host.
    pub(crate) parent_paths: Vec<String>,
    /// The files that hold the data of a VMDK descriptor.
    pub(crate) extents: Vec<String>,
}

/// An image that is `bytes` long, and begins at `offset` in a file.
struct Source<F> {
    file: F,
    offset: u64,
    bytes: u64,
}

impl<F: Read + Seek> Source<F> {
    /// Reads up to `length` bytes. An error gives fewer bytes, like the end of the image.
    fn read(&mut self, offset: u64, length: u64) -> Vec<u8> {
        let (mut bytes, length) =
            (Vec::new(), length.min(TABLE_BYTES).min(self.bytes.saturating_sub(offset)));
        if self.file.seek(SeekFrom::Start(self.offset.saturating_add(offset))).is_ok() {
            let _ = (&mut self.file).take(length).read_to_end(&mut bytes);
        }
        bytes
    }
}

fn big(bytes: &[u8], offset: usize, length: usize) -> Option<u64> {
    Some(bytes.get(offset..offset + length)?.iter().fold(0, |all, &byte| all << 8 | u64::from(byte)))
}

fn little(bytes: &[u8], offset: usize, length: usize) -> Option<u64> {
    Some(bytes.get(offset..offset + length)?.iter().rfold(0, |all, &byte| all << 8 | u64::from(byte)))
}

/// Formats a GUID whose first three fields are little-endian, unless it is nil.
fn guid(bytes: &[u8], at: usize) -> Option<String> {
    let (a, b, c) = (little(bytes, at, 4)?, little(bytes, at + 4, 2)?, little(bytes, at + 6, 2)?);
    let (d, e) = (big(bytes, at + 8, 2)?, big(bytes, at + 10, 6)?);
    (a | b | c | d | e != 0).then(|| format!("{a:08x}-{b:04x}-{c:04x}-{d:04x}-{e:012x}"))
}

fn before_nul(text: &str) -> String {
    text.split('\0').next().unwrap_or_default().into()
}

/// Reads the header of the image that is `bytes` long, and begins at `offset` in `file`.
pub(crate) fn read(file: impl Read + Seek, offset: u64, bytes: u64) -> Header {
    let (mut source, mut header) = (Source { file, offset, bytes }, Header::default());
    let head = source.read(0, 512);
    let _ = match &head[..] {
        [b'Q', b'F', b'I', 0xfb, ..] => qcow(&mut source, &head, &mut header),
        [b'K', b'D', b'M', b'V', ..] => sparse_vmdk(&mut source, &head, &mut header),
        _ if head.starts_with(b"vhdxfile") => vhdx(&mut source, &mut header),
        _ if head.starts_with(b"conectix") => vhd(&mut source, &head, &mut header),
        _ if little(&head, 64, 4) == Some(0xbeda_107f) => {
            guid(&head, 424).map(|id| header.parent_ids.push(id))
        }
        _ if bytes <= TABLE_BYTES && descriptor(&source.read(0, bytes), &mut header).is_some() => None,
        // A fixed VHD has only a footer.
        _ => {
            let footer = source.read(bytes.saturating_sub(512), 512);
            footer.starts_with(b"conectix").then(|| vhd(&mut source, &footer, &mut header)).flatten()
        }
    };
    header.parent_paths.retain(|path| !path.is_empty());
    header
}

fn qcow(source: &mut Source<impl Read + Seek>, head: &[u8], header: &mut Header) -> Option<()> {
    header.disk_bytes = big(head, 24, 8);
    let offset = big(head, 8, 8).filter(|offset| *offset != 0)?;
    let path = text::decode(&source.read(offset, big(head, 16, 4)?))?;
    header.parent_paths = match path.strip_prefix("json:") {
        Some(options) => options
            .split("\"filename\"")
            .skip(1)
            .filter_map(|it| it.split('"').nth(1))
            .map(Into::into)
            .collect(),
        None => vec![path],
    };
    Some(())
}

fn sparse_vmdk(source: &mut Source<impl Read + Seek>, head: &[u8], header: &mut Header) -> Option<()> {
    let bytes = |offset| little(head, offset, 8)?.checked_mul(512);
    header.disk_bytes = bytes(12);
    let embedded = source.read(bytes(28)?, bytes(36)?);
    descriptor(embedded.split(|byte| *byte == 0).next()?, header)?;
    // The only extent is this file, under the name that it had when it was created.
    header.extents.clear();
    Some(())
}

fn descriptor(bytes: &[u8], header: &mut Header) -> Option<()> {
    let text = text::decode(bytes).filter(|text| vmdk::is_descriptor(text))?;
    for line in text.lines().map(str::trim) {
        if vmdk::is_extent(line) {
            header.extents.extend(line.split('"').nth(1).map(Into::into));
        } else if let Some((key, value)) = line.split_once('=') {
            let value = value.trim().trim_matches('"');
            // Every disk that ESXi has created and no guest has written has the content ID fffffffe.
            let is_id = !["ffffffff", "fffffffe"].iter().any(|it| it.eq_ignore_ascii_case(value))
                && value.contains(|it| it != '0' && it != '-');
            let id = is_id.then(|| value.to_ascii_lowercase());
            match &*key.trim().to_ascii_lowercase() {
                "cid" | "ddb.uuid.image" => header.ids.extend(id),
                "parentcid" | "ddb.uuid.parent" => header.parent_ids.extend(id),
                "parentfilenamehint" => header.parent_paths.push(value.into()),
                _ => {}
            }
        }
    }
    Some(())
}

fn vhd(source: &mut Source<impl Read + Seek>, footer: &[u8], header: &mut Header) -> Option<()> {
    const DIFFERENCING: u64 = 4;
    header.disk_bytes = big(footer, 48, 8);
    header.ids.extend(guid(footer, 68));
    if big(footer, 60, 4)? == DIFFERENCING {
        let dynamic = source.read(big(footer, 16, 8)?, 1024);
        header.parent_ids.extend(guid(&dynamic, 40));
        header.parent_paths.push(before_nul(&String::from_utf16be_lossy(dynamic.get(64..576)?)));
    }
    Some(())
}

fn vhdx(source: &mut Source<impl Read + Seek>, header: &mut Header) -> Option<()> {
    // Either of the two headers can be the current one.
    header.ids.extend([64 << 10, 128 << 10].into_iter().filter_map(|at| guid(&source.read(at, 48), 32)));
    let find = |table: &[u8], first: usize, id: &str| {
        let (entries, _) = table.get(first..)?.as_chunks::<32>();
        entries.iter().find(|entry| guid(*entry, 0).as_deref() == Some(id)).copied()
    };
    let start = little(&find(&source.read(192 << 10, TABLE_BYTES), 16, VHDX_METADATA)?, 16, 8)?;
    let items = source.read(start, TABLE_BYTES);
    let mut item = |id| {
        let entry = find(&items, 32, id)?;
        Some(source.read(start.checked_add(little(&entry, 16, 4)?)?, little(&entry, 20, 4)?))
    };
    header.disk_bytes = little(&item(VHDX_SIZE)?, 0, 8);
    let locator = item(VHDX_PARENT)?;
    // The format defines five keys.
    for entry in locator
        .get(20..)?
        .as_chunks::<12>()
        .0
        .iter()
        .take(usize::try_from(little(&locator, 18, 2)?).ok()?.min(16))
    {
        let field = |offset, length| {
            let rest = locator.get(usize::try_from(little(entry, offset, 4)?).ok()?..)?;
            Some(before_nul(&String::from_utf16le_lossy(
                rest.get(..usize::try_from(little(entry, length, 2)?).ok()?)?,
            )))
        };
        let (key, value) = (field(0, 8)?, field(4, 10)?);
        if key.starts_with("parent_linkage") {
            header.parent_ids.push(value.trim_matches(['{', '}']).to_ascii_lowercase());
        } else if key.ends_with("_path") {
            header.parent_paths.push(value);
        }
    }
    Some(())
}
