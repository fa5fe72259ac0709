//! High availability (HA) of hosts, which powers off a silent host, and an operator's declaration that a host is off.

use corral_model::{HostId, Role, World, path};
use corral_planner::StorageUsage;
use corral_planner::power::Guards;
use corral_responses as responses;

use super::power::Edit;
use crate::change::Change;
use crate::command::{Command, id, text};
use crate::context::request::Request;
use crate::describe::{self, HA_PROVIDER};
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::time::now_ms;

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listHostHAProviders", "Lists the providers of host HA", providers)
        .takes(&[text("hypervisor").required().always("KVM")])
        .only_for(Role::Admin)
        .returns::<responses::HostHaProvider>(),
    Command::read("listHostHAResources", "Lists the HA state of hosts", resources)
        .takes(&[id("hostid")])
        .only_for(Role::Admin)
        .returns::<responses::HostHa>(),
    Command::change("configureHAForHost", "Sets the HA provider of a host", configure)
        .takes(&[
            id("hostid").required(),
            text("provider").about("The provider of host HA (see listHostHAProviders)").required(),
        ])
        .asynchronous()
        .only_for(Role::Admin)
        .event("HA.RESOURCE.CONFIGURE", "Host")
        .returns::<responses::HostHa>(),
    Command::change("enableHAForHost", "Makes Corral power a host off when it falls silent", enable)
        .takes(&[id("hostid").required()])
        .asynchronous()
        .only_for(Role::Admin)
        .event("HA.RESOURCE.ENABLE", "Host")
        .returns::<responses::HostHa>(),
    Command::change("disableHAForHost", "Stops Corral from powering off a silent host", disable)
        .takes(&[id("hostid").required()])
        .asynchronous()
        .only_for(Role::Admin)
        .event("HA.RESOURCE.DISABLE", "Host")
        .returns::<responses::HostHa>(),
    Command::change("declareHostAsDegraded", "Declares that a disconnected host has no power", declare)
        .takes(&[id("id").required()])
        .asynchronous()
        .only_for(Role::Admin)
        .event("HOST.DECLARE.DEGRADED", "Host")
        .returns::<responses::Host>(),
    Command::change("cancelHostAsDegraded", "Withdraws the declaration that a host has no power", cancel)
        .takes(&[id("id").required()])
        .asynchronous()
        .only_for(Role::Admin)
        .event("HOST.CANCEL.DEGRADED", "Host")
        .returns::<responses::Host>(),
];

fn providers(request: &Request<'_>) -> Result<Answer, ApiError> {
    List::for_root_admins(request, [HA_PROVIDER])
        .unpaged_answer("haprovider", |&name| responses::HostHaProvider { haprovider: name.into() })
}

fn resources(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, wanted) = (request.world, request.parameters.id::<HostId>("hostid")?);
    if let Some(unknown) = wanted.filter(|host| world.hosts.spec(*host).is_none()) {
        return Err(ApiError::no_such("hostid", unknown));
    }
    let guards = Guards::new(world, now_ms());
    List::for_root_admins(request, world.power.specs().filter(|(_, spec)| spec.has_ha_provider))
        .among(wanted, |&(host, _)| host)
        .unpaged_answer("hostha", |&(host, _)| responses::HostHa {
            corralwhy: guards.explain(host),
            ..describe::host_ha(world, host)
        })
}

fn configure(request: &Request<'_>) -> Result<Change, ApiError> {
    let mut edit = Edit::new(request, "hostid")?;
    if !request.parameters.required("provider")?.eq_ignore_ascii_case(HA_PROVIDER) {
        return Err(invalid!("provider", "must be kvmhaprovider; Corral has no other provider"));
    }
    edit.spec.has_ha_provider = true;
    complete(request, &edit, "configuring HA for")
}

fn enable(request: &Request<'_>) -> Result<Change, ApiError> {
    let mut edit = Edit::new(request, "hostid")?;
    // There is only one provider, so it need not be configured first.
    (edit.spec.has_ha_provider, edit.spec.is_ha_enabled) = (true, true);
    complete(request, &edit, "enabling HA for")
}

fn disable(request: &Request<'_>) -> Result<Change, ApiError> {
    let mut edit = Edit::new(request, "hostid")?;
    edit.spec.is_ha_enabled = false;
    complete(request, &edit, "disabling HA for")
}

fn complete(request: &Request<'_>, edit: &Edit<'_>, action: &str) -> Result<Change, ApiError> {
    let answer = responses::HostHa {
        hostid: edit.host.to_string(),
        haenable: edit.spec.is_ha_enabled,
        hastate: None,
        haprovider: edit.spec.has_ha_provider.then(|| HA_PROVIDER.into()),
        status: Some(true),
        corralwhy: None,
    };
    edit.operation(action).complete(request, edit.transaction()?, Answer::named("hostha", &answer))
}

fn declare(request: &Request<'_>) -> Result<Change, ApiError> {
    let (mut edit, world, (zone, _)) = (Edit::new(request, "id")?, request.world, request.zone()?);
    let host = edit.host;
    let is_running = world.members.get(&host).is_some_and(|member| member.alive);
    let Some(absence) = world.absence(host).filter(|_| !is_running) else {
        return Err(ApiError::parameter(
            "Corral is running on that host; only a disconnected host can be declared off",
        ));
    };
    edit.spec.declared_off = Some(absence);
    let transaction = edit.transaction()?.check_absent(path::alive(zone, host));
    let operation = edit.operation("declaring as degraded");
    operation.complete(request, transaction, host_answer(world, host, true)?)
}

fn cancel(request: &Request<'_>) -> Result<Change, ApiError> {
    let mut edit = Edit::new(request, "id")?;
    // A declaration that has ended with the host's return can still be cancelled, as CloudStack's clients expect.
    if edit.spec.declared_off.take().is_none() {
        return Err(ApiError::parameter("the host is not declared as degraded"));
    }
    let operation = edit.operation("ending the degraded state of");
    operation.complete(request, edit.transaction()?, host_answer(request.world, edit.host, false)?)
}

fn host_answer(world: &World, host: HostId, is_degraded: bool) -> Result<Answer, ApiError> {
    let no_such = || ApiError::no_such("id", host);
    let record = world.hosts.spec(host).ok_or_else(no_such)?;
    let described = describe::host(world, &StorageUsage::of(world), host).ok_or_else(no_such)?;
    let resourcestate =
        if is_degraded { "Degraded" } else { describe::resource_state(&world.hosts[&host], record) };
    Ok(Answer::named("host", &responses::Host { resourcestate: resourcestate.into(), ..described }))
}
