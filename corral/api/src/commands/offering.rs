//! Sizes of machines.

use corral_model::{Offering, OfferingId, Role, Size, Tombstone, Transaction, path};
use serde_json::{Value, json};
use uuid::Uuid;

use super::rows::filtered;
use super::{Command, OWNERS, PAGE, flag, id, number, text, tombstone};
use crate::change::{Change, now_ms};
use crate::error::ApiError;
use crate::objects;
use crate::request::Request;

pub(super) const COMMANDS: &[Command] = &[
    Command::look("listServiceOfferings", "Lists sizes of machines", list)
        .takes(&[id("id"), text("name")])
        .shares(&[OWNERS, PAGE]),
    Command::change("createServiceOffering", "Offers another size of machines", create)
        .takes(&[
            text("name").required(),
            text("displaytext"),
            number("cpunumber").required(),
            number("cpuspeed").required(),
            number("memory").required(),
            number("rootdisksize"),
            flag("offerha"),
            text("hosttags"),
        ])
        .only_for(Role::Admin),
    Command::change("deleteServiceOffering", "Offers a size no more; machines that have it keep it", delete)
        .takes(&[id("id").required()])
        .only_for(Role::Admin),
];

/// What would make another offering than the one that comes of it.
const NOT_DONE: [&str; 6] =
    ["customized", "deploymentplanner", "diskofferingid", "domainid", "tags", "zoneid"];

fn list(request: &Request<'_>) -> Result<Value, ApiError> {
    let mut offerings: Vec<_> = request.world.offerings.iter().collect();
    offerings.sort_by_key(|(id, offering)| (offering.size.memory_mib, offering.created_ms, **id));
    let rows = offerings.into_iter().map(|(&id, offering)| objects::offering(id, offering));
    filtered("serviceoffering", rows.collect(), request.parameters)
}

fn create(request: &Request<'_>) -> Result<Change, ApiError> {
    let parameters = request.parameters;
    parameters.refuse(&NOT_DONE)?;
    let size = |name: &str| match parameters.read::<u32>(name)? {
        Some(0) | None => Err(ApiError::parameter(format_args!("{name} is a number above 0"))),
        Some(number) => Ok(number),
    };
    let disk_gib = parameters.read::<u32>("rootdisksize")?.unwrap_or(0);
    let offering = Offering {
        name: parameters.required("name")?.into(),
        display_text: parameters.text("displaytext")?.map(Into::into),
        size: Size {
            cpus: size("cpunumber")?,
            mhz: size("cpuspeed")?,
            memory_mib: size("memory")?,
            disk_mib: u64::from(disk_gib) * 1024,
        },
        restart: parameters.flag("offerha", false),
        labels: super::host::labels(parameters.text("hosttags")?),
        created_ms: now_ms(),
    };
    if request.world.offerings.values().any(|other| other.name == offering.name) {
        return Err(ApiError::parameter(format_args!(
            "there is an offering named {} already",
            offering.name
        )));
    }
    let id: OfferingId = Uuid::new_v4().into();
    let transaction = Transaction::default()
        .create(path::catalog_name("offerings", "all", &offering.name), &id)
        .create(path::offering(id), &offering);
    Ok(Change { transaction, answer: json!({ "serviceoffering": objects::offering(id, &offering) }) })
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let id: OfferingId = request.parameters.required_id("id")?;
    let known = request.world.offerings.get(&id).ok_or_else(|| ApiError::no_such("id", id))?;
    let kept = Tombstone {
        name: known.name.clone(),
        display_text: known.display_text.clone(),
        removed_ms: now_ms(),
    };
    let transaction = tombstone::for_offering(request.world, id, &kept)
        .check(path::offering(id), known)
        .delete(path::offering(id))
        .delete(path::catalog_name("offerings", "all", &known.name));
    Ok(Change { transaction, answer: json!({ "success": true }) })
}
