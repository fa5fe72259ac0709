//! OVF descriptors of the versions 0.9 to 2, with the extensions of VMware, VirtualBox and oVirt.

use std::collections::{BTreeMap, BTreeSet};

use super::definition::{
    Content, Definition, Disk, LOCAL_TIME, NETWORK_BOOT, Nic, Reference, SECURE_BOOT, TOPOLOGY, TPM,
    check_disk_count,
};
use super::xml::{Element, is_listed};
use super::{ovirt, units, virtualbox};

/// The sections that are either read here, or that say nothing about the VM's hardware.
const KNOWN_SECTIONS: [&str; 8] = [
    "BootOrderSection",
    "DeploymentOptionSection",
    "DiskSection",
    "NetworkSection",
    "OperatingSystemSection",
    "ProductSection",
    "StartupSection",
    "VirtualHardwareSection",
];

/// The same for the other elements of a VM and of a disk's item, and for the attributes of a `Disk` and a `File`.
/// vSphere repeats `CoresPerSocket` in every item, and Cloud Director repeats a disk's capacity as `VirtualQuantity`.
const KNOWN_SETTINGS: &str = "Description Info Machine Name";
const KNOWN_ITEM_SETTINGS: &str = "Address AddressOnParent AllocationUnits AutomaticAllocation Caption Config \
    CoresPerSocket Description ElementName HostResource InstanceID Parent ResourceSubType ResourceType StorageGroup \
    VirtualQuantity VirtualQuantityUnits";
const KNOWN_DISK_ATTRIBUTES: &str =
    "capacity capacityAllocationUnits diskId fileRef format populatedSize uuid";
const KNOWN_FILE_ATTRIBUTES: &str = "compression description disk_storage_type href id size";

/// VMware's advanced settings that select the boot device.
const VMWARE_BOOT_ORDER: &str = "bios.bootDeviceClasses bios.bootOrder bios.hddOrder";

/// The maximum number of devices, which bounds the time for looking up their controllers and files.
const ITEMS_MAX: usize = 1000;

pub(super) fn parse(envelope: &Element) -> Result<Definition, String> {
    let systems = envelope.descendants("VirtualSystem");
    let [system] = systems[..] else {
        return Err(format!("defines {} VMs; export each VM to a file of its own", systems.len()));
    };
    let hardware = system.child("VirtualHardwareSection").ok_or("has no VirtualHardwareSection")?;
    let name = system.child_text("Name").or_else(|| system.attribute("id"));
    let mut vm = Definition { name: name.map(Into::into), ..Definition::default() };
    let items = items(envelope, hardware, &mut vm)?;
    let mut disks = Vec::new();
    for &item in &items {
        read_item(item, &mut vm, &mut disks)?;
    }
    // Each disk is searched for in the whole descriptor.
    check_disk_count(disks.len())?;
    let disks =
        disks.into_iter().map(|item| DiskItem::find(envelope, item)).collect::<Result<Vec<_>, _>>()?;
    read_unused_disks(envelope, &disks, &mut vm);
    for disk in in_boot_order(system, disks, &mut vm) {
        let controller =
            items.iter().find(|it| it.child_text("InstanceID") == disk.item.child_text("Parent"));
        let bus = disk.disk.and_then(ovirt::bus).unwrap_or_else(|| bus(controller.copied()));
        vm.disks.push(Disk { bus, content: disk.content(envelope)? });
        disk.read_settings(&mut vm);
    }
    ovirt::read_system(system, &mut vm);
    if let Some(machine) = system.child("Machine") {
        virtualbox::read(machine, &mut vm)?;
    }
    read_vmware_settings(system, hardware, &mut vm);
    read_sections(envelope, system, &mut vm)?;
    Ok(vm)
}

