//! `corral up`: runs all components of a cloud in one process.

mod logging;

use std::fs::File;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use corral_agent::{
    Agent, Consoles, DiskGuard, Disks, Drivers, Exports, HostSetup, Images, Monitor, NetworkTask, PoolAgent,
    PoolSetup, Presence, StorageTasks, TransferTasks, block_guest_access, remove_unused_network,
};
use corral_api::Api;
use corral_model::{EncryptionStage, HostId, PoolId, Zone, ZoneId, path};
use corral_store::{StateCache, Store, control, publish_settings};
use rustix::fs::{FlockOperation, Mode, flock};
use rustix::process::{geteuid, umask};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use self::logging::Log;
use crate::bootstrap::hello::{self, FirstImage};
use crate::bootstrap::{bootstrap, first_networking, load_or_create_key};
use crate::controller::ipmitool::Ipmitool;
use crate::data_dir::api_file;
use crate::ensemble::{ClusterOptions, Ensemble, HostRole};
use crate::failure::Failure;
use crate::files::{is_exposed, write_private};
use crate::host::encryption::{Context, Encryption};
use crate::host::hypervisor::{HypervisorChoice, choose};
use crate::http::listen::Listening;
use crate::http::web_console;
use crate::metrics::{MetricsPort, Monitoring};
use crate::options::Up;
use crate::output::print_notice;
use crate::say;
use crate::tls::keys::CloudKey;
use crate::vm_console::{channel, proxy};

/// How long to wait before restarting a component that failed.
const RESTART_DELAY: Duration = Duration::from_secs(2);

/// How long to wait before repeating a step of the start that was interrupted.
const START_RETRY_DELAY: Duration = Duration::from_millis(500);

/// How long a host's agent may keep failing, for example while libvirt restarts, before the host is
/// considered lost.
const AGENT_FAILURE_GRACE: Duration = Duration::from_secs(60);

/// How long shutdown waits for libvirt to abort or complete a migration.
const MIGRATION_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// The timeout for each shutdown step: finishing requests in progress, removing the network, and closing the
/// ensemble session.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// How long to wait before retrying a failed attempt to record this host's shutdown in the cluster state.
const SHUTDOWN_NOTICE_RETRY: Duration = Duration::from_millis(100);

/// The interval for reapplying the firewall rules that block VMs from reaching Corral's host-to-host ports.
const BLOCK_INTERVAL: Duration = Duration::from_secs(10);

/// The response to every request on a host that does not serve the API.
const NO_API: &str = r#"{"errorresponse":{"errorcode":404,"errortext":"this host serves no API (--only); use a host that does"}}"#;

/// Runs the cloud until SIGINT or SIGTERM.
pub fn run(data: &Path, options: &Up) -> Result<(), Failure> {
    let log = Log::start();
    let runtime = tokio::runtime::Runtime::new().map_err(Failure::local)?;
    runtime.block_on(serve(data, options, &log))
}

