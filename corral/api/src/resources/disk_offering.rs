//! Disk offerings, which define the sizes and storage of data volumes.

use corral_model::{
    DiskOffering, DiskOfferingId, DiskRates, Notes, Resource as _, Role, StorageNeeds, Transaction,
    Versioned, VolumeLocation, World, ZoneId, path,
};
use corral_planner::controller::check_needs;
use corral_responses as responses;
use serde_json::Value;
use uuid::Uuid;

use super::{disk_rates, recorded};
use crate::change::Change;
use crate::command::{
    Command, Fixed, Ignored, OWNERS, PAGE, Parameter, Unsupported, flag, id, list, long, number, text,
};
use crate::context::request::Request;
use crate::context::volumes::size_mib;
use crate::describe;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::output::fields::{comma_list, labels};
use crate::parameters::Parameters;
use crate::time::{now_ms, time};

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listDiskOfferings", "Lists disk offerings (sizes of data volumes)", offerings)
        .takes(&[
            id("id"),
            text("name"),
            text("state"),
            id("storageid"),
            text("storagetype"),
            id("virtualmachineid"),
            id("volumeid"),
            id("zoneid"),
            flag("encrypt").about("Whether the offering's volumes are encrypted").always("false"),
        ])
        .shares(&[OWNERS, PAGE])
        .returns::<responses::DiskOffering>(),
    Command::change("createDiskOffering", "Creates a disk offering", create)
        .takes(&[
            text("name").required(),
            text("displaytext"),
            long("disksize").about("The size of the offering's volumes in GiB"),
            flag("customized").about("Whether users choose the size of each volume"),
            text("storagetype").empty_is_omitted("Terraform sends unset attributes"),
            text("tags").empty_is_omitted("Terraform sends unset attributes"),
            list("zoneid"),
        ])
        .shares(&[CACHE_MODE, RECORDED_ON_CREATE, disk_rates::PARAMETERS])
        .only_for(Role::Admin)
        .restricts(&[
            Unsupported(&["details", "domainid", "storagepolicy"]),
            Fixed(&["customizediops", "encrypt"], "false"),
            Fixed(&["maxiops", "miniops"], "0"),
            Fixed(&["displayoffering"], "true"),
            // CloudStack's web UI sends `isMirrored=false`.
            Ignored(&["ismirrored"]),
        ])
        .event("DISK.OFFERING.CREATE", "DiskOffering")
        .returns::<responses::DiskOffering>(),
    Command::change(
        "updateDiskOffering",
        "Updates a disk offering; existing volumes stay where they are",
        update,
    )
    .takes(&[
        id("id").required(),
        text("name"),
        text("displaytext"),
        text("state"),
        text("tags").empty_clears("Ansible and Terraform remove a value this way"),
        text("zoneid"),
    ])
    .shares(&[CACHE_MODE, SORT_KEY, disk_rates::PARAMETERS])
    .only_for(Role::Admin)
    .restricts(&[
        Fixed(&["customizediops"], "false"),
        Fixed(&["displayoffering"], "true"),
        Fixed(&["domainid"], "public"),
    ])
    .event("DISK.OFFERING.EDIT", "DiskOffering")
    .returns::<responses::DiskOffering>(),
    Command::change(
        "deleteDiskOffering",
        "Deletes a disk offering; volumes that use it keep their size",
        delete,
    )
    .takes(&[id("id").required()])
    .only_for(Role::Admin)
    .event("DISK.OFFERING.DELETE", "DiskOffering")
    .returns::<responses::Success>(),
];

const CACHE_MODE: &[Parameter] =
    &[text("cachemode").empty_clears("Terraform removes an attribute this way").about(
        "writeback lets storage hosts cache writes until the guest flushes, if the offering was created with \
     writeback; none, writethrough and hypervisor_default have no cache",
    )];
/// Settings that the API stores and returns. Only `disksizestrictness` has an effect: it forbids resizing.
const RECORDED_ON_CREATE: &[Parameter] = &[
    flag("disksizestrictness").about("Whether to refuse resizing the offering's volumes"),
    number("hypervisorsnapshotreserve"),
    text("provisioningtype").empty_clears("Terraform removes an attribute this way"),
];
const SORT_KEY: &[Parameter] = &[number("sortkey")];

/// The disk offerings of a new cloud: name, and size in GiB.
const DEFAULTS: [(&str, Option<u64>); 4] =
    [("small", Some(5)), ("medium", Some(20)), ("large", Some(100)), ("custom", None)];

/// Extends `transaction` so that it also creates the disk offerings with which a cloud starts.
pub fn with_default_disk_offerings(transaction: Transaction, zone: ZoneId, created_ms: i64) -> Transaction {
    DEFAULTS.into_iter().fold(transaction, |transaction, (name, size_gib)| {
        let offering = DiskOffering {
            name: name.into(),
            display_text: size_gib.map_or_else(|| "Any size".into(), |gib| format!("{gib} GiB")),
            size_mib: size_gib.map(|gib| gib * 1024),
            rates: DiskRates::default(),
            storage: StorageNeeds::default(),
            allows_write_back: false,
            created_ms,
            notes: Notes::default(),
        };
        let id: DiskOfferingId = Uuid::new_v4().into();
        transaction.create(name_path(name), &id).create(DiskOffering::path(zone, id), &offering)
    })
}

