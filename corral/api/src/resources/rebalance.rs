//! Rebalancing plans, which CloudStack calls DRS plans.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use corral_model::{
    ClusterId, HostId, JobId, Rebalance, RebalanceId, RebalanceStep, Resource as _, Role, StepState,
    Transaction, VmId, VmState, World,
};
use corral_planner::controller::propose_rebalance;
use corral_responses as responses;
use uuid::Uuid;

use crate::change::Change;
use crate::change::operation::UserOperation;
use crate::command::{Command, PAGE, id, map, number};
use crate::context::request::Request;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::time::{now_ms, time};

/// The number of migrations that a plan may have unless the caller gives a limit.
const STEPS_DEFAULT: usize = 50;
const STEPS_MAX: usize = 200;

pub(super) const COMMANDS: &[Command] = &[
    Command::read(
        "generateClusterDrsPlan",
        "Proposes migrations that even out the load of a cluster",
        generate,
    )
    .takes(&[
        id("id").about("The ID of the cluster (see listClusters)").required(),
        number("migrations").about("The maximum number of migrations; the default is 50"),
    ])
    .only_for(Role::Admin)
    .returns::<responses::RebalancePlan>(),
    Command::change(
        "executeClusterDrsPlan",
        "Begins a list of migrations, which run one after another",
        execute,
    )
    .takes(&[
        id("id").about("The ID of the cluster (see listClusters)").required(),
        map("migrateto").about("The migrations, as migrateto[0].vm and migrateto[0].host"),
    ])
    .asynchronous()
    .only_for(Role::Admin)
    .event("CLUSTER.DRS", "Cluster")
    .returns::<responses::RebalancePlan>(),
    Command::read("listClusterDrsPlan", "Lists the running and recent rebalancing plans", list)
        .takes(&[id("id"), id("clusterid")])
        .shares(&[PAGE])
        .only_for(Role::Admin)
        .returns::<responses::RebalancePlan>(),
];

fn cluster(request: &Request<'_>) -> Result<ClusterId, ApiError> {
    let id = request.parameters.required_id("id")?;
    request.world.cluster(id).map(|_| id).ok_or_else(|| ApiError::no_such("id", id))
}

fn generate(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, cluster) = (request.world, cluster(request)?);
    let steps_max = request.parameters.read("migrations")?.unwrap_or(STEPS_DEFAULT);
    if !(1..=STEPS_MAX).contains(&steps_max) {
        return Err(ApiError::parameter(format_args!(
            "the number of migrations must be from 1 to {STEPS_MAX}"
        )));
    }
    let proposal = propose_rebalance(world, cluster, steps_max, now_ms()).map_err(ApiError::parameter)?;
    let hosts = proposal.loads.iter().map(|(&id, &(before, after))| responses::HostLoad {
        id: id.to_string(),
        name: host_name(world, id).map(Into::into),
        loadbefore: (before + 5) / 10,
        loadafter: (after + 5) / 10,
    });
    let plan = responses::RebalancePlan {
        id: None,
        clusterid: cluster.to_string(),
        kind: "MANUAL".into(),
        status: "UNDER_REVIEW".into(),
        created: None,
        migrations: proposal.steps.iter().map(|step| describe_step(world, step, None)).collect(),
        hosts: hosts.collect(),
    };
    // CloudStack names the plan like the response that contains it, and its clients expect that.
    Ok(Answer::named("generateclusterdrsplanresponse", &plan))
}

fn execute(request: &Request<'_>) -> Result<Change, ApiError> {
    let (world, cluster, (zone, _)) = (request.world, cluster(request)?, request.zone()?);
    let steps = requested_steps(request, cluster)?;
    if let Some((id, _)) =
        world.rebalances.specs().find(|(_, it)| it.cluster == cluster && it.current().is_some())
    {
        return Err(ApiError::parameter(format_args!(
            "plan {id} is still running in this cluster; wait for it to end"
        )));
    }
    let (id, account) = (Uuid::new_v4().into(), request.caller.account);
    let plan = Rebalance { cluster, account, user: request.user_name(), created_ms: now_ms(), steps };
    let operation = UserOperation {
        resource: ("Cluster", cluster.into()),
        owner: account,
        description: format!("Began rebalancing plan {id}; migrations: {}", plan.steps.len()),
    };
    let transaction = Transaction::default().create(Rebalance::path(zone, id), &plan);
    operation.complete(request, transaction, Answer::named("drsPlan", &describe_plan(world, id, &plan)))
}

