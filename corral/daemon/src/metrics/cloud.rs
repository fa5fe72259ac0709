//! The metrics that are computed from the cluster state.

use std::borrow::Cow;
use std::collections::BTreeMap;

use corral_api::{balancer_summaries, domain_path};
use corral_model::{AccountId, BackupState, TargetState, VmState, VolumeLocation, World};
use corral_planner::controller::alerts::KINDS;
use corral_planner::controller::{Impairment, PoolState, backups, impairment, pool_state};
use corral_planner::{StorageUsage, capacity, storage_capacity_mib};

use super::catalog as m;
use super::exposition::Exposition;

/// The name and the domain of each account.
struct Owners<'a>(BTreeMap<AccountId, (Cow<'a, str>, String)>);

impl<'a> Owners<'a> {
    fn new(world: &'a World) -> Self {
        Self(
            world
                .accounts
                .specs()
                .map(|(id, it)| (id, (it.account_name(), domain_path(world, it.domain))))
                .collect(),
        )
    }

    fn get(&self, id: AccountId) -> (&str, &str) {
        self.0.get(&id).map_or(("", ""), |(account, domain)| (account, domain))
    }
}

/// Adds the metrics of the whole cloud. The time is proportional to the number of records.
pub(super) fn add(out: &mut Exposition, world: &World, now_ms: i64) {
    let (storage, owners) = (StorageUsage::of(world), Owners::new(world));
    add_hosts(out, world, &storage);
    add_pools(out, world, &storage);
    add_vms(out, world, &owners);
    add_backups(out, world, now_ms);
    add_balancers(out, world, &owners);
    add_alerts(out, world);
    add_jobs(out, world, now_ms);
}

const fn bytes(mib: u64) -> u64 {
    mib.saturating_mul(1 << 20)
}

fn add_hosts(out: &mut Exposition, world: &World, storage: &StorageUsage) {
    for (&id, entry) in &world.hosts {
        let (Some(host), Some(plan)) = (&entry.host, &entry.plan) else { continue };
        let (labels, location) = (&[&*id.to_string(), &host.name], VolumeLocation::Host(id));
        let (granted, offered) = (plan.granted(), capacity(world, id));
        let vms = plan.guests.values().filter(|guest| guest.granted.memory_mib > 0).count() as u64;
        out.add(m::HOST_UP, labels, u8::from(entry.alive));
        out.add(m::HOST_MAINTENANCE, labels, u8::from(host.maintenance));
        out.add(m::HOST_VMS, labels, vms);
        out.add(m::HOST_CPU_CAPACITY, labels, offered.mhz.saturating_mul(1_000_000));
        out.add(m::HOST_CPU_ALLOCATED, labels, granted.mhz.saturating_mul(1_000_000));
        out.add(m::HOST_MEMORY_CAPACITY, labels, bytes(offered.memory_mib));
        out.add(m::HOST_MEMORY_ALLOCATED, labels, bytes(granted.memory_mib));
        out.add(m::HOST_DISK_CAPACITY, labels, bytes(storage_capacity_mib(world, location).unwrap_or(0)));
        out.add(m::HOST_DISK_ALLOCATED, labels, bytes(storage.allocated_mib(location)));
    }
}

fn add_pools(out: &mut Exposition, world: &World, storage: &StorageUsage) {
    for (id, pool) in world.pools.specs() {
        let (labels, location) = (&[&*id.to_string(), &pool.name], VolumeLocation::Pool(id));
        out.add(m::POOL_UP, labels, u8::from(matches!(pool_state(world, id), PoolState::Up)));
        out.add(m::POOL_ALLOCATED, labels, bytes(storage.allocated_mib(location)));
        if let Some(mib) = storage_capacity_mib(world, location) {
            out.add(m::POOL_CAPACITY, labels, bytes(mib));
        }
    }
}

fn add_vms(out: &mut Exposition, world: &World, owners: &Owners<'_>) {
    use VmState::{Destroyed, Error, Expunging, Migrating, Running, Starting, Stopped, Stopping};
    let states = [Starting, Running, Migrating, Stopping, Stopped, Destroyed, Expunging, Error];
    let mut counts = BTreeMap::from(states.map(|state| (state, 0_u64)));
    for (id, vm) in world.vms.specs() {
        let (state, label, (account, domain)) =
            (VmState::of(world, id), &*id.to_string(), owners.get(vm.account));
        *counts.entry(state).or_default() += 1;
        out.add(m::VM_INFO, &[label, &vm.name, account, domain], 1);
        if world.vms.status(id).is_some_and(|it| it.wanted == TargetState::Running) {
            let works = impairment(world, id).is_none_or(|(it, _)| it == Impairment::Degraded);
            out.add(m::VM_UP, &[label], u8::from(works && matches!(state, Running | Migrating)));
        }
    }
    for (state, count) in counts {
        out.add(m::VMS, &[&state.to_string()], count);
    }
}