/// Returns the path of the znode that keeps the stored name of an active offering unique.
fn name_path(name: &str) -> String {
    path::catalog_name("diskofferings", "all", name)
}

fn is_active(offering: &DiskOffering) -> bool {
    !offering.notes.settings.contains_key("state")
}

fn set_active(offering: &mut DiskOffering, is_active: bool) {
    if is_active {
        offering.notes.settings.remove("state");
    } else {
        offering.notes.settings.insert("state".into(), "Inactive".into());
    }
}

/// Returns whether the offering forbids resizing its volumes.
pub(super) fn is_strict(offering: &DiskOffering) -> bool {
    offering.notes.settings.get("disksizestrictness") == Some(&Value::Bool(true))
}

/// Looks up the active offering whose ID is in parameter `name`, if the request has that parameter.
pub(super) fn chosen<'a>(
    request: &Request<'a>,
    name: &str,
) -> Result<Option<(DiskOfferingId, &'a DiskOffering)>, ApiError> {
    let Some(id) = request.parameters.id(name)? else { return Ok(None) };
    let offering = request.world.disk_offerings.get(&id).ok_or_else(|| ApiError::no_such(name, id))?;
    if !is_active(offering) {
        return Err(ApiError::parameter(format_args!(
            "the disk offering {} is inactive; choose another one",
            offering.name
        )));
    }
    Ok(Some((id, offering)))
}

/// Returns the size of a volume with this offering: the offering's fixed size, or else `asked_mib`.
pub(super) fn size_with(offering: &DiskOffering, asked_mib: Option<u64>) -> Result<Option<u64>, ApiError> {
    match offering.size_mib.zip(asked_mib) {
        Some((fixed_mib, asked_mib)) if fixed_mib != asked_mib => Err(ApiError::parameter(format_args!(
            "the disk offering {} has the fixed size {} GiB; for another size, choose an offering without a fixed size",
            offering.name,
            fixed_mib / 1024
        ))),
        _ => Ok(offering.size_mib.or(asked_mib)),
    }
}

/// Fails unless an offering with `needs` allows its volumes in `location`.
pub(super) fn check_allows(
    world: &World,
    needs: &StorageNeeds,
    location: VolumeLocation,
) -> Result<(), ApiError> {
    check_needs(world, location, needs).map_err(|failure| (&failure).into())
}

/// Reads the `storagetype` and `tags` parameters of a disk offering or service offering.
pub(super) fn storage_needs(parameters: &Parameters) -> Result<StorageNeeds, ApiError> {
    let is_local = match parameters.text("storagetype")? {
        Some(kind) if kind.eq_ignore_ascii_case("local") => true,
        Some(kind) if !kind.eq_ignore_ascii_case("shared") => {
            return Err(invalid!("storagetype" = kind, "must be one of local, shared"));
        }
        _ => false,
    };
    Ok(StorageNeeds { is_local, tags: labels(parameters.text("tags")?), pool: None })
}

fn offerings(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    // Every offering is available to all accounts and VMs, so these parameters are only validated.
    request.owners()?;
    request.check_zone()?;
    if parameters.is_set("virtualmachineid") {
        request.vm("virtualmachineid")?;
    }
    let volume = parameters.is_set("volumeid").then(|| request.volume("volumeid")).transpose()?;
    let location = parameters.id("storageid")?.map(|id| request.location("storageid", id)).transpose()?;
    let state = parameters.text("state")?.unwrap_or("Active");
    List::public(request, world.disk_offerings.specs())
        .ids(|&(id, _)| id)
        .filter(location, |(_, offering), &location| check_allows(world, &offering.storage, location).is_ok())
        .filter(volume, |(_, offering), view| {
            offering.size_mib.is_none_or(|size| size >= view.volume.size_mib)
        })
        .fields(&["storagetype"])
        .field_is("state", Some(state).filter(|it| !it.eq_ignore_ascii_case("all")))
        .name_and_keyword(&[])
        // Libcloud takes the first offering that fits, so fixed sizes come before customized ones, and write-back
        // comes last.
        .sorted_by(|&(id, offering)| {
            let key = offering.notes.settings.get("sortkey").and_then(Value::as_i64);
            let size_mib = offering.size_mib.unwrap_or(u64::MAX);
            (key.unwrap_or(0), offering.is_write_back(), size_mib, offering.created_ms, id)
        })
        .answer("diskoffering", |&(id, offering)| describe_offering(id, offering))
}

