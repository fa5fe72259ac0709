//! Watches this host's network paths to storage hosts. A storage host's session says nothing about them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use corral_model::{HostPlan, HostStorageReport, PoolId, PoolProbe, ZoneId, path};
use corral_planner::host::storage_hosts_in_use;
use corral_store::Store;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep, timeout};

use crate::storage::backends::storage_host::nbd;
use crate::storage::backends::storage_host::sockets;

/// The pause between two probes of a storage host, and the time limit of each.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The pause after a failed probe. It is short, because VMs cannot start on this host in the meantime.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long probes must fail before the path is reported as broken. A restart of the storage daemon takes less.
const FAILURE_DELAY: Duration = Duration::from_secs(15);

/// How often QEMU's new connections get TCP keepalive.
const KEEPALIVE_SCAN_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
struct Finding {
    /// The address of the storage daemon, or `None` if the pool is simulated or its record has not been read.
    address: Option<SocketAddr>,
    probe: Option<PoolProbe>,
}

#[derive(Debug)]
struct Shared {
    store: Store,
    zone: ZoneId,
    findings: Mutex<BTreeMap<PoolId, Finding>>,
    changed: Notify,
    /// Notified when the address of a storage host has been read.
    address_found: Notify,
}

/// The probes of storage hosts on one host. Dropping this value ends them.
#[derive(Debug)]
pub(crate) struct Paths {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
    running: BTreeMap<PoolId, AbortHandle>,
}

impl Paths {
    pub(crate) fn new(store: Store, zone: ZoneId) -> Self {
        let shared = Arc::new(Shared {
            store,
            zone,
            findings: Mutex::default(),
            changed: Notify::new(),
            address_found: Notify::new(),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(keep_connections_alive(shared.clone()));
        Self { shared, tasks, running: BTreeMap::new() }
    }

    /// Probes the storage hosts that this host's VMs use, and those that the plan names. A broken path is probed until it
    /// works, so that the controller does not bring VMs back to this host.
    pub(crate) fn apply(&mut self, plan: &HostPlan) {
        let mut findings = self.shared.findings.lock();
        let broken =
            findings.iter().filter(|(_, it)| matches!(it.probe, Some(PoolProbe::Down(_)))).map(|(&id, _)| id);
        let wanted: BTreeSet<_> =
            broken.chain(storage_hosts_in_use(plan)).chain(plan.storage.paths.iter().copied()).collect();
        self.running.iter().filter(|(id, _)| !wanted.contains(id)).for_each(|(_, task)| task.abort());
        self.running.retain(|id, _| wanted.contains(id));
        findings.retain(|id, _| wanted.contains(id));
        while self.tasks.try_join_next().is_some() {}
        for id in wanted {
            findings.entry(id).or_default();
            self.running.entry(id).or_insert_with(|| self.tasks.spawn(watch(self.shared.clone(), id)));
        }
    }

    /// Adds the broken paths to `report`, and the working ones that the plan names.
    pub(crate) fn report(&self, plan: &HostPlan, report: &mut HostStorageReport) {
        for (&id, finding) in self.shared.findings.lock().iter() {
            let is_wanted =
                |probe: &PoolProbe| matches!(probe, PoolProbe::Down(_)) || plan.storage.paths.contains(&id);
            report.pools.extend(finding.probe.clone().filter(is_wanted).map(|probe| (id, probe)));
        }
    }

    /// Waits until the state of a path changes. This is cancel safe.
    pub(crate) async fn changed(&self) {
        self.shared.changed.notified().await;
    }
}

async fn watch(shared: Arc<Shared>, id: PoolId) {
    let (mut address, mut failing_since) = (None, None::<Instant>);
    let update = |address, probe: Option<PoolProbe>| {
        let mut findings = shared.findings.lock();
        let Some(finding) = findings.get_mut(&id) else { return };
        finding.address = address;
        if probe.is_some() && probe != finding.probe {
            if let Some(PoolProbe::Down(reason)) = &probe {
                tracing::warn!(pool = %id, reason, "this host cannot reach a storage host");
            }
            finding.probe = probe;
            shared.changed.notify_one();
        }
    };
    let up = || Some(PoolProbe::Up { capacity_mib: None });
    loop {
        // A failure can mean that the storage host has another address now, or was removed.
        if address.is_none() || failing_since.is_some() {
            match shared.store.read([path::pool(shared.zone, id)]).await {
                Ok(records) => {
                    let pool =
                        records.pools.spec(id).filter(|pool| !pool.is_pretended && pool.ceph.is_none());
                    address = pool.and_then(|pool| pool.address.parse().ok());
                    if address.is_none() {
                        return update(None, up());
                    }
                    update(address, None);
                    shared.address_found.notify_one();
                }
                Err(error) => {
                    tracing::debug!(pool = %id, %error, "cannot read the address of a storage host")
                }
            }
        }
        let began = Instant::now();
        let Some(known) = address else {
            sleep(PROBE_INTERVAL).await;
            continue;
        };
        let greeted =
            timeout(PROBE_INTERVAL, async { nbd::greet(TcpStream::connect(known).await?).await }).await;
        if matches!(greeted, Ok(Ok(()))) {
            failing_since = None;
            update(address, up());
            sleep(PROBE_INTERVAL).await;
            continue;
        }
        if failing_since.get_or_insert(began).elapsed() >= FAILURE_DELAY {
            // The text is the same for all causes, which can alternate and would each change the report.
            update(address, Some(PoolProbe::Down(format!("its storage daemon at {known} does not answer"))));
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn keep_connections_alive(shared: Arc<Shared>) {
    let mut has_warned = false;
    loop {
        sleep(KEEPALIVE_SCAN_INTERVAL).await;
        let servers: BTreeSet<_> = shared.findings.lock().values().filter_map(|it| it.address).collect();
        if servers.is_empty() {
            shared.address_found.notified().await;
        } else if let Ok(Err(error)) = spawn_blocking(move || sockets::keep_alive(&servers)).await
            && !std::mem::replace(&mut has_warned, true)
        {
            tracing::warn!(
                %error,
                "cannot turn on TCP keepalive for QEMU's connections to storage hosts, so a VM may hang after its storage \
                 host is reset. Run Corral as root on Linux 5.6 or later, and allow it to trace QEMU"
            );
        }
    }
}
