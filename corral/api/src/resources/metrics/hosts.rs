//! The usage of hosts, and its sums for clusters and the zone.

use std::collections::{BTreeMap, BTreeSet};

use corral_model::{ClusterId, CurrentUsage, DirectoryUse, GuestState, HostId, Role, World};
use corral_responses as responses;

use super::{gb, listed_by};
use crate::auth::caller::Caller;
use crate::command::{Command, HandlerFuture};
use crate::context::api::Api;
use crate::context::request::Request;
use crate::output::fields::percent;
use crate::parameters::Parameters;
use crate::resources::{host, topology, zone};

const HOSTS: &Command = Command::named(host::LIST, "listHosts");
const CLUSTERS: &Command = Command::named(topology::cluster::COMMANDS, "listClusters");
const ZONES: &Command = Command::named(zone::COMMANDS, "listZones");

pub(crate) const COMMANDS: &[Command] = &[
    Command::wait("listHostsMetrics", "Lists hosts with their resource usage", hosts)
        .extends(HOSTS)
        .returns::<responses::HostMetrics>(),
    Command::wait("listClustersMetrics", "Lists clusters with the resource usage of their hosts", clusters)
        .extends(CLUSTERS)
        .returns::<responses::ClusterMetrics>(),
    Command::wait("listZonesMetrics", "Lists zones with the resource usage of their hosts", zones)
        .extends(ZONES)
        .only_for(Role::Admin)
        .returns::<responses::ZoneMetrics>(),
];

