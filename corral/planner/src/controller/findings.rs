//! Lists what Corral has adopted since the latest restore of the cluster state, and what an administrator must decide.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use corral_model::{Agent, Inventory, StorageSurvey, TargetState, VmId, VolumeId, VolumeLocation, World};

use super::conflict::{Conflict, conflicts};
use super::{backups, found, host, inheritance, memory, survey, suspended, timeline};
use crate::health;

/// The state of a [`Finding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FindingState {
    /// Corral has changed the records to match.
    Adopted,
    /// An agent has yet to answer, or a job has yet to end.
    Waiting,
    /// An administrator must decide.
    Undecided,
}

/// A difference between the restored cluster state and the VMs or the storage.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// Whether anything remains to be done.
    pub state: FindingState,
    /// The kind of resource, such as `vm` or `disk`.
    pub kind: &'static str,
    /// The resource's name, or its id if it has no record.
    pub name: String,
    /// The difference and any remedy, in full sentences.
    pub text: String,
}

impl Finding {
    /// The kind of a VM that the backup records as running, and that is stopped. Its name is the VM's id.
    pub const STOPPED_VM: &str = "stopped-vm";

    /// The kind of a network whose rules no host has confirmed.
    pub const RULES: &str = "rules";
}

/// Returns the findings, the adopted ones first.
pub fn findings(world: &World) -> Vec<Finding> {
    let mut list = List { world, all: Vec::new(), conflicts: conflicts(world), is_complete: true };
    for conflict in list.conflicts.clone().values() {
        list.add(
            FindingState::Undecided,
            "volume",
            volume_name(world, conflict.volume),
            conflict.explain(world),
        );
    }
    if let Some(restored_ms) = timeline::restored_ms(world) {
        list.adoptions(restored_ms);
        list.guests();
        list.networks();
        list.storage(restored_ms);
        list.repositories();
    }
    for it in world.suspensions() {
        list.add(FindingState::Undecided, it.holder.kind(), it.name.into(), suspended::explain(world, it));
    }
    list.all.sort();
    list.all
}

fn volume_name(world: &World, id: VolumeId) -> String {
    match (world.data_volumes.spec(id), world.vms.spec(id.vm_if_root())) {
        (Some(spec), _) => spec.name.clone(),
        (None, Some(vm)) => format!("ROOT-{}", vm.name),
        (None, None) => id.to_string(),
    }
}

struct List<'w> {
    world: &'w World,
    all: Vec<Finding>,
    conflicts: BTreeMap<VolumeId, Conflict>,
    /// Whether every host and pool has listed its disks.
    is_complete: bool,
}

