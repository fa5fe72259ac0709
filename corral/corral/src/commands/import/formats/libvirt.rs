//! The XML of a libvirt domain, as `virsh dumpxml` and `virt-v2v -o local` write it.

use super::definition::{
    Content, Definition, Disk, HYPER_V, KERNEL, LOCAL_TIME, NETWORK_BOOT, Nic, Reference, SECURE_BOOT,
    TOPOLOGY, TPM,
};
use super::units;
use super::xml::{Element, is_listed};

/// The elements of a domain that are either read here, or that the guest does not notice.
const KNOWN_SETTINGS: [&str; 17] = [
    "clock",
    "cpu",
    "currentMemory",
    "devices",
    "features",
    "memory",
    "metadata",
    "name",
    "on_crash",
    "on_poweroff",
    "on_reboot",
    "os",
    "pm",
    "resource",
    "seclabel",
    "uuid",
    "vcpu",
];

/// The devices of which every VM has an equivalent.
const COMMON_DEVICES: [&str; 11] = [
    "audio",
    "console",
    "controller",
    "emulator",
    "graphics",
    "input",
    "memballoon",
    "panic",
    "rng",
    "serial",
    "video",
];

/// The elements of `<os>`, of a disk and of its source that are either read here, or that the guest does not notice.
const KNOWN_OS_SETTINGS: &str = "bios boot bootmenu firmware kernel loader nvram type";
const KNOWN_DISK_SETTINGS: &str = "address alias auth backingStore boot driver source target";
const KNOWN_SOURCE_SETTINGS: &str =
    "auth host metadata_cache privateData readahead reconnect seclabel timeout";

pub(super) fn parse(domain: &Element) -> Result<Definition, String> {
    let mut vm = Definition { name: domain.child_text("name").map(Into::into), ..Definition::default() };
    read_size(domain, &mut vm)?;
    if let Some(os) = domain.child("os") {
        read_os(os, &mut vm)?;
    }
    let systems = domain.child("metadata").map_or_default(|it| it.descendants("os"));
    let has_hyperv = domain.child("features").is_some_and(|it| it.child("hyperv").is_some());
    vm.is_windows =
        has_hyperv || systems.iter().any(|os| os.attribute("id").is_some_and(|id| id.contains("microsoft")));
    if has_hyperv {
        vm.lose(HYPER_V);
    }
    if domain.child_attribute("clock", "offset").is_some_and(|offset| offset != "utc") {
        vm.lose(LOCAL_TIME);
    }
    for setting in domain.children.iter().filter(|it| !KNOWN_SETTINGS.contains(&&*it.name)) {
        vm.lose(format!("the setting <{}>", setting.name));
    }
    read_devices(domain.child("devices").map_or(&[], |it| &it.children), &mut vm)?;
    if domain
        .child("os")
        .and_then(|os| os.child_attribute("type", "machine"))
        .is_some_and(|it| it.contains("q35"))
    {
        // The main bus of this machine type gives its slots no names.
        vm.nics.iter_mut().for_each(|nic| nic.slot = None);
    }
    Ok(vm)
}

fn read_size(domain: &Element, vm: &mut Definition) -> Result<(), String> {
    if let Some(memory) = domain.child("memory") {
        // Unlike OVF, libvirt means powers of ten by these names.
        let unit = memory.attribute("unit").unwrap_or("KiB");
        let decimal = ["KB", "MB", "GB", "TB"].iter().position(|name| name.eq_ignore_ascii_case(unit));
        let unit = decimal.map_or_else(|| unit.to_owned(), |index| format!("1000^{}", index + 1));
        vm.memory_mib = Some(units::memory_mib(memory.text().unwrap_or_default(), &unit)?);
    }
    let cpus = domain.child("vcpu").and_then(|it| it.attribute("current").or_else(|| it.text()));
    vm.cpus = Some(units::count(cpus.unwrap_or("1"))?);
    if let Some(cpu) = domain.child("cpu") {
        if let Some(model) = cpu.child_text("model") {
            vm.lose(format!("the CPU model {model}"));
        }
        if ["sockets", "threads"]
            .iter()
            .any(|name| cpu.child_attribute("topology", name).is_some_and(|it| it != "1"))
        {
            vm.lose(TOPOLOGY);
        }
        if cpu.child("numa").is_some() {
            vm.lose("the NUMA nodes");
        }
    }
    Ok(())
}

