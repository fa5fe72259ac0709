//! Configuration settings for VM placement, networking and storage in the zone.

use corral_model::{
    Placement, Role, Strategy, Transaction, World, Write, Zone, ZoneId, ZoneNetworking, path,
};
use corral_planner::encryption;
use corral_planner::settings::{self, NetworkSetting};
use serde::Serialize;

use super::disk_offering::with_default_disk_offerings;
use crate::answer::Answer;
use crate::change::{Change, now_ms};
use crate::command::{Command, PAGE, id, text};
use crate::error::ApiError;
use crate::request::Request;
use crate::rows::Page;
use crate::volumes::has_volumes;

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listConfigurations", "Lists settings", list)
        .takes(&[
            text("name"),
            id("zoneid"),
            text("category").always("Advanced"),
            text("group").never(),
            text("subgroup").never(),
            text("parent").never(),
        ])
        .shares(&[PAGE])
        .only_for(Role::Admin),
    Command::change("updateConfiguration", "Changes a setting", update)
        .takes(&[text("name").required(), text("value"), id("zoneid")])
        .only_for(Role::Admin),
];

struct Setting {
    name: &'static str,
    kind: &'static str,
    description: &'static str,
    /// A description of the accepted values, for error messages. Empty if the setting is read-only.
    accepted_values: &'static str,
    get: fn(&Zone, &World) -> String,
    /// A function that converts a new value for this setting into an update of the zone's record. It returns
    /// `None` if the value is invalid.
    set: fn(Placement, &str) -> Option<Update>,
}

/// The update to apply to a zone's record when a setting is changed.
enum Update {
    Placement(Placement),
    Network(NetworkSetting),
    Encryption(bool),
    Volumes(bool),
}

const SETTINGS: &[Setting] = &[
    Setting {
        name: "cpu.overprovisioning.factor",
        kind: "Decimal",
        description: "The amount of CPU that a host may allocate to VMs, as a multiple of its physical CPU",
        accepted_values: ACCEPTED_FACTORS,
        get: |zone, _| factor(zone.placement.cpu_percent),
        set: |placement, value| {
            Some(Update::Placement(Placement { cpu_percent: percent(value)?, ..placement }))
        },
    },
    Setting {
        name: "drs.automatic.enable",
        kind: "Boolean",
        description: "Whether running VMs are live-migrated from busy hosts to idle ones",
        accepted_values: "true or false",
        get: |zone, _| zone.placement.balance.to_string(),
        set: |placement, value| {
            Some(Update::Placement(Placement { balance: value.to_lowercase().parse().ok()?, ..placement }))
        },
    },
    Setting {
        name: "mem.overprovisioning.factor",
        kind: "Decimal",
        description: "Memory a host may allocate to VMs, as a multiple of its physical memory",
        accepted_values: ACCEPTED_FACTORS,
        get: |zone, _| factor(zone.placement.memory_percent),
        set: |placement, value| {
            Some(Update::Placement(Placement { memory_percent: percent(value)?, ..placement }))
        },
    },
    Setting {
        name: "placement.strategy",
        kind: "String",
        description: "Whether a VM is placed on the emptiest host (spread) or the fullest (pack)",
        accepted_values: "spread or pack",
        get: |zone, _| match zone.placement.strategy {
            Strategy::Spread => "spread".into(),
            Strategy::Pack => "pack".into(),
        },
        set: |placement, value| {
            Some(Update::Placement(Placement {
                strategy: serde_json::from_value(value.into()).ok()?,
                ..placement
            }))
        },
    },
    Setting {
        name: "network.encryption",
        kind: "Boolean",
        description: "Whether all traffic between hosts is encrypted; cannot be turned off once it is on",
        accepted_values: "true or false",
        get: |zone, _| zone.networking.encrypted.to_string(),
        set: |_, value| Some(Update::Encryption(value.to_lowercase().parse().ok()?)),
    },
    Setting {
        name: "network.encryption.status",
        kind: "String",
        description: "The progress of the hosts in applying network.encryption; read-only",
        accepted_values: "",
        get: |zone, world| if zone.networking.encrypted { encryption::status(world) } else { "off".into() },
        set: |_, _| None,
    },
    Setting {
        name: "network.overlay",
        kind: "Boolean",
        description: "Whether networks span hosts. Isolated networks and load balancers need this setting. It cannot be turned off once it is on",
        accepted_values: "true or false",
        get: |zone, _| zone.networking.overlay.to_string(),
        set: |_, value| Some(Update::Network(NetworkSetting::Overlay(value.to_lowercase().parse().ok()?))),
    },
    Setting {
        name: "network.uplink",
        kind: "String",
        description: "The hosts' network interface for public addresses; if empty, public addresses come from the shared network",
        accepted_values: "the name of a network interface",
        get: |zone, _| zone.networking.uplink.clone().unwrap_or_default(),
        set: |_, value| {
            Some(Update::Network(NetworkSetting::Uplink((!value.is_empty()).then(|| value.into()))))
        },
    },
    Setting {
        name: "storage.volumes",
        kind: "Boolean",
        description: "Whether data volumes, snapshots, Ceph pools and UEFI are available; cannot be turned off once it is on",
        accepted_values: "true or false",
        get: |_, world| has_volumes(world).to_string(),
        set: |_, value| Some(Update::Volumes(value.to_lowercase().parse().ok()?)),
    },
];

