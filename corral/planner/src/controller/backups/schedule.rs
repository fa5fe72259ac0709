//! Backup schedules, which request backups and restore tests when they are due.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;

use corral_model::released_text::is_defect;
use corral_model::{
    Backup, BackupAssignment, BackupCommand, BackupId, BackupSchedule, BackupScheduleId, Interval, Job,
    JobId, LogEntry, Notes, RepositoryCommand, Resource as _, TargetState, Transaction, Versioned, Vm, VmId,
    World, derive_id, is_misdated,
};

use super::chains::{self, Catalog, CatalogEntry};
use super::checks::check_backup;
use super::retention;
use super::retention::Pending;
use super::take::request_backup;
use super::writers::{Writer, writer};
use crate::controller::calendar::{self, DAY_MS, HOUR_MS, Recurrence};
use crate::controller::round::Round;
use crate::controller::{job, quota};
use crate::quota::{Amounts, Refusal, ResourceType};
use crate::time_zone::UtcOffset;

/// Returns the first time after `after_ms` at which a schedule is due, in milliseconds since 1970.
pub fn next_time(schedule: &BackupSchedule, after_ms: i64, utc_offset: UtcOffset) -> i64 {
    calendar::next_time(Recurrence::of_schedule(schedule), after_ms, utc_offset)
}

/// Returns a VM unless its schedules rest, because the VM is destroyed, has no disk yet, or is in a suspended project.
pub fn scheduled_vm(world: &World, id: VmId) -> Option<&Vm> {
    let (vm, allocation) = world.vms.spec(id).zip(world.vms.status(id))?;
    let is_live = matches!(allocation.wanted, TargetState::Running | TargetState::Stopped);
    (is_live && allocation.root_disk(id).is_some() && !world.is_suspended(vm.account)).then_some(&vm.record)
}

/// Returns for each VM with an active schedule whether it has had no good backup for longer than the schedule allows.
pub fn overdue(world: &World, catalog: &Catalog<'_>, now_ms: i64) -> BTreeMap<VmId, bool> {
    let mut overdue = BTreeMap::new();
    for schedule in world.backup_schedules.values().filter(|it| scheduled_vm(world, it.vm).is_some()) {
        let good = catalog.get(&schedule.vm).and_then(|backups| chains::newest_good(world, backups));
        let saved_ms = if is_misdated(schedule.saved_ms, now_ms) { 0 } else { schedule.saved_ms };
        let since_ms = good.map_or(schedule.saved_ms, |entry| entry.time_ms().max(saved_ms));
        *overdue.entry(schedule.vm).or_default() |=
            now_ms.saturating_sub(since_ms) > calendar::longest_gap_ms(schedule.interval);
    }
    overdue
}

/// Returns the repositories in which retention has work to do.
pub(super) fn plan(round: &mut Round<'_>, catalog: &Catalog<'_>, busy: &BTreeSet<BackupId>) -> Pending {
    let (world, zone) = (round.world, round.zone);
    let mut pending = Pending::default();
    for job in job::unfinished_jobs::<RepositoryCommand>(world) {
        pending.expiring.extend((job.command == RepositoryCommand::Expire).then_some(job.target));
        pending.reading.extend((job.command == RepositoryCommand::ReadBack).then_some(job.target));
    }
    let mut shortest: BTreeMap<VmId, Interval> = BTreeMap::new();
    for schedule in world.backup_schedules.values() {
        let interval = shortest.entry(schedule.vm).or_insert(schedule.interval);
        *interval = schedule.interval.min(*interval);
    }
    for (id, known) in world.backup_schedules.specs() {
        if round.is_excluded(id) {
            continue;
        }
        if !world.backup_assignments.contains_key(&known.vm) {
            let is_gone = Transaction::default().check_absent(BackupAssignment::path(zone, known.vm));
            round.push(is_gone.delete_unchanged(BackupSchedule::path(zone, id), known));
            round.end_decision_about(id);
            continue;
        }
        let backups = catalog.get(&known.vm).map_or(&[][..], |backups| backups);
        let mut draft = Draft { round, id, known, schedule: known.record.clone(), backups };
        // A time that is too far ahead was computed with a wrong clock.
        let is_plausible = known.next_ms - draft.round.now_ms <= calendar::longest_gap_ms(known.interval);
        if is_plausible && draft.round.is_before(known.next_ms) {
            draft.retain(busy, &mut pending);
            draft.test();
        } else {
            draft.advance(is_plausible && known.next_ms != 0, shortest[&known.vm] < known.interval);
        }
        draft.commit();
    }
    pending
}