fn read_os(os: &Element, vm: &mut Definition) -> Result<(), String> {
    if let Some(arch) = os.child_attribute("type", "arch").filter(|arch| !["x86_64", "i686"].contains(arch)) {
        return Err(format!("defines a VM for {arch}, but Corral runs only x86 guests"));
    }
    if os.child_text("type") == Some("exe") {
        return Err("defines a container, not a VM".into());
    }
    if let Some(machine) = os.child_attribute("type", "machine").filter(|machine| !machine.contains("q35")) {
        vm.lose(format!("the machine type {machine}, which becomes q35"));
    }
    let loader = os.child_text("loader").unwrap_or_default().to_ascii_lowercase();
    vm.uefi = os.attribute("firmware") == Some("efi")
        || os.child_attribute("loader", "type") == Some("pflash")
        || ["ovmf", "edk2"].iter().any(|name| loader.contains(name));
    if !vm.uefi && !loader.is_empty() {
        vm.lose(format!("the firmware {}", os.child_text("loader").unwrap_or_default()));
    } else if ["ia32", "ovmf32", "edk2-i386"].iter().any(|name| loader.contains(name)) {
        vm.lose("the 32-bit UEFI; the boot disk needs a 64-bit boot loader");
    }
    let is_secure =
        |it: &&Element| it.attribute("name") == Some("secure-boot") && it.attribute("enabled") == Some("yes");
    if os.child_attribute("loader", "secure") == Some("yes")
        || os.descendants("feature").iter().any(is_secure)
    {
        vm.lose(SECURE_BOOT);
    }
    // A paravirtualized guest of Xen boots without firmware.
    if os.child("kernel").is_some() || os.child_text("type").is_some_and(|kind| kind != "hvm") {
        vm.lose(KERNEL);
    }
    let mut order = os.children.iter().filter(|it| it.name == "boot").filter_map(|it| it.attribute("dev"));
    if order.find(|device| ["hd", "network"].contains(device)) == Some("network") {
        vm.lose(NETWORK_BOOT);
    }
    for setting in os.children.iter().filter(|it| !is_listed(&it.name, &[KNOWN_OS_SETTINGS])) {
        vm.lose(format!("the setting <{}> of <os>", setting.name));
    }
    Ok(())
}

fn read_devices(devices: &[Element], vm: &mut Definition) -> Result<(), String> {
    let is_virtio = |it: &Element| it.attribute("model").is_some_and(|model| model.starts_with("virtio"));
    let has_virtio_scsi = devices.iter().any(|it| it.attribute("type") == Some("scsi") && is_virtio(it));
    let (mut disks, mut buses) = (Vec::new(), std::collections::BTreeMap::new());
    for device in devices {
        let target = device.child_attribute("target", "dev").unwrap_or("without a name");
        match (&*device.name, device.attribute("device").unwrap_or("disk")) {
            ("disk", "disk" | "lun") => {
                let disk = disk(device, target, has_virtio_scsi, vm)?;
                // Without a boot order, libvirt keeps the order of the buses, and sorts the targets of each.
                let next = buses.len();
                let bus = *buses.entry(disk.bus.clone()).or_insert(next);
                disks.push(((boot_position(device), bus, target.len(), target), disk));
            }
            ("disk", "cdrom") if device.child("source").is_some() => {
                vm.lose(format!("the disc in the CD drive {target}"))
            }
            ("disk", "cdrom") => {}
            ("disk", kind) => vm.lose(format!("the {kind} drive {target}")),
            ("interface", _) if device.attribute("type") != Some("hostdev") => {
                vm.nics.push(nic(device, vm.nics.len(), &mut vm.lost))
            }
            ("tpm", _) => vm.lose(TPM),
            ("channel", _) if device.child_attribute("target", "name") == Some("org.qemu.guest_agent.0") => {}
            (name, _) if COMMON_DEVICES.contains(&name) => {}
            (name, _) => vm.lose(format!("the device <{name}>")),
        }
    }
    disks.sort_by_key(|(order, _)| *order);
    let first = disks.first().map_or(u32::MAX, |((position, ..), _)| *position);
    for device in devices.iter().filter(|it| it.name != "disk" && boot_position(it) < first) {
        match &*device.name {
            "interface" => vm.lose(NETWORK_BOOT),
            name => vm.lose(format!("booting from the device <{name}>; check the root volume above")),
        }
    }
    vm.disks.extend(disks.into_iter().map(|(_, disk)| disk));
    Ok(())
}

