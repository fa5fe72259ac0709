//! Service offerings, which define VM sizes.

use corral_model::{
    Notes, Offering, OfferingId, Role, Size, TemplateId, Tombstone, Transaction, World, path,
};
use corral_responses as responses;
use serde_json::Value;
use uuid::Uuid;

use super::custom_size;
use super::disk_offering::storage_needs;
use super::disk_rates;
use super::network_rate;
use super::recorded;
use super::tombstone;
use crate::change::Change;
use crate::command::{
    Command, Fixed, Ignored, Kind, OWNERS, PAGE, Parameter, Unsupported, flag, id, long, number, parameter,
    text,
};
use crate::context::request::Request;
use crate::describe;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::output::fields::{comma_list, labels};
use crate::time::{now_ms, time};

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listServiceOfferings", "Lists service offerings (VM sizes)", list)
        .takes(&[
            id("id"),
            text("name"),
            number("cpunumber").about("The minimum number of CPUs"),
            number("cpuspeed").about("The minimum speed of each CPU in MHz"),
            number("memory").about("The minimum memory in MiB"),
            text("state"),
            text("storagetype"),
            id("templateid"),
            id("virtualmachineid"),
            id("zoneid"),
            flag("encryptroot").about("Whether the offering's root volumes are encrypted").always("false"),
            flag("gpuenabled").always("false"),
            flag("issystem").always("false"),
            text("systemvmtype").never(),
            id("vgpuprofileid").never(),
        ])
        .shares(&[OWNERS, PAGE])
        .returns::<responses::ServiceOffering>(),
    Command::change("createServiceOffering", "Creates a service offering", create)
        .takes(&[
            text("name").required(),
            text("displaytext"),
            number("cpunumber").required(),
            number("cpuspeed").required(),
            number("memory").required(),
            long("rootdisksize"),
            number("networkrate")
                .about("The rate of each NIC in Mbit/s; without it, vm.network.throttling.rate applies"),
            flag("offerha")
                .about("Whether the offering's VMs are restarted after a crash or the loss of their host"),
            text("hosttags").empty_is_omitted("Terraform sends unset attributes"),
            text("tags").empty_is_omitted("Terraform sends unset attributes"),
        ])
        .shares(&[RECORDED, disk_rates::PARAMETERS])
        .only_for(Role::Admin)
        .restricts(&[
            Unsupported(&[
                "diskofferingid",
                "domainid",
                "externaldetails",
                "leaseexpiryaction",
                "maxcpunumber",
                "maxmemory",
                "mincpunumber",
                "minmemory",
                "serviceofferingdetails",
                "storagepolicy",
                "systemvmtype",
                "vgpuprofileid",
            ]),
            Fixed(
                &[
                    "customized",
                    "customizediops",
                    "encryptroot",
                    "gpudisplay",
                    "issystem",
                    "isvolatile",
                    "limitcpuuse",
                ],
                "false",
            ),
            Fixed(&["gpucount", "maxiops", "miniops"], "0"),
            Fixed(&["deploymentplanner"], "FirstFitPlanner"),
            Fixed(&["leaseduration"], "-1"),
        ])
        .event("SERVICE.OFFERING.CREATE", "ServiceOffering")
        .returns::<responses::ServiceOffering>(),
    Command::change(
        "updateServiceOffering",
        "Changes the name, tags or state of a service offering; VMs that use it are not changed",
        update,
    )
    .takes(&[
        id("id").required(),
        text("name"),
        text("displaytext"),
        text("hosttags").empty_clears("Ansible and Terraform remove a value this way"),
        text("storagetags")
            .empty_clears("Ansible and Terraform remove a value this way")
            .about("The tags that the storage of root volumes must have, separated by commas"),
        text("state"),
        text("zoneid"),
    ])
    .shares(&[RECORDED_ON_UPDATE])
    .only_for(Role::Admin)
    .restricts(&[
        Unsupported(&["externaldetails"]),
        Fixed(&["domainid"], "public"),
        Ignored(&["cleanupexternaldetails"]),
    ])
    .event("SERVICE.OFFERING.EDIT", "ServiceOffering")
    .returns::<responses::ServiceOffering>(),
    Command::change(
        "deleteServiceOffering",
        "Deletes a service offering; VMs that use it keep their size",
        delete,
    )
    .takes(&[id("id").required()])
    .only_for(Role::Admin)
    .event("SERVICE.OFFERING.DELETE", "ServiceOffering")
    .returns::<responses::Success>(),
];

