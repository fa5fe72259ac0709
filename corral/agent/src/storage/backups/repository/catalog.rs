//! Corral's snapshots in a repository, and the tags that describe them. See `docs/internals/formats/vm-backup.md`.

use std::collections::BTreeSet;
use std::str::FromStr;

use corral_model::{BackupId, Manifest, Sequence, TaskId, VmId, ZoneId};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::problem::Problem;

/// The tag of every snapshot that Corral writes. Corral ignores all other snapshots.
pub(super) const OWN_TAG: &str = "corral";

/// The tag of the files whose manifest may be among the snapshots that a repair has set aside. Pruning spares them.
pub(super) const KEEP_TAG: &str = "corral-keep";

/// The number of the latest cluster states that pruning keeps.
const STATES_KEPT: usize = 24;

/// The number of days for which pruning also keeps the last cluster state.
const STATE_DAYS_KEPT: usize = 30;

/// The contents of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Files,
    Manifest,
    State,
}

impl Kind {
    const fn name(self) -> &'static str {
        match self {
            Self::Files => "files",
            Self::Manifest => "manifest",
            Self::State => "state",
        }
    }

    /// Returns the tags of a new snapshot.
    pub(super) fn tags(self, zone: ZoneId, backup: Option<BackupId>) -> Vec<String> {
        let common = [OWN_TAG.into(), format!("kind={}", self.name()), format!("zone={zone}")];
        common.into_iter().chain(backup.map(|id| format!("backup={id}"))).collect()
    }
}

/// Returns the tags of a manifest's snapshot. They repeat the manifest's references, so that one listing shows all
/// dependencies in the repository.
pub(super) fn manifest_tags(manifest: &Manifest, zone: ZoneId) -> Vec<String> {
    // restic splits tags at commas.
    let name = manifest.vm.name.replace(|it: char| !it.is_ascii_alphanumeric() && !"-._".contains(it), "_");
    let files: BTreeSet<_> = manifest.files().map(|file| format!("files={}", file.snapshot)).collect();
    let mut tags = Kind::Manifest.tags(zone, Some(manifest.id));
    tags.extend([format!("vm={}", manifest.vm.id), format!("name={name}")]);
    tags.push(format!("sequence={}", Sequence::of(manifest.captured_ms, manifest.sequence).0));
    tags.extend(files);
    tags.extend(manifest.parents().iter().map(|parent| format!("parent={parent}")));
    tags
}

/// Returns the tags of a cluster state that is saved at `now`.
pub(super) fn state_tags(zone: ZoneId, task: TaskId, now: Timestamp) -> Vec<String> {
    [Kind::State.tags(zone, None), vec![format!("task={task}"), format!("saved={}", now.as_millisecond())]]
        .concat()
}

/// Returns whether `text` is a SHA-256 digest as restic writes it. Snapshot ids have this form too.
pub(super) fn is_digest(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// An entry in the output of `restic snapshots --json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Snapshot {
    pub(super) id: String,
    /// The id that the snapshot had before `restic copy` or `restic tag` gave it a new one.
    #[serde(default)]
    pub(super) original: Option<String>,
    pub(super) time: String,
    #[serde(default)]
    pub(super) tags: Vec<String>,
}

impl Snapshot {
    fn values<T: FromStr>(&self, key: &'static str) -> impl Iterator<Item = T> {
        self.tags.iter().filter_map(move |tag| tag.strip_prefix(key)?.strip_prefix('=')?.parse().ok())
    }

    fn is(&self, kind: Kind) -> bool {
        self.values::<String>("kind").eq([kind.name()])
    }

    fn is_from(&self, zone: ZoneId) -> bool {
        self.values::<ZoneId>("zone").eq([zone])
    }

    fn has_id(&self, id: &str) -> bool {
        self.id == id || self.original.as_deref() == Some(id)
    }

    pub(super) fn backup(&self) -> Option<BackupId> {
        self.values("backup").next()
    }

    fn timestamp(&self) -> Option<Timestamp> {
        self.time.parse().ok()
    }

    fn time_ms(&self) -> Option<i64> {
        Some(self.timestamp()?.as_millisecond())
    }

