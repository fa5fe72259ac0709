//! Stops the VMs and the storage daemon of a host that is shutting down.
//!
//! systemd runs this step after Corral has exited. It needs only libvirt and the data directory, because the ensemble
//! may be shutting down too.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use corral_libvirt::{Domain, Refusal};
use corral_model::{Epoch, GuestState, HostReport, VmId};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use zabra_system::proc_files::{TcpState, tcp_sockets};

use crate::compute::CALL_RETRY_DELAY;
use crate::error::Error;
use crate::libvirt::connection::LibvirtOptions;
use crate::libvirt::xml;
use crate::network::kernel::program;
use crate::shared::saved::Saved;
use crate::shared::shutdown_timeout::{OF_HOST, OF_POOL, SavedTimeout};
use crate::storage::Exports;

/// The instances that a shutdown of the host has stopped.
const STOPPED_FILE: &str = "stopped-with-host.json";

/// How much later than this host another host may begin to stop its guests. Without a quorum, Corral first tries for a
/// session timeout to record its shutdown.
const OTHER_HOSTS_LAG: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long it may take to end a QEMU process or the storage daemon. libvirt needs up to 40 seconds for a hung QEMU.
const KILL_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns whether systemd is shutting this host down.
///
/// # Errors
/// `systemctl` is missing or fails.
pub async fn is_in_progress() -> Result<bool, Error> {
    // `is-system-running` can report `starting` for a shutdown that begins before the boot has finished.
    let jobs = program::run("systemctl", &["list-jobs", "--no-legend", "shutdown.target"], "").await?;
    Ok(jobs.split_whitespace().any(|word| word == "start"))
}

/// Shuts down all of Corral's VMs at once, and then the storage daemon. Powers off a VM whose guest does not shut down in
/// time. Passes a line about each VM to `log`, and returns the steps that have failed.
pub async fn run(directory: &Path, libvirt: &LibvirtOptions, log: impl Fn(String)) -> Vec<Error> {
    let [limit, others_limit] = [OF_HOST, OF_POOL].map(|name| SavedTimeout::open(directory, name).get());
    let (mut errors, log) = (Vec::new(), &log);
    let domains = own_domains(libvirt).await.map_err(|error| errors.push(error)).unwrap_or_default();
    errors.extend(record(directory, &domains).err());
    let (deadline, others_deadline) =
        (Instant::now() + limit, Instant::now() + others_limit + OTHER_HOSTS_LAG);
    let stops = domains.iter().map(|domain| async move {
        if timeout_at(deadline, shut_down(libvirt, domain)).await.is_ok() {
            log(format!("{} has shut down", domain.name));
            return Ok(());
        }
        log(format!("{} did not shut down within {} s; powering it off", domain.name, limit.as_secs()));
        power_off(libvirt, domain).await
    });
    errors.extend(join_all(stops).await.into_iter().filter_map(Result::err));

    // If the whole cloud is shutting down, the guests on other hosts still have to write to their disks here.
    if timeout_at(others_deadline, await_no_clients(directory)).await.is_err() {
        log("other hosts still use disks on this host; their VMs stall until this host returns".into());
    }
    let hung = || Error::Program { program: "qemu-storage-daemon", reason: "it does not respond".into() };
    errors.extend(
        timeout(KILL_TIMEOUT, Exports::stop_daemon(directory)).await.unwrap_or_else(|_| Err(hung())).err(),
    );
    errors
}

async fn own_domains(libvirt: &LibvirtOptions) -> Result<Vec<Domain>, Error> {
    if !libvirt.socket.exists() {
        return Ok(Vec::new());
    }
    let mut domains = libvirt.connect().await?.running_domains().await?;
    domains.retain(|domain| domain.name == xml::name(VmId::from_bytes(domain.uuid)));
    Ok(domains)
}

/// Adds the running instances to [`STOPPED_FILE`]. The entries of an earlier shutdown stay until their VMs have started
/// again, because a host can reboot twice while the ensemble is down.
fn record(directory: &Path, domains: &[Domain]) -> Result<(), Error> {
    let started = Saved::<BTreeMap<VmId, Epoch>>::open(directory.join("tried.json"))?;
    let mut stopped = Saved::<BTreeMap<VmId, Epoch>>::open(directory.join(STOPPED_FILE))?;
    let running = domains.iter().filter_map(|domain| started.get_key_value(&VmId::from_bytes(domain.uuid)));
    let running: Vec<_> = running.map(|(&vm, &epoch)| (vm, epoch)).collect();
    stopped.change(|stopped| {
        stopped.retain(|vm, epoch| started.get(vm) == Some(&*epoch));
        stopped.extend(running);
    })
}

