//! Finds the UEFI firmware that is installed on this host.
//!
//! libvirt could choose the firmware, but would not check that it suits a VM's saved variables. The agent therefore reads
//! the same descriptors, whose format QEMU defines in `docs/interop/firmware.json`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use sha2::{Digest as _, Sha256};

/// The directories of the descriptors. A file in a later one replaces the file with the same name in an earlier one.
const DIRECTORIES: [&str; 2] = ["/usr/share/qemu/firmware", "/etc/qemu/firmware"];

/// The features of firmware for Secure Boot, which would refuse unsigned boot loaders.
const EXCLUDED_FEATURES: [&str; 3] = ["secure-boot", "enrolled-keys", "requires-smm"];

/// The reason why a host without usable firmware cannot boot VMs with UEFI.
pub(crate) const MISSING: &str =
    "no UEFI firmware is installed; install the package ovmf or edk2-ovmf, then restart Corral";

/// The maximum size of a variable store in bytes. Even one that cannot be compressed then fits into a znode.
pub(crate) const STORE_MAX: usize = 768 * 1024;

/// The length of the firmware volume's header and the variable store's header, which the firmware never changes.
const HEADERS_LENGTH: usize = 100;

/// The offset of the firmware volume's signature.
pub(crate) const SIGNATURE_OFFSET: usize = 40;
pub(crate) const SIGNATURE: &[u8] = b"_FVH";

/// The files of one build of the firmware.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Firmware {
    pub(crate) code: PathBuf,
    /// The variable store with the default contents.
    pub(crate) template: PathBuf,
}

/// A usable firmware, with the contents of its template.
#[derive(Debug)]
pub(crate) struct Installed {
    pub(crate) firmware: Firmware,
    pub(crate) defaults: Vec<u8>,
    pub(crate) layout: String,
}

/// Returns the usable firmware, the preferred one first.
pub(crate) fn installed() -> Vec<Installed> {
    installed_in(&DIRECTORIES.map(Path::new))
}

fn installed_in(directories: &[&Path]) -> Vec<Installed> {
    let entries = directories.iter().flat_map(|directory| directory.read_dir()).flatten().flatten();
    let mut descriptors = BTreeMap::new();
    for entry in entries.filter(|entry| entry.path().extension().is_some_and(|it| it == "json")) {
        descriptors.insert(entry.file_name(), entry.path());
    }
    let load = |descriptor: PathBuf| {
        let firmware = parse_descriptor(&fs::read(descriptor).ok()?).filter(|it| it.code.exists())?;
        let defaults = fs::read(&firmware.template).ok()?;
        Some(Installed { layout: layout(&defaults)?, firmware, defaults })
    };
    descriptors.into_values().filter_map(load).collect()
}

/// Returns the firmware of a descriptor, if it is UEFI for Corral's machine type, without Secure Boot and with a raw
/// variable store.
pub(crate) fn parse_descriptor(json: &[u8]) -> Option<Firmware> {
    fn texts(list: &Value) -> impl Iterator<Item = &str> {
        list.as_array().into_iter().flatten().filter_map(Value::as_str)
    }
    let descriptor: Value = serde_json::from_slice(json).ok()?;
    let mapping = &descriptor["mapping"];
    let file = |name: &str| {
        let path = mapping[name]["filename"].as_str().map(PathBuf::from);
        path.filter(|path| path.is_absolute() && mapping[name]["format"] == "raw")
    };
    let is_q35 = |target: &Value| {
        target["architecture"] == "x86_64" && texts(&target["machines"]).any(|it| it.starts_with("pc-q35-"))
    };
    let is_usable = texts(&descriptor["interface-types"]).any(|it| it == "uefi")
        && mapping["device"] == "flash"
        && descriptor["targets"].as_array()?.iter().any(is_q35)
        && !texts(&descriptor["features"]).any(|it| EXCLUDED_FEATURES.contains(&it));
    is_usable.then_some(Firmware { code: file("executable")?, template: file("nvram-template")? })
}

/// Returns a name for the size and layout of a variable store, such as `528K-0a1b2c3d`, or `None` if `image` is not a
/// store. Firmware can use the variables of another build only if their templates have the same layout.
pub(crate) fn layout(image: &[u8]) -> Option<String> {
    let headers = image.get(..HEADERS_LENGTH)?;
    let is_store = headers[SIGNATURE_OFFSET..].starts_with(SIGNATURE)
        && image.len() <= STORE_MAX
        && image.len().is_multiple_of(1024);
    let digest = u32::from_be_bytes(*Sha256::digest(headers).first_chunk()?);
    is_store.then(|| format!("{}K-{digest:08x}", image.len() / 1024))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DESCRIPTOR: &str = include_str!("../../tests/fixtures/uefi/descriptor.json");

    #[test]
    fn usable_firmware_is_listed_in_the_order_of_its_descriptors_with_the_layouts_of_its_templates() {
        let root = tempfile::tempdir().unwrap();
        let [shared, own] = ["share", "etc"].map(|name| root.path().join(name));
        let add = |directory: &Path, name: &str, size: usize, (from, to): (&str, &str)| {
            let files = root.path().join(name);
            for directory in [directory, &files] {
                fs::create_dir_all(directory).unwrap();
            }
            let mut template = crate::storage::simulated_firmware().remove(0).defaults;
            template.resize(size, 0xff);
            fs::write(files.join("vars.fd"), template).unwrap();
            fs::write(files.join("code.fd"), "").unwrap();
            let text = DESCRIPTOR.replace(from, to).replace("/firmware", files.to_str().unwrap());
            fs::write(directory.join(format!("{name}.json")), text).unwrap();
        };
        let unchanged = ("uefi", "uefi");
        add(&shared, "10-secure", 4096, ("acpi-s3", "secure-boot"));
        add(&shared, "11-qcow2", 4096, ("raw", "qcow2"));
        add(&shared, "12-arm", 4096, ("x86_64", "aarch64"));
        add(&shared, "13-uninstalled", 4096, ("code.fd", "gone.fd"));
        add(&shared, "14-huge", STORE_MAX + 1024, unchanged);
        add(&shared, "15-masked", 4096, unchanged);
        add(&own, "15-masked", 4096, (DESCRIPTOR, ""));
        add(&shared, "60-small", 128 << 10, unchanged);
        add(&own, "50-large", 528 << 10, unchanged);
        let found = installed_in(&[&shared, &own]);
        let sizes: Vec<_> = found.iter().map(|it| it.layout.split_once('-').unwrap().0).collect();
        assert_eq!(sizes, ["528K", "128K"]);
        assert_eq!(found[1].firmware.code, root.path().join("60-small/code.fd"));
    }

    #[test]
    fn layout_depends_on_the_headers_but_not_on_the_variables() {
        let Installed { defaults, layout: expected, .. } = crate::storage::simulated_firmware().remove(0);
        let with_zero_at = |offset: usize| {
            let mut image = defaults.clone();
            image[offset] = 0;
            layout(&image)
        };
        assert_eq!(with_zero_at(HEADERS_LENGTH).as_ref(), Some(&expected));
        assert!(with_zero_at(HEADERS_LENGTH - 1).is_some_and(|other| other != expected));
        assert_eq!(with_zero_at(SIGNATURE_OFFSET), None);
    }
}
