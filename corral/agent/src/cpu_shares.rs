//! A VM's share of a busy host, which is proportional to its CPUs times their speed.
//!
//! The share is set after the domain has started. With the share in its XML, a domain would fail to start on a host where
//! libvirt does not use the `cpu` controller, and libvirt does not say beforehand whether it does.

use std::path::Path;

use corral_libvirt::{Connection, Domain, Refusal};
use corral_model::Size;

/// The size in MHz of a VM that gets the kernel's default weight. The largest weight of cgroup v2 then stands for 500 GHz.
const DEFAULT_WEIGHT_MHZ: u64 = 5000;

/// A file that exists only if the controllers are in cgroup v2.
const VERSION_2: &str = "/sys/fs/cgroup/cgroup.controllers";

fn shares(size: Size, is_version_2: bool) -> u64 {
    // libvirt refuses values below 2 in both versions.
    let (default, max) = if is_version_2 { (100, 10_000) } else { (1024, 262_144) };
    let mhz = u64::from(size.cpus) * u64::from(size.mhz);
    (mhz.saturating_mul(default) / DEFAULT_WEIGHT_MHZ).clamp(2, max)
}

/// Gives a running domain its share. A failure leaves the default weight, which is no reason to stop the VM.
pub(crate) async fn apply(libvirt: &Connection, domain: &Domain, size: Size) {
    if let Err(error) = libvirt.set_cpu_shares(domain, shares(size, Path::new(VERSION_2).exists())).await
        && !error.is(Refusal::INVALID_OPERATION)
        && !error.is(Refusal::NO_DOMAIN)
    {
        tracing::warn!(domain = domain.name, %error, "failed to set the CPU shares of a VM; it keeps the default weight");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_proportional_within_the_range_of_each_cgroup_version() {
        let of =
            |cpus, mhz| [false, true].map(|v2| shares(Size { cpus, mhz, memory_mib: 1, disk_mib: 1 }, v2));
        assert_eq!([of(1, 500), of(1, 2000), of(4, 2000)], [[102, 10], [409, 40], [1638, 160]]);
        assert_eq!([of(1, 1), of(u32::MAX, u32::MAX)], [[2, 2], [262_144, 10_000]]);
    }
}