/// Returns the devices of the default configuration. Of several items with one id, the last one counts.
fn items<'a>(
    envelope: &Element,
    hardware: &'a Element,
    vm: &mut Definition,
) -> Result<Vec<&'a Element>, String> {
    let options = envelope.child("DeploymentOptionSection").map(|it| it.descendants("Configuration"));
    let options = options.unwrap_or_default();
    let default = options.iter().find(|option| matches!(option.attribute("default"), Some("true" | "1")));
    let chosen = default.or(options.first()).and_then(|option| option.attribute("id"));
    if let Some(chosen) = chosen.filter(|_| options.len() > 1) {
        vm.lose(format!("the deployment options other than {chosen}"));
    }
    let applies = |item: &&Element| {
        let lists = |names: &str| names.split_whitespace().any(|name| Some(name) == chosen);
        item.name.ends_with("Item")
            && item.attribute("configuration").is_none_or(lists)
            && item.attribute("bound").is_none_or(|bound| bound == "normal")
    };
    let (mut items, mut positions) = (Vec::new(), BTreeMap::new());
    for item in hardware.children.iter().filter(applies) {
        let key = item.child_text("InstanceID").map(|id| (id, item.child_text("ResourceType")));
        match key.map(|key| *positions.entry(key).or_insert(items.len())) {
            Some(position) if position < items.len() && item.attribute("configuration").is_some() => {
                items[position] = item
            }
            _ => items.push(item),
        }
    }
    if items.len() > ITEMS_MAX {
        return Err(format!("defines more than {ITEMS_MAX} devices"));
    }
    Ok(items)
}

fn subtype(item: &Element) -> String {
    item.child_text("ResourceSubType").unwrap_or_default().to_ascii_lowercase()
}

/// Returns the best model in a subtype, which may list all that the guest supports.
fn nic_model(subtype: String) -> String {
    let is_offered = |model: &&str| subtype.split([' ', ',']).any(|it| it.trim() == *model);
    let best = ["virtio", "e1000e", "e1000", "vmxnet3"].into_iter().find(is_offered);
    best.or_else(|| ovirt::nic_model(&subtype)).map_or(subtype, Into::into)
}

/// Reads one device. The numbers are the resource types of `CIM_ResourceAllocationSettingData`.
fn read_item<'a>(item: &'a Element, vm: &mut Definition, disks: &mut Vec<&'a Element>) -> Result<(), String> {
    let (kind, quantity) =
        (item.child_text("ResourceType").unwrap_or_default(), item.child_text("VirtualQuantity"));
    let label = item.child_text("ElementName").or_else(|| item.child_text("Caption")).unwrap_or(kind);
    let is_set = |name| item.child_text(name).is_some_and(|value| !["0", "-1"].contains(&value));
    if matches!(kind, "3" | "4") && (is_set("Reservation") || is_set("Limit")) {
        vm.lose("the reservations and limits of CPU time and memory");
    }
    match kind {
        "3" => {
            ovirt::read_cpus(item, vm);
            vm.cpus = quantity.map(units::count).transpose()?.or(vm.cpus);
            if item.child_text("CoresPerSocket").is_some_and(|cores| units::count(cores).ok() != vm.cpus) {
                vm.lose(TOPOLOGY);
            }
        }
        "4" => {
            let unit = item.child_text("AllocationUnits").unwrap_or("MiB");
            vm.memory_mib = quantity.map(|it| units::memory_mib(it, unit)).transpose()?.or(vm.memory_mib);
        }
        "10" => vm.nics.push(Nic {
            model: nic_model(subtype(item)),
            network: item.child_text("Connection").map(Into::into),
            // oVirt has the NIC's PCI address in `Address`.
            mac: item
                .child_text("MACAddress")
                .or_else(|| item.child_text("Address").filter(|it| !it.contains('=')))
                .map(Into::into),
            slot: None,
        }),
        "17" | "31" => disks.push(item),
        "15" | "16" if item.child_text("HostResource").is_some() => vm.lose(format!("the disc in {label}")),
        "15" if item.child("SpecParams").is_some_and(|it| it.child_text("path").is_some()) => {
            vm.lose(format!("the disc in {label}"))
        }
        // Every VM has a CD drive, a USB controller and a video card, and disk controllers matter only for their disks.
        "5" | "6" | "15" | "16" | "20" | "23" | "24" => {}
        _ if subtype(item).contains("tpm") => vm.lose(TPM),
        _ => match item.child_text("Type") {
            Some(kind) => ovirt::read_device(item, kind, vm),
            None => vm.lose(format!("the device {label}")),
        },
    }
    Ok(())
}

