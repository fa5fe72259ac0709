//! The recent usage of VMs and hosts. Each host keeps the samples that it took.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use corral_model::{Activity, HostId, Role, UsageQuery, VmId, VmState};
use corral_responses as responses;

use crate::auth::caller::Caller;
use crate::command::{Command, HandlerFuture, PAGE, Parameter, date, id, list, text};
use crate::context::api::Api;
use crate::context::request::Request;
use crate::error::ApiError;
use crate::list::{Keyword, List};
use crate::parameters::Parameters;
use crate::parameters::period::period;
use crate::time::time;

const FILTERS: &[Parameter] = &[id("id"), list("ids"), text("name"), date("startdate"), date("enddate")];

pub(crate) const COMMANDS: &[Command] = &[
    Command::wait("listVirtualMachinesUsageHistory", "Lists the recent resource usage of VMs", vms)
        .takes(FILTERS)
        .shares(&[PAGE])
        .only_reads()
        .returns::<responses::VmUsageHistory>(),
    Command::wait("listHostsUsageHistory", "Lists the recent resource usage of hosts", hosts)
        .takes(FILTERS)
        .shares(&[PAGE])
        .only_reads()
        .only_for(Role::Admin)
        .returns::<responses::HostUsageHistory>(),
];

/// The maximum number of samples in a response, unless it has more rows than that.
const SAMPLES_MAX: usize = 15_000;

/// The maximum number of VMs that a query to a host names. A longer list would exceed the size of a request.
const NAMED_VMS_MAX: usize = 2000;

/// The largest cloud in which all hosts are asked for a VM's history, which then covers its earlier hosts too.
const ALL_HOSTS_MAX: usize = 32;

/// Returns a query for the requested period that selects nothing yet.
fn empty_query(parameters: &Parameters) -> Result<UsageQuery, ApiError> {
    let (from_ms, to_ms) = period(parameters)?.into_inner();
    if from_ms > to_ms {
        return Err(invalid!("startdate", "must not be after enddate"));
    }
    Ok(UsageQuery { host: false, vms: Some(BTreeSet::new()), from_ms, to_ms, samples_max: 0 })
}

fn requested_ids<Id: FromStr>(parameters: &Parameters) -> Result<Vec<Id>, ApiError> {
    match parameters.id("id")? {
        Some(_) if parameters.is_set("ids") => {
            Err(ApiError::parameter("id and ids cannot be passed together"))
        }
        Some(id) => Ok(vec![id]),
        None => parameters.ids("ids", usize::MAX),
    }
}

/// Reads `name`, which as in CloudStack matches a part of a name.
fn name_part(parameters: &Parameters) -> Result<Option<Keyword>, ApiError> {
    Ok(parameters.text("name")?.map(Keyword::new))
}

fn samples_for_each(rows: usize) -> usize {
    (SAMPLES_MAX / rows.max(1)).max(1)
}