async fn serve(data: &Path, options: &Up, log: &Log) -> Result<(), Failure> {
    if data.is_file() {
        return Err(Failure::not_a_directory(data));
    }
    std::fs::create_dir_all(data).map_err(Failure::file("create", data))?;
    // Set the umask only after creating the data directory, which the hypervisor must be able to access. The
    // umask makes new files private, including those that qemu-img writes.
    umask(Mode::RWXG | Mode::RWXO);
    let data = &std::path::absolute(data).map_err(Failure::file("find", data))?;
    let listener = TcpListener::bind((options.listen.ip(), options.port)).await;
    let listener = listener.map_err(|error| {
        Failure::Local(match error.kind() {
            ErrorKind::AddrNotAvailable => {
                format!("--listen {} is not an address of this host", options.listen.ip())
            }
            _ => format!("cannot listen on port {}: {error}. Choose another with --port", options.port),
        })
    })?;
    let address = listener.local_addr().map_err(Failure::local)?;
    let _held = lock_data_dir(data)?;
    let key = match &options.hosts.key {
        Some(file) => {
            let text = std::fs::read_to_string(file).map_err(Failure::file("read", file))?;
            if options.config.is_some() && is_exposed(file) {
                let file = file.display();
                return Err(Failure::Local(format!(
                    "other users have access to the key file {file}; run `sudo chmod 600 {file}`"
                )));
            }
            // A host that already belongs to a cloud must keep starting, whatever its key is.
            if text.trim().is_empty() && !data.join("host.id").exists() {
                let file = file.display();
                return Err(Failure::Local(format!(
                    "the key file {file} is empty; create a key with `corral key > {file}`"
                )));
            }
            CloudKey::new(text.trim().into())
        }
        None => load_or_create_key(data)?,
    };
    // The guard comes first, because on a full disk the ensemble's server needs the space that the guard releases.
    let disk_guard =
        DiskGuard::start(data, options.hosts.ensemble.is_none() && options.hosts.join.is_empty());
    let records = Ensemble::open(data, &options.hosts, &key).await?;
    if options.hosts.has_role(HostRole::Storage) && records.address.is_none() {
        print_notice(format_args!(
            "the storage role has no effect on a single host, so volumes use the host's local storage. To serve a \
             storage pool, start the cloud with --hosts"
        ));
    }
    let name = host_name();
    let listening = Listening::prepare(
        &options.listen,
        address,
        (records.address.map(|own| own.ip()), &name),
        data,
        &key,
    )?;
    let (access, security) = (listening.access.clone(), listening.security.clone());
    let session_timeout = Duration::from_secs(options.hosts.session_timeout);
    let store = persist(async || records.connect(&key, session_timeout).await).await?;
    let is_for = |part| options.hosts.has_role(part);
    // Agents watch only the state that concerns them. Otherwise each of a thousand hosts would read every
    // change.
    let cache = if is_for(HostRole::Api) || is_for(HostRole::Controller) {
        StateCache::start(&store).await?
    } else {
        StateCache::of_catalog(&store).await?
    };
    persist(async || {
        let founding = bootstrap_once(&store, &cache, options, records.address);
        if store.exists(path::CLOUD).await? {
            founding.await
        } else {
            store.with_lock("/founding", founding).await?
        }
    })
    .await?;

    let stage = corral_planner::encryption::stage(&cache.world());
    if options.hosts.require_encryption && stage < EncryptionStage::Enforcing {
        return Err(Failure::Local(
            "--require-encryption was given, but this cloud is not encrypted. Run `corral set network.encryption true` first"
                .into(),
        ));
    }
    // Save this before the host's id. A data directory with only an id is taken for that of an earlier release.
    records.commit_to(stage)?;

    let host =
        persist(async || ThisHost::find(data, options, store.clone(), cache.clone(), records.address).await)
            .await?;
    let host = ThisHost { disk_guard, ..host };
    let sees_cloud = is_for(HostRole::Api) || is_for(HostRole::Controller);
    let metrics_port = match records.address {
        Some(own) => Some(MetricsPort::open(own, data, &key, sees_cloud).await?),
        None => None,
    };
    let context = Context {
        data,
        store: &store,
        cache: &cache,
        ensemble: &records,
        zone: host.zone_id,
        id: host.id,
        name: &name,
        metrics: metrics_port.as_ref().and_then(MetricsPort::address),
    };
    let mut encryption =
        persist(async || Encryption::start(context, &key, host.hypervisor.uses_kernel()).await).await?;
    let first_agent = persist(async || host.start_agent(None).await).await?;
    let first_pool = persist(async || host.start_pool().await).await?;
    let first_image = persist(async || {
        hello::ensure_first_image(&store, &cache, data, host.hypervisor.is_real(), host.id).await
    })
    .await?;
    api_file::write(data, &access, &cache.world(), store.sealer())?;
    let ending = ShutdownSignal::listen()?;
    let hosts = records.address.map(|_| encryption.announce(&key));
    let endpoint = is_for(HostRole::Api).then_some(&*access.endpoint);
    print_banner(endpoint, data, &host.hypervisor, hosts, &first_image);

    let alerter = is_for(HostRole::Controller)
        .then(|| crate::controller::alerts::start(store.clone(), cache.clone(), host.zone_id));
    let leader = path::leader(host.zone_id);
    let controller = async {
        if !is_for(HostRole::Controller) {
            return std::future::pending().await;
        }
        loop {
            if let Err(error) = control(&store, cache.clone(), &leader).await {
                tracing::error!(%error, "the controller failed; restarting it");
                sleep(RESTART_DELAY).await;
            }
        }
    };
    let api = Api::new(store.clone(), cache.clone()).on_host(host.id);
    let monitoring =
        Monitoring::new(api, (&store, &cache), (host.id, host.monitor.clone()), metrics_port, sees_cloud);
    let api = monitoring.api();
    let (consoles, console_tls) = (host.consoles(), channel::Tls::new(&key)?);
    let console_route = proxy::router(api.clone(), host.id, consoles.clone(), console_tls.clone());
    let router = if is_for(HostRole::Api) {
        web_console::with_page(api.router())
            .merge(crate::http::download::router(cache.clone(), store.sealer().clone(), data.clone()))
            .merge(monitoring.router())
            .merge(console_route)
    } else {
        axum::Router::new().fallback((StatusCode::NOT_FOUND, NO_API))
    };
    // The host stays present until it has announced its shutdown, or the controller would restart its VMs elsewhere.
    let mut presence = None;
    tokio::select! {
        () = crate::http::server::serve(listener, security, router, options.max_connections_per_host, ending.clone().wait()) => {}
        () = controller => {}
        () = host.publish_settings() => {}
        () = log.follow_setting(&store, host.zone_id, host.id) => {}
        () = monitoring.run() => {}
        () = corral_store::keep_secrets_sealed(&store, cache.clone()), if is_for(HostRole::Controller) => {}
        () = corral_store::manage_power(&store, cache.clone(), Ipmitool), if is_for(HostRole::Controller) => {}
        () = api_file::follow_keys(data, &access, &cache, store.sealer()) => {}
        () = listening.keep_certificate_current() => {}
        () = encryption.run(is_for(HostRole::Api) || is_for(HostRole::Controller)) => {}
        () = host.supervise_agent(first_agent, &mut presence) => {}
        () = host.keep_cluster_ports_blocked() => {}
        () = host.supervise_images() => {}
        () = host.serve_consoles(records.address, console_tls, consoles) => {}
        () = host.supervise_pool(first_pool) => {}
        () = async {
            ending.wait().await;
            sleep(SHUTDOWN_TIMEOUT).await;
        } => {}
    }
    drop(alerter);
    if timeout(MIGRATION_SHUTDOWN_TIMEOUT, host.transfers.ended()).await.is_err() {
        tracing::warn!(
            "libvirt did not finish a migration in time; the VM may stay paused until Corral restarts"
        );
    }
    host.remove_unused_network().await;
    if let Some(error) = host.announce_shutdown().await.err() {
        tracing::warn!(%error, "failed to record this host's orderly shutdown in the cluster state");
    }
    drop((presence, encryption));
    // Close the ensemble session, so that the next start does not have to wait for it to expire.
    let _ = timeout(SHUTDOWN_TIMEOUT, store.close()).await;
    records.stop().await;
    api_file::forget_process(data)?;
    print_exit_message(&host.hypervisor);
    Ok(())
}