fn add_backups(out: &mut Exposition, world: &World, now_ms: i64) {
    let catalog = backups::catalog(world);
    for (id, repository) in world.backup_repositories.specs() {
        let (label, status) = (&*id.to_string(), world.backup_repositories.status(id));
        let labels = &[label, &repository.name];
        out.add(m::BACKUP_REPOSITORY_UP, labels, u8::from(status.is_some_and(|it| it.problem.is_none())));
        if let Some(saved_ms) = status.and_then(|status| status.state_saved_ms) {
            out.add(m::BACKUP_STATE_SAVED, labels, saved_ms / 1000);
        }
        let (mut counts, mut size) = ([0_u64; 4], 0_u64);
        for entry in catalog.values().flatten().filter(|entry| entry.spec.repository == id) {
            counts[match entry.status.map(|status| &status.state) {
                None | Some(BackupState::Creating) => 0,
                Some(BackupState::Ready) => 1,
                Some(BackupState::Failed(_)) => 2,
                Some(BackupState::Deleting) => 3,
            }] += 1;
            size = size.saturating_add(entry.manifest().map_or(0, |manifest| manifest.bytes()));
        }
        out.add(m::BACKUP_BYTES, labels, size);
        for (state, count) in ["creating", "ready", "failed", "deleting"].into_iter().zip(counts) {
            out.add(m::BACKUPS, &[label, &repository.name, state], count);
        }
    }
    for (vm, entries) in catalog.iter().filter(|(vm, _)| world.vms.contains_key(vm)) {
        let label = &*vm.to_string();
        if let Some(good) = backups::newest_good(world, entries) {
            out.add(m::VM_BACKUP_TIME, &[label], good.time_ms() / 1000);
        }
        if let Some((_, test)) = backups::last_tested(entries) {
            out.add(m::VM_RESTORE_TEST_PASSED, &[label], u8::from(test.failure.is_none()));
        }
    }
    for (vm, is_overdue) in backups::overdue(world, &catalog, now_ms) {
        out.add(m::VM_BACKUP_OVERDUE, &[&vm.to_string()], u8::from(is_overdue));
    }
}

fn add_balancers(out: &mut Exposition, world: &World, owners: &Owners<'_>) {
    for balancer in balancer_summaries(world) {
        let (id, (account, domain)) = (&*balancer.id.to_string(), owners.get(balancer.account));
        out.add(m::LB_INFO, &[id, &balancer.name, account, domain], 1);
        for state in ["up", "down", "draining", "stopped"] {
            out.add(m::LB_MEMBERS, &[id, state], balancer.members.iter().filter(|it| it.2 == state).count());
        }
        for (vm, address, state) in balancer.members {
            let address = address.map_or_default(|address| address.to_string());
            out.add(m::LB_MEMBER_UP, &[id, &vm.to_string(), &address], u8::from(state == "up"));
        }
    }
}

fn add_alerts(out: &mut Exposition, world: &World) {
    let mut counts: BTreeMap<_, _> =
        KINDS.iter().map(|kind| ((kind.name, kind.severity.name()), 0_u64)).collect();
    for (_, alert) in world.alerts.specs().filter(|(_, alert)| alert.is_active()) {
        *counts.entry((alert.kind.as_str(), alert.severity.name())).or_default() += 1;
    }
    for ((kind, severity), count) in counts {
        out.add(m::ALERTS, &[kind, severity], count);
    }
}