/// The minimum memory of an offering in MiB, as in CloudStack.
const MEMORY_MIN: u32 = 32;

/// The service offering parameters that the API stores and returns. Except for `storagetype` they have
/// no effect: they only tune CloudStack features, so a VM still gets the resources it was promised.
const RECORDED: &[Parameter] = &[
    text("cachemode").empty_clears("Terraform removes an attribute this way"),
    flag("diskofferingstrictness").about("Stored without effect"),
    flag("dynamicscalingenabled").about("Stored without effect"),
    number("hypervisorsnapshotreserve"),
    text("provisioningtype").empty_clears("Terraform removes an attribute this way"),
    flag("purgeresources"),
    text("storagetype").empty_clears("Terraform removes an attribute this way"),
    parameter("zoneid", Kind::List),
];

const RECORDED_ON_UPDATE: &[Parameter] = &[flag("purgeresources"), number("sortkey")];

fn is_active(offering: &Offering) -> bool {
    !offering.notes.settings.contains_key("state")
}

/// Looks up the offering for a new or resized VM.
pub(super) fn usable(world: &World, id: OfferingId) -> Result<&Offering, ApiError> {
    let offering = world.offerings.get(&id).ok_or_else(|| ApiError::no_such("serviceofferingid", id))?;
    if !is_active(offering) {
        return Err(ApiError::parameter(format_args!(
            "the service offering {} is inactive; choose another one",
            offering.name
        )));
    }
    Ok(&offering.record)
}

/// Makes the response field `field` repeat a list of tags in the order in which the client sent it. Terraform and
/// Ansible compare such lists as text.
fn keep_spelling(notes: &mut Notes, field: &str, text: Option<&str>) {
    notes.settings.remove(field);
    if let Some(text) = text.filter(|&text| comma_list(&labels(Some(text))).is_some_and(|list| list != text))
    {
        notes.settings.insert(field.into(), text.into());
    }
}

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    // Every offering is available to all accounts and templates, so the owner, zone and template parameters
    // are validated but do not filter the list.
    request.owners()?;
    request.check_zone()?;
    if let Some(id) =
        parameters.id::<TemplateId>("templateid")?.filter(|id| !world.templates.contains_key(id))
    {
        return Err(ApiError::no_such("templateid", id));
    }
    let vm = parameters.is_set("virtualmachineid").then(|| request.vm("virtualmachineid")).transpose()?;
    let custom = custom_if_asked_for(request)?;
    let stored = world.offerings.specs().map(|(id, it)| (id, &it.record));
    let shows_inactive = parameters.is_set("state") || parameters.is_set("id");
    let is_custom = |id| id == describe::custom_offering_id();
    // The custom offering has any size, and a VM can change from it to itself.
    List::public(request, stored.chain(custom.iter().map(|it| (describe::custom_offering_id(), it))))
        .ids(|&(id, _)| id)
        .only(|&(id, offering)| is_custom(id) || shows_inactive || is_active(offering))
        .filter(parameters.read::<u32>("cpunumber")?, |&(id, it), &cpus| {
            is_custom(id) || it.size.cpus >= cpus
        })
        .filter(parameters.read::<u32>("cpuspeed")?, |&(id, it), &mhz| is_custom(id) || it.size.mhz >= mhz)
        .filter(parameters.read::<u32>("memory")?, |&(id, it), &mib| {
            is_custom(id) || it.size.memory_mib >= mib
        })
        .filter(vm, |&(id, _), (_, vm)| is_custom(id) || vm.offering != id)
        .fields(&["storagetype"])
        .field_is("state", parameters.text("state")?.filter(|it| !it.eq_ignore_ascii_case("all")))
        .name_and_keyword(&[])
        .sorted_by(|&(id, offering)| {
            let key = offering.notes.settings.get("sortkey").and_then(Value::as_i64);
            (key.unwrap_or(0), offering.size.memory_mib, offering.created_ms, id)
        })
        .answer("serviceoffering", |&(id, offering)| {
            let mut row = describe_offering(world, id, offering);
            row.iscustomized |= is_custom(id);
            row
        })
}

