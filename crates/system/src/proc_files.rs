//! Reads the files in `/proc` that several programs need, with the parsers of `procfs-core`.
//!
//! Those parsers reject a whole file because of one value that the kernel can produce, so some files are not given to
//! them: `status`, `cmdline` and `mountinfo`, which need not be UTF-8, and the routing table.

use std::fmt::Display;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use procfs_core::net::TcpNetEntries;
pub use procfs_core::net::{InterfaceDeviceStatus, TcpNetEntry, TcpState};
pub use procfs_core::process::{Io, Schedstat, Stat};
use procfs_core::{ExplicitSystemInfo, FromRead, FromReadSI, KernelStats, ProcError};

/// The length of a clock tick in `/proc` (`USER_HZ`), the same on all supported architectures.
const TICK_MS: u64 = 10;

/// The parsers in this module use neither the boot time nor the page size.
const SYSTEM: ExplicitSystemInfo = ExplicitSystemInfo {
    boot_time_secs: 0,
    ticks_per_second: 1000 / TICK_MS,
    page_size: 0,
    is_little_endian: cfg!(target_endian = "little"),
};

/// Converts clock ticks to a duration.
pub const fn ticks(count: u64) -> Duration {
    Duration::from_millis(count.saturating_mul(TICK_MS))
}

/// Reads a file such as `/proc/PID/io`.
///
/// # Errors
/// Fails if the file is unreadable, or has an unexpected format.
pub fn read<T: FromRead>(path: impl AsRef<Path>) -> io::Result<T> {
    T::from_read(&fs::read(path)?[..]).map_err(invalid)
}

fn read_table<T: FromReadSI>(path: &str) -> io::Result<T> {
    T::from_read(&fs::read(path)?[..], &SYSTEM).map_err(invalid)
}

fn invalid(error: ProcError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}

/// Returns the ids of the processes that the caller can see.
pub fn pids() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Returns the state of a process, given its id or `self`.
///
/// # Errors
/// Fails if the process does not exist or is hidden.
pub fn stat(process: impl Display) -> io::Result<Stat> {
    read(format!("/proc/{process}/stat"))
}

/// Returns the state of each thread of a process, given its id or `self`.
pub fn threads(process: impl Display) -> impl Iterator<Item = Stat> {
    let entries = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    entries.filter_map(|entry| read(entry.path().join("stat")).ok())
}

/// Returns whether a process has closed its files. A zombie with one thread has, and only waits for its parent.
pub fn has_ended(pid: u32) -> bool {
    stat(pid).ok().is_none_or(|stat| stat.state == 'Z' && stat.num_threads == 1)
}

/// The counters of the whole machine in `/proc/stat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machine {
    /// The number of CPUs that are online.
    pub cpus: usize,
    /// The time that all CPUs together have worked since the boot.
    pub busy: Duration,
    /// The time that they have been idle, or have waited for I/O.
    pub idle: Duration,
    /// The time of the boot, in seconds since the Unix epoch.
    pub boot_seconds: u64,
}

impl Machine {
    /// Reads the counters.
    ///
    /// # Errors
    /// Fails if `/proc` is unavailable.
    pub fn read() -> io::Result<Self> {
        read_table("/proc/stat").map(Self::of)
    }

    fn of(KernelStats { total, cpu_time, btime, .. }: KernelStats) -> Self {
        // The time of guests is already part of `user` and `nice`.
        let others: u64 = [total.irq, total.softirq, total.steal].into_iter().flatten().sum();
        Self {
            cpus: cpu_time.len(),
            busy: ticks(total.user + total.nice + total.system + others),
            idle: ticks(total.idle + total.iowait.unwrap_or(0)),
            boot_seconds: btime,
        }
    }
}

/// Returns the sockets in a table such as `/proc/net/tcp6`.
///
/// # Errors
/// Fails if the table is unreadable, or has an unexpected format.
pub fn tcp_sockets(table: &str) -> io::Result<Vec<TcpNetEntry>> {
    read_table(table).map(|TcpNetEntries(sockets)| sockets)
}