fn create(request: &Request<'_>) -> Result<Change, ApiError> {
    let parameters = request.parameters;
    request.check_zone()?;
    let (name, size_mib) = (parameters.required("name")?, size_mib(parameters, "disksize")?);
    if size_mib.is_some() == parameters.flag("customized", false) {
        return Err(ApiError::parameter(
            "a disk offering needs either disksize or customized=true, but not both",
        ));
    }
    let mut offering = DiskOffering {
        name: name.into(),
        display_text: parameters.text("displaytext")?.unwrap_or(name).into(),
        size_mib,
        rates: DiskRates::default(),
        storage: storage_needs(parameters)?,
        allows_write_back: parameters
            .text("cachemode")?
            .is_some_and(|it| it.eq_ignore_ascii_case("writeback")),
        created_ms: now_ms(),
        notes: Notes::default(),
    };
    for settings in [CACHE_MODE, RECORDED_ON_CREATE] {
        recorded::store(&mut offering.notes, settings, parameters)?;
    }
    offering.rates = disk_rates::read(request, offering.rates)?;
    save(request, Uuid::new_v4().into(), None, offering)
}

fn named<'a>(request: &Request<'a>) -> Result<(DiskOfferingId, &'a Versioned<DiskOffering>), ApiError> {
    let id = request.parameters.required_id("id")?;
    Ok((id, request.world.disk_offerings.get(&id).ok_or_else(|| ApiError::no_such("id", id))?))
}

fn update(request: &Request<'_>) -> Result<Change, ApiError> {
    let ((id, known), parameters) = (named(request)?, request.parameters);
    if !parameters.allows("zoneid", "all") {
        request.check_zone()?;
    }
    let mut offering = known.record.clone();
    if let Some(name) = parameters.text("name")? {
        offering.name = name.into();
    }
    if let Some(text) = parameters.text("displaytext")? {
        offering.display_text = text.into();
    }
    if parameters.has("tags") {
        offering.storage.tags = labels(parameters.text("tags")?);
    }
    match parameters.text("state")?.map(str::to_lowercase).as_deref() {
        None => {}
        Some(state @ ("active" | "inactive")) => set_active(&mut offering, state == "active"),
        Some(_) => return Err(invalid!("state", "must be Active or Inactive")),
    }
    for settings in [CACHE_MODE, SORT_KEY] {
        recorded::store(&mut offering.notes, settings, parameters)?;
    }
    offering.rates = disk_rates::read(request, offering.rates)?;
    save(request, id, Some(known), offering)
}

/// Deletes an offering. One that volumes still use becomes inactive instead, so that they can show its name.
fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let (id, known) = named(request)?;
    let mut transaction = Transaction::default();
    if request.world.data_volumes.specs().any(|(_, volume)| volume.offering == Some(id)) {
        let mut offering = known.record.clone();
        set_active(&mut offering, false);
        transaction = save(request, id, Some(known), offering)?.transaction;
    } else {
        transaction = transaction.delete_unchanged(DiskOffering::path(request.zone()?.0, id), known);
        if is_active(known) {
            transaction = transaction.delete(name_path(&known.name));
        }
    }
    Ok(Change { transaction, answer: Answer::success() })
}

fn save(
    request: &Request<'_>,
    id: DiskOfferingId,
    known: Option<&Versioned<DiskOffering>>,
    mut offering: DiskOffering,
) -> Result<Change, ApiError> {
    let mut others = request.world.disk_offerings.specs().filter(|(other, _)| *other != id);
    if is_active(&offering) && others.any(|(_, other)| is_active(other) && other.name == offering.name) {
        offering.name = describe::repeated_offering_name(id, &offering.name);
    }
    let offering = &offering;
    let mut transaction =
        Transaction::default().put(DiskOffering::path(request.zone()?.0, id), known, offering);
    let old_name = known.filter(|known| is_active(known)).map(|known| &known.name);
    let new_name = is_active(offering).then_some(&offering.name);
    if let Some(name) = old_name.filter(|_| old_name != new_name) {
        transaction = transaction.delete(name_path(name));
    }
    if let Some(name) = new_name.filter(|_| old_name != new_name) {
        transaction = transaction.create(name_path(name), &id);
    }
    Ok(Change { transaction, answer: Answer::named("diskoffering", &describe_offering(id, offering)) })
}

fn describe_offering(id: DiskOfferingId, offering: &DiskOffering) -> responses::DiskOffering {
    let notes = &offering.notes;
    responses::DiskOffering {
        id: id.to_string(),
        name: describe::offering_name(id, &offering.name),
        displaytext: offering.display_text.clone(),
        disksize: offering.size_mib.unwrap_or(0) / 1024,
        iscustomized: offering.size_mib.is_none(),
        storagetype: if offering.storage.is_local { "local" } else { "shared" }.into(),
        tags: comma_list(&offering.storage.tags),
        provisioningtype: describe::recorded(notes, "provisioningtype").unwrap_or_else(|| "thin".into()),
        disksizestrictness: describe::recorded(notes, "disksizestrictness").unwrap_or(false),
        disk_rates: describe::disk_rates(offering.rates),
        displayoffering: true,
        encrypt: false,
        state: describe::recorded(notes, "state").unwrap_or_else(|| "Active".into()),
        created: time(offering.created_ms),
        cache_mode: describe::recorded(notes, "cacheMode"),
        corralwriteback: offering.is_write_back().then_some(true),
        hypervisorsnapshotreserve: describe::recorded(notes, "hypervisorsnapshotreserve"),
        sortkey: describe::recorded(notes, "sortkey"),
    }
}
