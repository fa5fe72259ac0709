//! Amounts of CPU, memory and disk space.

use core::ops::{Add, AddAssign};

use serde::{Deserialize, Serialize};

/// The capacity of a host, or the part of it that VMs use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// CPU time, as the sum of the MHz of all CPUs.
    pub mhz: u64,
    /// Memory in MiB.
    pub memory_mib: u64,
    /// Disk space in MiB.
    pub disk_mib: u64,
}

impl Add for Resources {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            mhz: self.mhz + other.mhz,
            memory_mib: self.memory_mib + other.memory_mib,
            disk_mib: self.disk_mib + other.disk_mib,
        }
    }
}

impl AddAssign for Resources {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

/// The size of a VM.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Size {
    /// The number of virtual CPUs.
    pub cpus: u32,
    /// The CPU time reserved for each virtual CPU, in MHz.
    pub mhz: u32,
    /// Memory in MiB.
    pub memory_mib: u32,
    /// The size of the root volume in MiB.
    pub disk_mib: u64,
}

impl Size {
    /// The capacity that a running VM of this size uses on its host.
    pub const fn running(&self) -> Resources {
        Resources {
            mhz: self.cpus as u64 * self.mhz as u64,
            memory_mib: self.memory_mib as u64,
            disk_mib: self.disk_mib,
        }
    }

    /// Returns the host resources that a stopped VM still uses, which is only the disk space of its local
    /// volume.
    pub const fn stopped(&self) -> Resources {
        Resources { mhz: 0, memory_mib: 0, disk_mib: self.disk_mib }
    }
}
