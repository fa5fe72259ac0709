//! The text descriptor of a VMDK disk whose data is in a second file, as on ESXi.

/// The raw data of a disk, in a file next to its descriptor.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FlatExtent {
    /// A file name without a directory.
    pub(crate) name: String,
    pub(crate) offset: u64,
    pub(crate) bytes: u64,
}

pub(crate) fn is_descriptor(text: &str) -> bool {
    text.lines().any(|line| line.trim_start().to_ascii_lowercase().starts_with("createtype"))
}

pub(super) fn is_extent(line: &str) -> bool {
    matches!(line.split_whitespace().next(), Some("RW" | "RDONLY" | "NOACCESS"))
}

/// Returns the only extent of a descriptor. An error is a phrase that follows the file's name.
pub(crate) fn parse(text: &str) -> Result<FlatExtent, String> {
    let lines = || text.lines().map(str::trim);
    let is_parent = |line: &str| {
        let line = line.to_ascii_lowercase();
        line.starts_with("parentfilenamehint") || line.starts_with("parentcid") && !line.contains("ffffffff")
    };
    if lines().any(is_parent) {
        return Err(
            "holds only the changes since a snapshot; delete the VM's snapshots, or export it as an OVA"
                .into(),
        );
    }
    let extents = lines().filter(|line| is_extent(line)).map(extent).collect::<Result<Vec<_>, _>>()?;
    match <[_; 1]>::try_from(extents) {
        Ok([(true, only)]) => Ok(only),
        Err(none) if none.is_empty() => Err("is a VMDK descriptor that lists no extent".into()),
        _ => {
            Err("describes a disk that is split into several files; export the VM as an OVA, or join them: \
                  qemu-img convert -f vmdk -O qcow2 FILE disk.qcow2"
                .into())
        }
    }
}

/// Reads a line such as `RW 2048 VMFS "web-flat.vmdk"`, and also returns whether the extent is raw.
fn extent(line: &str) -> Result<(bool, FlatExtent), String> {
    let invalid = || format!("has an extent that Corral cannot read: {line}");
    let [before, name, after] = line.split('"').collect::<Vec<_>>()[..] else { return Err(invalid()) };
    let [_, sectors, kind] = before.split_whitespace().collect::<Vec<_>>()[..] else { return Err(invalid()) };
    if name.is_empty() || name.starts_with('.') || name.contains(['/', '\\', ':']) {
        return Err(format!(
            "names the file {name}, but an extent must be a plain file next to its descriptor"
        ));
    }
    let bytes =
        |sectors: &str| sectors.parse::<u64>().ok().and_then(|it| it.checked_mul(512)).ok_or_else(invalid);
    let offset = after.split_whitespace().next().map_or(Ok(0), bytes)?;
    Ok((["FLAT", "VMFS"].contains(&kind), FlatExtent { name: name.into(), offset, bytes: bytes(sectors)? }))
}
