//! The representation of a volume in API responses.

use std::collections::BTreeMap;

use corral_model::{
    DiskId, DiskOfferingId, Job, JobId, OfferingId, Role, SnapshotId, TemplateId, TemplateState, VmId,
    VmState, VolumeCommand, VolumeId, VolumeLocation, VolumeOrigin, World, ZoneId,
};
use serde::Serialize;
use uuid::Uuid;

use crate::auth::caller::Caller;
use crate::context::volumes::{VolumeRecord, VolumeView, describe_location, has_volumes};
use crate::output::fields::Owner;
use crate::resources::tag::TagAnswer;
use crate::time::time;

/// Returns the oldest unfinished job of each volume.
pub(super) fn current_jobs(world: &World) -> BTreeMap<VolumeId, (JobId, &Job)> {
    let mut unfinished: Vec<_> = world.jobs.specs().filter(|(_, job)| job.outcome.is_none()).collect();
    unfinished.sort_unstable_by_key(|(id, job)| std::cmp::Reverse((job.created_ms, *id)));
    unfinished.into_iter().filter_map(|(id, job)| Some((job.target.id()?, (id, &job.record)))).collect()
}

#[derive(Serialize)]
pub(crate) struct VolumeAnswer {
    id: Uuid,
    pub(super) name: String,
    #[serde(rename = "type")]
    kind: &'static str,
    pub(super) state: &'static str,
    size: u64,
    #[serde(flatten)]
    attachment: Option<AttachmentFields>,
    created: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    serviceofferingid: Option<OfferingId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    templateid: Option<TemplateId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    templatename: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    diskofferingid: Option<DiskOfferingId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    diskofferingname: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    diskofferingdisplaytext: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshotid: Option<SnapshotId>,
    storagetype: &'static str,
    hypervisor: &'static str,
    provisioningtype: &'static str,
    isextractable: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    zoneid: Option<ZoneId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zonename: Option<String>,
    tags: Vec<TagAnswer>,
    #[serde(flatten)]
    owner: Option<Owner>,
    virtualsize: u64,
    pub(super) destroyed: bool,
    pub(super) deleteprotection: bool,
    displayvolume: bool,
    /// The reason why the volume is unusable.
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<String>,
    #[serde(flatten)]
    disk: Option<DiskFields>,
    #[serde(flatten)]
    job: Option<JobFields>,
    /// The reason why the volume's current job cannot proceed. Only root administrators see it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) corralreason: Option<String>,
}

/// The fields of an attached volume. Clients test whether they are present.
#[derive(Serialize)]
struct AttachmentFields {
    deviceid: u8,
    virtualmachineid: VmId,
    vmname: String,
    vmdisplayname: String,
    vmstate: String,
    attached: String,
}

/// The fields that only root administrators see.
#[derive(Serialize)]
struct DiskFields {
    storageid: Uuid,
    #[serde(skip_serializing_if = "Option::is_none")]
    storage: Option<String>,
    /// The disk's ID, which is part of the name of its file or RBD image.
    path: DiskId,
}

#[derive(Serialize)]
struct JobFields {
    jobid: JobId,
    jobstatus: u8,
}

impl VolumeAnswer {
    /// Describes a volume in the result of a job.
    pub(crate) fn find(world: &World, caller: Caller, id: VolumeId) -> Option<Self> {
        Some(Self::new(world, caller, &VolumeView::find(world, id)?, None))
    }

