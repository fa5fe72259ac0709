//! The elements that oVirt and its derivatives add to an OVF descriptor.

use super::definition::{Definition, KERNEL, NETWORK_BOOT, SECURE_BOOT, TOPOLOGY, TPM};
use super::units;
use super::xml::Element;

/// The settings of a VM that are either read here, or that affect neither its disks nor its boot.
pub(super) const KNOWN_SETTINGS: &str = "AllowConsoleReconnect app_list AutoStartup BalloonEnabled BaseTemplateId BiosType \
    BootTime ClusterCompatibilityVersion ClusterName Comment ConsoleDisconnectAction ConsoleDisconnectActionDelay \
    CpuPinningPolicy CreatedByUserId CreationDate CustomCompatibilityVersion default_boot_sequence default_display_type \
    DefaultDisplayType DeleteProtected Domain Downtime ExportDate Generation ImageTypeId InstanceTypeId IsAutoConverge \
    IsBootMenuEnabled IsInitilized IsMigrateCompressed IsMigrateEncrypted IsSpiceCopyPasteEnabled \
    IsSpiceFileTransferEnabled kernel_url MaxMemorySizeMb MigrationDowntime MigrationPolicyId MigrationSupport \
    MinAllocatedMem MultiQueuesEnabled NumaTuneMode NumOfIoThreads Origin OriginalTemplateId OriginalTemplateName Priority \
    quota_id ResumeBehavior SsoMethod StopTime TemplateId TemplateName TemplateType TemplateVersionName \
    TemplateVersionNumber TimeZone TunnelMigration UseHostCpu UseLatestVersion VirtioScsiMultiQueuesEnabled VmType \
    DedicatedVmForVds IsDisabled LeaseDomainId ParallelMigrations TemplateSealed VncKeyboardLayout";

/// The same for the elements of a disk's item, and for the attributes of a `Disk`.
pub(super) const KNOWN_ITEM_SETTINGS: &str = "Alias ApplicationList BootOrder CreationDate Device DiskStorageType IsPlugged \
    last_modified_date LastModified StorageId StoragePoolId Template Type";
pub(super) const KNOWN_DISK_ATTRIBUTES: &str = "actual_size boot description disk-alias disk-description disk-interface \
    disk-type disk_storage_type incremental-backup pass-discard size vm_snapshot_id volume-format volume-type wipe-after-delete";

/// The values of `default_boot_sequence` in which the network comes before the disks.
const NETWORK_FIRST: [&str; 7] = ["2", "6", "7", "8", "12", "13", "14"];

pub(super) fn read_system(system: &Element, vm: &mut Definition) {
    // A descriptor has the numbers of oVirt 4.3, although later versions use others in their database.
    match system.child_text("BiosType") {
        None | Some("-1" | "1") => {}
        Some("0") => vm.lose("the machine type i440fx, which becomes q35"),
        Some("2") => vm.uefi = true,
        Some("3") => {
            vm.uefi = true;
            vm.lose(SECURE_BOOT);
        }
        Some(other) => vm.lose(format!("the unknown BiosType {other}; check the firmware above")),
    }
    if system.child_text("kernel_url").is_some() {
        vm.lose(KERNEL);
    }
    if system.child_text("default_boot_sequence").is_some_and(|it| NETWORK_FIRST.contains(&it)) {
        vm.lose(NETWORK_BOOT);
    }
}

/// Reads the topology of a CPU item. Older descriptors have no other number of CPUs.
pub(super) fn read_cpus(item: &Element, vm: &mut Definition) {
    let count = |name| units::count(item.child_text(name)?).ok();
    let Some(sockets) = count("num_of_sockets") else { return };
    let per_socket =
        count("cpu_per_socket").unwrap_or(1).saturating_mul(count("threads_per_cpu").unwrap_or(1));
    vm.cpus = Some(sockets.saturating_mul(per_socket));
    if sockets > 1 || count("threads_per_cpu").is_some_and(|threads| threads > 1) {
        vm.lose(TOPOLOGY);
    }
}

/// Reads a device that has oVirt's element `Type`, but no standard resource type.
pub(super) fn read_device(item: &Element, kind: &str, vm: &mut Definition) {
    match kind {
        "balloon" | "channel" | "console" | "controller" | "graphics" | "rng" | "video" => {}
        "tpm" => vm.lose(TPM),
        _ => vm.lose(format!("the device {}", item.child_text("Device").unwrap_or(kind))),
    }
}

/// Returns a device's position in the boot order, if it has one.
pub(super) fn boot_position(item: &Element) -> Option<u32> {
    item.child_text("BootOrder")?.parse().ok().filter(|position| *position > 0)
}

pub(super) fn bus(disk: &Element) -> Option<String> {
    Some(disk.attribute("disk-interface")?.to_ascii_lowercase().replace('_', "-"))
}

/// Returns the name of a NIC model that is given as a number.
pub(super) fn nic_model(subtype: &str) -> Option<&'static str> {
    match subtype {
        "0" | "3" => Some("virtio"),
        "1" => Some("rtl8139"),
        "2" => Some("e1000"),
        "6" => Some("e1000e"),
        _ => None,
    }
}
