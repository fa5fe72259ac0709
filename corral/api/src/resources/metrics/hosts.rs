//! The usage of hosts, and its sums for clusters and the zone.

use std::collections::{BTreeMap, BTreeSet};

use corral_model::{ClusterId, CurrentUsage, DirectoryUse, GuestState, HostId, Role, World};

use super::{Listed, Row, gb, id_in, set};
use crate::auth::caller::Caller;
use crate::command::{Command, HandlerFuture};
use crate::context::api::Api;
use crate::context::request::Request;
use crate::parameters::Parameters;
use crate::resources::{host, topology, zone};

const HOSTS: &Command = Command::named(host::LIST, "listHosts");
const CLUSTERS: &Command = Command::named(topology::cluster::COMMANDS, "listClusters");
const ZONES: &Command = Command::named(zone::COMMANDS, "listZones");

pub(crate) const COMMANDS: &[Command] = &[
    Command::wait("listHostsMetrics", "Lists hosts with their resource usage", hosts).extends(HOSTS),
    Command::wait("listClustersMetrics", "Lists clusters with the resource usage of their hosts", clusters)
        .extends(CLUSTERS),
    Command::wait("listZonesMetrics", "Lists zones with the resource usage of their hosts", zones)
        .extends(ZONES)
        .only_for(Role::Admin),
];

fn hosts<'a>(api: &'a Api, caller: Caller, parameters: &'a Parameters) -> HandlerFuture<'a> {
    Box::pin(async move {
        let listed = Listed::by(HOSTS, "host", &Request::new(api, &api.cache.world(), caller, parameters))?;
        let ids = listed.rows.iter().filter_map(|row| id_in(row, "id")).collect();
        let usages = api.monitoring.current(ids).await;
        let world = api.cache.world();
        Ok(listed.extended(|row| {
            if let Some(id) = id_in(row, "id") {
                describe_host(row, &world, id, usages.get(&id));
            }
        }))
    })
}

/// The capacity, allocation and usage of a host. CPU is in MHz and memory in bytes.
#[derive(Clone, Copy)]
struct Load {
    cpu: Amounts,
    memory: Amounts,
}

#[derive(Clone, Copy)]
struct Amounts {
    total: f64,
    allocated: f64,
    /// `None` if the host did not answer.
    used: Option<f64>,
}

impl Load {
    fn of(world: &World, id: HostId, usage: Option<&CurrentUsage>) -> Option<Self> {
        let entry = world.hosts.get(&id)?;
        let (facts, granted) = (entry.facts.as_ref()?, entry.plan.as_ref()?.granted());
        let (mhz, used) =
            (f64::from(facts.cpus) * f64::from(facts.mhz), usage.and_then(|it| Some(it.host?.usage)));
        Some(Self {
            cpu: Amounts {
                total: mhz,
                allocated: granted.mhz as f64,
                used: used.map(|used| used.cpu_percent / 100.0 * mhz),
            },
            memory: Amounts {
                total: (facts.memory_mib << 20) as f64,
                allocated: (granted.memory_mib << 20) as f64,
                used: used.map(|used| used.memory_kib as f64 * 1024.0),
            },
        })
    }
}

fn ghz(mhz: f64) -> String {
    format!("{:.2} Ghz", mhz / 1000.0)
}

fn percent(part: f64, whole: f64) -> Option<String> {
    (whole > 0.0).then(|| format!("{:.2}%", 100.0 * part / whole))
}

fn describe_host(row: &mut Row, world: &World, id: HostId, usage: Option<&CurrentUsage>) {
    let (Some(Load { cpu, memory }), Some(entry)) = (Load::of(world, id, usage), world.hosts.get(&id)) else {
        return;
    };
    let assigned =
        entry.plan.iter().flat_map(|plan| plan.guests.values()).filter(|it| it.granted.memory_mib > 0);
    let guests = entry.report.iter().flat_map(|report| report.guests.values());
    let running = guests.filter(|guest| entry.alive && guest.state == GuestState::Running);
    set(row, "instances", Some(format!("{} / {}", running.count(), assigned.count())));
    set(row, "systeminstances", Some("0 / 0"));
    let power = row.get("outofbandmanagement").and_then(|it| it.get("powerstate")).cloned();
    set(row, "powerstate", power.or_else(|| Some("Disabled".into())));
    set(row, "cputotalghz", Some(ghz(cpu.total)));
    set(row, "cpuallocated", percent(cpu.allocated, cpu.total));
    set(row, "cpuallocatedghz", Some(ghz(cpu.allocated)));
    set(row, "cpuused", cpu.used.and_then(|used| percent(used, cpu.total)));
    set(row, "cpuusedghz", cpu.used.map(ghz));
    set(row, "memorytotalgb", Some(gb(memory.total as u64)));
    set(row, "memoryallocatedgb", Some(gb(memory.allocated as u64)));
    set(row, "memoryused", memory.used.map(|used| used as u64));
    set(row, "memoryusedgb", memory.used.map(|used| gb(used as u64)));

    let Some(CurrentUsage { reading, host: Some(activity), .. }) = usage else { return };
    let Some(host) = reading.host else { return };
    set(row, "cpuloadaverage", Some(host.load));
    set(row, "networkkbsread", Some(host.network.received / 1024));
    set(row, "networkkbswrite", Some(host.network.sent / 1024));
    set(row, "networkread", Some(gb(host.network.received)));
    set(row, "networkwrite", Some(gb(host.network.sent)));
    set(row, "corralnetworkreadrate", Some(activity.per_second(activity.usage.received)));
    set(row, "corralnetworkwriterate", Some(activity.per_second(activity.usage.sent)));
    set(row, "corraldiskavailable", reading.file_systems.get(&DirectoryUse::Disks).map(|it| it.available));
}