fn boot_position(device: &Element) -> u32 {
    device.child_attribute("boot", "order").and_then(|order| order.parse().ok()).unwrap_or(u32::MAX)
}

fn disk(disk: &Element, target: &str, has_virtio_scsi: bool, vm: &mut Definition) -> Result<Disk, String> {
    let format = disk.child_attribute("driver", "type");
    if !disk.descendants("encryption").is_empty() || format == Some("luks") {
        return Err(format!(
            "has the encrypted disk {target}; decrypt it with qemu-img convert, and edit the file"
        ));
    }
    if disk.child("backingStore").is_some_and(|it| it.child("source").is_some()) {
        return Err(format!("has the disk {target} with a backing file; merge them with `virsh blockpull`"));
    }
    if let Some(name) = ["slices", "dataStore"].into_iter().find(|name| !disk.descendants(name).is_empty()) {
        return Err(format!(
            "has the disk {target} with <{name}>, so its file is not exactly its content; copy the disk with `virsh blockcopy`, and edit the file"
        ));
    }
    if disk.child("mirror").is_some() {
        return Err(format!(
            "has the disk {target} in a block job; finish the job, shut the VM down, and run `virsh dumpxml --inactive` again"
        ));
    }
    let source = |name| disk.child_attribute("source", name);
    let path = ["file", "dev", "volume", "name"].into_iter().find_map(source);
    let path = path.ok_or_else(|| format!("names no file or volume for the disk {target}"))?;
    let of_source = disk.child("source").into_iter().flat_map(|it| &it.children);
    let of_source = of_source.filter(|it| !is_listed(&it.name, &[KNOWN_SOURCE_SETTINGS]));
    for setting in
        disk.children.iter().filter(|it| !is_listed(&it.name, &[KNOWN_DISK_SETTINGS])).chain(of_source)
    {
        vm.lose(format!("the setting <{}> of the disk {target}", setting.name));
    }
    if let Some(bytes) = disk.child_attribute("blockio", "logical_block_size").filter(|bytes| *bytes != "512")
    {
        vm.lose(format!(
            "the sectors of {bytes} bytes of the disk {target}; the guest may not find its partitions"
        ));
    }
    if disk.attribute("device") == Some("lun") {
        vm.lose(format!("the SCSI passthrough of the disk {target}"));
    }
    if format.is_none() {
        vm.lose(format!(
            "the format of the disk {target}, which the file does not give; Corral detects it from the content"
        ));
    }
    let bus = match disk.child_attribute("target", "bus") {
        Some("scsi") if has_virtio_scsi => "virtio-scsi",
        Some(bus) => bus,
        None if target.starts_with("vd") => "virtio",
        None => "unknown",
    };
    let reference = Reference {
        storage: source("pool").or_else(|| source("protocol")).map(Into::into),
        path: path.into(),
        is_raw: format == Some("raw"),
        ..Reference::default()
    };
    Ok(Disk { bus: bus.to_ascii_lowercase(), content: Content::File(reference) })
}

fn nic(interface: &Element, index: usize, lost: &mut Vec<String>) -> Nic {
    let settings =
        ["bandwidth", "filterref", "vlan"].into_iter().filter(|name| interface.child(name).is_some());
    lost.extend(settings.map(|name| format!("the setting <{name}> of NIC {}", index + 1)));
    let network =
        ["network", "bridge", "dev"].into_iter().find_map(|name| interface.child_attribute("source", name));
    let address =
        |name| u8::from_str_radix(interface.child_attribute("address", name)?.strip_prefix("0x")?, 16).ok();
    Nic {
        slot: address("slot").filter(|_| address("bus") == Some(0)),
        model: interface.child_attribute("model", "type").unwrap_or("rtl8139").to_ascii_lowercase(),
        network: network.map(Into::into),
        mac: interface.child_attribute("mac", "address").map(Into::into),
    }
}
