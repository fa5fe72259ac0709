//! A simulated restic repository, which several clouds can share.

use std::collections::{BTreeMap, BTreeSet};

use corral_model::{
    BackupId, Damage, Findings, Maintenance, Manifest, RepositoryResult, RepositoryTask, Sequence,
    StoredFile, ZoneId,
};

/// The size of each stored disk file.
pub(super) const FILE_BYTES: u64 = 100 << 20;

#[derive(Default)]
pub(super) struct Restic {
    pub(super) exists: bool,
    pub(super) is_down: bool,
    pub(super) manifests: BTreeMap<BackupId, Manifest>,
    /// The backups whose files take up space, each with the zone that uploaded them.
    pub(super) files: BTreeMap<BackupId, ZoneId>,
    /// The backups that fail a restore test.
    pub(super) defective: BTreeSet<BackupId>,
    /// Whether the index lists a damaged pack, which each new backup then uses.
    pub(super) has_bad_pack: bool,
    /// Whether a check ends at the damaged pack.
    pub(super) stops_early: bool,
    /// The backups whose own files cannot be read.
    pub(super) incomplete: BTreeSet<BackupId>,
    /// Whether every boot test fails.
    pub(super) is_unbootable: bool,
    pub(super) unreadable: BTreeSet<BackupId>,
    /// The number of removals that were refused because of the repository's contents.
    pub(super) refusals: usize,
    /// The saved cluster states, each with its zone and time.
    states: BTreeSet<(ZoneId, i64)>,
}

impl Restic {
    pub(super) fn run(
        &mut self,
        (zone, now_ms): (ZoneId, i64),
        task: &RepositoryTask,
    ) -> Result<RepositoryResult, String> {
        let mut result = RepositoryResult::default();
        if self.is_down {
            return Err("connection refused".into());
        }
        match task {
            RepositoryTask::Open { maintenance: Some(maintenance), .. } => {
                result = self.maintain(maintenance)
            }
            RepositoryTask::Open { may_create, .. } => {
                self.exists |= may_create;
                result.restic_id =
                    Some(self.exists.then(|| "1234".to_owned()).ok_or("there is no repository")?);
            }
            RepositoryTask::Upload { backup, .. } => {
                self.files.insert(*backup, zone);
                // The model cannot read the backup's record, so it counts the backups of all VMs.
                result.highest =
                    self.manifests.values().map(|it| Sequence::of(it.captured_ms, it.sequence)).max();
                self.incomplete.extend(self.has_bad_pack.then_some(*backup));
                let (snapshot, sha256) = (backup.to_string(), String::new());
                result.files =
                    vec![StoredFile { snapshot, name: Manifest::disk_file(0), bytes: FILE_BYTES, sha256 }];
            }
            RepositoryTask::Publish(manifest) => {
                let has_parents = manifest.parents().iter().all(|parent| self.manifests.contains_key(parent));
                let differs = self.manifests.get(&manifest.id).is_some_and(|stored| stored != &**manifest);
                if !has_parents || differs || !self.files.contains_key(&manifest.id) {
                    return Err("the manifest does not match the repository".into());
                }
                self.manifests.insert(manifest.id, (**manifest).clone());
            }
            RepositoryTask::List { after } => {
                let ids = self.manifests.keys().copied().filter(|&id| Some(id) > *after);
                result.backups = ids.take(RepositoryTask::LIST_MAX).collect();
            }
            RepositoryTask::Read(ids) => {
                assert!(ids.len() <= RepositoryTask::READ_MAX);
                result.unreadable =
                    ids.intersection(&self.unreadable).map(|&id| (id, "bad JSON".into())).collect();
                result.manifests = ids
                    .difference(&self.unreadable)
                    .filter_map(|id| self.manifests.get(id).cloned())
                    .collect();
            }
            RepositoryTask::Forget(ids) => self.forget(ids, &BTreeSet::new())?,
            RepositoryTask::Expire { surplus, kept } => {
                let leaving: Vec<_> =
                    surplus.iter().filter_map(|id| self.manifests.get(id).cloned()).collect();
                self.forget(surplus, kept)?;
                leaving.iter().for_each(|manifest| self.assert_replaced(zone, manifest));
            }
            RepositoryTask::Prune { unfinished } => {
                self.files.retain(|id, owner| {
                    *owner != zone || unfinished.contains(id) || self.manifests.contains_key(id)
                });
            }
            RepositoryTask::Verify { backup, boot } => {
                self.manifests.get(backup).ok_or("the backup is not in the repository")?;
                result = self.read_back(*backup);
                if self.defective.contains(backup) {
                    (result.defect, result.findings) =
                        (Some("a checksum differs".into()), Some(Findings::default()));
                }
                result.defect =
                    result.defect.or_else(|| self.is_unbootable.then(|| "no login prompt".into()));
                result.booted = boot.as_ref().map(|_| "a login prompt appeared".into());
            }
            RepositoryTask::SaveState => {
                result.previous_state_ms =
                    self.states.range((zone, 0)..=(zone, i64::MAX)).next_back().map(|it| it.1);
                let state_ms = result.previous_state_ms.map_or(now_ms, |last_ms| now_ms.max(last_ms + 1));
                result.state_ms = Some(state_ms);
                self.states.insert((zone, state_ms));
            }
            RepositoryTask::RestoreUefi { .. } => {}
        }
        Ok(result)
    }