fn vms<'a>(api: &'a Api, caller: Caller, parameters: &'a Parameters) -> HandlerFuture<'a> {
    Box::pin(async move {
        let (query, ids) = (empty_query(parameters)?, requested_ids::<VmId>(parameters)?);
        let mut wanted: BTreeMap<HostId, BTreeSet<VmId>> = BTreeMap::new();
        let page = {
            let world = api.cache.world();
            // As in CloudStack, only an administrator sees the VMs of other accounts without naming them.
            let is_wide = caller.role == Role::Admin || !ids.is_empty();
            let request = Request::new(api, &world, caller, parameters);
            let page = List::accessible(&request, world.vms.specs(), |(_, vm)| vm.account)
                .among(ids, |&(id, _)| id)
                .only(|(_, vm)| is_wide || vm.account == caller.account)
                .filter(name_part(parameters)?, |(_, vm), part| part.is_in(&[&vm.name, &vm.display_name]))
                .keyword(|&(id, vm), keyword| {
                    keyword.is_in(&[&vm.name, &vm.display_name])
                        || keyword.is(&VmState::of(&world, id).to_string())
                })
                .sorted_by(|&(id, vm)| (vm.created_ms, id))
                .page(|&(id, vm)| {
                    let (name, displayname) = (vm.name.clone(), vm.display_name.clone());
                    (
                        id,
                        responses::VmUsageHistory {
                            id: id.to_string(),
                            name,
                            displayname,
                            stats: Vec::new(),
                        },
                    )
                })?;
            for &(id, _) in page.rows() {
                let all = world.hosts.keys().copied().filter(|_| world.hosts.len() <= ALL_HOSTS_MAX);
                let last = world.vms.status(id).and_then(|allocation| allocation.host);
                for host in all.take(ALL_HOSTS_MAX).chain(last) {
                    wanted.entry(host).or_default().insert(id);
                }
            }
            page
        };
        let samples_max = samples_for_each(page.rows().len());
        let histories = api.monitoring.ask(wanted.keys().copied().collect(), |source, host| {
            let vms = wanted.get(&host).filter(|vms| vms.len() <= NAMED_VMS_MAX).cloned();
            source.history(host, UsageQuery { vms, samples_max, ..query.clone() })
        });
        let mut samples: BTreeMap<VmId, Vec<Activity>> = BTreeMap::new();
        for (id, part) in histories.await.into_values().flat_map(|history| history.vms) {
            samples.entry(id).or_default().extend(part);
        }
        Ok(page.answer("virtualmachine", |(id, row)| {
            let mut samples = samples.remove(&id).unwrap_or_default();
            samples.sort_by_key(|sample| sample.at_ms);
            responses::VmUsageHistory {
                stats: Activity::thin(&samples, samples_max).iter().map(describe_vm_sample).collect(),
                ..row
            }
        }))
    })
}

fn hosts<'a>(api: &'a Api, caller: Caller, parameters: &'a Parameters) -> HandlerFuture<'a> {
    Box::pin(async move {
        let query = empty_query(parameters)?;
        let page = {
            let world = api.cache.world();
            let hosts =
                world.hosts.iter().filter_map(|(&id, it)| Some((id, &it.host.as_ref()?.name, it.alive)));
            List::for_root_admins(&Request::new(api, &world, caller, parameters), hosts)
                .among(requested_ids::<HostId>(parameters)?, |&(id, ..)| id)
                .filter(name_part(parameters)?, |&(_, name, _), part| part.is_in(&[name]))
                .keyword(|&(_, name, is_up), keyword| {
                    keyword.is_in(&[name]) || keyword.is(if is_up { "Up" } else { "Disconnected" })
                })
                .page(|&(id, name, _)| (id, name.clone()))?
        };
        let query = UsageQuery { host: true, samples_max: samples_for_each(page.rows().len()), ..query };
        let ids = page.rows().iter().map(|&(id, _)| id).collect();
        let histories = api.monitoring.ask(ids, |source, host| source.history(host, query.clone())).await;
        Ok(page.answer("host", |(id, name)| {
            let stats = histories.get(&id).into_iter().flat_map(|it| &it.host).map(describe_sample).collect();
            responses::HostUsageHistory { id: id.to_string(), name, stats }
        }))
    })
}

fn describe_sample(&Activity { at_ms, duration_ms, usage, .. }: &Activity) -> responses::UsageSample {
    let mib = |bytes: u64| format!("{:.2} MiB", bytes as f64 / 1024.0 / 1024.0);
    responses::UsageSample {
        timestamp: time(at_ms),
        corralinterval: duration_ms,
        cpuused: format!("{}%", (usage.cpu_percent * 100.0).round() / 100.0),
        memorykbs: usage.memory_kib,
        networkkbsread: usage.received / 1024,
        networkkbswrite: usage.sent / 1024,
        networkread: mib(usage.received),
        networkwrite: mib(usage.sent),
    }
}

fn describe_vm_sample(activity: &Activity) -> responses::VmUsageSample {
    let usage = activity.usage;
    responses::VmUsageSample {
        common: describe_sample(activity),
        memoryintfreekbs: -1,
        memorytargetkbs: usage.memory_kib,
        diskioread: usage.reads,
        diskiowrite: usage.writes,
        diskiopstotal: usage.reads.saturating_add(usage.writes),
        diskkbsread: usage.read / 1024,
        diskkbswrite: usage.written / 1024,
        corralmemoryresidentkbs: activity.resident_kib,
    }
}