/// A schedule with the changes of this round.
struct Draft<'r, 'w, 'c> {
    round: &'r mut Round<'w>,
    id: BackupScheduleId,
    known: &'w Versioned<BackupSchedule>,
    schedule: BackupSchedule,
    /// All backups of the schedule's VM, the newest first.
    backups: &'c [CatalogEntry<'c>],
}

impl<'c> Draft<'_, '_, 'c> {
    fn commit(self) {
        if self.schedule != self.known.record {
            let path = BackupSchedule::path(self.round.zone, self.id);
            self.round.prepend(Transaction::default().set(path, self.known, &self.schedule));
        }
        self.round.end_decision_about(self.id);
    }

    /// Iterates over this cloud's backups of the VM.
    fn of_this_cloud(&self) -> impl Iterator<Item = CatalogEntry<'c>> {
        self.backups.iter().copied().filter(|entry| writer(self.round.world, entry.id) == Writer::ThisCloud)
    }

    /// Iterates over the backups that this cloud requested at the schedule's interval.
    fn own(&self) -> impl Iterator<Item = CatalogEntry<'c>> {
        let interval = Some(self.schedule.interval);
        self.of_this_cloud().filter(move |entry| entry.spec.schedule.map(|it| it.1) == interval)
    }

    /// Sets the next time, and requests a backup if one `is_due`. The next time is in the future, so any number of
    /// missed times gives one backup.
    fn advance(&mut self, is_due: bool, has_shorter: bool) {
        let world = self.round.world;
        // An id that followed from the due time would be used a second time after a restore of the cluster state.
        let job: JobId = derive_id(self.id, self.round.now_ms.unsigned_abs());
        // The tasks of the job take the low numbers.
        let backup: BackupId = derive_id(job, u64::MAX);
        let is_due = is_due && !world.jobs.contains_key(&job) && !self.own().any(CatalogEntry::is_unfinished);
        if let Some(vm) = scheduled_vm(world, self.schedule.vm).filter(|_| is_due) {
            let text = format!("taking a scheduled backup of the VM {}", vm.name);
            let event = LogEntry::new(job.into(), self.round.now_ms, "BACKUP.CREATE", vm.account, text);
            let event = event.about("VirtualMachine", self.schedule.vm.into(), Some(&vm.name));
            let refusal = match self.request(vm, backup, job, has_shorter) {
                Ok(()) => None,
                Err(Refusal::Exceeded(text)) => Some(text),
                Err(Refusal::Stale) => return,
            };
            let event = LogEntry { failure: refusal.clone(), ..event };
            self.round.push(event.add_to(self.round.zone, Transaction::default()));
            self.schedule.progress.refusal = refusal;
        }
        self.schedule.next_ms = next_time(&self.schedule, self.round.now_ms, self.round.utc_offset);
    }

    fn request(&mut self, vm: &Vm, id: BackupId, job: JobId, has_shorter: bool) -> Result<(), Refusal> {
        let (world, zone, now_ms, vm_id) =
            (self.round.world, self.round.zone, self.round.now_ms, self.schedule.vm);
        let assignment = world.backup_assignments.get(&vm_id).ok_or(Refusal::Stale)?;
        let repository = world.backup_offerings.get(&assignment.offering).ok_or(Refusal::Stale)?.repository;
        check_backup(world, vm_id, repository).map_err(Refusal::Exceeded)?;
        let disks =
            world.vms.status(vm_id).into_iter().flat_map(|allocation| allocation.disks.iter().skip(1));
        let size_mib = disks.fold(vm.size.disk_mib, |sum, disk| sum.saturating_add(disk.size_mib));
        let growth = [(ResourceType::Backup, 1), (ResourceType::BackupStorage, size_mib)];
        quota::admit(self.round, vm.account, Amounts::new(&growth))?;
        let backup = Backup {
            name: format!("{}_{}", vm.name, calendar::timestamp(now_ms)),
            description: String::new(),
            account: vm.account,
            vm: vm_id,
            vm_name: vm.name.clone(),
            vm_renamed_to: None,
            repository,
            offering: Some(assignment.offering),
            schedule: Some((self.id, self.schedule.interval)),
            // An increment would keep the backups of the shorter schedule for as long as it is kept itself.
            wants_full: has_shorter || self.is_chain_complete(),
            freeze: self.schedule.freeze,
            is_cancelled: false,
            created_ms: now_ms,
            notes: Notes::default(),
        };
        self.round.push(Transaction::default().check(BackupAssignment::path(zone, vm_id), assignment));
        self.round.push(request_backup(zone, id, &backup, job, vm.account, None));
        quota::push_claims(self.round);
        self.schedule.latest = Some(id);
        Ok(())
    }

    /// Returns whether the VM's current chain is as long as the number of kept backups. Retention removes only whole
    /// chains, so this limits a schedule to twice that number.
    fn is_chain_complete(&self) -> bool {
        let Some(newest) = self.of_this_cloud().find(|entry| entry.is_ready()) else { return false };
        let length = chains::with_ancestors(self.round.world, [newest.id]).len();
        self.schedule.keep > 0 && length >= self.schedule.keep as usize
    }

    /// Adds the repository to `pending` if it holds backups to remove or to read. Otherwise, notes that retention has finished.
    fn retain(&mut self, busy: &BTreeSet<BackupId>, pending: &mut Pending) {
        let (world, zone) = (self.round.world, self.round.zone);
        // A removal or a read may take hours, during which no round should walk the chains of all schedules.
        let repository = retention::pending_in(world, &self.schedule, self.round.now_ms)
            .filter(|it| !pending.expiring.contains(it) && !pending.reading.contains(it));
        let Some(repository) = repository else { return };
        let verdict = retention::evaluate(
            world,
            (zone, repository),
            &self.schedule,
            self.backups,
            busy,
            self.round.now_ms,
        );
        let is_deleting =
            |it: CatalogEntry<'_>| it.manifest().is_some() && !it.is_ready() && it.failure().is_none();
        if verdict.surplus.is_empty()
            && verdict.unread.is_none()
            && !verdict.is_delayed
            && !self.own().any(is_deleting)
        {
            self.schedule.progress.retained = self.schedule.latest;
        }
        pending.expiring.extend((!verdict.surplus.is_empty()).then_some(repository));
        pending.unread.extend(verdict.unread.map(|_| repository));
    }

    /// Requests a restore test of the schedule's newest backup if one is due, and follows it.
    fn test(&mut self) {
        let (world, zone, now_ms) = (self.round.world, self.round.zone, self.round.now_ms);
        let Some(test) = &self.known.verify else { return };
        let period_ms = match test.interval {
            Interval::Hourly => HOUR_MS,
            Interval::Daily => DAY_MS,
            Interval::Weekly => 7 * DAY_MS,
            Interval::Monthly => 30 * DAY_MS,
        };
        if let Some(job) = self.schedule.progress.test {
            return self.follow_test(job);
        }
        let due_ms = self.schedule.progress.next_test_ms;
        let is_plausible =
            due_ms - now_ms <= calendar::longest_gap_ms(test.interval.max(self.schedule.interval));
        if is_plausible && self.round.is_before(due_ms) || self.own().any(CatalogEntry::is_unfinished) {
            return;
        }
        let Some(newest) = self.own().find(|entry| entry.is_ready()) else { return };
        let Some(vm) = scheduled_vm(world, self.schedule.vm) else { return };
        let id: JobId = derive_id(newest.id, now_ms.unsigned_abs());
        let job =
            Job::new(newest.id, &BackupCommand::Verify { boot: test.boot.clone() }, vm.account, None, now_ms);
        let text = format!("testing the backup {} of the VM {}", newest.spec.name, vm.name);
        let event = LogEntry::new(id.into(), now_ms, "BACKUP.VERIFY", vm.account, text);
        let event = event.about("Backup", newest.id.into(), Some(&newest.spec.name)).of_vm(newest.spec.vm);
        self.round.push(event.add_to(zone, Transaction::default().create(job.znode(zone, id), &job)));
        // Counting from the backup's time makes the next test follow a new backup at once.
        let aligned_ms = Some(newest.spec.created_ms.min(now_ms) + period_ms).filter(|&at_ms| at_ms > now_ms);
        self.schedule.progress.test = Some(id);
        self.schedule.progress.next_test_ms = aligned_ms.unwrap_or(now_ms + period_ms);
    }

    fn follow_test(&mut self, id: JobId) {
        let progress = &mut self.schedule.progress;
        if let Some(is_gone) = job::check_gone(self.round, id) {
            progress.test = None;
            return self.round.push(is_gone);
        }
        let Some(outcome) = &self.round.world.jobs[&id].outcome else { return };
        (progress.test, progress.test_error) = (None, None);
        match &outcome.failure {
            None => {}
            // The next backup is a full one, and shows whether the defect is in the VM.
            Some(failure) if is_defect(&failure.text) => progress.next_test_ms = self.schedule.next_ms,
            Some(failure) => {
                progress.test_error = Some(failure.text.clone());
                progress.next_test_ms = progress.next_test_ms.min(self.round.now_ms + HOUR_MS);
            }
        }
    }
}