    /// Returns the time that the host's clock showed when it saved a cluster state. Release 0.1.5 does not record it.
    fn saved_ms(&self) -> Option<i64> {
        self.values("saved").next()
    }
}

/// One listing of a repository.
#[derive(Clone, Debug)]
pub(super) struct Catalog {
    /// The oldest snapshot comes first.
    snapshots: Vec<Snapshot>,
    /// The message about a snapshot that could not be read.
    gap: Option<String>,
}

impl Catalog {
    pub(super) fn new(mut snapshots: Vec<Snapshot>, gap: Option<String>) -> Self {
        snapshots.retain(|it| is_digest(&it.id) && it.tags.iter().any(|tag| tag == OWN_TAG));
        snapshots.sort_by_cached_key(|it| (it.timestamp(), it.id.clone()));
        Self { snapshots, gap }
    }

    /// Fails if a snapshot could not be read. Nothing may be concluded from the absence of a snapshot then.
    pub(super) fn check_complete(&self) -> Result<(), Problem> {
        let Some(gap) = &self.gap else { return Ok(()) };
        Err(Problem::other(format!(
            "a snapshot in the repository cannot be read. If this lasts, run `corral backup repo repair` ({gap})"
        )))
    }

    fn all(&self, kind: Kind) -> impl Iterator<Item = &Snapshot> {
        self.snapshots.iter().filter(move |it| it.is(kind))
    }

    /// Returns the backups that have a manifest.
    pub(super) fn backups(&self) -> BTreeSet<BackupId> {
        self.all(Kind::Manifest).filter_map(Snapshot::backup).collect()
    }

    /// Returns the id of the snapshot with a backup's manifest. A task that ran twice may have left two equal ones.
    pub(super) fn manifest(&self, backup: BackupId) -> Option<&str> {
        self.all(Kind::Manifest).find(|it| it.backup() == Some(backup)).map(|it| it.id.as_str())
    }

    /// Returns the highest position among the backups of a VM. Release 0.1.5 tags none, but uploads a manifest after the
    /// time that is its position.
    pub(super) fn highest(&self, vm: VmId) -> Option<Sequence> {
        let own = self.all(Kind::Manifest).filter(|it| it.values::<VmId>("vm").eq([vm]));
        own.filter_map(|it| it.values::<i64>("sequence").next().or_else(|| it.time_ms())).max().map(Sequence)
    }

    /// Returns the current id of a snapshot that a manifest of `backup` names.
    pub(super) fn files(&self, backup: BackupId, id: &str) -> Option<&str> {
        let mut own = self.all(Kind::Files).filter(|it| it.backup() == Some(backup));
        own.find(|it| it.has_id(id)).map(|it| it.id.as_str())
    }

    /// Iterates over the snapshots that a manifest names and that are not listed, each with its backup, the newest first.
    pub(super) fn missing_files(&self) -> impl Iterator<Item = (BackupId, String)> {
        let mut listed = BTreeSet::new();
        for files in self.all(Kind::Files) {
            listed.extend(files.original.iter().chain([&files.id]).map(|id| (files.backup(), id.clone())));
        }
        let manifests = self.snapshots.iter().rev().filter(|it| it.is(Kind::Manifest));
        let named = manifests.flat_map(|it| it.values::<String>("files").map(move |id| (it.backup(), id)));
        named
            .filter(move |it| is_digest(&it.1) && !listed.contains(it))
            .filter_map(|(backup, id)| Some((backup?, id)))
    }

    /// Returns `backups` and all backups that they build on, as far as their manifests are listed.
    pub(super) fn with_ancestors(&self, backups: BTreeSet<BackupId>) -> BTreeSet<BackupId> {
        let (mut all, mut unvisited) = (BTreeSet::new(), Vec::from_iter(backups));
        while let Some(backup) = unvisited.pop() {
            if all.insert(backup) {
                let manifests = self.all(Kind::Manifest).filter(|it| it.backup() == Some(backup));
                unvisited.extend(manifests.flat_map(|it| it.values::<BackupId>("parent")));
            }
        }
        all
    }

    /// Returns the whole id of a backup's snapshot. restic 0.14 reports only the start of a new snapshot's id.
    pub(super) fn expand(&self, backup: BackupId, prefix: &str) -> Option<&str> {
        let mut own = self.snapshots.iter().filter(|it| it.backup() == Some(backup));
        own.find(|it| it.id.starts_with(prefix)).map(|it| it.id.as_str())
    }