/// Runs a step of the start again whenever it loses its connection to the ensemble. Leader elections are likely
/// while hosts start.
async fn persist<T>(mut step: impl AsyncFnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    loop {
        match step().await {
            Err(Failure::Interrupted(error)) => {
                tracing::warn!(error, "the start was interrupted; retrying");
                sleep(START_RETRY_DELAY).await;
            }
            done => return done,
        }
    }
}

/// Locks the data directory until the returned file is closed. Two processes must not share the directory,
/// because neither would know about the fencing tokens that the other has accepted.
fn lock_data_dir(data: &Path) -> Result<File, Failure> {
    let path = data.join("lock");
    let file = File::create(&path).map_err(Failure::file("write", &path))?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(error) => Err(Failure::Local(format!(
            "another `corral up` uses the data directory {} (cannot lock it: {error}). Choose another directory with --data",
            data.display()
        ))),
    }
}

/// Creates the initial cluster state, unless another host has done so.
async fn bootstrap_once(
    store: &Store,
    cache: &StateCache,
    options: &Up,
    address: Option<SocketAddr>,
) -> Result<(), Failure> {
    if store.exists(path::CLOUD).await? {
        cache.until(|world| world.zone().is_some() && !world.users.is_empty()).await?;
    }
    bootstrap(store, cache, options.network, first_networking(options, address)).await
}

fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    if name.trim().is_empty() { "here".into() } else { name.trim().to_owned() }
}

/// Returns this host's persistent ID, generating it on first use.
fn own_id(data: &Path) -> Result<HostId, Failure> {
    let file = data.join("host.id");
    if let Some(id) = std::fs::read_to_string(&file).ok().and_then(|text| text.trim().parse().ok()) {
        return Ok(id);
    }
    let id = HostId::from(uuid::Uuid::new_v4());
    write_private(&file, &id.to_string())?;
    Ok(id)
}

/// The identity, configuration and shared handles of the host that this `corral up` process runs.
struct ThisHost<'a> {
    data: &'a Path,
    store: Store,
    cache: StateCache,
    zone_id: ZoneId,
    zone: Zone,
    hypervisor: HypervisorChoice,
    id: HostId,
    parts: ClusterOptions,
    /// The address at which other hosts reach this host's disks. `None` in a single-host cloud.
    address: Option<SocketAddr>,
    /// The server that exports images and volumes to other hosts.
    exports: Exports,
    transfers: TransferTasks,
    network: NetworkTask,
    monitor: Monitor,
    disk_guard: DiskGuard,
    host_tasks: StorageTasks,
    pool_tasks: StorageTasks,
}

impl<'a> ThisHost<'a> {
    async fn find(
        data: &'a Path,
        options: &Up,
        store: Store,
        cache: StateCache,
        address: Option<SocketAddr>,
    ) -> Result<Self, Failure> {
        let id = own_id(data)?;
        let (zone_id, zone, is_used) = {
            let world = cache.world();
            let (zone_id, zone) = world.zone().expect("the cloud should have a zone after initialization");
            (zone_id, zone.clone(), !world.vms.is_empty() || !world.templates.is_empty())
        };
        let hypervisor = choose(options, &store, zone_id, id, is_used).await?;
        let parts = options.hosts.clone();
        let disks = address.map(|address| SocketAddr::new(address.ip(), address.port() + 3));
        let exports = match disks {
            Some(disks) if hypervisor.is_real() => Exports::at(disks, data),
            _ => Exports::simulated(),
        };
        Ok(Self {
            data,
            store,
            cache,
            zone_id,
            zone,
            hypervisor,
            id,
            parts,
            address: disks,
            exports,
            transfers: TransferTasks::default(),
            network: NetworkTask::default(),
            monitor: Monitor::new(data),
            disk_guard: DiskGuard::default(),
            host_tasks: StorageTasks::default(),
            pool_tasks: StorageTasks::default(),
        })
    }

    fn images(&self) -> Result<Images, Failure> {
        let is_real = self.hypervisor.is_real();
        let exports = self.address.map(|_| self.exports.clone());
        Ok(Images::open(self.store.clone(), self.cache.clone(), self.data, is_real, exports)?)
    }

    fn consoles(&self) -> Arc<Consoles> {
        let libvirt = match &self.hypervisor {
            HypervisorChoice::Qemu(how) => Some(how.clone()),
            _ => None,
        };
        Arc::new(Consoles::new(self.store.clone(), self.zone_id, self.data, libvirt))
    }

