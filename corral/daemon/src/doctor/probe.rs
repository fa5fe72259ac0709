//! Collects the facts about this host. No probe makes a lasting change.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use corral_agent::{LibvirtOptions, Tunnel, detect_network_facts, survey};
use rustix::fs::{Access, FlockOperation, access, flock, statfs, statvfs};
use rustix::io::Errno;
use rustix::process::geteuid;
use serde_json::Value;

use super::facts::{
    AppArmor, Clock, DataDirectory, Facts, KeyFile, KeyState, Libvirt, Port, Programs, Purpose, RealHost,
    Version,
};
use super::verdicts::{GATEWAY_DAEMONS, GATEWAY_DIRECTORY};
use crate::data_dir::has_cloud;
use crate::ensemble::HostRole;
use crate::files::{is_exposed, is_utf16};
use crate::host::encryption::needs_tunnel;
use crate::host::hypervisor::{self, MissingDependency, libvirt_failure};
use crate::options::Up;
use crate::tls::keys::CloudKey;
use crate::vm_console::channel;

/// The file system type of tmpfs, `TMPFS_MAGIC`.
const TMPFS: u64 = 0x0102_1994;

/// Runs the probes that `options` make relevant. `data` must be absolute.
pub(super) async fn collect(data: &Path, options: &Up) -> Facts {
    let address = options.hosts.own_address().map_err(|failure| failure.to_string());
    let own = address.clone().ok().flatten();
    let is_real = !options.pretend && options.test_node.is_none();
    let real = if is_real { Some(real_host(options, own).await) } else { None };
    Facts {
        ports: ports(options, own, real.as_ref()),
        address,
        founders: options.hosts.hosts.len(),
        real,
        data: data_directory(data),
        key: key_file(data, options),
        clock: clock().await,
        firewall: firewall().await,
    }
}

async fn real_host(options: &Up, own: Option<SocketAddr>) -> RealHost {
    let socket = options.libvirt.clone().unwrap_or_else(|| hypervisor::SOCKET.into());
    let runs_vms = options.hosts.has_role(HostRole::Agent);
    let mut qemu = programs(&["qemu-img"]).await;
    let libvirt = match hypervisor::missing(&socket) {
        Some(missing @ MissingDependency::Qemu) => {
            qemu.missing = Some(missing.explain());
            Libvirt::NotAsked
        }
        Some(missing @ MissingDependency::Libvirt) => {
            Libvirt::Unusable(missing.explain().replace(hypervisor::SOCKET, &socket.to_string_lossy()))
        }
        None if !runs_vms => Libvirt::NotAsked,
        None => match survey::libvirt(&LibvirtOptions { socket, kvm: options.kvm, test_node: None }).await {
            Ok(survey) => Libvirt::Answered(survey),
            Err(error) => Libvirt::Unusable(libvirt_failure(error).to_string()),
        },
    };
    let network = detect_network_facts().await;
    let cpu = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    RealHost {
        runs_vms,
        wants_kvm: options.kvm,
        must_encrypt: options.hosts.require_encryption || needs_tunnel(own) && !options.hosts.no_encryption,
        is_root: geteuid().is_root(),
        qemu,
        libvirt,
        has_kvm_device: Path::new("/dev/kvm").exists(),
        cpu_can_virtualize: cpu.split_whitespace().any(|flag| matches!(flag, "vmx" | "svm")),
        dhcp: programs(&["dnsmasq"]).await,
        filter_problem: survey::filter_problem().await,
        overlay: programs(&["ip", "bridge", "nft"]).await,
        overlay_problem: network.overlay_problem,
        gateway: programs(&["dnsmasq", "haproxy", "arping", "conntrack"]).await,
        gateway_problem: network.gateway_problem,
        tunnel: programs(&["wg"]).await,
        tunnel_problem: Tunnel::problem().await,
        storage_daemon: programs(&["qemu-storage-daemon"]).await,
        importer: programs(&["prlimit"]).await,
        unpackers: programs(&["gzip", "bzip2", "xz", "zstd", "unzip", "tar"]).await,
        ipmitool: programs(&["ipmitool"]).await,
        ceph_problem: survey::ceph_problem().await,
        apparmor: apparmor(),
    }
}

