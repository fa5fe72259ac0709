//! Parsers for the descriptors of other hypervisors. They open no files, and use nothing from the rest of this crate, so
//! that the fuzz target can include them.

pub(super) mod archive;
pub(super) mod definition;
pub(super) mod header;
mod libvirt;
pub(super) mod manifest;
mod ovf;
mod ovirt;
mod proxmox;
#[cfg(test)]
pub(super) mod samples;
#[cfg(test)]
mod tests;
pub(super) mod text;
mod units;
pub(super) mod virtualbox;
pub(super) mod vmdk;
mod xml;

use self::definition::Definition;

/// Reads an OVF descriptor, a libvirt domain or a Proxmox VE configuration. An error is a phrase that follows the
/// file's name.
pub(super) fn parse(text: &str) -> Result<Definition, String> {
    let definition = if text.trim_start().starts_with('<') {
        let root = xml::Element::parse(text)?;
        match &*root.name {
            "Envelope" => ovf::parse(&root)?,
            "domain" => libvirt::parse(&root)?,
            "VirtualBox" => {
                return Err("is VirtualBox's own file; run `VBoxManage export`, and import the OVA".into());
            }
            other => {
                return Err(format!(
                    "is neither an OVF descriptor nor a libvirt domain: its root is <{other}>"
                ));
            }
        }
    } else if text.to_ascii_lowercase().contains("virtualhw.version") {
        return Err("is VMware's own file; export the VM as an OVA, or import its VMDK disk".into());
    } else {
        proxmox::parse(text)?
    };
    definition.checked()
}

/// Runs every parser on `bytes`, and panics if one accepts something that it must refuse.
#[cfg_attr(not(test), allow(dead_code, reason = "only the tests and the fuzz target call it"))]
pub(super) fn check_input(bytes: &[u8]) {
    for member in archive::index(std::io::Cursor::new(bytes)).unwrap_or_default() {
        assert!(!member.is_plain || member.offset + member.bytes <= bytes.len() as u64);
    }
    let header = header::read(std::io::Cursor::new(bytes), 0, bytes.len() as u64);
    assert!(header.parent_paths.iter().all(|path| !path.is_empty()));
    let Some(text) = text::decode(bytes) else { return };
    assert!(virtualbox::parents_and_children(&text).iter().all(|(parent, _)| !parent.is_empty()));
    if let Ok(vm) = parse(&text) {
        assert!(!vm.disks.is_empty() && vm.cpus != Some(0) && vm.memory_mib != Some(0));
    }
    if let Ok(extent) = vmdk::parse(&text) {
        assert!(!extent.name.contains('/') && !extent.name.starts_with('.'));
    }
    for checksum in manifest::parse(&text).unwrap_or_default().values() {
        assert!(checksum.for_api().is_ascii());
    }
}
