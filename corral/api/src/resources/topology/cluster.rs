//! Clusters, which group hosts.

use corral_model::settings::{CPU_OVERPROVISIONING_FACTOR, Hundredths, MEM_OVERPROVISIONING_FACTOR};
use corral_model::{
    Area, Cluster, ClusterId, Pod, Resource as _, Role, Scope, Transaction, World, Zone, ZoneId,
};
use corral_responses as responses;
use uuid::Uuid;

use super::{allocation_state, check_count, check_name, is_disabled, name_path, reserve_name};
use crate::change::Change;
use crate::command::{Command, Fixed, PAGE, Unsupported, flag, id, text};
use crate::context::request::Request;
use crate::describe;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;

const KIND: &str = "clusters";

pub(crate) const COMMANDS: &[Command] = &[
    Command::read("listClusters", "Lists clusters of hosts; only root administrators see them", list)
        .takes(&[
            id("id"),
            text("name"),
            id("podid"),
            id("zoneid"),
            text("allocationstate"),
            flag("showcapacities"),
            text("arch").always("x86_64"),
            text("clustertype").always("CloudManaged"),
            text("hypervisor").always("KVM"),
            text("managedstate").about("Managed").always("Managed"),
            text("storageaccessgroup").never(),
        ])
        .shares(&[PAGE])
        .returns::<responses::Cluster>(),
    Command::change("addCluster", "Creates a cluster, which is a group of hosts in a pod", add)
        .takes(&[
            text("clustername").required(),
            id("podid").required(),
            id("zoneid").required(),
            text("allocationstate"),
            text("clustertype"),
            text("hypervisor"),
        ])
        .only_for(Role::Admin)
        .restricts(&[
            Unsupported(&[
                "extensionid",
                "externaldetails",
                "guestvswitchname",
                "guestvswitchtype",
                "ovm3cluster",
                "ovm3pool",
                "ovm3vip",
                "password",
                "publicvswitchname",
                "publicvswitchtype",
                "storageaccessgroups",
                "url",
                "username",
                "vsmipaddress",
                "vsmpassword",
                "vsmusername",
            ]),
            Fixed(&["hypervisor"], "KVM"),
            Fixed(&["arch"], "x86_64"),
            Fixed(&["clustertype"], "CloudManaged"),
        ])
        .event("CLUSTER.ADD", "Cluster")
        .returns::<responses::Cluster>(),
    Command::change("updateCluster", "Renames, enables or disables a cluster", update)
        .takes(&[id("id").required(), text("clustername"), text("allocationstate")])
        .only_for(Role::Admin)
        .restricts(&[
            Unsupported(&["externaldetails"]),
            Fixed(&["hypervisor"], "KVM"),
            Fixed(&["arch"], "x86_64"),
            Fixed(&["clustertype"], "CloudManaged"),
            Fixed(&["managedstate"], "Managed"),
        ])
        .event("CLUSTER.UPDATE", "Cluster")
        .returns::<responses::Cluster>(),
    Command::change("deleteCluster", "Deletes a cluster that has no hosts", delete)
        .takes(&[id("id").required()])
        .only_for(Role::Admin)
        .event("CLUSTER.DELETE", "Cluster")
        .returns::<responses::Success>(),
];

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, shows_capacity) = (request.world, request.parameters.flag("showcapacities", false));
    let zone = request.zone()?;
    List::for_root_admins(request, world.all_clusters())
        .ids(|&(id, _)| id)
        .fields(&["podid", "zoneid", "allocationstate"])
        .name_and_keyword(&["hypervisortype"])
        .answer("cluster", |(id, cluster)| responses::Cluster {
            capacity: shows_capacity
                .then(|| describe::area_capacity(world, Area { pod: None, cluster: Some(*id) })),
            ..describe_in_zone(world, zone, *id, cluster)
        })
}

fn add(request: &Request<'_>) -> Result<Change, ApiError> {
    let parameters = request.parameters;
    request.check_zone()?;
    let cluster = Cluster {
        name: parameters.required("clustername")?.into(),
        pod: parameters.required_id("podid")?,
        is_disabled: is_disabled(parameters)?.unwrap_or(false),
    };
    let (id, transaction) = create(request, &cluster)?;
    Ok(Change {
        transaction,
        answer: Answer::single_row("cluster", &describe_cluster(request, id, &cluster)?),
    })
}