/// Returns the built-in customized offering if the request names it. Other lists omit it, because many clients assume
/// that each listed offering has a size.
fn custom_if_asked_for(request: &Request<'_>) -> Result<Option<Offering>, ApiError> {
    let (world, name) = (request.world, describe::CUSTOM_OFFERING_NAME);
    let is_named = request.parameters.text("name")? == Some(name)
        && !world.offerings.values().any(|it| it.name.eq_ignore_ascii_case(name));
    let offering = custom_size::offered(world, request.caller.account);
    Ok(offering.filter(|_| is_named || request.parameters.is_set("id")))
}

fn create(request: &Request<'_>) -> Result<Change, ApiError> {
    let parameters = request.parameters;
    request.check_zone()?;
    let size = |name: &str| match parameters.read::<u32>(name)? {
        Some(0) | None => Err(invalid!(name, "must be a number above 0")),
        Some(number) => Ok(number),
    };
    let disk_gib = parameters.read::<u32>("rootdisksize")?.unwrap_or(0);
    if size("memory")? < MEMORY_MIN {
        return Err(invalid!("memory", "is in MiB, and must be at least {MEMORY_MIN}"));
    }
    let mut notes = Notes::default();
    recorded::store(&mut notes, RECORDED, parameters)?;
    keep_spelling(&mut notes, "hosttags", parameters.text("hosttags")?);
    keep_spelling(&mut notes, "storagetags", parameters.text("tags")?);
    let (storage, network_rate) = (storage_needs(parameters)?, network_rate::requested(request)?);
    let id: OfferingId = Uuid::new_v4().into();
    let disk_rates = disk_rates::read(request, corral_model::DiskRates::default())?;
    let offering = Offering {
        disk_rates,
        storage,
        name: stored_name(request.world, id, parameters.required("name")?),
        display_text: parameters.text("displaytext")?.map(Into::into),
        size: Size {
            cpus: size("cpunumber")?,
            mhz: size("cpuspeed")?,
            memory_mib: size("memory")?,
            disk_mib: u64::from(disk_gib) * 1024,
        },
        network_rate,
        restart: parameters.flag("offerha", false),
        labels: labels(parameters.text("hosttags")?),
        created_ms: now_ms(),
        notes,
    };
    let transaction = Transaction::default()
        .create(path::catalog_name("offerings", "all", &offering.name), &id)
        .create(path::offering(id), &offering);
    Ok(Change {
        transaction,
        answer: Answer::named("serviceoffering", &describe_offering(request.world, id, &offering)),
    })
}

/// Returns the unique name under which the offering `id` is stored.
fn stored_name(world: &World, id: OfferingId, name: &str) -> String {
    if world.offerings.iter().any(|(other, offering)| *other != id && offering.name == name) {
        describe::repeated_offering_name(id, name)
    } else {
        name.into()
    }
}

