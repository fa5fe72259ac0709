//! The schedules of backups and restore tests.

use corral_model::{
    BackupAssignment, BackupSchedule, BackupScheduleId, Freeze, Interval, Resource as _, ScheduleProgress,
    ScheduledTest, Transaction, Vm,
};
use corral_planner::controller::backups::release_bitmaps;
use corral_responses as responses;

use super::offering::vm_operation;
use super::options::{self, BOOT, BOOT_TEXT, BOOT_TIMEOUT, QUIESCE};
use crate::change::Change;
use crate::command::{Command, OWNERS, PAGE, Parameter, flag, id, number, text};
use crate::context::request::Request;
use crate::derived_id::derived_id;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::parameters::Parameters;
use crate::parameters::schedule::{check_time_zone, interval_name, parse_interval, parse_schedule};
use crate::time::{now_ms, time};

const PARAMETERS: &[Parameter] = &[
    id("virtualmachineid").required(),
    text("intervaltype").required(),
    text("schedule").about("MM, MM:HH or MM:HH:DD, depending on intervaltype").required(),
    text("timezone").required(),
    number("maxbackups").about("The number of this schedule's backups to keep; the default, 0, keeps all"),
    QUIESCE,
    text("corralverify").about("The interval of restore tests: HOURLY, DAILY, WEEKLY or MONTHLY"),
    flag("corralboot").about(BOOT),
    text("corralboottext").about(BOOT_TEXT),
    number("corralboottimeout").about(BOOT_TIMEOUT),
];

const SAVES: &str = "Creates or replaces a VM's backup schedule for one interval";

pub(crate) const COMMANDS: &[Command] = &[
    Command::read("listBackupSchedule", "Lists backup schedules", list)
        .takes(&[id("id"), id("virtualmachineid")])
        .shares(&[OWNERS, PAGE])
        .returns::<responses::BackupSchedule>(),
    Command::change("createBackupSchedule", SAVES, save)
        .takes(PARAMETERS)
        .event("BACKUP.SCHEDULE.CONFIGURE", "VirtualMachine")
        .returns::<responses::BackupSchedule>(),
    Command::change("updateBackupSchedule", SAVES, save)
        .takes(PARAMETERS)
        .event("BACKUP.SCHEDULE.CONFIGURE", "VirtualMachine")
        .returns::<responses::BackupSchedule>(),
    Command::change("deleteBackupSchedule", "Deletes one or all of a VM's schedules, but no backups", delete)
        .takes(&[id("id").narrows(), id("virtualmachineid")])
        .event("BACKUP.SCHEDULE.DELETE", "VirtualMachine")
        .returns::<responses::Success>(),
];

/// The highest value of `maxbackups`.
const KEEP_MAX: u32 = 1000;

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (world, owners) = (request.world, request.owners_by(&["id", "virtualmachineid"])?);
    let all = world.backup_schedules.specs().filter_map(|(id, it)| Some((id, it, world.vms.spec(it.vm)?)));
    List::owned(request, owners, all, |(.., vm)| vm.account)
        .ids(|&(id, ..)| id)
        .reference("virtualmachineid", |(_, schedule, _)| Some(schedule.vm))
        .keyword(|(.., vm), keyword| keyword.is_in(&[&vm.name]))
        .sorted_by(|&(id, schedule, vm)| (&vm.name, schedule.interval as u8, id))
        .answer("backupschedule", |&(id, schedule, vm)| describe(id, schedule, vm))
}

fn save(request: &Request<'_>) -> Result<Change, ApiError> {
    let (parameters, (vm, spec), (zone, _)) =
        (request.parameters, request.vm("virtualmachineid")?, request.zone()?);
    let (assignment, _) = request.usable_backup_offering(vm, spec)?;
    let interval = parse_interval("intervaltype", parameters.required("intervaltype")?)?;
    let [minute, hour, day] = parse_schedule(interval, parameters.required("schedule")?)?;
    let time_zone = check_time_zone(parameters.required("timezone")?)?;
    let keep = parameters.read("maxbackups")?.unwrap_or(0);
    if keep > KEEP_MAX {
        return Err(invalid!("maxbackups", "must be at most {KEEP_MAX}; to have no limit, keep all backups")
            .with_hint("maxbackups=0"));
    }
    // Concurrent requests derive the same ID, so a VM never gets two schedules for one interval.
    let id: BackupScheduleId =
        derived_id(&format!("backups of {vm} {}", interval_name(Some(interval)))).into();
    let known = request.world.backup_schedules.get(&id);
    let mut schedule = BackupSchedule {
        vm,
        interval,
        minute,
        hour,
        day,
        time_zone: time_zone.into(),
        keep,
        freeze: options::freeze(parameters),
        verify: scheduled_test(parameters)?,
        saved_ms: now_ms(),
        next_ms: 0,
        latest: None,
        progress: ScheduleProgress::default(),
    };
    // Repeating an unchanged time must neither skip a backup that is due nor silence the alert about a late one.
    if let Some(known) =
        known.filter(|it| [it.minute, it.hour, it.day] == [minute, hour, day] && it.time_zone == time_zone)
    {
        schedule =
            BackupSchedule { keep, freeze: schedule.freeze, verify: schedule.verify, ..known.record.clone() };
        if schedule.verify != known.verify {
            schedule.progress.next_test_ms = 0;
        }
    }
    let transaction = Transaction::default().check(BackupAssignment::path(zone, vm), assignment).put(
        BackupSchedule::path(zone, id),
        known,
        &schedule,
    );
    let answer = Answer::named("backupschedule", &describe(id, &schedule, spec));
    let doing = format!("scheduling {} backups of", interval_name(Some(interval)).to_lowercase());
    vm_operation(vm, spec, &doing).respond(request, transaction, answer)
}

