//! VM resource usage, which hosts measure on request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corral_model::{CurrentUsage, HostId, Hypervisor, Usage, VmId, World, ZoneId, path};
use corral_responses as responses;
use tokio::task::JoinSet;
use tokio::time::timeout;
use uuid::Uuid;

use super::list;
use crate::auth::caller::Caller;
use crate::command::{Command, HandlerFuture, OWNERS, PAGE};
use crate::context::api::Api;
use crate::context::request::Request;
use crate::parameters::Parameters;

pub(crate) const COMMANDS: &[Command] =
    &[Command::wait("listVirtualMachinesMetrics", "Lists VMs with their resource usage", metrics)
        .only_reads()
        .takes(list::FILTERS)
        .shares(&[OWNERS, PAGE])
        .returns::<responses::VirtualMachineMetrics>()];

/// How long to wait for hosts to respond. VMs on hosts that time out are listed without usage.
const HOST_TIMEOUT: Duration = Duration::from_secs(3);

fn metrics<'a>(api: &'a Api, caller: Caller, parameters: &'a Parameters) -> HandlerFuture<'a> {
    Box::pin(async move {
        let list = |request: &Request<'_>| {
            let describe = list::describer(request);
            let vms = list::matching(request)?.page(|vm| (vm.0, describe(vm)))?;
            let homes =
                vms.rows().iter().filter_map(|&(id, _)| Some((id, measuring_host(request.world, id)?)));
            let homes: BTreeMap<_, _> = homes.collect();
            Ok((vms, request.zone()?.0, homes))
        };
        let (vms, zone, homes) = api.read(caller, parameters, list).await?;
        let current = api.monitoring.current(homes.values().copied().collect()).await;
        // A firewall may block the metrics port of a host.
        let mut silent = homes.clone();
        silent.retain(|_, host| !current.contains_key(host) && is_real(&api.cache.world(), *host));
        let queried = query_usage(api, zone, &silent).await;
        Ok(vms.answer("virtualmachine", |(id, vm)| {
            let current = homes.get(&id).and_then(|host| current.get(host));
            let usage = current.and_then(|current| current.totals(id)).or_else(|| queried.get(&id).copied());
            describe_metrics(id, vm, usage.as_ref(), current)
        }))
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

fn describe_metrics(
    id: VmId,
    vm: responses::VirtualMachine,
    usage: Option<&Usage>,
    current: Option<&CurrentUsage>,
) -> responses::VirtualMachineMetrics {
    // The rates need both a recent sample and a current reading.
    let measured = current.and_then(|it| Some((it.vms.get(&id)?, it.reading.vms.as_ref()?.get(&id)?)));
    let rate =
        |bytes: fn(&Usage) -> u64| measured.map(|(activity, _)| activity.per_second(bytes(&activity.usage)));
    let ghz = f64::from(vm.cpunumber) * f64::from(vm.cpuspeed) / 1000.0;
    let gib = f64::from(vm.memory) / 1024.0;
    responses::VirtualMachineMetrics {
        vm,
        cputotal: format!("{} Ghz", decimal(ghz, 1)),
        memorytotal: format!("{} GiB", decimal(gib, 2)),
        usage: usage.map(describe_usage),
        corralnetworkreadrate: rate(|usage| usage.received),
        corralnetworkwriterate: rate(|usage| usage.sent),
        corraldiskreadrate: rate(|usage| usage.read),
        corraldiskwriterate: rate(|usage| usage.written),
        corralmemoryresidentkbs: measured.and_then(|(_, reading)| reading.resident_kib),
    }
}

fn describe_usage(usage: &Usage) -> responses::VmUsage {
    let mib = |bytes: u64| format!("{} MiB", decimal(bytes as f64 / 1024.0 / 1024.0, 2));
    responses::VmUsage {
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