fn update(request: &Request<'_>) -> Result<Change, ApiError> {
    let (world, parameters) = (request.world, request.parameters);
    let id: OfferingId = parameters.required_id("id")?;
    let known = world.offerings.get(&id).ok_or_else(|| ApiError::no_such("id", id))?;
    let (mut offering, mut transaction) = (known.record.clone(), Transaction::default());
    if let Some(name) = parameters.text("name")? {
        offering.name = stored_name(world, id, name);
    }
    if offering.name != known.name {
        transaction = transaction
            .create(path::catalog_name("offerings", "all", &offering.name), &id)
            .delete(path::catalog_name("offerings", "all", &known.name));
    }
    offering.display_text = parameters.text("displaytext")?.map(Into::into).or(offering.display_text);
    // An empty value removes all tags.
    if parameters.has("hosttags") {
        offering.labels = labels(parameters.text("hosttags")?);
        keep_spelling(&mut offering.notes, "hosttags", parameters.text("hosttags")?);
    }
    if parameters.has("storagetags") {
        offering.storage.tags = labels(parameters.text("storagetags")?);
        keep_spelling(&mut offering.notes, "storagetags", parameters.text("storagetags")?);
    }
    match parameters.text("state")?.map(str::to_lowercase).as_deref() {
        None => {}
        Some("active") => drop(offering.notes.settings.remove("state")),
        Some("inactive") => {
            offering.notes.settings.insert("state".into(), "Inactive".into());
        }
        Some(_) => return Err(invalid!("state", "must be Active or Inactive")),
    }
    match parameters.text("zoneid")? {
        None => {}
        Some(zone) if zone.eq_ignore_ascii_case("all") => drop(offering.notes.settings.remove("zoneid")),
        Some(zone) => {
            request.check_zone()?;
            offering.notes.settings.insert("zoneid".into(), zone.into());
        }
    }
    recorded::store(&mut offering.notes, RECORDED_ON_UPDATE, parameters)?;
    Ok(Change {
        transaction: transaction.set(path::offering(id), known, &offering),
        answer: Answer::named("serviceoffering", &describe_offering(world, id, &offering)),
    })
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let id: OfferingId = request.parameters.required_id("id")?;
    let known = request.world.offerings.get(&id).ok_or_else(|| ApiError::no_such("id", id))?;
    let kept = Tombstone {
        name: known.name.clone(),
        display_text: known.display_text.clone(),
        removed_ms: now_ms(),
        extractable_only_by: None,
    };
    let transaction = tombstone::for_offering(request.world, id, &kept)
        .check(path::offering(id), known)
        .delete(path::offering(id))
        .delete(path::catalog_name("offerings", "all", &known.name));
    Ok(Change { transaction, answer: Answer::success() })
}

fn describe_offering(world: &World, id: OfferingId, offering: &Offering) -> responses::ServiceOffering {
    // In a cloud without pools, an offering without storage tags puts root volumes on hosts.
    let uses_pools = world.pools.specs().next().is_some() || !offering.storage.tags.is_empty();
    let is_shared = !offering.storage.is_local && uses_pools;
    let (notes, storage_type) = (&offering.notes, if is_shared { "shared" } else { "local" });
    let name = describe::offering_name(id, &offering.name);
    responses::ServiceOffering {
        id: id.to_string(),
        displaytext: offering.display_text.as_ref().unwrap_or(&name).clone(),
        name,
        disk_rates: describe::disk_rates(offering.disk_rates),
        cpunumber: offering.size.cpus,
        cpuspeed: offering.size.mhz,
        memory: offering.size.memory_mib,
        offerha: offering.restart,
        networkrate: offering.network_rate,
        rootdisksize: offering.size.disk_mib / 1024,
        iscustomized: false,
        issystem: false,
        defaultuse: false,
        storagetype: describe::recorded(notes, "storagetype").unwrap_or_else(|| storage_type.into()),
        provisioningtype: describe::recorded(notes, "provisioningtype").unwrap_or_else(|| "thin".into()),
        state: describe::recorded(notes, "state").unwrap_or_else(|| "Active".into()),
        created: time(offering.created_ms),
        hosttags: describe::recorded(notes, "hosttags").or_else(|| comma_list(&offering.labels)),
        storagetags: describe::recorded(notes, "storagetags").or_else(|| comma_list(&offering.storage.tags)),
        limitcpuuse: false,
        isvolatile: false,
        encryptroot: false,
        cache_mode: describe::recorded(notes, "cacheMode"),
        diskofferingstrictness: describe::recorded(notes, "diskofferingstrictness"),
        dynamicscalingenabled: describe::recorded(notes, "dynamicscalingenabled"),
        hypervisorsnapshotreserve: describe::recorded(notes, "hypervisorsnapshotreserve"),
        purgeresources: describe::recorded(notes, "purgeresources"),
        sortkey: describe::recorded(notes, "sortkey"),
        zoneid: describe::recorded(notes, "zoneid"),
    }
}