    /// Describes a volume. `job` is the volume's current job, if the response should show it.
    pub(crate) fn new(
        world: &World,
        caller: Caller,
        view: &VolumeView<'_>,
        job: Option<(JobId, &Job)>,
    ) -> Self {
        let (volume, spec, zone) = (&view.volume, view.spec(), world.zone());
        let (serviceofferingid, allocation) = match view.record {
            VolumeRecord::Root(vm) => (Some(vm.offering), None),
            VolumeRecord::Data(_, allocation) => (None, allocation),
        };
        let diskofferingid = spec.and_then(|spec| spec.offering);
        let offering = diskofferingid.and_then(|id| world.disk_offerings.get(&id));
        let is_shared = match spec.filter(|_| volume.disk.is_none()) {
            Some(spec) => !spec.storage.is_local,
            None => volume.pool().is_some(),
        };
        let attachment = volume.attached.and_then(|(id, deviceid)| {
            let vm = world.vms.spec(id)?;
            Some(AttachmentFields {
                deviceid,
                virtualmachineid: id,
                vmname: vm.name.clone(),
                vmdisplayname: vm.display_name.clone(),
                vmstate: VmState::of(world, id).to_string(),
                attached: time(
                    allocation.and_then(|it| it.attachment).map_or(vm.created_ms, |it| it.since_ms),
                ),
            })
        });
        let disk = volume.disk.filter(|_| caller.role == Role::Admin).map(|disk| {
            let (storageid, storage) = describe_location(world, disk.location);
            DiskFields { storageid, storage, path: disk.id }
        });
        let (size, status) = (size_mib(world, view) << 20, failure(world, view));
        Self {
            id: volume.api_id,
            name: view.name(),
            kind: kind(view),
            state: state(world, view, job.map(|(_, job)| job)),
            size,
            attachment,
            created: time(view.created_ms()),
            serviceofferingid,
            templateid: volume.template,
            templatename: volume.template.and_then(|id| world.template_name(id)).map(Into::into),
            diskofferingid,
            diskofferingname: offering.map(|offering| offering.name.clone()),
            diskofferingdisplaytext: offering.map(|offering| offering.display_text.clone()),
            snapshotid: spec.and_then(|spec| match spec.origin {
                VolumeOrigin::Snapshot(id) => Some(id),
                VolumeOrigin::Blank | VolumeOrigin::Upload(_) => None,
            }),
            storagetype: if is_shared { "shared" } else { "local" },
            hypervisor: "KVM",
            provisioningtype: "thin",
            isextractable: has_volumes(world) && view.is_extractable(world),
            zoneid: zone.map(|(id, _)| id),
            zonename: zone.map(|(_, zone)| zone.name.clone()),
            tags: TagAnswer::all(world, volume.account, "Volume", &volume.api_id.to_string(), view.notes()),
            owner: Owner::new(world, volume.account),
            virtualsize: size,
            destroyed: allocation.is_some_and(|allocation| allocation.destroyed_ms.is_some()),
            deleteprotection: view.is_protected(),
            displayvolume: true,
            status,
            disk,
            job: job.map(|(jobid, _)| JobFields { jobid, jobstatus: 0 }),
            corralreason: None,
        }
    }
}

/// Returns a volume's size in MiB. A root volume is at least as large as its template.
pub(super) fn size_mib(world: &World, view: &VolumeView<'_>) -> u64 {
    match view.volume.template.and_then(|id| world.templates.get(&id)).map(|template| &template.state) {
        Some(TemplateState::Ready { disk_mib, .. }) => view.volume.size_mib.max(*disk_mib),
        _ => view.volume.size_mib,
    }
}

pub(super) fn kind(view: &VolumeView<'_>) -> &'static str {
    if view.volume.is_root() { "ROOT" } else { "DATADISK" }
}

/// Returns the reason why a data volume is unusable. A removed host can join again, so its loss is not recorded.
fn failure(world: &World, view: &VolumeView<'_>) -> Option<String> {
    let VolumeRecord::Data(_, Some(allocation)) = view.record else { return None };
    let is_lost = match view.volume.location() {
        Some(VolumeLocation::Host(host)) => !world.hosts.contains_key(&host),
        Some(VolumeLocation::Pool(pool)) => !world.pools.contains_key(&pool),
        None => false,
    };
    let lost = || is_lost.then(|| "the storage that held the volume's disk was removed".into());
    allocation.failure.clone().or_else(lost)
}

pub(super) fn state(world: &World, view: &VolumeView<'_>, job: Option<&Job>) -> &'static str {
    let is_upload = view.spec().is_some_and(|spec| matches!(spec.origin, VolumeOrigin::Upload(_)));
    let command = job.and_then(Job::decode::<VolumeCommand>).map(|(_, command)| command);
    let allocation = if let VolumeRecord::Data(_, allocation) = view.record { allocation } else { None };
    match command {
        Some(VolumeCommand::Create { .. }) if is_upload => "UploadOp",
        Some(VolumeCommand::Create { .. }) => "Creating",
        Some(VolumeCommand::Attach { .. }) => "Attaching",
        Some(VolumeCommand::Resize { .. }) => "Resizing",
        Some(VolumeCommand::Snapshot(_) | VolumeCommand::SnapshotVm(_)) => "Snapshotting",
        Some(VolumeCommand::Revert(_) | VolumeCommand::RevertVm(_)) => "RevertSnapshotting",
        Some(VolumeCommand::Move { .. }) => "Migrating",
        Some(VolumeCommand::Destroy { expunge: true }) => "Expunging",
        _ if allocation.is_some_and(|it| it.destroyed_ms.is_some()) => "Destroy",
        // CloudStack has no other state for an unusable volume.
        _ if failure(world, view).is_some() => "UploadError",
        _ if view.volume.disk.is_some() => "Ready",
        _ => "Allocated",
    }
}
