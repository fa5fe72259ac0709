//! Lists of VMs, and their filters.

use corral_model::{
    Area, BackupOfferingId, GroupId, HostId, Hypervisor, NetworkId, OfferingId, PoolId, Role, TemplateId, Vm,
    VmId, VmState, World, ZoneId,
};
use corral_planner::FailoverRoom;
use corral_planner::controller::obstacle;
use corral_responses as responses;

use crate::command::{COUNT_ONLY, Command, OWNERS, PAGE, Parameter, flag, id, list, map, text};
use crate::context::networks::is_attached;
use crate::context::request::Request;
use crate::describe;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::output::rows::{Page, is_same_text, keep_named};
use crate::parameters::Parameters;
use crate::resources::tag::TagFilter;
use crate::resources::topology::area_filter;
use crate::time::now_ms;

/// The filter parameters accepted by the commands that list VMs.
pub(super) const FILTERS: &[Parameter] = &[
    id("id"),
    list("ids"),
    text("name"),
    text("state"),
    id("hostid"),
    id("storageid"),
    id("userid").about("The ID of a user (see listUsers)"),
    id("zoneid"),
    id("templateid"),
    id("serviceofferingid"),
    id("affinitygroupid").about("The ID of an affinity group (see listAffinityGroups)"),
    text("keypair"),
    map("tags"),
    flag("haenable"),
    id("networkid"),
    id("securitygroupid"),
    flag("userdata").about("Whether to include each VM's user data"),
    COUNT_ONLY,
    text("arch").always("x86_64"),
    flag("displayvm").about("Whether the VM is shown to users").always("true"),
    // CloudStack declares this parameter and ignores it.
    flag("forvirtualnetwork"),
    flag("gpuenabled").always("false"),
    text("hypervisor").always("KVM"),
    flag("isvnf").always("false"),
    flag("leased").about("Whether the VM has a lease").always("false"),
    id("autoscalevmgroupid").never(),
    id("backupofferingid"),
    id("clusterid"),
    id("extensionid").never(),
    id("groupid").about("The ID of a group of VMs, from the field groupid (see listVirtualMachines)"),
    id("isoid").about("The ID of an attached ISO (see listIsos)"),
    id("podid"),
    id("userdataid").never(),
    id("vpcid"),
];

pub(crate) const COMMANDS: &[Command] = &[Command::read("listVirtualMachines", "Lists VMs", list_vms)
    .takes(FILTERS)
    .shares(&[OWNERS, PAGE])
    .returns::<responses::VirtualMachine>()];

/// The filters that select VMs by host, pod, cluster and storage pool.
struct Location {
    host: Option<HostId>,
    pool: Option<PoolId>,
    area: Area,
}

impl Location {
    fn new(parameters: &Parameters) -> Result<Self, ApiError> {
        Ok(Self {
            host: parameters.id("hostid")?,
            pool: parameters.id("storageid")?,
            area: area_filter(parameters)?,
        })
    }

    fn fits(&self, world: &World, id: VmId) -> bool {
        let place = || world.vms.status(id);
        self.host.is_none_or(|host| place().is_some_and(|place| place.host == Some(host)))
            && self.pool.is_none_or(|pool| place().is_some_and(|place| place.pool == Some(pool)))
            && (self.area.is_whole_zone() || self.area.has_host(world, place().and_then(|place| place.host)))
    }
}

/// The parsed filters of `listVirtualMachines`.
struct Filter<'a> {
    ids: Vec<VmId>,
    name: Option<&'a str>,
    keyword: Option<String>,
    state: Option<&'a str>,
    location: Location,
    zone: Option<ZoneId>,
    template: Option<TemplateId>,
    iso: Option<TemplateId>,
    offering: Option<OfferingId>,
    backup_offering: Option<BackupOfferingId>,
    group: Option<GroupId>,
    key: Option<&'a str>,
    /// The user who deployed the VM.
    user: Option<&'a str>,
    tags: TagFilter,
    restart: Option<bool>,
    network: Option<&'a str>,
    vpc: Option<NetworkId>,
    security_group: Option<&'a str>,
    instance_group: Option<uuid::Uuid>,
}

impl<'a> Filter<'a> {
    fn new(parameters: &'a Parameters) -> Result<Self, ApiError> {
        let ids =
            parameters.list("ids").into_iter().map(|id| id.parse().map_err(|_| ApiError::no_such("ids", id)));
        let ids = ids.chain(parameters.id("id")?.map(Ok));
        Ok(Self {
            restart: parameters.maybe_flag("haenable"),
            network: parameters.text("networkid")?,
            vpc: parameters.id("vpcid")?,
            instance_group: parameters.id("groupid")?,
            security_group: parameters.text("securitygroupid")?,
            ids: ids.collect::<Result<_, _>>()?,
            name: parameters.text("name")?,
            keyword: parameters.text("keyword")?.map(str::to_lowercase),
            state: parameters.text("state")?,
            location: Location::new(parameters)?,
            zone: parameters.id("zoneid")?,
            template: parameters.id("templateid")?,
            iso: parameters.id("isoid")?,
            offering: parameters.id("serviceofferingid")?,
            backup_offering: parameters.id("backupofferingid")?,
            group: parameters.id("affinitygroupid")?,
            key: parameters.text("keypair")?,
            user: parameters.text("userid")?,
            tags: TagFilter::new(parameters)?,
        })
    }