/// Sorts disks by the boot order, and then by their controller and their address on it.
fn in_boot_order<'a>(
    system: &Element,
    mut disks: Vec<DiskItem<'a>>,
    vm: &mut Definition,
) -> Vec<DiskItem<'a>> {
    let mut order = system.descendants("BootOrderSection");
    order.retain(|it| !matches!(it.attribute("type"), Some("cdrom" | "floppy")));
    if order.first().is_some_and(|it| it.attribute("type") != Some("disk")) {
        vm.lose(NETWORK_BOOT);
    }
    let boot = order
        .iter()
        .find(|it| it.attribute("type") == Some("disk"))
        .and_then(|it| it.attribute("instanceId"));
    if let Some(id) =
        boot.filter(|_| disks.len() > 1 && disks.iter().all(|it| it.item.child_text("InstanceID") != boot))
    {
        vm.lose(format!("the boot device {id}, which is none of the disks; check the root volume above"));
    }
    let unbootable = system.child("Machine").map_or_default(virtualbox::unbootable_disks);
    let parents: Vec<_> = disks.iter().map(|disk| disk.item.child_text("Parent")).collect();
    disks.sort_by_cached_key(|DiskItem { item, disk, .. }| {
        let attribute = |name| disk.and_then(|disk| disk.attribute(name));
        (
            item.child_text("IsPlugged") == Some("false")
                || attribute("uuid").is_some_and(|it| unbootable.contains(&it)),
            boot.is_none() || item.child_text("InstanceID") != boot,
            // oVirt computes `BootOrder` from this flag when the VM starts, so the order can be outdated.
            !attribute("boot").is_some_and(|flag| flag.eq_ignore_ascii_case("true")),
            ovirt::boot_position(item).unwrap_or(u32::MAX),
            parents.iter().position(|parent| *parent == item.child_text("Parent")),
            item.child_text("AddressOnParent").and_then(|address| address.parse::<u32>().ok()),
        )
    });
    disks
}

fn bus(controller: Option<&Element>) -> String {
    let subtype = controller.map_or_default(subtype);
    match controller.and_then(|it| it.child_text("ResourceType")) {
        _ if subtype.contains("virtio") && subtype.contains("scsi") => "virtio-scsi",
        _ if subtype.contains("virtio") => "virtio",
        _ if subtype.contains("ahci") => "sata",
        _ if subtype.contains("nvme") => "nvme",
        Some("5") => "ide",
        Some("6") => "scsi",
        _ => "unknown",
    }
    .into()
}

/// The item of a disk, with the elements to which it refers. An empty disk has no file.
struct DiskItem<'a> {
    item: &'a Element,
    disk: Option<&'a Element>,
    file: Option<&'a Element>,
}

impl<'a> DiskItem<'a> {
    /// Follows the item's `HostResource`, such as `ovf:/disk/vmdisk1`, to its file.
    fn find(envelope: &'a Element, item: &'a Element) -> Result<Self, String> {
        let resource = item.child_text("HostResource").ok_or("has a disk without a HostResource")?;
        let find = |section, attribute, id: &str| {
            let found = envelope
                .child(section)
                .and_then(|it| it.children.iter().find(|it| it.attribute(attribute) == Some(id)));
            found
                .ok_or_else(|| format!("has a disk that refers to {id:?}, which its {section} element lacks"))
        };
        let id = resource.rsplit('/').next().unwrap_or(resource);
        if resource.contains("/file/") {
            return Ok(Self { item, disk: None, file: Some(find("References", "id", id)?) });
        }
        let disk = find("DiskSection", "diskId", id)?;
        if disk.attribute("parentRef").is_some() {
            return Err(format!(
                "has the disk {id} only as changes to another disk; export the VM without snapshots"
            ));
        }
        // oVirt refers to a file by its path.
        let file = disk
            .attribute("fileRef")
            .map(|id| find("References", "id", id).or_else(|_| find("References", "href", id)));
        Ok(Self { item, disk: Some(disk), file: file.transpose()? })
    }

