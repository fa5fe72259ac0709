//! Volumes. Each VM has one, its root disk.

use corral_model::{OfferingId, TemplateId, TemplateState, VmId, VmState, Volume, World, ZoneId};
use serde::Serialize;

use super::vm::list::Location;
use crate::answer::Answer;
use crate::command::{COUNT_ONLY, Command, OWNERS, PAGE, Parameter, flag, id, list, map, text};
use crate::error::ApiError;
use crate::fields::{EmptyList, Owner};
use crate::request::Request;
use crate::rows::{filtered, keep, to_rows};
use crate::time::time;

const FILTERS: &[Parameter] = &[
    id("id"),
    list("ids"),
    text("name"),
    text("type"),
    text("state"),
    id("virtualmachineid"),
    id("zoneid"),
    id("hostid"),
    text("storageid"),
    id("serviceofferingid"),
    COUNT_ONLY,
    flag("displayvolume").always("true"),
    flag("isencrypted").always("false"),
    id("clusterid").never(),
    id("diskofferingid").never(),
    id("podid").never(),
    map("tags").never(),
];

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listVolumes", "Lists volumes", volumes).takes(FILTERS).shares(&[OWNERS, PAGE]),
    // CloudStack's web UI shows its page of volumes only if this command exists.
    Command::read("listVolumesMetrics", "Lists volumes, without metrics", volumes)
        .takes(FILTERS)
        .shares(&[OWNERS, PAGE]),
];

fn volumes(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    let owners = request.owners()?;
    let of_machine: Option<VmId> = parameters.id("virtualmachineid")?;
    let location = Location::new(parameters)?;
    let volumes = world.volumes().filter(|volume| {
        owners.include(volume.account)
            && volume.attached.is_some_and(|(vm, _)| {
                of_machine.is_none_or(|wanted| wanted == vm) && location.fits(world, vm)
            })
    });
    let mut rows = to_rows(volumes.filter_map(|volume| VolumeAnswer::new(world, &volume)));
    keep(&mut rows, parameters, &["type", "state", "zoneid", "serviceofferingid"])?;
    filtered("volume", rows, parameters)
}

#[derive(Serialize)]
struct VolumeAnswer {
    id: String,
    name: String,
    #[serde(rename = "type")]
    kind: &'static str,
    state: &'static str,
    size: u64,
    deviceid: u8,
    virtualmachineid: VmId,
    vmname: String,
    vmdisplayname: String,
    vmstate: String,
    attached: String,
    created: String,
    serviceofferingid: OfferingId,
    templateid: TemplateId,
    #[serde(skip_serializing_if = "Option::is_none")]
    templatename: Option<String>,
    storagetype: &'static str,
    hypervisor: &'static str,
    provisioningtype: &'static str,
    isextractable: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    zoneid: Option<ZoneId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zonename: Option<String>,
    tags: EmptyList,
    #[serde(flatten)]
    owner: Option<Owner>,
}

impl VolumeAnswer {
    fn new(world: &World, volume: &Volume) -> Option<Self> {
        let (id, _) = volume.attached?;
        let (vm, zone) = (world.vms.spec(id)?, world.zone());
        let image_mib = world.templates.get(&volume.template?).and_then(|template| match template.state {
            TemplateState::Ready { disk_mib, .. } => Some(disk_mib),
            _ => None,
        });
        Some(Self {
            id: volume.api_id.to_string(),
            name: format!("ROOT-{}", vm.name),
            kind: "ROOT",
            state: if volume.disk.is_some() { "Ready" } else { "Allocated" },
            size: volume.size_mib.max(image_mib.unwrap_or(0)) << 20,
            deviceid: 0,
            virtualmachineid: id,
            vmname: vm.name.clone(),
            vmdisplayname: vm.display_name.clone(),
            vmstate: VmState::of(world, id).to_string(),
            attached: time(vm.created_ms),
            created: time(vm.created_ms),
            serviceofferingid: vm.offering,
            templateid: vm.template,
            templatename: world.template_name(vm.template).map(Into::into),
            storagetype: if volume.pool().is_some() { "shared" } else { "local" },
            hypervisor: "KVM",
            provisioningtype: "thin",
            isextractable: false,
            zoneid: zone.map(|(id, _)| id),
            zonename: zone.map(|(_, zone)| zone.name.clone()),
            tags: [],
            owner: Owner::new(world, vm.account),
        })
    }
}