    /// Returns the snapshots to remove next in order to remove `backups`, or none if they are gone. Increments go
    /// before their parents, and manifests before files, so an interruption leaves no manifest that cannot be restored.
    pub(super) fn next_to_forget(&self, backups: &BTreeSet<BackupId>) -> Result<Vec<String>, Problem> {
        self.check_complete()?;
        let is_listed = |it: &&Snapshot| it.backup().is_some_and(|backup| backups.contains(&backup));
        let (listed, others): (Vec<_>, Vec<_>) = self.all(Kind::Manifest).partition(is_listed);
        for other in others {
            if let Some(parent) = other.values("parent").find(|parent| backups.contains(parent)) {
                let child = other.backup().map_or_else(|| other.id.clone(), |id| id.to_string());
                return Err(Problem::other(format!(
                    "the backup {child} in the repository is an increment of the backup {parent}; delete the increment first"
                )));
            }
        }
        let parents: BTreeSet<BackupId> = listed.iter().flat_map(|it| it.values("parent")).collect();
        let mut next = listed.clone();
        next.retain(|it| it.backup().is_some_and(|backup| !parents.contains(&backup)));
        if next.is_empty() {
            // Manifests that remain here name each other as parents.
            next = if listed.is_empty() { self.all(Kind::Files).filter(is_listed).collect() } else { listed };
        }
        Ok(next.into_iter().map(|it| it.id.clone()).collect())
    }

    /// Returns the backups whose own files need one of `snapshots` or a missing snapshot, and the cluster states among
    /// `snapshots`.
    pub(super) fn affected_by(&self, snapshots: &BTreeSet<String>) -> (BTreeSet<BackupId>, Vec<String>) {
        let is_affected = |manifest: &&Snapshot| {
            let files = manifest.values::<String>("files").map(|id| self.files(manifest.backup()?, &id));
            let mut needed = files.chain([Some(manifest.id.as_str())]);
            needed.any(|id| id.map_or(self.gap.is_none(), |id| snapshots.contains(id)))
        };
        let states = self.all(Kind::State).filter(|it| snapshots.contains(&it.id));
        (
            self.all(Kind::Manifest).filter(is_affected).filter_map(Snapshot::backup).collect(),
            states.map(|it| it.id.clone()).collect(),
        )
    }

    /// Returns the [orphans](Self::orphans) that the cloud `zone` uploaded, except those that an increment needs.
    pub(super) fn unnamed_files(&self, zone: ZoneId) -> Vec<&Snapshot> {
        let parents: BTreeSet<BackupId> =
            self.all(Kind::Manifest).flat_map(|it| it.values("parent")).collect();
        let needed = &parents - &self.backups();
        let mut files = self.orphans();
        files.retain(|it| it.is_from(zone) && it.backup().is_none_or(|backup| !needed.contains(&backup)));
        files
    }

    /// Returns the snapshots of files that no manifest names, and that lack [`KEEP_TAG`].
    pub(super) fn orphans(&self) -> Vec<&Snapshot> {
        let named: BTreeSet<String> = self.all(Kind::Manifest).flat_map(|it| it.values("files")).collect();
        // The files of a manifest that has lost these tags are unknown.
        let untagged = self.all(Kind::Manifest).filter(|it| it.values::<String>("files").next().is_none());
        let untagged: BTreeSet<_> = untagged.map(Snapshot::backup).collect();
        let is_named = |it: &Snapshot| {
            [Some(&it.id), it.original.as_ref()].into_iter().flatten().any(|id| named.contains(id))
                || untagged.contains(&it.backup())
        };
        self.all(Kind::Files)
            .filter(|it| !is_named(it) && !it.tags.iter().any(|tag| tag == KEEP_TAG))
            .collect()
    }

    /// Returns the time to give a new cluster state so that it follows all others, unless `now` does. Pruning and restic's
    /// `latest` both go by that time, of which restic accepts only whole seconds.
    pub(super) fn next_state_time(&self, zone: ZoneId, now: Timestamp) -> Option<Timestamp> {
        let last =
            self.all(Kind::State).filter(|it| it.is_from(zone)).filter_map(Snapshot::timestamp).max()?;
        Timestamp::from_second(last.as_second() + 1).ok().filter(|_| last >= now)
    }