    fn fits(&self, world: &World, id: VmId, vm: &Vm) -> bool {
        // The state takes several look-ups, and most requests do not filter by it.
        let is = || VmState::of(world, id);
        let state = |wanted: &str| match wanted {
            _ if wanted.eq_ignore_ascii_case("Present") => {
                !matches!(is(), VmState::Destroyed | VmState::Expunging)
            }
            wanted => wanted.eq_ignore_ascii_case(&is().to_string()),
        };
        let mentions = |part: &String| {
            [&vm.name, &vm.display_name].iter().any(|text| text.to_lowercase().contains(part))
                || part.eq_ignore_ascii_case(&is().to_string())
        };
        (self.ids.is_empty() || self.ids.contains(&id))
            && self.restart.is_none_or(|restart| restart == vm.restart)
            && self
                .network
                .is_none_or(|network| network.parse().is_ok_and(|network| is_attached(world, id, network)))
            && self.vpc.is_none_or(|vpc| {
                world
                    .nics_of(id)
                    .any(|nic| world.nets.spec(nic.network).and_then(|it| it.parent()) == Some(vpc))
            })
            && self
                .security_group
                .is_none_or(|group| group.parse().is_ok_and(|group| vm.security_groups.contains(&group)))
            && self.instance_group.is_none_or(|group| describe::vm_group_id(vm) == Some(group))
            && self.name.is_none_or(|name| is_same_text(name, &vm.name))
            && self.keyword.as_ref().is_none_or(mentions)
            && self.state.is_none_or(state)
            && self.location.fits(world, id)
            && self.zone.is_none_or(|zone| world.zones.contains_key(&zone))
            && self.template.is_none_or(|template| template == vm.source())
            && self.iso.is_none_or(|iso| vm.cd.isos().any(|it| it == iso))
            && self.offering.is_none_or(|offering| offering == vm.offering)
            && self.backup_offering.is_none_or(|offering| {
                world.backup_assignments.get(&id).is_some_and(|it| it.offering == offering)
            })
            && self.group.is_none_or(|group| vm.groups.contains(&group))
            && self.key.is_none_or(|key| vm.seed.keys.iter().any(|known| is_same_text(&known.name, key)))
            && self.user.is_none_or(|user| {
                vm.notes
                    .settings
                    .get("userid")
                    .and_then(|known| known.as_str())
                    .is_some_and(|known| known.eq_ignore_ascii_case(user))
            })
            && self.tags.matches(&vm.notes)
    }
}

/// Returns the matching VMs, oldest first, so that pages do not shift when new VMs are created.
fn matching<'a>(request: &Request<'a>, filter: &Filter<'_>) -> Result<Vec<(VmId, &'a Vm)>, ApiError> {
    let (world, owners) = (request.world, request.owners()?);
    let vms = world.vms.iter().filter_map(|(&id, entry)| Some((id, &entry.spec.as_ref()?.record)));
    let vms = vms.filter(|(id, vm)| owners.include(vm.account) && filter.fits(world, *id, vm));
    let mut vms: Vec<_> = vms.collect();
    keep_named(&mut vms, filter.name, |(_, vm)| vm.name.as_str().into());
    vms.sort_by_cached_key(|(id, vm)| (vm.created_ms, *id));
    Ok(vms)
}

/// Returns whether the VM's host is simulated, or all hosts are if the VM has never run.
fn is_simulated(world: &World, id: VmId) -> bool {
    let own = world.vms.status(id).and_then(|allocation| allocation.host);
    let hosts = world.hosts.iter().filter(|(host, _)| own.is_none_or(|own| own == **host));
    let mut hypervisors = hosts.filter_map(|(_, entry)| Some(entry.facts.as_ref()?.hypervisor)).peekable();
    hypervisors.peek().is_some() && hypervisors.all(|it| it == Hypervisor::Pretended)
}

fn list_vms(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (count, vms) = page(request)?;
    Ok(Answer::list("virtualmachine", count, &vms.iter().map(|(_, vm)| vm).collect::<Vec<_>>()))
}

/// Returns the total number of matching VMs, and the VMs on the requested page.
pub(super) fn page(
    request: &Request<'_>,
) -> Result<(usize, Vec<(VmId, responses::VirtualMachine)>), ApiError> {
    let (world, caller, parameters) = (request.world, request.caller, request.parameters);
    let (page, with_data) = (Page::from_parameters(parameters)?, parameters.flag("userdata", false));
    let found = matching(request, &Filter::new(parameters)?)?;
    // Explaining why a VM's job is blocked reveals host names and requires checking every host, so it is done
    // only when an administrator requests a single VM.
    let explains = caller.role == Role::Admin && parameters.has("id");
    let room = FailoverRoom::default();
    let describe = |(id, vm)| {
        let mut answer = describe::listed_vm(world, &room, caller, id, vm);
        if explains && let Some(obstacle) = obstacle(world, id, now_ms()) {
            match &mut answer.details {
                Some(details) => details.waits = Some(obstacle),
                None => {
                    answer.late_details =
                        Some(responses::VmDetails { waits: Some(obstacle), ..Default::default() })
                }
            }
        }
        answer.corralsimulated = (parameters.has("id") && is_simulated(world, id)).then_some(true);
        if parameters.has("id") {
            answer.corralrestrictions = describe::restrictions(world, id);
        }
        if with_data {
            answer.userdata = describe::user_data(request, vm);
        }
        (id, answer)
    };
    Ok((found.len(), page.select(found).map(describe).collect()))
}