/// Returns once the VM has stopped. Repeats the request, because a guest that is still booting ignores it.
async fn shut_down(libvirt: &LibvirtOptions, domain: &Domain) {
    let request = async || {
        // A hung QEMU blocks its connection, so each VM has its own.
        let connection = libvirt.connect().await?;
        let end = Instant::now() + CALL_RETRY_DELAY;
        // libvirt refuses if the VM is paused or gone. The loop below tells those apart.
        let _ = connection.press_power_button(domain).await;
        while connection.running_domain(&domain.uuid).await?.is_some() {
            if Instant::now() >= end {
                return Ok(false);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok::<_, Error>(true)
    };
    while !matches!(request().await, Ok(true)) {
        sleep(POLL_INTERVAL).await;
    }
}

async fn power_off(libvirt: &LibvirtOptions, domain: &Domain) -> Result<(), Error> {
    let connection = libvirt.connect().await?;
    let destroyed = timeout(KILL_TIMEOUT, connection.destroy(domain)).await;
    match destroyed.unwrap_or(Err(corral_libvirt::Error::Timeout(KILL_TIMEOUT))) {
        Err(error) if error.is(Refusal::NO_DOMAIN) => Ok(()),
        destroyed => Ok(destroyed?),
    }
}

async fn await_no_clients(directory: &Path) {
    let address = std::fs::read_to_string(directory.join("exports.address")).unwrap_or_default();
    let Ok(address) = address.parse::<SocketAddr>() else { return };
    while has_clients(address) {
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether the port of `server` has an established incoming connection.
fn has_clients(server: SocketAddr) -> bool {
    let sockets =
        tcp_sockets(if server.is_ipv4() { "/proc/net/tcp" } else { "/proc/net/tcp6" }).unwrap_or_default();
    sockets.iter().any(|it| it.state == TcpState::Established && it.local_address.port() == server.port())
}

/// The instances that the last shutdown of this host has stopped.
#[derive(Debug)]
pub(crate) struct StoppedWithHost(BTreeMap<VmId, Epoch>);

impl StoppedWithHost {
    /// A damaged file does not stop the agent.
    pub(crate) fn read(directory: &Path) -> Self {
        let saved = Saved::<BTreeMap<VmId, Epoch>>::open(directory.join(STOPPED_FILE));
        let saved = saved
            .inspect_err(|error| tracing::warn!(%error, "ignoring a list of stopped VMs; delete the file"));
        Self(saved.map_or_default(|saved| (*saved).clone()))
    }

    /// Returns the VMs in `report` whose instances were stopped by a shutdown of the host.
    pub(crate) fn among(&self, report: &HostReport) -> BTreeSet<VmId> {
        let stopped = self.0.iter().filter(|&(vm, &epoch)| {
            report
                .guests
                .get(vm)
                .is_some_and(|it| it.epoch == epoch && matches!(it.state, GuestState::Off(_)))
        });
        stopped.map(|(&vm, _)| vm).collect()
    }
}

#[cfg(test)]
mod tests {
    use corral_model::{Ending, GuestReport};

    use super::*;

    #[test]
    fn stopped_instance_is_remembered_through_a_second_shutdown_until_its_vm_starts_again() {
        let directory = tempfile::tempdir().unwrap();
        let (path, vm) = (directory.path(), VmId::from_bytes([1; 16]));
        let is_reported = |epoch, domains: &[Domain]| {
            let tried = serde_json::to_vec(&BTreeMap::from([(vm, Epoch(epoch))])).unwrap();
            std::fs::write(path.join("tried.json"), tried).unwrap();
            record(path, domains).unwrap();
            let guest = GuestReport { epoch: Epoch(epoch), state: GuestState::Off(Ending::Lost) };
            let report = HostReport { guests: [(vm, guest)].into(), ..HostReport::default() };
            StoppedWithHost::read(path).among(&report).contains(&vm)
        };
        assert!(!is_reported(1, &[]));
        assert!(is_reported(1, &[xml::domain_of(vm)]));
        assert!(is_reported(1, &[]));
        assert!(!is_reported(2, &[]));
    }

    #[test]
    fn only_an_established_incoming_connection_is_a_client() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let _client = std::net::TcpStream::connect(address).unwrap();
        let (accepted, _) = listener.accept().unwrap();
        // A read of the table can miss a socket while other connections change.
        assert!((0..5).any(|_| has_clients(address)));
        accepted.shutdown(std::net::Shutdown::Write).unwrap();
        assert!(!(0..5).all(|_| has_clients(address)));
    }
}