    /// Serves the consoles of this host's VMs to other hosts. Each API server answers for simulated VMs itself.
    async fn serve_consoles(&self, base: Option<SocketAddr>, tls: channel::Tls, consoles: Arc<Consoles>) {
        match base.filter(|_| self.hypervisor.is_real() && self.parts.has_role(HostRole::Agent)) {
            Some(base) => match channel::serve(base, tls, consoles).await {},
            None => std::future::pending().await,
        }
    }

    async fn start_agent(&self, kept: Option<Presence>) -> Result<Option<Agent>, Failure> {
        if !self.parts.has_role(HostRole::Agent) {
            return Ok(None);
        }
        let drivers = match &self.hypervisor {
            HypervisorChoice::Simulated(_) => Drivers::simulated(self.data)?,
            HypervisorChoice::Qemu(how) | HypervisorChoice::TestDriver(how) => {
                let disks = Disks::open(self.data, self.hypervisor.is_real())?;
                let network = corral_model::Network::default_of(self.zone_id, &self.zone);
                Drivers::libvirt(how.clone(), network, disks).await.map_err(libvirt_failure)?
            }
        };
        self.block_cluster_ports().await;
        let (zone, id, name) = (self.zone_id, self.id, host_name());
        let setup = HostSetup {
            zone,
            id,
            name,
            directory: self.data.to_path_buf(),
            address: self.address,
            transfers: self.transfers.clone(),
            network: self.network.clone(),
            tasks: self.host_tasks.clone(),
            disk_guard: self.disk_guard.clone(),
            wants_address: self.address.is_some() && self.parts.has_role(HostRole::Api),
        };
        let agent = Agent::start(setup, self.store.clone(), drivers, self.images()?, kept).await?;
        self.monitor.attach(agent.guest_source());
        Ok(Some(agent))
    }

    /// Blocks this host's VMs from reaching the ports used for traffic between hosts. On failure, logs the
    /// firewall rule to add manually.
    async fn block_cluster_ports(&self) {
        let Some((first, last)) = self.ports_to_block() else { return };
        if let Err(error) = block_guest_access(first..=last).await {
            tracing::warn!(
                %error,
                "VMs can reach the cluster state and disks of the cloud: add a firewall rule that drops traffic from corral0 to \
                 ports {first} to {last}, on each host"
            );
        }
    }

    /// Returns the range of ports that this host's VMs must be blocked from. Returns `None` if the host runs
    /// no VMs with real networking, or the cloud has only one host.
    fn ports_to_block(&self) -> Option<(u16, u16)> {
        let has_vms = self.hypervisor.uses_kernel() && self.parts.has_role(HostRole::Agent);
        let disks = self.address.filter(|_| has_vms)?.port();
        Some((disks.saturating_sub(3), disks.saturating_add(3)))
    }

    /// Periodically reapplies the firewall rules that block VMs from Corral's host-to-host ports, because
    /// reloading the host's firewall can delete them. Never returns.
    async fn keep_cluster_ports_blocked(&self) {
        let Some((first, last)) = self.ports_to_block().filter(|_| geteuid().is_root()) else {
            return std::future::pending().await;
        };
        loop {
            sleep(BLOCK_INTERVAL).await;
            if let Err(error) = block_guest_access(first..=last).await {
                tracing::debug!(%error, "failed to restore the firewall rules that block VMs from reaching the cluster ports");
            }
        }
    }

    /// Takes turns with the other hosts that cache the whole cluster state to publish the settings. Never returns.
    async fn publish_settings(&self) {
        if !self.parts.has_role(HostRole::Api) && !self.parts.has_role(HostRole::Controller) {
            return std::future::pending().await;
        }
        loop {
            if let Err(error) =
                publish_settings(&self.store, self.cache.clone(), self.parts.ensemble.is_none()).await
            {
                tracing::warn!(%error, "failed to publish the settings for ZooKeeper clients; retrying");
                sleep(RESTART_DELAY).await;
            }
        }
    }

