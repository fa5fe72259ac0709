//! Commands that move a volume to another pool, choose its disk, or copy it for download.

use corral_model::{Disk, DiskId, DownloadToken, JobId, Role, Transaction, VmState, VolumeCommand};
use corral_planner::controller::conflicts;
use corral_responses as responses;
use serde::Deserialize;
use uuid::Uuid;

use super::change::check_offering_applies;
use super::job::{check, operation, queue};
use crate::auth::grant::Grant;
use crate::change::Change;
use crate::command::{Command, Fixed, Unsupported, flag, id, text};
use crate::context::download_access;
use crate::context::request::Request;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::resources::disk_offering;
use crate::time::time;

pub(crate) const COMMANDS: &[Command] = &[
    Command::change("migrateVolume", "Moves a volume to another storage pool", migrate)
        .takes(&[
            id("volumeid").required(),
            id("storageid").required(),
            flag("livemigrate").about("Whether the volume may be moved while its VM runs"),
            id("newdiskofferingid").about("The ID of the volume's new disk offering (see listDiskOfferings)"),
        ])
        .asynchronous()
        .only_for(Role::Admin)
        .event("VOLUME.MIGRATE", "Volume")
        .returns::<responses::Volume>(),
    Command::change(
        "adoptVolumeDisk",
        "Makes an existing disk the disk of a volume, in place of its current one",
        adopt,
    )
    .takes(&[
        id("id").required(),
        id("diskid").about("The ID of a disk, which is part of the name of its file or RBD image").required(),
        id("storageid"),
    ])
    .asynchronous()
    .only_for(Role::Admin)
    .event("VOLUME.ADOPT", "Volume")
    .returns::<responses::Volume>(),
    Command::change(
        "extractVolume",
        "Copies a volume to a qcow2 file, and returns a URL to download it",
        extract,
    )
    .takes(&[id("id").required(), text("mode").about("HTTP_DOWNLOAD").required(), id("zoneid").required()])
    .asynchronous()
    .restricts(&[Unsupported(&["url"]), Fixed(&["mode"], "HTTP_DOWNLOAD")])
    .event("VOLUME.EXTRACT", "Volume")
    .returns::<responses::VolumeDownload>(),
];

fn migrate(request: &Request<'_>) -> Result<Change, ApiError> {
    let (world, parameters, view) = (request.world, request.parameters, request.volume("volumeid")?);
    let to = request.location("storageid", parameters.required_id("storageid")?)?;
    if view.vm().is_some_and(|vm| VmState::of(world, vm) == VmState::Running)
        && !parameters.flag("livemigrate", false)
    {
        return Err(ApiError::parameter(format_args!(
            "the volume {} is attached to a running VM; pass livemigrate=true or stop the VM",
            view.name()
        )));
    }
    let offering = disk_offering::chosen(request, "newdiskofferingid")?;
    if let Some((_, offering)) = offering {
        check_offering_applies(&view)?;
        disk_offering::size_with(offering, Some(view.volume.size_mib))?;
        disk_offering::check_allows(world, &offering.storage, to)?;
    }
    // The volume's owner reads the event and may not see hosts or pools, so the event does not name the destination.
    let operation = operation(&view, "moving");
    queue(request, &view, operation, &VolumeCommand::Move { to, offering: offering.map(|(id, _)| id) })
}

fn adopt(request: &Request<'_>) -> Result<Change, ApiError> {
    let (parameters, view) = (request.parameters, request.volume("id")?);
    let id: DiskId = parameters.required_id("diskid")?;
    let newer = conflicts(request.world).get(&view.volume.id).map(|it| it.new).filter(|disk| disk.id == id);
    let location = match parameters.id("storageid")? {
        Some(storage) => request.location("storageid", storage)?,
        None => newer.or(view.volume.disk).map(|disk| disk.location).ok_or_else(|| {
            ApiError::parameter(format_args!("the volume {} has no disk to replace", view.name()))
        })?,
    };
    let operation = operation(&view, "choosing the disk of");
    queue(request, &view, operation, &VolumeCommand::Adopt(Disk { id, location }))
}

fn extract(request: &Request<'_>) -> Result<Change, ApiError> {
    request.check_zone()?;
    let (view, (zone, record)) = (request.volume("id")?, request.zone()?);
    if request.caller.role != Role::Admin && !view.is_extractable(request.world) {
        return Err(ApiError::denied(format_args!(
            "the volume {} was created from a template that is not extractable; ask the template's owner to run `corral api updateTemplatePermissions id=ID isextractable=true`",
            view.name()
        )));
    }
    let token = DownloadToken::new(format!("{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple()));
    let command = VolumeCommand::Extract { token: request.sealer.sealed(token) };
    check(request.world, &view, &command)?;
    // Clients get this stored result once the download has expired.
    let expired = responses::VolumeDownload {
        id: view.volume.api_id.to_string(),
        name: view.name(),
        accountid: view.volume.account.to_string(),
        mode: "HTTP_DOWNLOAD".into(),
        state: "DOWNLOAD_URL_NOT_CREATED".into(),
        zoneid: zone.to_string(),
        zonename: record.name.clone(),
        url: None,
        corralexpires: None,
    };
    let operation = operation(&view, "extracting");
    let unchanged = view.check_unchanged(zone, Transaction::default());
    operation.queue(request, view.volume.id, &command, unchanged, Answer::named("volume", &expired))
}

/// Adds the download URL to the `stored` result of an `extractVolume` job.
/// Returns `None` if the download has expired.
pub(crate) fn download(request: &Request<'_>, job: JobId, stored: &serde_json::Value) -> Option<Answer> {
    let extract = request.sealer.opened(&request.world.extracts.get(&job)?.record).ok()?;
    let origin = request.parameters.origin();
    let token =
        download_access::token(request.world, &extract, Grant::new(request.world, request.caller.user));
    let keep_safe = |character: char| if character.is_ascii_alphanumeric() { character } else { '-' };
    let file: String = extract.name.chars().map(keep_safe).take(100).collect();
    let answer = responses::VolumeDownload {
        state: "DOWNLOAD_URL_CREATED".into(),
        url: Some(format!("{origin}/download/{job}/{token}/{file}.qcow2")),
        corralexpires: Some(time(extract.expires_ms)),
        ..Deserialize::deserialize(stored.get("volume")?).ok()?
    };
    Some(Answer::named("volume", &answer))
}
