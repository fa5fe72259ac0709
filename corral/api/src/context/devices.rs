//! The keys of the `details` parameter that choose a VM's disk controller, NIC model and NIC slot.

use std::collections::BTreeMap;

use corral_model::{DiskController, NicModel, Notes, TemplateId, VirtualDevices, World};
use serde_json::json;

use crate::context::request::Request;
use crate::error::ApiError;

const ROOT_DISK: &str = "rootDiskController";
const DATA_DISKS: &str = "dataDiskController";
const NICS: &str = "nicAdapter";
const NIC_SLOT: &str = "nicSlot";

pub(crate) const KEYS: [&str; 4] = [ROOT_DISK, DATA_DISKS, NICS, NIC_SLOT];

/// The setting in a template's notes that holds these details. Earlier releases take any value of the setting `details`
/// for a request for UEFI.
const SETTING: &str = "devices";

/// CloudStack's value that leaves the choice of a controller to the cloud.
const OS_DEFAULT: &str = "osdefault";

type Details = BTreeMap<String, String>;

/// Returns `current` with the changes that the request's `details` ask for.
pub(crate) fn requested(request: &Request<'_>, current: VirtualDevices) -> Result<VirtualDevices, ApiError> {
    apply(&request.parameters.pairs("details")?, current)
}

fn apply(details: &Details, current: VirtualDevices) -> Result<VirtualDevices, ApiError> {
    let get = |key: &str| {
        let found = details.iter().find(|(name, value)| name.eq_ignore_ascii_case(key) && !value.is_empty());
        found.map(|(_, value)| value.as_str())
    };
    let unsupported = |key: &str, value: &str, choices: &str| {
        ApiError::parameter(format_args!("Corral does not support the detail {key}={value}; use {choices}"))
    };
    let controller = |key: &str, value: &str| match &*value.to_ascii_lowercase() {
        OS_DEFAULT | "virtio-blk" => Ok(DiskController::Virtio),
        name => DiskController::named(name).ok_or_else(|| unsupported(key, value, "virtio or sata")),
    };
    let disks = get(ROOT_DISK).map_or(Ok(current.disks), |value| controller(ROOT_DISK, value))?;
    if let Some(value) = get(DATA_DISKS).filter(|value| !value.eq_ignore_ascii_case(OS_DEFAULT))
        && controller(DATA_DISKS, value)? != disks
    {
        return Err(ApiError::parameter(format_args!(
            "all disks of a VM have the same controller; pass the same value for the details {ROOT_DISK} and {DATA_DISKS}"
        )));
    }
    let model =
        |value| NicModel::named(value).ok_or_else(|| unsupported(NICS, value, "virtio, e1000e or e1000"));
    let nic_slot = match get(NIC_SLOT) {
        None => current.nic_slot,
        Some("none") => None,
        Some(value) => {
            let slot = value.parse().ok().filter(|slot| VirtualDevices::NIC_SLOTS.contains(slot));
            Some(slot.ok_or_else(|| unsupported(NIC_SLOT, value, "a number from 1 to 31, or none"))?)
        }
    };
    Ok(VirtualDevices { disks, nics: get(NICS).map_or(Ok(current.nics), model)?, nic_slot })
}

/// Returns the details that a template shows. They omit virtio devices.
pub(crate) fn details(notes: &Notes) -> Details {
    let stored = notes.settings.get(SETTING).and_then(|value| serde_json::from_value(value.clone()).ok());
    stored.unwrap_or_default()
}

pub(crate) fn in_notes(notes: &Notes) -> VirtualDevices {
    apply(&details(notes), VirtualDevices::default()).unwrap_or_default()
}

/// Returns the devices that VMs get from a template by default.
pub(crate) fn of_template(world: &World, id: TemplateId) -> VirtualDevices {
    world.templates.get(&id).map_or_default(|template| in_notes(&template.notes))
}

/// Makes `devices` the default for the VMs of the template with these notes.
pub(crate) fn store(notes: &mut Notes, devices: VirtualDevices) {
    let (all, slot) = (
        [(ROOT_DISK, devices.disks.name()), (NICS, devices.nics.name())],
        devices.nic_slot.map(|it| it.to_string()),
    );
    let mut details: BTreeMap<_, _> = all.into_iter().filter(|(_, name)| *name != "virtio").collect();
    details.extend(slot.as_deref().map(|slot| (NIC_SLOT, slot)));
    if details.is_empty() {
        notes.settings.remove(SETTING);
    } else {
        notes.settings.insert(SETTING.into(), json!(details));
    }
}
