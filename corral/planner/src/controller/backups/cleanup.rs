//! Removes or repairs the records that depend on something which is gone.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;

use corral_model::{
    AccountId, Backup, BackupAssignment, BackupId, BackupOffering, BackupRepository, BackupState,
    BackupStatus, LogEntry, RepositoryTask, Resource as _, Task, Transaction, derive_id, path,
};

use super::chains::{Catalog, CatalogEntry};
use super::{bitmaps, readers, records};
use crate::controller::calendar::DAY_MS;
use crate::controller::round::Round;

/// The number of failed backups that a VM keeps.
const FAILED_MAX: usize = 3;

/// How long a failed backup stays in the list, in milliseconds.
const FAILED_AGE_MS: i64 = 7 * DAY_MS;

/// The most backups whose records one round changes, so that thousands of them cannot delay a failover.
const CHANGES_MAX: usize = 200;

pub(super) fn plan(round: &mut Round<'_>, catalog: &Catalog<'_>, busy: &BTreeSet<BackupId>) {
    remove_offerings(round);
    remove_assignments(round, catalog);
    remove_backups(round, catalog, busy);
    reinstate(round, catalog);
    pass_on(round, catalog);
    follow_renames(round, catalog);
}

/// Deletes the offerings of repositories that were removed, or could not be added.
fn remove_offerings(round: &mut Round<'_>) {
    let (world, zone) = (round.world, round.zone);
    for (id, offering) in world.backup_offerings.specs() {
        if !world.backup_repositories.contains_key(&offering.repository) && !round.is_excluded(id) {
            let is_gone =
                Transaction::default().check_absent(BackupRepository::path(zone, offering.repository));
            round.push(is_gone.delete_unchanged(BackupOffering::path(zone, id), offering));
            round.end_decision_about(id);
        }
    }
}

/// Deletes the assignments of expunged VMs and deleted offerings. Their schedules then follow.
fn remove_assignments(round: &mut Round<'_>, catalog: &Catalog<'_>) {
    let (world, zone) = (round.world, round.zone);
    for (vm, assignment) in world.backup_assignments.specs() {
        let missing =
            match (world.vms.contains_key(&vm), world.backup_offerings.contains_key(&assignment.offering)) {
                (false, _) => path::vm(zone, vm),
                (_, false) => BackupOffering::path(zone, assignment.offering),
                _ => continue,
            };
        if !round.is_excluded(vm) {
            let mut is_gone = Transaction::default().check_absent(missing);
            for entry in catalog.get(&vm).into_iter().flatten() {
                is_gone = bitmaps::release(round, is_gone, entry.id);
            }
            round.push(is_gone.delete_unchanged(BackupAssignment::path(zone, vm), assignment));
            round.end_decision_about(vm);
        }
    }
}

/// Deletes the records of old failed backups, and of the backups in removed repositories.
fn remove_backups(round: &mut Round<'_>, catalog: &Catalog<'_>, busy: &BTreeSet<BackupId>) {
    let (world, zone, mut budget) = (round.world, round.zone, CHANGES_MAX);
    for backups in catalog.values() {
        let mut failed = 0;
        for entry in backups.iter().filter(|entry| !busy.contains(&entry.id)) {
            let (repository, mut checks) = (entry.spec.repository, Transaction::default());
            if !world.backup_repositories.contains_key(&repository) {
                checks = checks.check_absent(BackupRepository::path(zone, repository));
            } else if entry.failure().is_some() && entry.manifest().is_none() {
                failed += 1;
                if failed <= FAILED_MAX && round.keeps(entry.spec.created_ms, FAILED_AGE_MS) {
                    continue;
                }
            } else {
                continue;
            }
            if budget > 0 && readers::claim(round, entry.id) {
                budget -= 1;
                round.push(records::delete(round, checks, entry.id));
                round.end_decision_about(entry.id);
            }
        }
    }
}

/// Makes the backups `Ready` again whose removal has failed.
fn reinstate(round: &mut Round<'_>, catalog: &Catalog<'_>) {
    let (world, zone) = (round.world, round.zone);
    let is_removed = |id: BackupId| {
        world.jobs.values().flat_map(|job| job.work.tasks.values()).any(|assigned| {
            matches!(
                &assigned.task,
                Task::Repository(_, RepositoryTask::Forget(ids) | RepositoryTask::Expire { surplus: ids, .. })
                    if ids.contains(&id)
            )
        })
    };
    let is_deleting = |it: &&CatalogEntry<'_>| it.status.is_some_and(|it| it.state == BackupState::Deleting);
    for id in catalog.values().flatten().filter(is_deleting).map(|entry| entry.id) {
        let Some(known) = world.backups.status(id) else { continue };
        if !is_removed(id) && readers::claim(round, id) {
            // Without `paused_ms`, no increment builds on the backup, which a lost host may still be removing.
            let ready = BackupStatus { state: BackupState::Ready, paused_ms: None, ..known.record.clone() };
            round.push(Transaction::default().set(Backup::status_path(zone, id), known, &ready));
            round.end_decision_about(id);
        }
    }
}

/// Notes the new names of VMs in their backups, which outlive the VMs.
fn follow_renames(round: &mut Round<'_>, catalog: &Catalog<'_>) {
    let (world, zone, mut budget) = (round.world, round.zone, CHANGES_MAX);
    for (vm, backups) in catalog.iter().filter_map(|(&vm, backups)| Some((world.vms.spec(vm)?, backups))) {
        for entry in backups {
            let name = Some(&vm.name).filter(|&name| *name != entry.spec.vm_name);
            if name != entry.spec.vm_renamed_to.as_ref()
                && budget > 0
                && let Some(known) = world.backups.spec(entry.id)
                && readers::claim(round, entry.id)
            {
                budget -= 1;
                let renamed = Backup { vm_renamed_to: name.cloned(), ..known.record.clone() };
                round.push(Transaction::default().set(Backup::path(zone, entry.id), known, &renamed));
                round.end_decision_about(entry.id);
            }
        }
    }
}

/// Gives the backups of deleted accounts and projects to the root administrator, as a sync would.
fn pass_on(round: &mut Round<'_>, catalog: &Catalog<'_>) {
    let (world, zone) = (round.world, round.zone);
    let mut orphans: BTreeMap<AccountId, Vec<CatalogEntry<'_>>> = BTreeMap::new();
    let all = catalog.values().flatten().filter(|entry| !world.accounts.contains_key(&entry.spec.account));
    for entry in all.filter(|entry| readers::claim(round, entry.id)).take(CHANGES_MAX) {
        orphans.entry(entry.spec.account).or_default().push(*entry);
    }
    for (account, backups) in orphans {
        let Some(heir) = records::administrator(world) else { return };
        round.push(Transaction::default().check_absent(path::account(account)));
        let mut count = 0;
        for (id, known) in backups.iter().filter_map(|entry| Some((entry.id, world.backups.spec(entry.id)?)))
        {
            if round.has_room() {
                let inherited = Backup { account: heir, ..known.record.clone() };
                round.push(Transaction::default().set(Backup::path(zone, id), known, &inherited));
                count += 1;
            }
        }
        let first = backups[0];
        let owner = first.manifest().map_or_else(|| format!("{account}"), |it| it.vm.account.name.clone());
        let text = format!("keeping {count} of the backups of the deleted account or project {owner}");
        let event = LogEntry::new(derive_id(first.id, u64::MAX - 1), round.now_ms, "BACKUP.EDIT", heir, text);
        round.push(event.add_to(zone, Transaction::default()));
        round.end_decision_about(first.id);
    }
}