fn scheduled_test(parameters: &Parameters) -> Result<Option<ScheduledTest>, ApiError> {
    let boot = options::boot_test(parameters, "corral")?;
    match parameters.text("corralverify")? {
        Some(text) => Ok(Some(ScheduledTest { interval: parse_interval("corralverify", text)?, boot })),
        None if ["corralboottext", "corralboottimeout"].iter().any(|name| parameters.is_set(name)) => {
            Err(ApiError::parameter("corralboottext and corralboottimeout need corralverify"))
        }
        None => Ok(None),
    }
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let (world, parameters, (zone, _)) = (request.world, request.parameters, request.zone()?);
    let wanted: Option<BackupScheduleId> = parameters.id("id")?;
    let (id, vm) = match (wanted, parameters.is_set("virtualmachineid")) {
        (Some(wanted), false) => {
            let vm = world.backup_schedules.get(&wanted).map(|schedule| schedule.vm);
            vm.and_then(|id| Some((id, world.vms.spec(id)?)))
                .ok_or_else(|| ApiError::no_such("id", wanted))?
        }
        (_, true) => request.vm("virtualmachineid")?,
        (None, false) => return Err(ApiError::parameter("pass either id or virtualmachineid")),
    };
    request.check_access(vm.account)?;
    request.usable_backup_offering(id, vm)?;
    let found = world
        .backup_schedules
        .specs()
        .filter(|(other, it)| it.vm == id && wanted.is_none_or(|id| id == *other));
    let mut transaction =
        found.fold(Transaction::default(), |all, (id, _)| all.delete(BackupSchedule::path(zone, id)));
    if transaction.writes.is_empty() {
        if let Some(wanted) = wanted {
            return Err(ApiError::no_such("id", wanted));
        }
        return Err(ApiError::parameter(format_args!("the VM {} has no backup schedule", vm.name)));
    }
    if world.backup_schedules.values().filter(|it| it.vm == id).count() == transaction.writes.len() {
        transaction.writes.extend(release_bitmaps(world, zone, id).writes);
    }
    let doing =
        if wanted.is_some() { "deleting a backup schedule of" } else { "deleting the backup schedules of" };
    vm_operation(id, vm, doing).respond(request, transaction, Answer::success())
}

fn describe(id: BackupScheduleId, schedule: &BackupSchedule, vm: &Vm) -> responses::BackupSchedule {
    let BackupSchedule { minute, hour, day, verify, .. } = schedule;
    let boot = verify.as_ref().and_then(|test| test.boot.as_ref());
    responses::BackupSchedule {
        id: id.to_string(),
        virtualmachineid: schedule.vm.to_string(),
        virtualmachinename: vm.name.clone(),
        intervaltype: interval_name(Some(schedule.interval)).into(),
        schedule: match schedule.interval {
            Interval::Hourly => format!("{minute:02}"),
            Interval::Daily => format!("{minute:02}:{hour:02}"),
            Interval::Weekly | Interval::Monthly => format!("{minute:02}:{hour:02}:{day}"),
        },
        timezone: schedule.time_zone.clone(),
        maxbackups: schedule.keep,
        quiescevm: (schedule.freeze != Freeze::IfPossible).then_some(schedule.freeze == Freeze::Required),
        corralnext: (schedule.next_ms > 0).then(|| time(schedule.next_ms)),
        corralverify: verify.as_ref().map(|test| interval_name(Some(test.interval)).into()),
        corralboot: verify.as_ref().map(|_| boot.is_some()),
        corralboottext: boot.and_then(|boot| boot.text.clone()),
        corralboottimeout: boot.map(|boot| boot.timeout_seconds),
    }
}