const ACCEPTED_FACTORS: &str = "a number from 0.1 to 100";

fn factor(percent: u32) -> String {
    format!("{:?}", f64::from(percent) / 100.0)
}

fn percent(factor: &str) -> Option<u32> {
    let factor: f64 = factor.parse().ok()?;
    (0.1..=100.0).contains(&factor).then(|| (factor * 100.0).round() as u32)
}

/// Returns the ID of the cloud's only zone, to which all settings apply. Fails if the `zoneid` parameter
/// specifies a different zone.
fn scope(request: &Request<'_>) -> Result<ZoneId, ApiError> {
    let (zone, _) = request.zone()?;
    match request.parameters.id::<ZoneId>("zoneid")? {
        Some(other) if other != zone => Err(ApiError::no_such("zoneid", other)),
        _ => Ok(zone),
    }
}

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    let zone = &request.world.zones[&scope(request)?];
    let parts = [request.parameters.text("name")?, request.parameters.text("keyword")?];
    let found =
        SETTINGS.iter().filter(|setting| parts.iter().flatten().all(|part| setting.name.contains(part)));
    Ok(Page::from_parameters(request.parameters)?
        .of("configuration", found.map(|setting| SettingAnswer::new(setting, zone, request.world)).collect()))
}

fn update(request: &Request<'_>) -> Result<Change, ApiError> {
    let (name, value) =
        (request.parameters.required("name")?, request.parameters.text("value")?.unwrap_or_default());
    // An empty value clears a setting, but a missing one is a mistake.
    if !request.parameters.has("value") {
        request.parameters.require("value")?;
    }
    let setting = SETTINGS.iter().find(|setting| setting.name == name).ok_or_else(|| {
        let names = SETTINGS.iter().map(|setting| setting.name).collect::<Vec<_>>().join(", ");
        ApiError::parameter(format_args!("there is no setting {name}; available settings: {names}"))
    })?;
    let id = scope(request)?;
    if setting.accepted_values.is_empty() {
        return Err(ApiError::parameter(format_args!("the setting {name} is read-only")));
    }
    let known = &request.world.zones[&id];
    let mut zone = known.record.clone();
    let update = (setting.set)(zone.placement, value).ok_or_else(|| {
        ApiError::parameter(format_args!("{name} takes {}, not {value:?}", setting.accepted_values))
    })?;
    let volumes = if let Update::Volumes(is_on) = update { Some(is_on) } else { None };
    let mut transaction = match update {
        Update::Volumes(true) => settings::enable_volumes(request.world).map_err(ApiError::parameter)?,
        Update::Volumes(false) if has_volumes(request.world) => {
            return Err(ApiError::parameter(
                "storage.volumes cannot be turned off, because VMs depend on their volumes",
            ));
        }
        Update::Volumes(false) => Transaction::default().check(path::zone(id), known),
        Update::Placement(placement) => {
            zone.placement = placement;
            Transaction::default().set(path::zone(id), known, &zone)
        }
        Update::Encryption(is_on) => {
            zone.networking.encrypted = is_on;
            encryption::set(request.world, is_on).map_err(ApiError::parameter)?
        }
        Update::Network(change) => {
            match &change {
                NetworkSetting::Overlay(is_on) => zone.networking.overlay = *is_on,
                NetworkSetting::Uplink(name) => zone.networking.uplink.clone_from(name),
            }
            settings::change(request.world, change).map_err(ApiError::parameter)?
        }
    };
    // Network settings can raise the format version too, which also turns the storage features on.
    let raises_version = |write: &Write| matches!(write, Write::Set { path, .. } if path == path::CLOUD);
    if transaction.writes.iter().any(raises_version) && request.world.disk_offerings.is_empty() {
        transaction = with_default_disk_offerings(transaction, id, now_ms());
    }
    let mut answer = SettingAnswer::new(setting, &zone, request.world);
    answer.value = volumes.map_or(answer.value, |is_on| is_on.to_string());
    Ok(Change { transaction, answer: Answer::named("configuration", &answer) })
}

#[derive(Serialize)]
struct SettingAnswer {
    name: &'static str,
    value: String,
    defaultvalue: String,
    #[serde(rename = "type")]
    kind: &'static str,
    description: &'static str,
    category: &'static str,
    scope: &'static str,
    isdynamic: bool,
}

impl SettingAnswer {
    fn new(setting: &Setting, zone: &Zone, world: &World) -> Self {
        let defaults =
            Zone { placement: Placement::default(), networking: ZoneNetworking::default(), ..zone.clone() };
        Self {
            name: setting.name,
            value: (setting.get)(zone, world),
            defaultvalue: (setting.get)(&defaults, world),
            kind: setting.kind,
            description: setting.description,
            category: "Advanced",
            scope: "zone",
            isdynamic: true,
        }
    }
}