fn clusters<'a>(api: &'a Api, caller: Caller, parameters: &'a Parameters) -> HandlerFuture<'a> {
    Box::pin(async move {
        let mut members: BTreeMap<ClusterId, BTreeSet<HostId>> = BTreeMap::new();
        let listed = {
            let world = api.cache.world();
            let listed = Listed::by(CLUSTERS, "cluster", &Request::new(api, &world, caller, parameters))?;
            members.extend(listed.rows.iter().filter_map(|row| Some((id_in(row, "id")?, BTreeSet::new()))));
            for &host in world.hosts.keys() {
                if let Some(hosts) = world.cluster_of(host).and_then(|cluster| members.get_mut(&cluster)) {
                    hosts.insert(host);
                }
            }
            listed
        };
        let usages = api.monitoring.current(members.values().flatten().copied().collect()).await;
        let world = api.cache.world();
        Ok(listed.extended(|row| {
            let hosts = id_in(row, "id").and_then(|id| members.remove(&id)).unwrap_or_default();
            let up = hosts.iter().filter(|id| world.hosts.get(id).is_some_and(|entry| entry.alive)).count();
            set(row, "hosts", Some(format!("{up} / {}", hosts.len())));
            describe_group(row, &world, &hosts, &usages);
        }))
    })
}

fn zones<'a>(api: &'a Api, caller: Caller, parameters: &'a Parameters) -> HandlerFuture<'a> {
    Box::pin(async move {
        let (listed, hosts) = {
            let world = api.cache.world();
            let listed = Listed::by(ZONES, "zone", &Request::new(api, &world, caller, parameters))?;
            let hosts: BTreeSet<_> =
                world.hosts.keys().copied().filter(|_| !listed.rows.is_empty()).collect();
            (listed, hosts)
        };
        let usages = api.monitoring.current(hosts.clone()).await;
        let world = api.cache.world();
        Ok(listed.extended(|row| {
            let enabled = world.all_clusters().filter(|(_, cluster)| !cluster.is_disabled).count();
            set(row, "clusters", Some(format!("{enabled} / {}", world.all_clusters().count())));
            describe_group(row, &world, &hosts, &usages);
        }))
    })
}

/// Adds the sums over `hosts` to the row of a cluster or zone. Usage covers only the hosts that answered.
fn describe_group(
    row: &mut Row,
    world: &World,
    hosts: &BTreeSet<HostId>,
    usages: &BTreeMap<HostId, CurrentUsage>,
) {
    let state = row.get("allocationstate").cloned();
    set(row, "state", state);
    let loads: Vec<_> = hosts.iter().filter_map(|&id| Load::of(world, id, usages.get(&id))).collect();
    let mut describe = |name: &str, of: fn(&Load) -> Amounts, show: fn(f64) -> String| {
        let (mut total, mut allocated, mut measured, mut used) = (0.0, 0.0, 0.0, 0.0);
        for amounts in loads.iter().map(of) {
            total += amounts.total;
            allocated += amounts.allocated;
            measured += amounts.used.map_or(0.0, |_| amounts.total);
            used += amounts.used.unwrap_or(0.0);
        }
        set(row, &format!("{name}total"), Some(show(total)));
        set(row, &format!("{name}allocated"), percent(allocated, total));
        set(row, &format!("{name}used"), percent(used, measured));
    };
    describe("cpu", |load| load.cpu, ghz);
    describe("memory", |load| load.memory, |bytes| gb(bytes as u64));
}