async fn programs(names: &[&'static str]) -> Programs {
    let mut found = Vec::new();
    for &name in names.iter().filter(|name| survey::missing_programs(&[name]).is_none()) {
        let flag = match name {
            "ip" | "bridge" | "arping" | "ipmitool" => "-V",
            "haproxy" | "unzip" => "-v",
            // Its version goes to stderr, and it then compresses stdin.
            "bzip2" => "--help",
            _ => "--version",
        };
        found.push((name, survey::output(name, &[flag]).await.ok().as_deref().and_then(Version::find)));
    }
    Programs { missing: survey::missing_programs(names), found }
}

fn apparmor() -> AppArmor {
    if !fs::read_to_string("/sys/module/apparmor/parameters/enabled").is_ok_and(|text| text.trim() == "Y") {
        return AppArmor::Disabled;
    }
    let Ok(profiles) = fs::read_to_string("/sys/kernel/security/apparmor/profiles") else {
        return AppArmor::Unreadable;
    };
    let is_adapted = |program: &&str| {
        let additions = fs::read_to_string(format!("/etc/apparmor.d/local/usr.sbin.{program}"));
        additions.is_ok_and(|text| text.contains(GATEWAY_DIRECTORY))
    };
    AppArmor::Enabled { profiles, adapted: GATEWAY_DAEMONS.into_iter().filter(is_adapted).collect() }
}

fn data_directory(data: &Path) -> DataDirectory {
    // `corral up` creates the rest of the path. A dangling symbolic link counts as existing, and blocks that.
    let existing = data.ancestors().find(|path| path.symlink_metadata().is_ok()).unwrap_or(data);
    let resolved = existing.canonicalize().unwrap_or_else(|_| existing.into());
    let mode = |path: &Path| fs::metadata(path).ok().map(|about| about.permissions().mode());
    let write_problem = if resolved.is_dir() {
        let denied = access(&resolved, Access::WRITE_OK | Access::EXEC_OK).err();
        denied.map(|error| format!("{} is not writable: {error}", resolved.display()))
    } else {
        Some(format!("{} is not a directory", resolved.display()))
    };
    let closed = resolved.ancestors().filter(|path| mode(path).is_some_and(|mode| mode & 0o001 == 0)).last();
    DataDirectory {
        path: resolved.iter().chain(data.iter().skip(existing.iter().count())).collect(),
        write_problem,
        is_blocked: !resolved.is_dir(),
        is_world_writable: mode(data).is_some_and(|mode| mode & 0o002 != 0),
        closed_directory: closed.map(Path::to_owned),
        free_bytes: statvfs(&resolved).ok().map(|system| system.f_bavail.saturating_mul(system.f_frsize)),
        is_in_memory: statfs(&resolved)
            .is_ok_and(|system| u64::try_from(system.f_type).is_ok_and(|kind| kind == TMPFS)),
        is_used: data.join("host.id").exists(),
        is_running: match File::open(data.join("lock")) {
            Ok(lock) => Some(flock(&lock, FlockOperation::NonBlockingLockShared) == Err(Errno::WOULDBLOCK)),
            Err(error) => (error.kind() != ErrorKind::PermissionDenied).then_some(false),
        },
    }
}

fn key_file(data: &Path, options: &Up) -> KeyFile {
    let hosts = &options.hosts;
    let path = hosts.key.clone().unwrap_or_else(|| data.join("corral.key"));
    let state = match fs::read_to_string(&path) {
        Ok(text) if text.trim().is_empty() => KeyState::Empty,
        Ok(text) if CloudKey::new(text.trim().into()).has_byte_order_mark() => KeyState::Marked,
        Ok(text) if CloudKey::new(text.trim().into()).is_weak() => KeyState::Weak,
        Ok(_) => KeyState::Strong,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            KeyState::Missing
        }
        Err(_) if fs::read(&path).is_ok_and(|bytes| is_utf16(&bytes)) => KeyState::Utf16,
        Err(error) => KeyState::Unreadable(error.to_string()),
    };
    KeyFile {
        state,
        is_named: hosts.key.is_some(),
        has_cloud: has_cloud(data),
        is_shared: hosts.hosts.len() > 1 || !hosts.join.is_empty(),
        is_exposed: is_exposed(&path),
        must_be_private: hosts.key.is_some() && options.config.is_some(),
        path,
    }
}

/// Binds and releases each port that this host would use.
fn ports(options: &Up, own: Option<SocketAddr>, real: Option<&RealHost>) -> Vec<Port> {
    let mut wanted = vec![(Purpose::Api, SocketAddr::new(options.listen.ip(), options.port))];
    if let Some(own) = own {
        let at = |offset: u16| SocketAddr::new(own.ip(), own.port().saturating_add(offset));
        let everywhere = |port| SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
        // A server without peers has no quorum port and no election port.
        let ensemble_ports = match options.hosts.hosts.len() {
            0 => 0,
            1 => 1,
            _ => 3,
        };
        wanted.extend((0..ensemble_ports).map(|offset| (Purpose::Ensemble, at(offset))));
        wanted.extend((!own.ip().is_loopback()).then(|| (Purpose::Metrics, at(6))));
        if let Some(real) = real {
            wanted.push((Purpose::Disks, at(3)));
            if real.runs_vms {
                wanted.push((Purpose::Consoles, at(channel::PORT_OFFSET)));
                wanted
                    .extend([(Purpose::Migration, at(4)), (Purpose::Vxlan, everywhere(survey::VXLAN_PORT))]);
            }
            if real.must_encrypt {
                wanted.push((Purpose::WireGuard, everywhere(at(6).port())));
            }
        }
    }
    let bind = |(purpose, address): (Purpose, SocketAddr)| {
        let error =
            if purpose.is_udp() { UdpSocket::bind(address).err() } else { TcpListener::bind(address).err() };
        Port { purpose, address, error: error.map(|error| error.kind()) }
    };
    wanted.into_iter().map(bind).collect()
}

async fn clock() -> Clock {
    let answer = survey::output("timedatectl", &["show", "--property=NTPSynchronized", "--value"]).await;
    Clock {
        unix_seconds: SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs()),
        is_synchronized: match answer.as_deref().map(str::trim) {
            Ok("yes") => Some(true),
            Ok("no") => Some(false),
            _ => None,
        },
    }
}

async fn firewall() -> Result<Value, String> {
    let chains =
        survey::output("nft", &["--json", "list", "chains"]).await.map_err(|error| error.to_string())?;
    serde_json::from_str(&chains).map_err(|error| format!("nft printed invalid JSON: {error}"))
}
