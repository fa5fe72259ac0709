//! The events that jobs, receipts and the histories of VMs describe. Each function gives the same key for the same
//! record, by which `listEvents` recognizes that the log already has the event.

use corral_model::{
    Actor, Event, EventKind, Job, JobId, LogEntry, Receipt, ResourceId as _, Vm, VmCommand, VmId, World,
};
use uuid::Uuid;

use crate::derived_id::derived_id;

fn by(user: Option<&String>, entry: LogEntry) -> LogEntry {
    LogEntry { actor: user.map(|name| Actor { name: name.clone(), ids: None }), ..entry }
}

/// Describes a VM's job. Returns `None` for any other job.
pub(crate) fn of_job<'a>(id: JobId, job: &Job, find: impl Fn(VmId) -> Option<&'a Vm>) -> Option<LogEntry> {
    let (vm_id, command) = job.decode::<VmCommand>()?;
    let (kind, doing) = match command {
        VmCommand::Deploy { .. } => ("VM.CREATE", "deploying"),
        VmCommand::Start { .. } => ("VM.START", "starting"),
        VmCommand::Stop { .. } => ("VM.STOP", "stopping"),
        VmCommand::Reboot { .. } => ("VM.REBOOT", "rebooting"),
        VmCommand::Restart if job.restart.as_ref().is_some_and(|it| it.size.is_some()) => {
            ("VM.UPGRADE", "resizing")
        }
        VmCommand::Restart => ("VM.REBOOT", "restarting"),
        VmCommand::Restore { .. } => ("VM.RESTORE", "restoring"),
        VmCommand::Migrate { .. } | VmCommand::MigrateWithVolumes { .. } => ("VM.MIGRATE", "migrating"),
        VmCommand::Destroy { .. } => ("VM.DESTROY", "destroying"),
        VmCommand::UpdateNics => ("NIC.UPDATE", "changing the NICs of"),
        VmCommand::AddAddress(_) => ("NIC.SECONDARY.IP.ASSIGN", "adding a secondary address to"),
        VmCommand::RemoveAddress(_) => ("NIC.SECONDARY.IP.UNASSIGN", "removing a secondary address from"),
        VmCommand::ChangeCd(change) => {
            (change.iso.map_or("ISO.DETACH", |_| "ISO.ATTACH"), "changing the ISO of")
        }
        VmCommand::Recover => ("VM.RECOVER", "recovering"),
        VmCommand::Expunge => ("VM.EXPUNGE", "expunging"),
    };
    let vm = find(vm_id);
    let name = vm.map_or_else(|| vm_id.to_string(), |vm| vm.name.clone());
    let owner = vm.map_or(job.account, |vm| vm.account);
    let entry = LogEntry::new(id.into(), job.created_ms, kind, owner, format!("{doing} {name}"));
    Some(by(job.user.as_ref(), entry.about(VmId::KIND, vm_id.into(), vm.map(|vm| vm.name.as_str()))))
}

/// Returns the time of a receipt's event.
pub(crate) fn receipt_time(world: &World, id: JobId, receipt: &Receipt) -> i64 {
    world.jobs.get(&id).map_or(receipt.at_ms, |job| job.created_ms)
}

pub(crate) fn of_receipt(world: &World, id: JobId, receipt: &Receipt) -> Option<LogEntry> {
    let (event, at_ms) = (receipt.event.as_ref()?, receipt_time(world, id, receipt));
    let entry = LogEntry::new(id.into(), at_ms, &event.kind, event.owner, event.description.clone());
    Some(by(event.user.as_ref(), entry.about(&event.resource_type, event.resource, None)))
}

/// Returns the type, level and verb of an event in a VM's history.
const fn history_words(kind: EventKind) -> (&'static str, &'static str, &'static str) {
    match kind {
        EventKind::Restarted => ("VM.START", "WARN", "was restarted"),
        EventKind::Stopped => ("VM.STOP", "WARN", "stopped"),
        EventKind::Migrated => ("VM.MIGRATE", "INFO", "migrated"),
        EventKind::MigrationFailed => ("VM.MIGRATE", "ERROR", "could not migrate"),
        EventKind::Scaled => ("VM.UPGRADE", "INFO", "was scaled"),
        EventKind::Updated => ("VM.UPDATE", "INFO", "was updated"),
    }
}

/// Returns the ID of an event in a VM's history. Every host derives the same one.
pub(crate) fn history_id(vm: VmId, event: &Event) -> Uuid {
    derived_id(&format!("{vm} {} {}", history_words(event.kind).0, event.at_ms))
}

pub(crate) fn of_history(id: VmId, vm: &Vm, event: &Event) -> LogEntry {
    let (kind, level, happened) = history_words(event.kind);
    let description = format!("{} {happened}: {}", vm.name, event.text);
    let entry = LogEntry::new(history_id(id, event), event.at_ms, kind, vm.account, description);
    let entry = LogEntry { level: (level != "INFO").then(|| level.into()), ..entry };
    by(event.user.as_ref(), entry.about(VmId::KIND, id.into(), Some(&vm.name)))
}