/// Returns the IPv4 and IPv6 TCP sockets of this network namespace. The kernel may lack either table.
pub fn all_tcp_sockets() -> impl Iterator<Item = TcpNetEntry> {
    ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().flat_map(tcp_sockets).flatten()
}

/// An entry in the main IPv4 routing table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The name of the interface.
    pub interface: String,
    /// The first address of the destination network.
    pub destination: Ipv4Addr,
    /// The netmask of that network.
    pub mask: Ipv4Addr,
    /// The next hop, which is unspecified if the network is directly connected.
    pub gateway: Ipv4Addr,
}

/// Returns the routes of this network namespace, or none if `/proc` is unavailable.
pub fn routes() -> Vec<Route> {
    fs::read_to_string("/proc/net/route").unwrap_or_default().lines().filter_map(parse_route).collect()
}

/// Older kernels print a metric of 2^31 or more as a negative number, for which `procfs-core` rejects the table.
pub(crate) fn parse_route(line: &str) -> Option<Route> {
    // The kernel prints each address as a number in the CPU's byte order.
    let address = |hex| u32::from_str_radix(hex, 16).ok().map(|it| Ipv4Addr::from(it.to_ne_bytes()));
    let [interface, destination, gateway, _, _, _, _, mask, ..] =
        Vec::from_iter(line.split_ascii_whitespace())[..]
    else {
        return None;
    };
    Some(Route {
        interface: interface.into(),
        destination: address(destination)?,
        mask: address(mask)?,
        gateway: address(gateway)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_of_guests_is_not_counted_twice() {
        let text =
            "cpu  100 1 20 800 30 2 3 4 90 1\ncpu0 1 1 1 1\ncpu1 1 1 1 1\nctxt 5\nbtime 7\nprocesses 9\n";
        let machine = Machine::of(KernelStats::from_read(text.as_bytes(), &SYSTEM).unwrap());
        let [busy, idle] = [1300, 8300].map(Duration::from_millis);
        assert_eq!(machine, Machine { cpus: 2, busy, idle, boot_seconds: 7 });
    }

    #[test]
    fn route_may_have_a_negative_metric() {
        let (destination, gateway, mask) = ([10, 9, 0, 0], [10, 1, 0, 1], [255, 255, 0, 0]);
        let [a, b, c] = [destination, gateway, mask].map(u32::from_ne_bytes);
        let route =
            parse_route(&format!("eth0\t{a:08X}\t{b:08X}\t0003\t0\t0\t-16769024\t{c:08X}\t0\t0\t0")).unwrap();
        assert_eq!(
            [route.destination, route.gateway, route.mask].map(|it| it.octets()),
            [destination, gateway, mask]
        );
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn process_with_any_name_is_read_until_it_has_ended() {
        use std::os::unix::ffi::OsStrExt as _;
        use std::process::{Command, Stdio};

        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join(std::ffi::OsStr::from_bytes(b"a) Z (1 \xe4\n)"));
        std::os::unix::fs::symlink("/bin/sh", &program).unwrap();
        let mut child = Command::new(program)
            .args(["-c", "echo; read line"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        io::Read::read_exact(child.stdout.as_mut().unwrap(), &mut [0]).unwrap();
        let (pid, found) = (child.id(), stat(child.id()).unwrap());
        assert_eq!((&*found.comm, found.ppid.cast_unsigned()), ("a) Z (1 \u{fffd}\n)", std::process::id()));
        assert!(!has_ended(pid) && threads(pid).count() == 1 && pids().any(|it| it == pid));
        child.kill().unwrap();
        // The child stays a zombie until the call of `wait`.
        while stat(pid).unwrap().state != 'Z' {
            std::thread::yield_now();
        }
        assert!(has_ended(pid));
        child.wait().unwrap();
        assert!(has_ended(pid) && threads(pid).count() == 0);
    }
}
