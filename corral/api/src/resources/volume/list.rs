//! The list of volumes.

use corral_model::{HostId, Role, VmId, VolumeLocation};
use corral_planner::controller::{undo_obstacle, volume_obstacle};
use corral_responses as responses;
use uuid::Uuid;

use crate::command::{COUNT_ONLY, Command, OWNERS, PAGE, Parameter, flag, id, list, map, text};
use crate::context::request::Request;
use crate::context::volumes::{VolumeRecord, VolumeView, describe_location};
use crate::describe;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::output::rows::{CommonFilter, Page, field_filter, keep_named};
use crate::resources::tag::TagFilter;
use crate::resources::topology::area_filter;

const FILTERS: &[Parameter] = &[
    id("id"),
    list("ids"),
    text("name"),
    text("type").about("ROOT or DATADISK"),
    text("state"),
    id("virtualmachineid"),
    id("zoneid"),
    id("hostid"),
    text("storageid"),
    id("serviceofferingid"),
    COUNT_ONLY,
    flag("displayvolume").about("Whether the volume is shown to users").always("true"),
    flag("isencrypted").about("Whether the volume is encrypted").always("false"),
    id("clusterid"),
    id("diskofferingid"),
    id("podid"),
    map("tags"),
];

pub(crate) const COMMANDS: &[Command] = &[Command::read("listVolumes", "Lists volumes", volumes)
    .takes(FILTERS)
    .shares(&[OWNERS, PAGE])
    .returns::<responses::Volume>()];

fn volumes(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, caller, parameters) = (request.world, request.caller, request.parameters);
    let (owners, tags, jobs) =
        (request.owners()?, TagFilter::new(parameters)?, describe::current_volume_jobs(world));
    let common = CommonFilter::new(parameters)?.with_state(parameters.text("state")?);
    let in_zone = field_filter(parameters, "zoneid")?(world.zone().map(|(id, _)| id));
    let has_type = field_filter(parameters, "type")?;
    let has_service_offering = field_filter(parameters, "serviceofferingid")?;
    let has_disk_offering = field_filter(parameters, "diskofferingid")?;
    let job = |view: &VolumeView<'_>| jobs.get(&view.volume.id).copied();
    let vm: Option<VmId> = parameters.id("virtualmachineid")?;
    let host: Option<HostId> = parameters.id("hostid")?;
    let storage: Option<Uuid> = parameters.id("storageid")?;
    let area = area_filter(parameters)?;
    let fits = |view: &VolumeView<'_>| {
        let location = view.volume.location();
        let vm_host = || world.vms.status(view.vm()?)?.host;
        let (service_offering, disk_offering) = match view.record {
            VolumeRecord::Root(vm) => (Some(vm.offering), None),
            VolumeRecord::Data(spec, _) => (None, spec.offering),
        };
        let disk_host = || match location {
            Some(VolumeLocation::Host(host)) => Some(host),
            _ => vm_host(),
        };
        in_zone
            && (area.is_whole_zone() || area.has_host(world, disk_host()))
            && owners.include(view.volume.account)
            && common.matches(view.volume.api_id, || {
                (view.name(), describe::volume_state(world, view, job(view).map(|(_, job)| job)))
            })
            && has_type(Some(describe::volume_type(view)))
            && has_service_offering(service_offering)
            && has_disk_offering(disk_offering)
            && tags.matches(view.notes())
            && vm.is_none_or(|vm| view.vm() == Some(vm))
            && host.is_none_or(|host| location == Some(VolumeLocation::Host(host)) || vm_host() == Some(host))
            && storage.is_none_or(|id| location.is_some_and(|it| describe_location(world, it).0 == id))
    };
    let mut views: Vec<_> = VolumeView::all(world).filter(fits).collect();
    keep_named(&mut views, parameters.text("name")?, |view| view.name().into());
    views.sort_unstable_by_key(|view| (view.spec().map(|spec| spec.created_ms), view.volume.id));
    let explains = caller.role == Role::Admin && parameters.has("id");
    // The answer for a Ceph pool takes a look at every host.
    let is_narrow = parameters.has("id") || vm.is_some();
    Ok(Page::from_parameters(parameters)?.render("volume", views, |view| {
        let mut answer = describe::volume(world, caller, &view, job(&view));
        if is_narrow {
            answer.corralnoundo = undo_obstacle(world, &view.volume).map(Into::into);
        }
        if explains {
            answer.corralreason = volume_obstacle(world, view.volume.id);
        }
        answer
    }))
}