    /// Runs the task that downloads and shares the images assigned to this host, and restarts the task after
    /// errors.
    async fn supervise_images(&self) {
        loop {
            let ended = match self.images() {
                Ok(images) => images.maintain(self.id).await.map_err(Failure::from),
                Err(error) => Err(error),
            };
            if let Err(error) = ended {
                tracing::error!(%error, "the image task (which fetches VM images and shares them with other hosts) failed; restarting it");
                sleep(RESTART_DELAY).await;
            }
        }
    }

    async fn start_pool(&self) -> Result<Option<PoolAgent>, Failure> {
        let Some(address) = self.address.filter(|_| self.parts.has_role(HostRole::Storage)) else {
            return Ok(None);
        };
        let setup = PoolSetup {
            zone: self.zone_id,
            id: PoolId::from_bytes(*self.id.as_bytes()),
            name: host_name(),
            directory: self.data.to_path_buf(),
            address,
            is_simulated: !self.hypervisor.is_real(),
            tasks: self.pool_tasks.clone(),
            disk_guard: self.disk_guard.clone(),
        };
        Ok(Some(PoolAgent::start(setup, self.store.clone(), self.exports.clone(), self.images()?).await?))
    }

    /// Runs the storage pool agent, restarting it whenever it fails.
    async fn supervise_pool(&self, first: Option<PoolAgent>) {
        let Some(first) = first else { return std::future::pending().await };
        let mut agent = Ok(Some(first));
        loop {
            let ended = match agent {
                Ok(Some(agent)) => agent.run().await.map_err(Failure::from),
                Ok(None) => return,
                Err(error) => Err(error),
            };
            if let Err(error) = ended {
                tracing::error!(%error, "the storage pool agent failed; restarting it. Volumes are not affected");
                sleep(RESTART_DELAY).await;
            }
            agent = self.start_pool().await;
        }
    }

    /// Removes this host's networks, unless a running VM depends on them.
    async fn remove_unused_network(&self) {
        if self.network.stop().await {
            return;
        }
        if let HypervisorChoice::Qemu(how) = &self.hypervisor
            && self.parts.has_role(HostRole::Agent)
            && let Ok(Err(error)) = timeout(SHUTDOWN_TIMEOUT, remove_unused_network(how, self.zone_id)).await
        {
            tracing::warn!(%error, "libvirt's network corral0 was not removed");
        }
    }

    /// Records in the cluster state that this host is stopping on purpose and that its VMs keep running.
    async fn announce_shutdown(&self) -> Result<(), Failure> {
        let announce = async {
            // The ensemble may be electing a leader, for example during a rolling restart.
            while let Err(error) = Agent::report_shutdown(&self.store, self.zone_id, self.id).await {
                tracing::debug!(%error, "failed to record this host's shutdown in the cluster state; retrying");
                sleep(SHUTDOWN_NOTICE_RETRY).await;
            }
        };
        let result = timeout(self.store.client().session_timeout(), announce).await;
        result.map_err(|_| Failure::Local("the cluster state cannot be reached".into()))
    }

    /// Runs the host agent, restarting it whenever it fails.
    async fn supervise_agent(&self, first: Option<Agent>, presence: &mut Option<Presence>) {
        let Some(first) = first else { return std::future::pending().await };
        let (mut agent, mut troubled) = (Ok(Some(first)), None);
        loop {
            let began = Instant::now();
            let ended = match agent {
                Ok(Some(agent)) => {
                    *presence = Some(agent.presence());
                    agent.run().await.map_err(Failure::from)
                }
                Ok(None) => return,
                Err(error) => Err(error),
            };
            if ended.is_ok() {
                tracing::info!("restarting the agent, as an operator requested. VMs keep running");
                troubled = None;
            }
            // If the agent ran for a while before failing, start a new grace period.
            troubled = troubled
                .filter(|_| began.elapsed() < AGENT_FAILURE_GRACE / 4)
                .or_else(|| Some(Instant::now()));
            presence.take_if(|_| troubled.is_some_and(|since| since.elapsed() > AGENT_FAILURE_GRACE));
            if let Err(error) = ended {
                tracing::error!(%error, "the agent failed; restarting it. VMs keep running");
                sleep(RESTART_DELAY).await;
            }
            agent = self.start_agent(presence.clone()).await;
        }
    }
}

