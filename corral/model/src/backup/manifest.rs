//! The manifest, which describes one backup. It is stored in the repository as JSON, and is a stored format.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::capacity::Size;
use crate::disk_serial::DiskSerial;
use crate::hardware::HardwareProfile;
use crate::id::{
    AccountId, BackupId, BackupScheduleId, DiskId, DiskOfferingId, NetworkId, OfferingId, TemplateId, VmId,
    VolumeId, ZoneId,
};
use crate::sequence::Sequence;
use crate::snapshot::Interval;
use crate::ssh_key::SshKey;
use crate::virtual_devices::VirtualDevices;

/// The description of a complete backup. It is uploaded last, so a backup exists if and only if its manifest does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The version of the backup format.
    pub format: u32,
    /// The backup's id.
    pub id: BackupId,
    /// The backup's name.
    pub name: String,
    /// The description shown to users.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The zone of the cloud that took the backup.
    pub zone: ZoneId,
    /// The time of the point-in-time copy, in milliseconds since 1970.
    #[serde(rename = "cut_ms")]
    pub captured_ms: i64,
    /// The position among the VM's backups, if `captured_ms` is not later than all earlier ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<Sequence>,
    /// The state of the guest at the point-in-time copy.
    pub consistency: Consistency,
    /// The schedule that requested the backup, or `None` if a user did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<(BackupScheduleId, Interval)>,
    /// The VM's definition at the point-in-time copy.
    pub vm: SavedVm,
    /// The VM's volumes, the root volume first.
    pub volumes: Vec<SavedVolume>,
    /// The VM's UEFI variables, as the contents of its flash memory. `None` means the firmware's defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uefi_variables: Option<StoredFile>,
    /// The VM's user data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_data: Option<StoredFile>,
}

impl Manifest {
    /// The version of the backup format that this build writes, and the highest that it reads.
    pub const FORMAT: u32 = 1;
    /// The name of the manifest's file.
    pub const FILE: &str = "manifest.json";
    /// The name of the file with the UEFI variables.
    pub const UEFI_FILE: &str = "uefi-variables.fd";
    /// The name of the file with the user data.
    pub const USER_DATA_FILE: &str = "user-data";

    /// Returns the name of the file that holds the volume with this device number.
    pub fn disk_file(device: u8) -> String {
        format!("disk-{device}.qcow2")
    }

    /// Returns the backups that this backup's increments directly depend on.
    pub fn parents(&self) -> BTreeSet<BackupId> {
        self.volumes.iter().filter_map(|volume| volume.parent).collect()
    }

    /// Returns all files of the backup, except the manifest's own.
    pub fn files(&self) -> impl Iterator<Item = &StoredFile> {
        self.volumes.iter().map(|volume| &volume.file).chain(&self.uefi_variables).chain(&self.user_data)
    }

    /// Returns the total size of the volumes' files in bytes.
    pub fn bytes(&self) -> u64 {
        self.volumes.iter().fold(0, |sum, volume| sum.saturating_add(volume.file.bytes))
    }
}

/// The state of a guest at a point-in-time copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// The VM was stopped.
    Stopped,
    /// The QEMU guest agent had frozen the guest's file systems.
    Frozen,
    /// The disks are as they would be after a power failure.
    Crash,
}

/// An id with the name that it had at the time of the backup. A restore into another cloud looks for the name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Named<Id> {
    /// The id.
    pub id: Id,
    /// The name.
    pub name: String,
}

/// The definition of a VM in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedVm {
    /// The VM's id.
    pub id: VmId,
    /// The guest's host name.
    pub name: String,
    /// The name shown to users.
    pub display_name: String,
    /// The account that owned the VM.
    pub account: Named<AccountId>,
    /// The template from which the VM was created. A restore does not need the template.
    pub template: Named<TemplateId>,
    /// The service offering.
    pub offering: Named<OfferingId>,
    /// The CPUs, the memory and the size of the root volume.
    pub size: Size,
    /// Whether the VM is restarted after a crash.
    pub restart: bool,
    /// Whether the VM boots with UEFI.
    pub uefi: bool,
    /// The emulated disk controller and NICs.
    #[serde(default)]
    pub devices: VirtualDevices,
    /// The hardware profile, or `None` if an earlier release wrote the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hardware_profile: Option<HardwareProfile>,
    /// The NICs, the default NIC first.
    pub nics: Vec<SavedNic>,
    /// The names of the VM's security groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub security_groups: Vec<String>,
    /// The authorized SSH keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<SshKey>,
    /// The user in the guest who gets the SSH keys, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login_user: Option<String>,
    /// The VM's tags.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
}

/// A NIC in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedNic {
    /// The NIC's network.
    pub network: Named<NetworkId>,
    /// The NIC's IP address, unless it was in a LAN network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Ipv4Addr>,
    /// The MAC address that the guest saw, if it was not the derived one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mac: Option<crate::MacAddress>,
}

/// A volume in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedVolume {
    /// The volume's id.
    pub id: VolumeId,
    /// The volume's name.
    pub name: String,
    /// The volume's device number, which is 0 for the root volume.
    pub device: u8,
    /// The disk that held the volume's data. An increment is possible only from the same disk.
    pub disk: DiskId,
    /// The virtual size in MiB.
    pub size_mib: u64,
    /// The disk offering of a data volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offering: Option<Named<DiskOfferingId>>,
    /// The qcow2 file, which names no backing file.
    pub file: StoredFile,
    /// The backup since which `file` holds the changes to this volume, or `None` if `file` holds the whole volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<BackupId>,
    /// The number of increments since the volume's last full backup, including this one.
    #[serde(default)]
    pub depth: u32,
    /// The serial number that the guest saw, unless it was the volume's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serial: Option<DiskSerial>,
}

impl SavedVolume {
    /// Returns the serial number that the guest saw.
    pub fn guest_serial(&self) -> DiskSerial {
        self.serial.unwrap_or(DiskSerial::of(self.id))
    }
}

/// A file in a restic repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    /// The id of the restic snapshot that holds the file.
    pub snapshot: String,
    /// The file's name in the root directory of that snapshot.
    pub name: String,
    /// The file's size in bytes.
    pub bytes: u64,
    /// The file's SHA-256 digest, in hexadecimal.
    pub sha256: String,
}