impl List<'_> {
    fn add(&mut self, state: FindingState, kind: &'static str, name: String, text: String) {
        self.all.push(Finding { state, kind, name, text });
    }

    /// Adds a disk that is unknown or missing. Its `remedy` could delete live data while some storage has not answered.
    fn add_disk(&mut self, kind: &'static str, name: String, fact: &str, remedy: &str) {
        let (state, remedy) = if self.is_complete {
            (FindingState::Undecided, remedy)
        } else {
            (FindingState::Waiting, "A host or pool that has yet to list its disks may explain that.")
        };
        self.add(state, kind, name, format!("{fact} {remedy}"));
    }

    fn adoptions(&mut self, restored_ms: i64) {
        let world = self.world;
        for (id, allocation) in world.vms.statuses() {
            let adoption = allocation.adoption.as_ref().filter(|it| it.restored_ms == restored_ms);
            let Some((adoption, vm)) = adoption.zip(world.vms.spec(id)) else { continue };
            if adoption.is_newer {
                let text = "It was started or migrated after the backup, and was left running.";
                self.add(FindingState::Adopted, "vm", vm.name.clone(), text.into());
            }
            if adoption.has_other_nics {
                let text = "Its NICs, addresses or security groups have changed since the backup, or another VM has got \
                            its address.";
                self.add(FindingState::Adopted, "vm", vm.name.clone(), text.into());
            }
            let name = &vm.name;
            // A VM that was deleted since the backup would come back with an empty disk.
            let has_root = || {
                allocation.root_disk(id).is_some_and(|root| {
                    let survey = world.surveys.get(&survey::survey_id(root.location));
                    survey.is_some_and(|it| {
                        it.restored_ms == restored_ms && !it.missing.disks.contains(&root.id)
                    })
                })
            };
            if adoption.stopped == Some(allocation.epoch)
                && allocation.wanted == TargetState::Stopped
                && has_root()
            {
                let text = format!(
                    "The backup records VM {name} as running, but no host runs it. `corral findings --start-vms` starts \
                     all such VMs."
                );
                self.add(FindingState::Adopted, Finding::STOPPED_VM, id.to_string(), text);
            }
            for (volumes, text) in [
                (
                    &adoption.created,
                    format!(
                        "It was created after the backup. VM {name} has it open, so it went to that VM's owner."
                    ),
                ),
                (&adoption.attached, format!("It was attached to VM {name} after the backup.")),
                (&adoption.detached, format!("It was detached from VM {name} after the backup.")),
                (
                    &adoption.replaced,
                    format!("It got another disk after the backup, which VM {name} has open."),
                ),
            ] {
                for &volume in volumes {
                    self.add(FindingState::Adopted, "volume", volume_name(world, volume), text.clone());
                }
            }
        }
    }

    fn guests(&mut self) {
        let world = self.world;
        for (&id, entry) in world.hosts.iter().filter(|(_, entry)| entry.alive) {
            let name = host::name(world, id);
            let held = entry.plan.iter().flat_map(|plan| &plan.storage.held);
            for vm in held.filter_map(|&vm| world.vms.spec(vm)) {
                let text = format!("Its jobs wait until host {name} and its storage have described it.");
                self.add(FindingState::Waiting, "vm", vm.name.clone(), text);
            }
            let has_overlay = world.zone().is_some_and(|(_, zone)| zone.networking.overlay);
            let strays = entry.report.iter().flat_map(|report| report.strays.keys());
            for vm in strays.filter(|vm| !world.vms.contains_key(vm)) {
                let plan = entry.plan.iter().map(|plan| &plan.network);
                let leases = plan.flat_map(|plan| {
                    let of_nics = plan.nics.get(vm).into_iter().flatten().map(|nic| nic.lease);
                    of_nics.chain(plan.kept.get(vm).copied().flatten())
                });
                let network = match leases.map(|it| it.0.to_string()).collect::<Vec<_>>().join(", ") {
                    all if !all.is_empty() => format!(" It stays reachable at {all}."),
                    _ if has_overlay && memory::unfollowed(world, id).is_none() => {
                        " It has no network connection.".into()
                    }
                    _ => String::new(),
                };
                let text = format!(
                    "It runs on host {name} without a record, so its owner is unknown.{network} To end it, run \
                     `virsh shutdown corral-{vm}` there. Its disks stay."
                );
                self.add(FindingState::Undecided, "vm", vm.to_string(), text);
            }
        }
    }

    fn networks(&mut self) {
        let world = self.world;
        let mut is_awaited = timeline::unreported(world).any(|it| matches!(it, Agent::Host(_)));
        for &id in world.hosts.keys().filter(|&&id| memory::unfollowed(world, id).is_some()) {
            is_awaited = true;
            let text = "Its networks are being compared with the records.";
            self.add(FindingState::Waiting, "host", host::name(world, id), text.into());
        }
        for (id, spec) in world.nets.specs() {
            let Some(origin) = world.restored_network(id) else { continue };
            let new = origin.is_new.then(|| "It was created after the backup.".to_string());
            let changed = (origin.changed_rules > 0).then(|| {
                let count = origin.changed_rules;
                format!(
                    "Its rules follow what the hosts enforce. Changed rules and security groups: {count}."
                )
            });
            for text in new.into_iter().chain(changed).chain(origin.adopted.iter().cloned()) {
                self.add(FindingState::Adopted, "network", spec.name.clone(), text);
            }
            for address in &origin.conflicts {
                let text = format!(
                    "A host used {address} in it, but the restored cluster state has given that to another resource or \
                     lacks its range. The earlier user has lost it, and needs another address."
                );
                self.add(FindingState::Undecided, "network", spec.name.clone(), text);
            }
            if origin.is_confirmed || !inheritance::has_only_inherited_rules(world, id, origin) {
                continue;
            }
            let (state, text) = match is_awaited {
                true => (FindingState::Waiting, "No host has reported its rules yet."),
                false => (
                    FindingState::Undecided,
                    "No host knows its latest rules, so those of the backup apply. Check them, and repeat the changes \
                     that were made since the backup.",
                ),
            };
            self.add(state, Finding::RULES, spec.name.clone(), text.into());
        }
    }

    fn storage(&mut self, restored_ms: i64) {
        let (world, mut known) = (self.world, survey::recorded(self.world));
        known.disks.extend(self.conflicts.values().map(|it| it.new.id));
        self.is_complete = survey::locations(world).all(|it| {
            world.surveys.get(&survey::survey_id(it)).is_some_and(|it| it.restored_ms == restored_ms)
        });
        let pending = survey::pending_disks(world, restored_ms);
        for location in survey::locations(world) {
            let (survey, place) =
                (world.surveys.get(&survey::survey_id(location)), health::describe(world, location));
            let current = survey.filter(|it| it.restored_ms == restored_ms);
            if let Some(survey) = current {
                self.unknown(survey, &known, &place);
                self.missing(survey, &place);
                let mut undecided = survey.pending.iter().chain(survey.unknown.disks.intersection(&pending));
                if undecided.any(|&id| self.conflicts.values().all(|it| it.new.id != id)) {
                    let text = "It has disks of unfinished jobs, and is listed again when those have ended.";
                    self.add(FindingState::Waiting, "storage", place, text.into());
                }
                continue;
            }
            let text = match health::outage(world, location).or_else(|| survey?.failure.clone()) {
                Some(reason) => format!("Its disks have not been listed: {reason}."),
                None => "Its disks are being listed.".into(),
            };
            self.add(FindingState::Waiting, "storage", place, text);
        }
    }

    fn unknown(&mut self, survey: &StorageSurvey, known: &Inventory, place: &str) {
        let world = self.world;
        let users: BTreeMap<_, VmId> = found::all(world)
            .flat_map(|it| it.guest.disks.iter().map(move |disk| (disk.id, it.vm)))
            .collect();
        let (directory, storage) = match survey.location {
            VolumeLocation::Host(id) => (Some("disks"), host::name(world, id).to_string()),
            VolumeLocation::Pool(id) => {
                let name = world.pools.spec(id).map_or_else(|| id.to_string(), |pool| pool.name.clone());
                ((!world.is_ceph(id)).then_some("volumes"), name)
            }
        };
        for id in survey.unknown.disks.difference(&known.disks) {
            let file =
                directory.map_or_else(|| format!("image corral-{id}"), |it| format!("file {it}/{id}.qcow2"));
            let fact = format!("No record names the {file} on {place}.");
            if let Some(vm) = users.get(id) {
                self.add(
                    FindingState::Undecided,
                    "disk",
                    id.to_string(),
                    format!("{fact} VM {vm} has it open."),
                );
                continue;
            }
            let remedy = format!(
                "Replace a volume's disk with it by `corral volume adopt VOLUME {id} --on {storage}`, or delete it."
            );
            self.add_disk("disk", id.to_string(), &fact, &remedy);
        }
        for id in survey.unknown.snapshots.difference(&known.snapshots) {
            let file = directory
                .map_or_else(|| format!("RBD snapshot {id}"), |it| format!("file {it}/snapshots/{id}.qcow2"));
            let text = format!(
                "No record names the {file} on {place}. Copy it if you need its data, and delete it."
            );
            self.add(FindingState::Undecided, "snapshot", id.to_string(), text);
        }
    }

    fn missing(&mut self, survey: &StorageSurvey, place: &str) {
        let world = self.world;
        let volumes = (!survey.missing.disks.is_empty()).then(|| world.volumes()).into_iter().flatten();
        for (volume, disk) in volumes.filter_map(|it| Some((it.id, it.disk?))) {
            if disk.location == survey.location && survey.missing.disks.contains(&disk.id) {
                let fact = format!("Its disk {} is missing on {place}.", disk.id);
                let remedy = "Mount its file system, choose a newer disk with `corral volume adopt`, or delete the volume or its VM.";
                self.add_disk("volume", volume_name(world, volume), &fact, remedy);
            }
        }
        for spec in survey.missing.snapshots.iter().filter_map(|&id| world.snapshots.spec(id)) {
            let text = format!(
                "Its data is missing on {place}, so it is unusable. Mount its file system, or delete the snapshot."
            );
            self.add(FindingState::Undecided, "snapshot", spec.name.clone(), text);
        }
    }

    fn repositories(&mut self) {
        let world = self.world;
        for (id, spec) in world.backup_repositories.specs() {
            if backups::unknown_times(world, id).next().is_some() {
                let text = format!(
                    "It has backups that the cluster state has no record of taking. If no other copy of this cloud writes \
                     to it, run `corral backup repo adopt {}`.",
                    spec.name
                );
                self.add(FindingState::Undecided, "repository", spec.name.clone(), text);
            }
        }
    }
}