/// Converts a libvirt error, adding advice on how to fix it.
pub(crate) fn libvirt_failure(error: corral_agent::Error) -> Failure {
    let text = error.to_string();
    if matches!(error, corral_agent::Error::Network(_)) {
        return Failure::Local(text);
    }
    let is_denied = text.contains("ermission denied");
    let help = if is_denied {
        "to get access, run `sudo usermod -aG libvirt $USER` and log in again"
    } else {
        "see libvirt's log"
    };
    Failure::Local(format!("{text}; {help}. To run without libvirt: corral up --pretend"))
}

fn print_banner(
    endpoint: Option<&str>,
    data: &Path,
    hypervisor: &HypervisorChoice,
    encryption: Option<&str>,
    first_image: &FirstImage,
) {
    say!("Corral is ready.");
    match hypervisor {
        HypervisorChoice::Qemu(how) if how.kvm => say!("  VMs       QEMU through libvirt, with KVM"),
        HypervisorChoice::Qemu(_) => {
            say!(
                "  VMs       QEMU through libvirt, emulated; --kvm is many times faster where /dev/kvm works"
            );
        }
        HypervisorChoice::TestDriver(_) => say!("  VMs       simulated by libvirt's test driver"),
        HypervisorChoice::Simulated(missing) => {
            say!("  VMs       simulated: they have states and addresses but run nothing");
            if let Some(missing) = missing {
                say!("            {}", missing.explain());
            }
        }
    }
    if let Some(encryption) = encryption {
        say!("  hosts     {encryption}");
    }
    let Some(endpoint) = endpoint else {
        say!("  data      {}", data.display());
        return say!(
            "Try: corral hosts, on a host that serves the API. Ctrl-C stops Corral, but not your VMs."
        );
    };
    say!("  API       {endpoint}   CloudStack; keys: corral env");
    say!("  console   {}   log in with: corral console", web_console::page_of(endpoint));
    say!("  data      {}", data.display());
    let run = match first_image {
        FirstImage::Offered => "corral run hello",
        FirstImage::Missing(reason) => {
            say!("  images    could not build hello: {reason}");
            "corral image add NAME FILE-OR-URL, then corral run NAME"
        }
        FirstImage::Unneeded => "corral ls",
    };
    say!("Try: {run}. Ctrl-C stops Corral, but not your VMs; corral down stops both.");
}

fn print_exit_message(hypervisor: &HypervisorChoice) {
    match hypervisor {
        HypervisorChoice::Qemu(_) => {
            say!("Corral has stopped. Its VMs keep running; corral up reconnects to them.")
        }
        HypervisorChoice::TestDriver(_) => {
            say!("Corral has stopped, and libvirt's test driver has discarded its VMs.")
        }
        HypervisorChoice::Simulated(_) => say!("Corral has stopped. corral up resumes with the same VMs."),
    }
}

/// Signals that SIGINT or SIGTERM was received.
#[derive(Clone)]
struct ShutdownSignal(watch::Receiver<bool>);

impl ShutdownSignal {
    /// Installs handlers for SIGINT and SIGTERM, so that they trigger a graceful shutdown instead of killing
    /// the process.
    fn listen() -> Result<Self, Failure> {
        let mut interrupt = signal(SignalKind::interrupt()).map_err(Failure::local)?;
        let mut terminate = signal(SignalKind::terminate()).map_err(Failure::local)?;
        let (sender, ending) = watch::channel(false);
        tokio::spawn(async move {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            sender.send_replace(true);
        });
        Ok(Self(ending))
    }

    async fn wait(mut self) {
        let _ = self.0.wait_for(|told| *told).await;
    }
}
