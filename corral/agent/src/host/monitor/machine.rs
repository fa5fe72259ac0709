//! Reads the counters of the machine from `/proc`, and the space of its file systems.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use corral_model::{DirectoryUse, FileSystem, HostReading, TrafficCounters};
use zabra_system::proc_files::{self, InterfaceDeviceStatus, Machine};

pub(super) fn read() -> Option<HostReading> {
    let (machine, memory) = (Machine::read().ok()?, zabra_system::process::memory());
    let is_physical = |name: &str| Path::new("/sys/class/net").join(name).join("device").exists();
    Some(HostReading {
        cpus: machine.cpus as u64,
        busy_ms: machine.busy.as_millis().try_into().ok()?,
        idle_ms: machine.idle.as_millis().try_into().ok()?,
        // `procfs-core` has an `f32` here, which would turn 0.52 into 0.5199999809.
        load: fs::read_to_string("/proc/loadavg").ok()?.split(' ').next()?.parse().ok()?,
        memory: memory.max?,
        memory_used: memory.max?.saturating_sub(memory.free?),
        network: traffic(&proc_files::read("/proc/net/dev").ok()?, is_physical),
    })
}

/// Adds up the physical interfaces, because bridges and tunnels carry the same packets again. A host in a
/// container has none, so there all interfaces but loopback count.
fn traffic(devices: &InterfaceDeviceStatus, is_physical: impl Fn(&str) -> bool) -> TrafficCounters {
    let interfaces = devices.0.values().filter(|it| it.name != "lo");
    let interfaces: Vec<_> =
        interfaces.map(|it| (is_physical(&it.name), it.recv_bytes, it.sent_bytes)).collect();
    let has_physical = interfaces.iter().any(|(is_physical, ..)| *is_physical);
    let counted = interfaces.into_iter().filter(|(is_physical, ..)| *is_physical == has_physical);
    counted.fold(TrafficCounters::default(), |sum, (_, received, sent)| TrafficCounters {
        received: sum.received.saturating_add(received),
        sent: sum.sent.saturating_add(sent),
    })
}

/// Returns the space of each directory that exists. An operator may mount a file system on any of them.
pub(super) fn file_systems(data: &Path) -> BTreeMap<DirectoryUse, FileSystem> {
    let directories =
        [(DirectoryUse::Data, ""), (DirectoryUse::Disks, "disks"), (DirectoryUse::Pool, "volumes")];
    let space = |(purpose, name)| {
        let stat = rustix::fs::statvfs(data.join::<&str>(name)).ok()?;
        let [size, available] =
            [stat.f_blocks, stat.f_bavail].map(|blocks| blocks.saturating_mul(stat.f_frsize));
        Some((purpose, FileSystem { size, available }))
    };
    directories.into_iter().filter_map(space).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_of_virtual_interfaces_is_not_counted_twice() {
        let line =
            |(name, received, sent)| format!("{name}: {received} 1 0 0 0 0 0 0 {sent} 1 0 0 0 0 0 0\n");
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = [("lo", 7, 7), ("eth0", 10, 20), ("br0", 5, 6)].map(line).concat();
        fs::write(&file, format!("Inter-|\n face |\n{lines}")).unwrap();
        let devices = proc_files::read(&file).unwrap();
        assert_eq!(traffic(&devices, |name| name == "eth0"), TrafficCounters { received: 10, sent: 20 });
        assert_eq!(traffic(&devices, |_| false), TrafficCounters { received: 15, sent: 26 });
    }

    #[test]
    fn this_host_has_cpus_and_memory() {
        let host = read().unwrap();
        assert!(host.cpus > 0 && host.busy_ms > 0 && (1..host.memory).contains(&host.memory_used));
    }
}