    /// Returns whether all files of a backup and its parents can be read.
    pub(super) fn is_restorable(&self, id: BackupId) -> bool {
        let has_parents = |it: &Manifest| it.parents().into_iter().all(|parent| self.is_restorable(parent));
        !self.incomplete.contains(&id) && self.manifests.get(&id).is_some_and(has_parents)
    }

    fn read_back(&self, id: BackupId) -> RepositoryResult {
        let defect = (!self.is_restorable(id)).then(|| Damage::SIGN.to_owned());
        let damage = defect.clone().filter(|_| !self.incomplete.is_empty());
        let findings = Findings { is_intact: defect.is_none(), damage, ..Findings::default() };
        RepositoryResult { defect, findings: Some(findings), ..RepositoryResult::default() }
    }

    fn maintain(&mut self, maintenance: &Maintenance) -> RepositoryResult {
        let mut findings = Findings::default();
        match maintenance {
            Maintenance::ReadBack(id) => return self.read_back(*id),
            // The bad pack is in the third part.
            &Maintenance::Check { part, parts } if self.has_bad_pack && (parts == 1 || part == 3) => {
                (findings.damage, findings.packs) = (Some(Damage::SIGN.into()), ["bad".into()].into());
                findings.is_partial = self.stops_early;
            }
            Maintenance::Check { .. } => {}
            Maintenance::Repair { packs, .. } => self.has_bad_pack &= packs.is_empty(),
        }
        let lost = self.incomplete.iter().filter(|id| !self.has_bad_pack && self.manifests.contains_key(id));
        findings.lost = lost.copied().collect();
        RepositoryResult { findings: Some(findings), ..RepositoryResult::default() }
    }

    fn forget(&mut self, ids: &BTreeSet<BackupId>, kept: &BTreeSet<BackupId>) -> Result<(), String> {
        let is_needed =
            self.manifests.values().any(|it| !ids.contains(&it.id) && !it.parents().is_disjoint(ids));
        if is_needed || !kept.iter().all(|id| self.manifests.contains_key(id)) {
            self.refusals += 1;
            return Err("the repository does not confirm the removal".into());
        }
        self.manifests.retain(|id, _| !ids.contains(id));
        Ok(())
    }

    /// Asserts that retention has removed a scheduled backup of its own cloud, and has left another one in its place.
    fn assert_replaced(&self, zone: ZoneId, removed: &Manifest) {
        assert_eq!(removed.zone, zone, "retention removed the backup of another cloud");
        let interval = removed.schedule.expect("retention removed a manual backup").1;
        let replaces = |it: &Manifest| {
            (it.zone, it.vm.id, it.schedule.map(|it| it.1)) == (zone, removed.vm.id, Some(interval))
        };
        let mut others = self.manifests.values().filter(|it| replaces(it));
        assert!(
            others.any(|it| self.is_restorable(it.id)),
            "retention removed the last backup that can be restored"
        );
    }
}