fn hosts<'a>(api: &'a Api, caller: Caller, parameters: &'a Parameters) -> HandlerFuture<'a> {
    Box::pin(async move {
        let listed = listed_by::<responses::Host>(
            HOSTS,
            "host",
            &Request::new(api, &api.cache.world(), caller, parameters),
        )?;
        let ids = listed.rows().iter().filter_map(|host| host.id.parse().ok()).collect();
        let usages = api.monitoring.current(ids).await;
        let world = api.cache.world();
        Ok(listed.answer("host", |host| describe_host(&world, host, &usages)))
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

fn describe_host(
    world: &World,
    host: responses::Host,
    usages: &BTreeMap<HostId, CurrentUsage>,
) -> responses::HostMetrics {
    let id: Option<HostId> = host.id.parse().ok();
    let usage = id.and_then(|id| usages.get(&id));
    let Some((Load { cpu, memory }, entry)) =
        id.and_then(|id| Load::of(world, id, usage).zip(world.hosts.get(&id)))
    else {
        return responses::HostMetrics { host, ..Default::default() };
    };
    let assigned =
        entry.plan.iter().flat_map(|plan| plan.guests.values()).filter(|it| it.granted.memory_mib > 0);
    let guests = entry.report.iter().flat_map(|report| report.guests.values());
    let running = guests.filter(|guest| entry.alive && guest.state == GuestState::Running);
    let measured = usage.and_then(|usage| Some((&usage.reading, usage.reading.host?, usage.host?)));
    let network = measured.map(|(_, machine, _)| machine.network);
    responses::HostMetrics {
        instances: Some(format!("{} / {}", running.count(), assigned.count())),
        systeminstances: Some("0 / 0".into()),
        powerstate: Some(host.outofbandmanagement.powerstate.clone()),
        host,
        cputotalghz: Some(ghz(cpu.total)),
        cpuallocatedghz: Some(ghz(cpu.allocated)),
        cpuused: cpu.used.and_then(|used| percent(used, cpu.total)),
        cpuusedghz: cpu.used.map(ghz),
        memorytotalgb: Some(gb(memory.total as u64)),
        memoryallocatedgb: Some(gb(memory.allocated as u64)),
        memoryused: memory.used.map(|used| used as u64),
        memoryusedgb: memory.used.map(|used| gb(used as u64)),
        cpuloadaverage: measured.map(|(_, machine, _)| machine.load),
        networkkbsread: network.map(|it| it.received / 1024),
        networkkbswrite: network.map(|it| it.sent / 1024),
        networkread: network.map(|it| gb(it.received)),
        networkwrite: network.map(|it| gb(it.sent)),
        corralnetworkreadrate: measured.map(|(.., activity)| activity.per_second(activity.usage.received)),
        corralnetworkwriterate: measured.map(|(.., activity)| activity.per_second(activity.usage.sent)),
        corraldiskavailable: measured
            .and_then(|(reading, ..)| Some(reading.file_systems.get(&DirectoryUse::Disks)?.available)),
    }
}

fn clusters<'a>(api: &'a Api, caller: Caller, parameters: &'a Parameters) -> HandlerFuture<'a> {
    Box::pin(async move {
        let mut members: BTreeMap<ClusterId, BTreeSet<HostId>> = BTreeMap::new();
        let listed = {
            let world = api.cache.world();
            let listed = listed_by::<responses::Cluster>(
                CLUSTERS,
                "cluster",
                &Request::new(api, &world, caller, parameters),
            )?;
            members
                .extend(listed.rows().iter().filter_map(|row| Some((row.id.parse().ok()?, BTreeSet::new()))));
            for &host in world.hosts.keys() {
                if let Some(hosts) = world.cluster_of(host).and_then(|cluster| members.get_mut(&cluster)) {
                    hosts.insert(host);
                }
            }
            listed
        };
        let usages = api.monitoring.current(members.values().flatten().copied().collect()).await;
        let world = api.cache.world();
        Ok(listed.answer("cluster", |cluster| {
            let hosts = cluster.id.parse().ok().and_then(|id| members.remove(&id)).unwrap_or_default();
            let up = hosts.iter().filter(|id| world.hosts.get(id).is_some_and(|entry| entry.alive)).count();
            let usage = describe_group(&world, &cluster.allocationstate, &hosts, &usages);
            responses::ClusterMetrics { cluster, hosts: format!("{up} / {}", hosts.len()), usage }
        }))
    })
}

fn zones<'a>(api: &'a Api, caller: Caller, parameters: &'a Parameters) -> HandlerFuture<'a> {
    Box::pin(async move {
        let (listed, hosts) = {
            let world = api.cache.world();
            let listed =
                listed_by::<responses::Zone>(ZONES, "zone", &Request::new(api, &world, caller, parameters))?;
            let hosts: BTreeSet<_> =
                world.hosts.keys().copied().filter(|_| !listed.rows().is_empty()).collect();
            (listed, hosts)
        };
        let usages = api.monitoring.current(hosts.clone()).await;
        let world = api.cache.world();
        Ok(listed.answer("zone", |zone| {
            let enabled = world.all_clusters().filter(|(_, cluster)| !cluster.is_disabled).count();
            let usage = describe_group(&world, &zone.allocationstate, &hosts, &usages);
            responses::ZoneMetrics {
                zone,
                clusters: format!("{enabled} / {}", world.all_clusters().count()),
                usage,
            }
        }))
    })
}

/// Returns the sums over the `hosts` of a cluster or zone. Usage covers only the hosts that answered.
fn describe_group(
    world: &World,
    state: &str,
    hosts: &BTreeSet<HostId>,
    usages: &BTreeMap<HostId, CurrentUsage>,
) -> responses::GroupUsage {
    let loads: Vec<_> = hosts.iter().filter_map(|&id| Load::of(world, id, usages.get(&id))).collect();
    let sum = |of: fn(&Load) -> Amounts| {
        let (mut total, mut allocated, mut measured, mut used) = (0.0, 0.0, 0.0, 0.0);
        for amounts in loads.iter().map(of) {
            total += amounts.total;
            allocated += amounts.allocated;
            measured += amounts.used.map_or(0.0, |_| amounts.total);
            used += amounts.used.unwrap_or(0.0);
        }
        (total, percent(allocated, total), percent(used, measured))
    };
    let (mhz, cpuallocated, cpuused) = sum(|load| load.cpu);
    let (bytes, memoryallocated, memoryused) = sum(|load| load.memory);
    responses::GroupUsage {
        state: state.into(),
        cputotal: ghz(mhz),
        cpuallocated,
        cpuused,
        memorytotal: gb(bytes as u64),
        memoryallocated,
        memoryused,
    }
}
