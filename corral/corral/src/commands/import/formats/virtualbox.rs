//! VirtualBox's description of a VM, in its `.vbox` file or in the `Machine` element of an OVF descriptor.

use super::definition::{Definition, LOCAL_TIME, NETWORK_BOOT, TPM};
use super::xml::Element;

/// Returns the path of each disk in a `.vbox` file that has a child, with that child's path.
pub(crate) fn parents_and_children(text: &str) -> Vec<(String, String)> {
    let root = Element::parse(text).unwrap_or_default();
    let pair = |disk: &Element| {
        Some((disk.attribute("location")?.into(), disk.child_attribute("HardDisk", "location")?.into()))
    };
    root.descendants("HardDisk").into_iter().filter_map(pair).collect()
}

/// Returns the UUIDs of the disks on the controllers from which the firmware does not boot.
pub(super) fn unbootable_disks(machine: &Element) -> Vec<&str> {
    let controllers = machine.descendants("StorageController").into_iter();
    let images = controllers
        .filter(|it| it.attribute("Bootable") == Some("false"))
        .flat_map(|it| it.descendants("Image"));
    images.filter_map(|image| Some(image.attribute("uuid")?.trim_matches(['{', '}']))).collect()
}

pub(super) fn read(machine: &Element, vm: &mut Definition) -> Result<(), String> {
    let first = |name, attribute| {
        machine.descendants(name).first().and_then(|it| it.attribute(attribute)).map(str::to_ascii_lowercase)
    };
    if let Some(arch) = first("Platform", "architecture").filter(|arch| arch != "x86") {
        return Err(format!("defines a VM for {arch}, but Corral runs only x86 guests"));
    }
    let firmware = first("Firmware", "type").unwrap_or_default();
    vm.uefi |= firmware.starts_with("efi");
    if firmware == "efi32" {
        vm.lose("the 32-bit UEFI; the boot disk needs a 64-bit boot loader");
    }
    if first("TrustedPlatformModule", "type").is_some_and(|kind| kind != "none") {
        vm.lose(TPM);
    }
    if first("RTC", "localOrUTC").is_some_and(|clock| clock == "local") {
        vm.lose(LOCAL_TIME);
    }
    if !machine.descendants("SharedFolder").is_empty() {
        vm.lose("the shared folders");
    }
    let mut order = machine.descendants("Order");
    order.sort_by_key(|it| it.attribute("position"));
    let mut devices = order.iter().filter_map(|it| it.attribute("device"));
    if devices.find(|device| ["HardDisk", "Network"].contains(device)) == Some("Network") {
        vm.lose(NETWORK_BOOT);
    }
    let extra = machine.descendants("ExtraDataItem").into_iter().filter_map(|it| it.attribute("name"));
    vm.lose_all("VirtualBox's device settings", extra.filter(|name| name.starts_with("VBoxInternal")));
    // Only this element has the MAC addresses and tells Intel's models from virtio.
    let adapters =
        machine.descendants("Adapter").into_iter().filter(|it| it.attribute("enabled") == Some("true"));
    for (nic, adapter) in vm.nics.iter_mut().zip(adapters) {
        nic.mac = adapter.attribute("MACAddress").map(Into::into).or(nic.mac.take());
        if adapter.attribute("type") == Some("virtio") {
            nic.model = "virtio".into();
        }
    }
    Ok(())
}