    fn content(&self, envelope: &Element) -> Result<Content, String> {
        let size = self.disk.map(|disk| capacity(envelope, disk));
        let Some(file) = self.file else { return size.unwrap_or(Ok(0)).map(Content::Blank) };
        let id = file.attribute("id").unwrap_or_default();
        let path = file.attribute("href").ok_or_else(|| format!("gives no name for the file {id}"))?;
        if file.attribute("chunkSize").is_some() {
            return Err(format!(
                "has the disk {path} in chunks; join them with cat, and remove chunkSize from the descriptor"
            ));
        }
        if path.contains("://") {
            return Err(format!(
                "has the disk {path} on a server; download it, and replace the URL with the file's name"
            ));
        }
        Ok(Content::File(Reference {
            path: path.into(),
            declared_bytes: size.and_then(Result::ok),
            ..Reference::default()
        }))
    }

    /// Records the settings of the disk that are not imported.
    fn read_settings(&self, vm: &mut Definition) {
        let Self { item, disk, file } = *self;
        let name = file
            .and_then(|it| it.attribute("href"))
            .or_else(|| disk?.attribute("diskId"))
            .unwrap_or_default();
        if ["IsPlugged", "AutomaticAllocation"].iter().any(|flag| item.child_text(flag) == Some("false")) {
            vm.lose(format!(
                "the disconnected state of the disk {name}, which the VM gets as an attached volume"
            ));
        }
        let is_unusual = |setting: &&Element| {
            let value = setting.attribute("value").unwrap_or_default();
            setting.name == "Config"
                && !is_listed(value, &["false persistent independent_persistent sharingNone native_512"])
        };
        let of_vmware = item.children.iter().filter(is_unusual).filter_map(|it| it.attribute("key"));
        let of_item = item
            .set_children()
            .filter(|it| !is_listed(it, &[KNOWN_ITEM_SETTINGS, ovirt::KNOWN_ITEM_SETTINGS]));
        let of_disk = disk.into_iter().flat_map(Element::set_attributes);
        let of_disk =
            of_disk.filter(|it| !is_listed(it, &[KNOWN_DISK_ATTRIBUTES, ovirt::KNOWN_DISK_ATTRIBUTES]));
        let of_file = file
            .into_iter()
            .flat_map(Element::set_attributes)
            .filter(|it| !is_listed(it, &[KNOWN_FILE_ATTRIBUTES]));
        vm.lose_all(
            &format!("the settings of the disk {name}"),
            of_vmware.chain(of_item).chain(of_disk).chain(of_file),
        );
    }
}