/// Returns the id of a new cluster, and the transaction that creates it.
pub(super) fn create(request: &Request<'_>, cluster: &Cluster) -> Result<(ClusterId, Transaction), ApiError> {
    let (world, id) = (request.world, Uuid::new_v4().into());
    check_count(KIND, world.clusters.len())?;
    world.pod(cluster.pod).ok_or_else(|| ApiError::no_such("podid", cluster.pod))?;
    let created = store(request, id, cluster)?;
    // Rewriting the pod's record makes a concurrent `deletePod` start over, and find the cluster.
    Ok(match world.pods.get(&cluster.pod) {
        Some(pod) => (id, created.set(Pod::path(request.zone()?.0, cluster.pod), pod, &pod.record)),
        None => (id, created),
    })
}

fn update(request: &Request<'_>) -> Result<Change, ApiError> {
    let (id, parameters) = (request.parameters.required_id("id")?, request.parameters);
    let before = request.world.cluster(id).ok_or_else(|| ApiError::no_such("id", id))?;
    let cluster = Cluster {
        name: parameters.text("clustername")?.unwrap_or(&before.name).into(),
        pod: before.pod,
        is_disabled: is_disabled(parameters)?.unwrap_or(before.is_disabled),
    };
    let answer = Answer::named("cluster", &describe_cluster(request, id, &cluster)?);
    Ok(Change { transaction: store(request, id, &cluster)?, answer })
}

fn store(request: &Request<'_>, id: ClusterId, cluster: &Cluster) -> Result<Transaction, ApiError> {
    let others = request.world.all_clusters().filter(|(other, _)| *other != id);
    check_name("cluster", &cluster.name, others.map(|(_, known)| known.name.clone()))?;
    let stored = request.world.clusters.get(&id);
    let transaction = reserve_name(KIND, &id, stored.map(|stored| stored.name.as_str()), &cluster.name);
    Ok(transaction.put(Cluster::path(request.zone()?.0, id), stored, cluster))
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let (id, world, (zone, _)) =
        (request.parameters.required_id::<ClusterId>("id")?, request.world, request.zone()?);
    if id == ClusterId::default_of(zone) {
        return Err(ApiError::parameter("the default cluster cannot be deleted, because new hosts join it"));
    }
    let cluster = world.clusters.get(&id).ok_or_else(|| ApiError::no_such("id", id))?;
    let transaction = Transaction::default()
        .delete_unchanged(Cluster::path(zone, id), cluster)
        .delete(name_path(KIND, &cluster.name));
    Ok(Change { transaction, answer: Answer::success() })
}

fn describe_cluster(
    request: &Request<'_>,
    id: ClusterId,
    cluster: &Cluster,
) -> Result<responses::Cluster, ApiError> {
    Ok(describe_in_zone(request.world, request.zone()?, id, cluster))
}

fn describe_in_zone(
    world: &World,
    (zoneid, zone): (ZoneId, &Zone),
    id: ClusterId,
    cluster: &Cluster,
) -> responses::Cluster {
    let ratio = |setting| {
        let factor = world.setting::<Hundredths>(setting, Scope::Cloud);
        format!("{:?}", f64::from(factor.0) / 100.0)
    };
    responses::Cluster {
        id: id.to_string(),
        name: cluster.name.clone(),
        podid: cluster.pod.to_string(),
        podname: world.pod(cluster.pod).map_or_default(|pod| pod.name.clone()),
        zoneid: zoneid.to_string(),
        zonename: zone.name.clone(),
        allocationstate: allocation_state(cluster.is_disabled).into(),
        clustertype: "CloudManaged".into(),
        hypervisortype: "KVM".into(),
        managedstate: "Managed".into(),
        arch: "x86_64".into(),
        cpuovercommitratio: ratio(&CPU_OVERPROVISIONING_FACTOR),
        memoryovercommitratio: ratio(&MEM_OVERPROVISIONING_FACTOR),
        capacity: None,
    }
}