/// Reads and checks the parameter `migrateto`.
fn requested_steps(request: &Request<'_>, cluster: ClusterId) -> Result<Vec<RebalanceStep>, ApiError> {
    let (world, rows, mut seen) = (request.world, request.parameters.rows("migrateto")?, BTreeSet::new());
    if !(1..=STEPS_MAX).contains(&rows.len()) {
        return Err(ApiError::parameter(format_args!("a plan must have 1 to {STEPS_MAX} migrations")));
    }
    let steps = rows.iter().map(|row| {
        // The Go SDK sends each row as a key and a value.
        let read = |name: &str, alias: &str| {
            let text = row.get(name).or_else(|| row.get(alias));
            let text = text.ok_or_else(|| ApiError::parameter("each row of migrateto needs vm and host"))?;
            text.parse::<Uuid>().map_err(|_| ApiError::no_such("migrateto", text))
        };
        let (vm, to): (VmId, HostId) = (read("vm", "key")?.into(), read("host", "value")?.into());
        let name = &world.vms.spec(vm).ok_or_else(|| ApiError::no_such("migrateto", vm))?.name;
        let of_host = world.cluster_of(to).ok_or_else(|| ApiError::no_such("migrateto", to))?;
        let running = world.vms.status(vm).filter(|_| VmState::of(world, vm) == VmState::Running);
        let problem =
            match running.and_then(|allocation| Some((allocation.host?, allocation.is_tied_to_host()))) {
                _ if !seen.insert(vm) => "appears twice in migrateto",
                None => "is not running",
                Some((_, true)) => "has a disk that is local to its host",
                Some((from, _)) if from == to => "already runs on its destination",
                Some((from, _)) if of_host != cluster || world.cluster_of(from) != Some(cluster) => {
                    "or its destination is in another cluster"
                }
                Some((from, _)) => return Ok(RebalanceStep { vm, from, to, state: StepState::Waiting }),
            };
        Err(ApiError::parameter(format_args!("the VM {name} {problem}; generate a new plan")))
    });
    steps.collect()
}

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    List::for_root_admins(request, request.world.rebalances.specs())
        .ids(|&(id, _)| id)
        .fields(&["clusterid"])
        .keyword_in(&["status"])
        .sorted_by(|&(id, plan)| Reverse((plan.created_ms, id)))
        .answer("drsPlan", |&(id, plan)| describe_plan(request.world, id, plan))
}

fn host_name(world: &World, id: HostId) -> Option<&str> {
    world.hosts.spec(id).map(|host| host.name.as_str())
}

fn describe_plan(world: &World, id: RebalanceId, plan: &Rebalance) -> responses::RebalancePlan {
    let job = |index| Some(Rebalance::job(id, index)).filter(|job| world.jobs.contains_key(job));
    responses::RebalancePlan {
        id: Some(id.to_string()),
        clusterid: plan.cluster.to_string(),
        kind: "MANUAL".into(),
        status: if plan.current().is_some() { "IN_PROGRESS" } else { "COMPLETED" }.into(),
        created: Some(time(plan.created_ms)),
        migrations: plan
            .steps
            .iter()
            .enumerate()
            .map(|(index, step)| describe_step(world, step, job(index)))
            .collect(),
        hosts: Vec::new(),
    }
}

fn describe_step(world: &World, step: &RebalanceStep, jobid: Option<JobId>) -> responses::RebalanceStep {
    let (jobstatus, errortext) = match &step.state {
        StepState::Waiting => (None, None),
        StepState::Running => (Some("IN_PROGRESS"), None),
        StepState::Done => (Some("SUCCEEDED"), None),
        StepState::Failed(reason) => (Some("FAILED"), Some(reason.as_str())),
    };
    responses::RebalanceStep {
        virtualmachineid: step.vm.to_string(),
        virtualmachinename: world.vms.spec(step.vm).map(|vm| vm.name.clone()),
        sourcehostid: step.from.to_string(),
        sourcehostname: host_name(world, step.from).map(Into::into),
        destinationhostid: step.to.to_string(),
        destinationhostname: host_name(world, step.to).map(Into::into),
        jobid: jobid.map(|id| id.to_string()),
        jobstatus: jobstatus.map(Into::into),
        errortext: errortext.map(Into::into),
    }
}