/// Records the disks that no item refers to, such as oVirt's LUNs or the disks of another deployment option.
fn read_unused_disks(envelope: &Element, used: &[DiskItem<'_>], vm: &mut Definition) {
    let used: BTreeSet<_> = used.iter().filter_map(|it| it.disk?.attribute("diskId")).collect();
    let all = envelope.child("DiskSection").into_iter().flat_map(|it| &it.children);
    let unused = all.filter_map(|disk| disk.attribute("diskId")).filter(|id| !used.contains(id));
    vm.lose_all("the disks that are not attached to the VM", unused);
}

/// Returns the size of a disk, which may be the default value of a property.
fn capacity(envelope: &Element, disk: &Element) -> Result<u64, String> {
    if let (None, Some(gib)) = (disk.attribute("capacity"), disk.attribute("size")) {
        // oVirt has this attribute instead.
        return units::bytes(gib, "GiB");
    }
    let capacity = disk.attribute("capacity").unwrap_or_default();
    let key = capacity.strip_circumfix("${", '}');
    let property = key.and_then(|key| {
        envelope
            .descendants("Property")
            .into_iter()
            .find(|it| it.attribute("key") == Some(key))?
            .attribute("value")
    });
    units::bytes(property.unwrap_or(capacity), disk.attribute("capacityAllocationUnits").unwrap_or("byte"))
}

fn read_vmware_settings(system: &Element, hardware: &Element, vm: &mut Definition) {
    let mut has_nvram = false;
    for setting in hardware.children.iter().filter(|it| it.name.ends_with("Config")) {
        let value = setting.attribute("value").unwrap_or_default().to_ascii_lowercase();
        match (setting.attribute("key").unwrap_or_default(), &*value) {
            ("firmware", firmware) => vm.uefi |= firmware == "efi",
            ("bootOptions.efiSecureBootEnabled" | "uefi.secureBoot.enabled", "true") => vm.lose(SECURE_BOOT),
            ("nvram", _) => has_nvram = true,
            (key, _) if is_listed(key, &[VMWARE_BOOT_ORDER]) || key.starts_with("bootOptions.bootOrder") => {
                vm.lose(format!("VMware's boot setting {key}; check the root volume above"));
            }
            (key, "true") if !key.contains('.') || key.starts_with("flags.") => {
                vm.lose(format!("VMware's option {key}"))
            }
            _ if setting.name == "ExtraConfig" => vm.lose("VMware's advanced settings"),
            _ => {}
        }
    }
    // A boot order in the descriptor overrides the one in the BIOS settings.
    let has_order =
        system.descendants("BootOrderSection").iter().any(|it| it.attribute("type") == Some("disk"));
    if has_nvram && !has_order && !vm.uefi && vm.disks.len() > 1 {
        vm.lose("the BIOS settings, which can choose another boot disk; check the root volume above");
    }
}

fn read_sections(envelope: &Element, system: &Element, vm: &mut Definition) -> Result<(), String> {
    if let Some(os) = system.child("OperatingSystemSection") {
        let names = [os.attribute("osType"), os.child_text("Description"), os.child_text("OSType")];
        vm.is_windows = names.into_iter().flatten().any(|name| name.to_ascii_lowercase().contains("windows"));
        let is_foreign = |name: &&str| {
            name.starts_with("arm-") || ["_arm64", "_ppc64", "_s390x"].iter().any(|end| name.ends_with(end))
        };
        if let Some(name) = names.into_iter().flatten().find(is_foreign) {
            return Err(format!("defines a VM for {name}, but Corral runs only x86 guests"));
        }
    }
    if vm.is_windows {
        vm.lose(LOCAL_TIME);
    }
    let keys: Vec<_> =
        envelope.descendants("Property").into_iter().filter_map(|it| it.attribute("key")).collect();
    if !keys.is_empty() {
        vm.lose(format!(
            "the OVF properties, with which the guest may expect to be configured: {}",
            keys.join(", ")
        ));
    }
    for section in envelope.children.iter().chain(&system.children) {
        match &*section.name {
            "AnnotationSection" => vm.lose("the description"),
            "EulaSection" => vm.lose("the license agreement, which is in the descriptor's EulaSection"),
            name if name.ends_with("Section") && !KNOWN_SECTIONS.contains(&name) => {
                vm.lose(format!("the {name}"))
            }
            _ => {}
        }
    }
    if system.children.iter().filter(|it| it.name == "VirtualHardwareSection").count() > 1 {
        vm.lose("all VirtualHardwareSections but the first");
    }
    let is_unknown = |name: &&str| {
        !name.ends_with("Section") && !is_listed(name, &[KNOWN_SETTINGS, ovirt::KNOWN_SETTINGS])
    };
    vm.lose_all("the settings of the VM", system.set_children().filter(is_unknown));
    Ok(())
}
