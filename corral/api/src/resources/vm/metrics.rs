//! VM resource usage, which hosts measure on request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corral_model::{CurrentUsage, HostId, Hypervisor, Usage, VmId, World, ZoneId, path};
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::timeout;
use uuid::Uuid;

use super::VmAnswer;
use super::list;
use crate::auth::caller::Caller;
use crate::command::{Command, HandlerFuture, OWNERS, PAGE};
use crate::context::api::Api;
use crate::context::request::Request;
use crate::output::answer::Answer;
use crate::parameters::Parameters;

pub(crate) const COMMANDS: &[Command] =
    &[Command::wait("listVirtualMachinesMetrics", "Lists VMs with their resource usage", metrics)
        .only_reads()
        .takes(list::FILTERS)
        .shares(&[OWNERS, PAGE])];

/// How long to wait for hosts to respond. VMs on hosts that time out are listed without usage.
const HOST_TIMEOUT: Duration = Duration::from_secs(3);

fn metrics<'a>(api: &'a Api, caller: Caller, parameters: &'a Parameters) -> HandlerFuture<'a> {
    Box::pin(async move {
        let (count, vms, zone, homes) = {
            let world = api.cache.world();
            let request = Request::new(api, &world, caller, parameters);
            let (count, vms) = list::page(&request)?;
            let homes = vms.iter().filter_map(|vm| Some((vm.id, measuring_host(&world, vm.id)?)));
            let homes: BTreeMap<_, _> = homes.collect();
            (count, vms, request.zone()?.0, homes)
        };
        let current = api.monitoring.current(homes.values().copied().collect()).await;
        // A host of an earlier release has no metrics port, and a firewall may block that of another host.
        let mut silent = homes.clone();
        silent.retain(|_, host| !current.contains_key(host) && is_real(&api.cache.world(), *host));
        let queried = query_usage(api, zone, &silent).await;
        let rows = vms.into_iter().map(|vm| {
            let (id, current) = (vm.id, homes.get(&vm.id).and_then(|host| current.get(host)));
            let usage = current.and_then(|current| current.totals(id)).or_else(|| queried.get(&id).copied());
            MetricsAnswer::new(usage.as_ref(), current.and_then(|current| RatesAnswer::new(current, id)), vm)
        });
        Ok(Answer::list("virtualmachine", count, &rows.collect::<Vec<_>>()))
    })
}

/// Returns the host to ask for a VM's usage, or `None` if the VM is off or its host is down.
pub(crate) fn measuring_host(world: &World, vm: VmId) -> Option<HostId> {
    let host = world.vms.status(vm)?.host?;
    (world.hosts.get(&host)?.alive && !world.is_off(vm)).then_some(host)
}

/// Returns whether a host runs real VMs. Other hosts answer no queries in the ensemble.
fn is_real(world: &World, host: HostId) -> bool {
    let facts = world.hosts.get(&host).and_then(|entry| entry.facts.as_ref());
    facts.is_some_and(|facts| facts.hypervisor != Hypervisor::Pretended)
}

/// Queries VM resource usage through the ensemble, from all hosts concurrently. `homes` maps each VM to the host
/// that runs it. If a host reports usage for a VM that is not mapped to it, that report is ignored.
async fn query_usage(api: &Api, zone: ZoneId, homes: &BTreeMap<VmId, HostId>) -> BTreeMap<VmId, Usage> {
    let mut questions = JoinSet::new();
    for &host in homes.values().collect::<BTreeSet<_>>() {
        let (store, path) =
            (api.store.clone(), format!("{}/{}", path::usage_queries(zone, host), Uuid::new_v4()));
        questions.spawn(async move {
            let answer = timeout(HOST_TIMEOUT, store.query(&path)).await.ok()?.ok()?;
            Some((host, serde_json::from_slice::<BTreeMap<VmId, Usage>>(&answer).ok()?))
        });
    }
    let answers = questions.join_all().await.into_iter().flatten();
    answers
        .flat_map(|(host, guests)| guests.into_iter().filter(move |(vm, _)| homes.get(vm) == Some(&host)))
        .collect()
}

/// Formats a number with `places` decimal places, rounding halves up as Java does. For example, 0.125 becomes
/// 0.13.
fn decimal(value: f64, places: u8) -> String {
    let scale = 10_f64.powi(places.into());
    format!("{:.*}", usize::from(places), (value * scale).round() / scale)
}

#[derive(Serialize)]
struct MetricsAnswer {
    #[serde(flatten)]
    vm: VmAnswer,
    cputotal: String,
    memorytotal: String,
    #[serde(flatten)]
    usage: Option<UsageAnswer>,
    #[serde(flatten)]
    rates: Option<RatesAnswer>,
}

/// The fields that CloudStack does not have. Rates are in bytes per second.
#[derive(Serialize)]
struct RatesAnswer {
    corralnetworkreadrate: u64,
    corralnetworkwriterate: u64,
    corraldiskreadrate: u64,
    corraldiskwriterate: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    corralmemoryresidentkbs: Option<u64>,
}

impl RatesAnswer {
    fn new(current: &CurrentUsage, vm: VmId) -> Option<Self> {
        let activity = current.vms.get(&vm)?;
        Some(Self {
            corralnetworkreadrate: activity.per_second(activity.usage.received),
            corralnetworkwriterate: activity.per_second(activity.usage.sent),
            corraldiskreadrate: activity.per_second(activity.usage.read),
            corraldiskwriterate: activity.per_second(activity.usage.written),
            corralmemoryresidentkbs: current.reading.vms.as_ref()?.get(&vm)?.resident_kib,
        })
    }
}

impl MetricsAnswer {
    fn new(usage: Option<&Usage>, rates: Option<RatesAnswer>, vm: VmAnswer) -> Self {
        let ghz = f64::from(vm.cpunumber) * f64::from(vm.cpuspeed) / 1000.0;
        let gib = f64::from(vm.memory) / 1024.0;
        Self {
            vm,
            cputotal: format!("{} Ghz", decimal(ghz, 1)),
            memorytotal: format!("{} GiB", decimal(gib, 2)),
            usage: usage.map(UsageAnswer::new),
            rates,
        }
    }
}

#[derive(Serialize)]
struct UsageAnswer {
    cpuused: String,
    memorykbs: u64,
    diskioread: u64,
    diskiowrite: u64,
    diskiopstotal: u64,
    networkkbsread: u64,
    networkread: String,
    networkkbswrite: u64,
    networkwrite: String,
    diskkbsread: u64,
    diskread: String,
    diskkbswrite: u64,
    diskwrite: String,
}

impl UsageAnswer {
    fn new(usage: &Usage) -> Self {
        let mib = |bytes: u64| format!("{} MiB", decimal(bytes as f64 / 1024.0 / 1024.0, 2));
        Self {
            cpuused: format!("{}%", decimal(usage.cpu_percent, 1)),
            memorykbs: usage.memory_kib,
            diskioread: usage.reads,
            diskiowrite: usage.writes,
            diskiopstotal: usage.reads.saturating_add(usage.writes),
            networkkbsread: usage.received / 1024,
            networkread: mib(usage.received),
            networkkbswrite: usage.sent / 1024,
            networkwrite: mib(usage.sent),
            diskkbsread: usage.read / 1024,
            diskread: mib(usage.read),
            diskkbswrite: usage.written / 1024,
            diskwrite: mib(usage.written),
        }
    }
}
