//! `corral backup ls` and `show`.

use std::collections::BTreeSet;

use corral_daemon::Failure;
use corral_model::counted;
use corral_responses::{Backup, BackupVolume};
use serde::Deserialize;

use super::select::{self, READY};
use crate::client::Client;
use crate::output::{Cell as _, aligned, plain_time, print_json, print_notice, say, table};
use crate::size;

/// An element of the JSON list in the API's `vmdetails.nics`.
#[derive(Deserialize)]
pub(super) struct SavedNic {
    networkname: String,
    pub(super) ipaddress: Option<String>,
    /// The MAC address, if the NIC had kept one from an import.
    pub(super) macaddress: Option<String>,
}

/// Returns the NICs of a backup that was listed with `listvmdetails`.
pub(super) fn saved_nics(backup: &Backup) -> Vec<SavedNic> {
    let nics = backup.vmdetails.as_ref().and_then(|details| details.get("nics"));
    nics.and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default()
}

pub(super) fn list(client: &Client, vm: Option<&str>, of_all: bool, json: bool) -> Result<(), Failure> {
    let backups = match vm {
        Some(vm) => select::history(client, vm, of_all)?,
        None => client.list_owned::<Backup>(of_all, &[])?,
    };
    if let Some(vm) = vm.filter(|_| backups.is_empty()) {
        print_notice(format_args!("{}", select::no_backups(vm)));
    }
    let distinct =
        |field: fn(&Backup) -> &String| backups.iter().map(|it| field(it)).collect::<BTreeSet<_>>().len();
    let has_unknown = backups.iter().any(|it| select::has_unknown_writer(it));
    table!(backups, json, |it| {
        "created" => it.created, "vm" => vm_label(it), "name" => it.name, "state" => state(it), "type" => kind(it),
        "size" => it.kind.as_ref().map(|_| size::show_small(it.size)), "test" => it.corralverification,
        "repo" if distinct(|it| &it.corralrepositoryid) > 1 => it.corralrepositoryname,
        "writer" if has_unknown => writer(it),
        "account" if of_all => it.owner,
        "former account" if backups.iter().any(|it| it.corralformeraccount.is_some()) => it.corralformeraccount,
        "id" if of_all || has_unknown || distinct(|it| &it.name) < backups.len() => it.id,
        "note" if backups.iter().any(|it| it.corralcancelled) => it.corralcancelled.then_some("cancelled"),
    });
    Ok(())
}

pub(super) fn show(client: &Client, text: &str, json: bool) -> Result<(), Failure> {
    let found = select::find(client, text)?;
    let backup = client.first::<Backup>(&[("id", &found.id), ("listvmdetails", "true")])?.unwrap_or(found);
    if json {
        print_json(&backup);
        return Ok(());
    }
    let mut lines = Vec::new();
    let mut add =
        |title: &str, value: Option<String>| lines.extend(value.map(|it| vec![title.to_owned(), it]));
    add("name", Some(backup.name.clone()));
    add("id", Some(backup.id.clone()));
    add("description", Some(backup.description.clone()).filter(|text| !text.is_empty()));
    add("state", Some(state(&backup).into()));
    add("reason", backup.corralreason.as_deref().or(backup.corraldamage.as_deref()).map(str::to_owned));
    add("vm", Some(vm_label(&backup)));
    add("vm id", Some(backup.virtualmachineid.clone()));
    let saved = |key: &str| backup.vmdetails.as_ref()?.get(key).filter(|it| !it.is_empty()).cloned();
    let cpus = saved("cpunumber").and_then(|count| count.parse().ok()).map(|count| counted(count, "CPU"));
    add("vm size", cpus.zip(saved("memory")).map(|(cpus, mib)| format!("{cpus}, {mib} MiB")));
    for (index, nic) in saved_nics(&backup).iter().enumerate() {
        let mac = nic.macaddress.as_ref().map_or_default(|mac| format!(", MAC address {mac}"));
        add(
            if index == 0 { "addresses" } else { "" },
            Some(format!("{} in {}{mac}", nic.ipaddress.text(), nic.networkname)),
        );
    }
    add("security groups", saved("securitygroupnames"));
    add("created", Some(plain_time(&backup.created)));
    add("schedule", Some(backup.intervaltype.to_lowercase()).filter(|interval| interval != "manual"));
    add("repository", backup.corralrepositoryname.clone());
    add("writer", select::has_unknown_writer(&backup).then(|| writer(&backup).into()));
    add("consistency", consistency(&backup).map(Into::into));
    add("guest paused", backup.corralpausedms.map(|ms| format!("{ms} ms")));
    for (index, volume) in backup.corralvolumes.iter().enumerate() {
        add(if index == 0 { "volumes" } else { "" }, Some(describe_volume(volume)));
    }
    add("restore test", Some(test_result(&backup)));
    add("read back", backup.corralreadback.as_deref().map(plain_time));
    add("account", Some(backup.owner.text()));
    add("former account", backup.corralformeraccount.clone());
    say!("{}", aligned(&lines));
    Ok(())
}

/// Names a backup in a sentence.
pub(super) fn describe(backup: &Backup) -> String {
    format!("the backup {} from {}", backup.name, plain_time(&backup.created))
}

pub(super) fn kind(backup: &Backup) -> Option<String> {
    backup.kind.as_deref().map(str::to_lowercase)
}

pub(super) fn consistency(backup: &Backup) -> Option<&str> {
    Some(match backup.corralconsistency.as_deref()? {
        "Stopped" => "VM stopped",
        "Frozen" => "file systems frozen",
        "Crash" => "crash-consistent",
        other => other,
    })
}

fn state(backup: &Backup) -> &str {
    match &*backup.status {
        READY if backup.corraldamage.is_some() => "Damaged",
        READY => "Ready",
        "BackingUp" => "Creating",
        "Removed" => "Deleting",
        other => other,
    }
}

fn writer(backup: &Backup) -> &'static str {
    if select::has_unknown_writer(backup) {
        "unknown"
    } else if select::is_of_other_cloud(backup) {
        "other cloud"
    } else {
        "this cloud"
    }
}

fn vm_label(backup: &Backup) -> String {
    format!("{}{}", backup.virtualmachinename, if backup.isbackupvmexpunged { " (gone)" } else { "" })
}

fn describe_volume(volume: &BackupVolume) -> String {
    let content = volume.parentid.as_ref().map_or("full".into(), |parent| format!("changes since {parent}"));
    let (size, stored) = (size::show(volume.virtualsize), size::show_small(volume.size));
    format!("{} (device {}): {size}, stored in {stored}, {content}", volume.name, volume.deviceid)
}

fn test_result(backup: &Backup) -> String {
    let (Some(result), Some(time)) = (&backup.corralverification, &backup.corralverified) else {
        return "none".into();
    };
    let detail = backup.corralverificationdetail.as_deref().unwrap_or("only the checksums were compared");
    format!("{} at {}: {detail}", result.to_lowercase(), plain_time(time))
}