fn add_jobs(out: &mut Exposition, world: &World, now_ms: i64) {
    let (mut pending, mut succeeded, mut failed, mut oldest_ms) = (0_u64, 0_u64, 0_u64, now_ms);
    for (_, job) in world.jobs.specs().filter(|(id, job)| !backups::is_periodic(*id, job)) {
        match &job.outcome {
            None => (pending, oldest_ms) = (pending + 1, oldest_ms.min(job.created_ms)),
            Some(outcome) if outcome.failure.is_some() => failed += 1,
            Some(_) => succeeded += 1,
        }
    }
    for (state, count) in [("pending", pending), ("succeeded", succeeded), ("failed", failed)] {
        out.add(m::JOBS, &[state], count);
    }
    out.add(m::JOB_AGE, &[], now_ms.saturating_sub(oldest_ms) / 1000);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Instant;

    use corral_model::{
        Backup, BackupId, BackupRepository, BackupRepositoryId, BackupSchedule, BackupScheduleId, DomainId,
        HostId, Resource as _, VmId, ZoneId, path,
    };
    use serde_json::{Value, json};

    use super::*;

    /// Returns a cloud with ten VMs on each host. All hosts have the same name, and so do all VMs.
    fn cloud(hosts: u128) -> World {
        let (zone, account) = (ZoneId::from_bytes([1; 16]), AccountId::from_bytes([2; 16]));
        let mut world = World::default();
        let mut put = |path: String, mut record: Value| {
            (record["name"], record["created_ms"]) = ("same-name".into(), 0.into());
            world.apply_znode(&path, Some((record.to_string().as_bytes(), 0))).unwrap();
        };
        put(path::CLOUD.into(), json!({ "layout": 3, "zone": zone }));
        put(path::domain(DomainId::ROOT), json!({}));
        put(path::account(account), json!({ "domain": DomainId::ROOT, "role": "user" }));
        let size = json!({ "cpus": 1, "mhz": 500, "memory_mib": 512, "disk_mib": 1024 });
        let spec = json!({ "display_name": "a", "account": account, "template": zone, "offering": zone, "size": size, "restart": true });
        for number in 0..hosts * 10 {
            let (vm, host) =
                (VmId::from_bytes(number.to_le_bytes()), HostId::from_bytes((number / 10).to_le_bytes()));
            put(path::vm(zone, vm), spec.clone());
            put(
                path::allocation(zone, vm),
                json!({ "wanted": "running", "host": host, "epoch": 1, "lease": "10.1.1.2" }),
            );
            if number % 10 == 0 {
                put(path::host(zone, host), json!({}));
                put(path::plan(zone, host), json!({ "guests": {} }));
            }
        }
        world
    }

    #[test]
    fn unusable_repository_and_overdue_vm_are_reported() {
        let (mut world, zone, vm) = (cloud(1), ZoneId::from_bytes([1; 16]), VmId::from_bytes([0; 16]));
        let (repository, backup) = (BackupRepositoryId::from_bytes([3; 16]), BackupId::from_bytes([4; 16]));
        let spec = json!({ "name": "b", "account": zone, "vm": vm, "vm_name": "a", "repository": repository, "created_ms": 0 });
        let schedule = json!({
            "vm": vm, "interval": "hourly", "minute": 0, "hour": 0, "day": 0, "time_zone": "UTC", "keep": 1,
            "saved_ms": 0, "next_ms": 0,
        });
        for (path, record) in [
            (
                BackupRepository::path(zone, repository),
                json!({ "name": "vault", "address": "/vault", "credentials": "", "created_ms": 0 }),
            ),
            (
                BackupRepository::status_path(zone, repository),
                json!({ "problem": "gone", "state_saved_ms": 5000 }),
            ),
            (Backup::path(zone, backup), spec),
            (Backup::status_path(zone, backup), json!({ "state": { "failed": "gone" } })),
            (BackupSchedule::path(zone, BackupScheduleId::from_bytes([5; 16])), schedule),
        ] {
            world.apply_znode(&path, Some((record.to_string().as_bytes(), 0))).unwrap();
        }
        let mut out = Exposition::default();
        add(&mut out, &world, 3 * 3_600_000);
        let (text, labels) = (out.finish(), format!("repository_id=\"{repository}\",repository=\"vault\""));
        for line in [
            format!("corral_backup_repository_up{{{labels}}} 0"),
            format!("corral_backup_state_saved_time_seconds{{{labels}}} 5"),
            format!("corral_backups{{{labels},state=\"failed\"}} 1"),
            format!("corral_vm_backup_overdue{{vm_id=\"{vm}\"}} 1"),
        ] {
            assert!(text.lines().any(|it| it == line), "{line} is not in {text}");
        }
    }

    /// Prints the time for which a scrape holds the state cache.
    #[test]
    fn large_cloud_has_a_fixed_number_of_distinct_series_for_each_host_and_vm() {
        let [empty, large] = [0, 1000].map(|hosts| {
            let (world, mut out, began) = (cloud(hosts), Exposition::default(), Instant::now());
            add(&mut out, &world, 0);
            println!("{hosts} hosts: {:?}", began.elapsed());
            let text = out.finish();
            let samples = text.lines().filter(|line| !line.starts_with('#'));
            let series: Vec<_> = samples.map(|line| line.rsplit_once(' ').unwrap().0).collect();
            // Prometheus drops a sample whose series is already in the response.
            assert_eq!(series.iter().collect::<BTreeSet<_>>().len(), series.len());
            series.len()
        });
        assert_eq!(large - empty, 1000 * 9 + 10_000 * 2);
    }
}
