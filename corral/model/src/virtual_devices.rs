//! The emulated devices through which a guest reaches its disks and networks.

use serde::{Deserialize, Serialize};

/// A VM's disk controller and NIC model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VirtualDevices {
    /// The controller of the VM's disks.
    pub disks: DiskController,
    /// The model of the VM's NICs.
    pub nics: NicModel,
    /// The PCI slot of the first NIC, after which Linux names the interface, as in `ens18`. Without one, the NIC has a
    /// PCIe port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nic_slot: Option<u8>,
}

impl VirtualDevices {
    /// The valid values of [`nic_slot`](Self::nic_slot).
    pub const NIC_SLOTS: core::ops::RangeInclusive<u8> = 1..=31;

    /// Returns whether all devices are virtio devices in their usual places.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A disk controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskController {
    /// virtio-blk.
    #[default]
    Virtio,
    /// AHCI, for guests without virtio drivers.
    Sata,
}

impl DiskController {
    /// Returns the name in the API and on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Virtio => "virtio",
            Self::Sata => "sata",
        }
    }

    /// The inverse of [`name`](Self::name), in any letter case.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Virtio, Self::Sata].into_iter().find(|it| it.name().eq_ignore_ascii_case(name))
    }
}

/// A NIC model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NicModel {
    /// virtio-net.
    #[default]
    Virtio,
    /// Intel 82540EM.
    E1000,
    /// Intel 82574L.
    E1000e,
}

impl NicModel {
    /// Returns the name in the API, on the command line and in libvirt.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Virtio => "virtio",
            Self::E1000 => "e1000",
            Self::E1000e => "e1000e",
        }
    }

    /// The inverse of [`name`](Self::name), in any letter case.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Virtio, Self::E1000, Self::E1000e].into_iter().find(|it| it.name().eq_ignore_ascii_case(name))
    }
}