    /// Returns the times of the cluster state that `task` has saved, and of the preceding one with the same zone id, in
    /// milliseconds since 1970. A task that ran twice may have saved two.
    pub(super) fn state_times(&self, zone: ZoneId, task: TaskId) -> (Option<i64>, Option<i64>) {
        let is_own = |it: &&Snapshot| it.values::<TaskId>("task").eq([task]);
        let states = Vec::from_iter(self.all(Kind::State).filter(|it| it.is_from(zone)));
        let mut earlier = states.into_iter().rev().skip_while(|it| !is_own(it));
        let own = earlier.next();
        // After a correction of the clock, release 0.1.5 saved states that precede its misdated ones.
        let is_misdated = |it: &Snapshot| {
            it.saved_ms().is_none()
                && own.and_then(Snapshot::saved_ms).is_some_and(|now_ms| it.time_ms() > Some(now_ms))
        };
        let previous = earlier.find(|it| !is_own(it) && !is_misdated(it));
        (own.and_then(Snapshot::time_ms), previous.and_then(Snapshot::time_ms))
    }

    /// Returns the saved cluster states of the cloud `zone` that are no longer needed.
    pub(super) fn surplus_states(&self, zone: ZoneId) -> Vec<String> {
        let states: Vec<_> = self.all(Kind::State).filter(|it| it.is_from(zone)).collect();
        let (mut days, mut surplus) = (BTreeSet::new(), Vec::new());
        for (index, state) in states.into_iter().rev().enumerate() {
            let Some(time_ms) = state.saved_ms().or_else(|| state.time_ms()) else { continue };
            let is_last_of_day = days.len() < STATE_DAYS_KEPT && days.insert(time_ms / 86_400_000);
            if index >= STATES_KEPT && !is_last_of_day {
                surplus.push(state.id.clone());
            }
        }
        surplus
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ZONE: ZoneId = ZoneId::from_bytes([1; 16]);
    const OTHER_ZONE: ZoneId = ZoneId::from_bytes([2; 16]);

    fn backup(number: u8) -> BackupId {
        BackupId::from_bytes([number; 16])
    }

    fn id(number: u32) -> String {
        format!("{number:064x}")
    }

    /// Returns a snapshot that is `number` hours old at the start of 1970.
    fn snapshot(number: u32, kind: Kind, zone: ZoneId, of: u8, more: &[String]) -> Snapshot {
        let time = Timestamp::from_second(i64::from(number) * 3600).unwrap().to_string();
        let tags = [kind.tags(zone, Some(backup(of))), more.to_vec()].concat();
        Snapshot { id: id(number), original: None, time, tags }
    }

    #[test]
    fn increments_are_forgotten_before_parents_and_manifests_before_files() {
        let mut snapshots = vec![
            snapshot(1, Kind::Files, ZONE, 1, &[]),
            snapshot(2, Kind::Manifest, ZONE, 1, &[]),
            snapshot(3, Kind::Files, OTHER_ZONE, 2, &[]),
            snapshot(4, Kind::Manifest, OTHER_ZONE, 2, &[format!("parent={}", backup(1))]),
            snapshot(5, Kind::Files, ZONE, 3, &[]),
        ];
        let refusal = Catalog::new(snapshots.clone(), None).next_to_forget(&[backup(1)].into()).unwrap_err();
        assert!(refusal.text.contains("is an increment of"), "{refusal:?}");
        let both = [backup(1), backup(2)].into();
        assert!(Catalog::new(snapshots.clone(), Some("damaged".into())).next_to_forget(&both).is_err());
        for expected in [vec![id(4)], vec![id(2)], vec![id(1), id(3)], vec![]] {
            assert_eq!(Catalog::new(snapshots.clone(), None).next_to_forget(&both).unwrap(), expected);
            snapshots.retain(|it| !expected.contains(&it.id));
        }
    }

    #[test]
    fn only_this_clouds_files_without_a_manifest_count_as_unnamed() {
        let mut foreign = snapshot(7, Kind::Files, ZONE, 5, &[]);
        foreign.tags.retain(|tag| tag != OWN_TAG);
        let snapshots = vec![
            snapshot(1, Kind::Files, ZONE, 1, &[]),
            Snapshot { original: Some(id(99)), ..snapshot(2, Kind::Files, ZONE, 1, &[]) },
            snapshot(3, Kind::Manifest, ZONE, 1, &[format!("files={}", id(99))]),
            snapshot(4, Kind::Files, OTHER_ZONE, 2, &[]),
            snapshot(5, Kind::Files, ZONE, 3, &[]),
            snapshot(6, Kind::Manifest, ZONE, 3, &[]),
            foreign,
        ];
        let catalog = Catalog::new(snapshots, None);
        assert_eq!(Vec::from_iter(catalog.unnamed_files(ZONE).iter().map(|it| it.id.clone())), [id(1)]);
        assert_eq!(catalog.files(backup(1), &id(99)), Some(id(2).as_str()));
        assert_eq!(catalog.files(backup(2), &id(99)), None);
    }

    #[test]
    fn missing_files_are_found_anywhere_in_a_chain() {
        let names = |number| format!("files={}", id(number));
        let snapshots = vec![
            snapshot(2, Kind::Manifest, ZONE, 1, &[names(1)]),
            Snapshot { original: Some(id(99)), ..snapshot(3, Kind::Files, ZONE, 2, &[]) },
            snapshot(4, Kind::Manifest, ZONE, 2, &[names(99), format!("parent={}", backup(1))]),
        ];
        let catalog = Catalog::new(snapshots, None);
        assert_eq!(Vec::from_iter(catalog.missing_files()), [(backup(1), id(1))]);
        assert_eq!(catalog.with_ancestors([backup(2)].into()), [backup(1), backup(2)].into());
    }

    #[test]
    fn files_of_a_parent_outlive_its_manifest() {
        let increment = snapshot(2, Kind::Manifest, ZONE, 2, &[format!("parent={}", backup(1))]);
        let catalog = Catalog::new(vec![snapshot(1, Kind::Files, ZONE, 1, &[]), increment], None);
        assert!(catalog.unnamed_files(ZONE).is_empty());
    }

    #[test]
    fn cluster_states_that_follow_misdated_ones_are_the_latest_and_no_sign_of_a_copy() {
        let hour = |hour: u32| Timestamp::from_second(i64::from(hour) * 3600).unwrap();
        let old = (9000..9800).chain([1]).map(|hour| snapshot(hour, Kind::State, ZONE, 0, &[]));
        let (mut snapshots, mut last_ms) = (Vec::from_iter(old), Some(hour(1).as_millisecond()));
        for number in 2..60 {
            let task = TaskId::from_bytes([number as u8; 16]);
            let time = Catalog::new(snapshots.clone(), None).next_state_time(ZONE, hour(number)).unwrap();
            let tags = state_tags(ZONE, task, hour(number));
            snapshots.push(Snapshot { id: id(number), original: None, time: time.to_string(), tags });
            let (own_ms, previous_ms) = Catalog::new(snapshots.clone(), None).state_times(ZONE, task);
            assert_eq!(previous_ms, std::mem::replace(&mut last_ms, own_ms));
        }
        let surplus = Catalog::new(snapshots, None).surplus_states(ZONE);
        assert!((2..60).filter(|number| !surplus.contains(&id(*number))).eq([23].into_iter().chain(36..60)));
    }

    #[test]
    fn latest_cluster_states_and_one_for_each_recent_day_are_kept() {
        let hours = 0..40 * 24;
        let mut snapshots =
            Vec::from_iter(hours.clone().map(|hour| snapshot(hour, Kind::State, ZONE, 0, &[])));
        snapshots.push(Snapshot { id: id(5000), ..snapshot(0, Kind::State, OTHER_ZONE, 0, &[]) });
        let surplus = Catalog::new(snapshots, None).surplus_states(ZONE);
        let kept = Vec::from_iter(hours.filter(|hour| !surplus.contains(&id(*hour))));
        assert_eq!(kept, Vec::from_iter((10..39).map(|day| day * 24 + 23).chain(39 * 24..40 * 24)));
        assert!(!surplus.contains(&id(5000)));
    }
}
