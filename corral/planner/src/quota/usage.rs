//! Computes what each account and domain uses, including what their unfinished jobs will add.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use corral_model::{
    Account, AccountId, BackupState, DomainId, Job, NetworkId, QuotaId, Resource, SnapshotCommand,
    SnapshotId, SnapshotState, Table, TargetState, TemplateId, TemplateState, VmCommand, VmId, VolumeCommand,
    VolumeId, VolumeOrigin, World,
};

use super::kinds::Amounts;
use super::kinds::ResourceType::{self, *};
use super::{Holder, cluster_state, domain_and_ancestors};

/// How long a successful job still counts, in milliseconds. Its outcome can reach a cache before its effect does.
const SETTLING_MS: i64 = 60_000;

/// The usage of all accounts and domains.
#[derive(Debug, Default)]
pub struct Usage(BTreeMap<QuotaId, Amounts>);

impl Usage {
    /// Computes the usage, in one pass over the resources.
    pub fn new(world: &World, now_ms: i64) -> Self {
        let mut usage = Self::with(world, &World::default(), now_ms);
        for (account, bytes) in cluster_state::sizes(world) {
            usage.add(world, account, Amounts::new(&[(ClusterState, bytes)]));
        }
        usage
    }

    /// Adds to the usage of an account and of its domains.
    fn add(&mut self, world: &World, account: AccountId, amounts: Amounts) {
        let domains =
            world.accounts.get(&account).into_iter().flat_map(|it| domain_and_ancestors(world, it.domain));
        for holder in domains.map(Holder::Domain).chain([Holder::Account(account)]) {
            *self.0.entry(holder.id()).or_default() += amounts;
        }
    }

    /// Returns the usage of an account, or of a domain and its subdomains.
    pub fn of(&self, holder: Holder) -> Amounts {
        self.0.get(&holder.id()).copied().unwrap_or_default()
    }

    /// Computes the usage that results if the specs in `written` are added to `world` or replace those there. Omits
    /// [`ClusterState`], which has a check of its own.
    pub(super) fn with(world: &World, written: &World, now_ms: i64) -> Self {
        let pending = Pending::new(world, written, now_ms);
        let mut accounts: BTreeMap<AccountId, Amounts> = BTreeMap::new();
        let mut add = |account, amounts: &[_]| *accounts.entry(account).or_default() += Amounts::new(amounts);
        for (id, vm) in specs(&world.vms, &written.vms) {
            let (allocation, is_recovered) = (world.vms.status(id), pending.recovered.contains(&id));
            if allocation.is_some_and(|it| it.is_released && it.root_disk(id).is_none()) && !is_recovered {
                continue;
            }
            if is_recovered
                || allocation
                    .is_none_or(|it| matches!(it.wanted, TargetState::Running | TargetState::Stopped))
            {
                let (cpus, memory_mib) = pending.resized.get(&id).copied().unwrap_or_default();
                let (cpus, memory_mib) = (vm.size.cpus.max(cpus), vm.size.memory_mib.max(memory_mib));
                add(vm.account, &[(Vm, 1), (Cpu, cpus.into()), (Memory, memory_mib.into())]);
            }
            add(
                vm.account,
                &[(Volume, 1), (PrimaryStorage, pending.grown(VolumeId::root_of(id), vm.size.disk_mib))],
            );
        }
        for (id, spec) in specs(&world.data_volumes, &written.data_volumes) {
            let status = world.data_volumes.status(id);
            let size_mib = status.map_or(spec.size_mib, |status| status.size_mib.max(spec.size_mib));
            // An upload has no size yet, but must not start when no storage is left.
            add(spec.account, &[(Volume, 1), (PrimaryStorage, pending.grown(id, size_mib).max(1))]);
        }
        let kept = world.garbage.values().filter_map(|it| Some((it.undoable()?.volume, it.size_mib)));
        let reserved = world.jobs.values().flat_map(|job| &job.work.kept).map(|(&id, &mib)| (id, mib));
        for (id, size_mib) in kept.chain(reserved) {
            world.volume(id).into_iter().for_each(|it| add(it.account, &[(PrimaryStorage, size_mib)]));
        }
        // A failure leaves a record, so an account that is not trusted must not be able to repeat it without limit.
        let per_failure = |account| u64::from(world.is_restricted(account));
        let snapshot_mib = |id: SnapshotId, volume| {
            world.snapshots.status(id).map_or_else(|| pending.size_mib(world, volume), |it| it.size_mib)
        };
        for (id, spec) in specs(&world.snapshots, &written.snapshots) {
            let has_failed =
                world.snapshots.status(id).is_some_and(|it| matches!(it.state, SnapshotState::Failed(_)));
            match (spec.vm_snapshot, has_failed) {
                (Some(_), _) => {}
                (None, true) => add(spec.account, &[(Snapshot, per_failure(spec.account))]),
                (None, false) => {
                    add(spec.account, &[(Snapshot, 1), (SecondaryStorage, snapshot_mib(id, spec.volume))])
                }
            }
        }
        for (id, spec) in specs(&world.vm_snapshots, &written.vm_snapshots) {
            let size_mib: u64 = match world.vm_snapshots.status(id) {
                Some(status) if matches!(status.state, SnapshotState::Failed(_)) => {
                    add(spec.account, &[(Snapshot, per_failure(spec.account))]);
                    continue;
                }
                Some(status) => status.parts.iter().map(|(&volume, &part)| snapshot_mib(part, volume)).sum(),
                None => {
                    pending.volumes_of(world, spec.vm).map(|volume| pending.size_mib(world, volume)).sum()
                }
            };
            add(spec.account, &[(Snapshot, 1), (SecondaryStorage, size_mib)]);
        }
        for (id, spec) in specs(&world.backups, &written.backups) {
            // Only a later scheduled backup lets this one expire, so it must not keep that one from being taken.
            if spec.schedule.is_some() && spec.is_from_repair() {
                continue;
            }
            let status = world.backups.status(id);
            let size_mib = match status.and_then(|status| status.manifest.as_ref()) {
                Some(manifest) => manifest.bytes().div_ceil(1 << 20),
                None if status.is_some_and(|it| matches!(it.state, BackupState::Failed(_))) => continue,
                // The size is unknown until the upload, so the backup counts with the most that it can need.
                None => {
                    pending.volumes_of(world, spec.vm).map(|volume| pending.size_mib(world, volume)).sum()
                }
            };
            add(spec.account, &[(Backup, 1), (BackupStorage, size_mib)]);
        }
        for (id, template) in specs(&world.templates, &written.templates) {
            let quota = world.quotas.get(&Holder::Account(template.account).id());
            let size_mib = match template.state {
                TemplateState::Failed(_) => {
                    add(template.account, &[(Template, per_failure(template.account))]);
                    continue;
                }
                _ if quota.is_some_and(|quota| quota.unmeasured.contains(&id)) => 1,
                TemplateState::Fetching => 1,
                TemplateState::Copying => pending.templates.get(&id).copied().unwrap_or(1),
                TemplateState::Ready { file_bytes, .. } => file_bytes.div_ceil(1 << 20),
            };
            add(template.account, &[(Template, 1), (SecondaryStorage, size_mib)]);
        }
        // The controller cancels the deletion of a network if a VM has joined it meanwhile.
        let is_gone =
            |id| world.nets.spec(id).is_some_and(|it| it.deleted) && !pending.networks.contains(&id);
        for (_, network) in specs(&world.nets, &written.nets).filter(|(id, _)| !is_gone(*id)) {
            let kind = if network.as_vpc().is_some() { Vpc } else { Network };
            network.account.into_iter().for_each(|account| add(account, &[(kind, 1)]));
        }
        for (_, address) in specs(&world.public_addresses, &written.public_addresses) {
            if !address.released && !is_gone(address.network) {
                add(address.account, &[(PublicIp, 1)]);
            }
        }
        specs(&world.key_pairs, &written.key_pairs).for_each(|(_, it)| add(it.account, &[(KeyPair, 1)]));
        specs(&world.groups, &written.groups).for_each(|(_, it)| add(it.account, &[(AffinityGroup, 1)]));
        specs(&world.users, &written.users).for_each(|(_, it)| add(it.account, &[(User, 1)]));
        specs(&world.certificates, &written.certificates)
            .for_each(|(_, it)| add(it.account, &[(Certificate, 1)]));
        // A copy outlives its volume, so the quota of volumes does not bound the copies.
        let offered =
            world.extracts.values().filter(|it| it.expires_ms > now_ms).map(|it| (it.account, it.volume));
        for (account, _) in offered.chain(pending.downloads).collect::<BTreeSet<_>>() {
            add(account, &[(Download, 1)]);
        }
        for job in world.unfinished_jobs() {
            add(job.account, &[(PendingJob, 1)]);
        }
        let mut usage = Self::default();
        for (id, amounts) in accounts {
            usage.add(world, id, amounts);
        }
        // A project counts once for its domain, however many administrators it has.
        for (_, account) in specs(&world.accounts, &written.accounts).filter(|(_, it)| it.project.is_some()) {
            let domains = domain_and_ancestors(world, account.domain).map(Holder::Domain);
            for holder in domains.chain(charged(account).into_iter().map(Holder::Account)) {
                *usage.0.entry(holder.id()).or_default() += Amounts::new(&[(Project, 1)]);
            }
        }
        let accounts = specs(&world.accounts, &written.accounts).filter(|(_, it)| it.project.is_none());
        let subdomains =
            specs(&world.domains, &written.domains).filter_map(|(_, it)| Some((it.parent?, Subdomain)));
        for (home, kind) in accounts.map(|(_, it)| (it.domain, Account)).chain(subdomains) {
            for domain in domain_and_ancestors(world, home) {
                *usage.0.entry(Holder::Domain(domain).id()).or_default() += Amounts::new(&[(kind, 1)]);
            }
        }
        usage
    }
}

/// Returns the accounts whose quota a project counts against.
fn charged(account: &Account) -> BTreeSet<AccountId> {
    account.project.as_ref().map_or_default(|project| project.charged_accounts())
}

/// Iterates over the specs of both tables. Those in `written` take precedence.
fn specs<'a, R: Resource>(
    known: &'a Table<R>,
    written: &'a Table<R>,
) -> impl Iterator<Item = (R::Id, &'a R::Spec)> {
    let kept = known.specs().filter(|(id, _)| written.spec(*id).is_none());
    kept.chain(written.specs()).map(|(id, spec)| (id, &spec.record))
}

/// Returns whether a job in `written` copies a volume whose upload has not finished, so that the copy has no known size.
pub(super) fn copies_upload(world: &World, written: &World, now_ms: i64) -> bool {
    let is_uploading = |id: VolumeId| {
        world.data_volumes.spec(id).is_some_and(|spec| matches!(spec.origin, VolumeOrigin::Upload(_)))
            && world.volume(id).is_some_and(|volume| volume.disk.is_none())
    };
    written.jobs.values().any(|job| match job.decode::<VolumeCommand>() {
        Some((id, VolumeCommand::Snapshot(_) | VolumeCommand::MakeTemplate(_))) => is_uploading(id),
        Some((root, VolumeCommand::SnapshotVm(_))) => {
            Pending::new(world, written, now_ms).volumes_of(world, root.vm_if_root()).any(is_uploading)
        }
        _ => false,
    })
}

/// The effects of jobs that the records of their resources may not show yet.
#[derive(Default)]
struct Pending {
    recovered: BTreeSet<VmId>,
    /// The most CPUs and memory in MiB that each VM gets from a resize or from its rollback.
    resized: BTreeMap<VmId, (u32, u32)>,
    /// The least size of volumes, in MiB.
    sizes: BTreeMap<VolumeId, u64>,
    /// The size in MiB of the volume or snapshot that each template copies.
    templates: BTreeMap<TemplateId, u64>,
    networks: BTreeSet<NetworkId>,
    /// The VM to which each volume is being attached.
    attached: BTreeMap<VolumeId, VmId>,
    /// The volumes that are being copied for download, with their owners.
    downloads: BTreeSet<(AccountId, VolumeId)>,
}

impl Pending {
    fn new(world: &World, written: &World, now_ms: i64) -> Self {
        let counts = |job: &&Job| {
            job.outcome.as_ref().is_none_or(|it| it.failure.is_none() && now_ms - it.at_ms < SETTLING_MS)
        };
        let mut jobs: Vec<_> = specs(&world.jobs, &written.jobs).map(|(_, job)| job).filter(counts).collect();
        jobs.sort_by_key(|job| job.created_ms);
        let mut pending = Self::default();
        jobs.into_iter().for_each(|job| pending.add(world, job));
        pending
    }

    fn add(&mut self, world: &World, job: &Job) {
        let is_done = job.outcome.is_some();
        let snapshot_mib = |id| world.snapshots.status(id).map_or(0, |it| it.size_mib);
        if let Some((vm, command)) = job.decode::<VmCommand>() {
            match command {
                VmCommand::Recover => _ = self.recovered.insert(vm),
                VmCommand::Restart if !is_done => {
                    for it in job.restart.iter().flat_map(|it| it.size.iter().chain(&it.old_size)) {
                        let (cpus, memory_mib) = self.resized.entry(vm).or_default();
                        (*cpus, *memory_mib) = (it.size.cpus.max(*cpus), it.size.memory_mib.max(*memory_mib));
                    }
                }
                VmCommand::Destroy { .. } if is_done => _ = self.recovered.remove(&vm),
                // A restore is the only job that can shrink a volume.
                VmCommand::Restore(it) if is_done => {
                    _ = self.sizes.insert(VolumeId::root_of(vm), it.disk_mib)
                }
                VmCommand::Restore(it) => self.grow(VolumeId::root_of(vm), it.disk_mib),
                _ => {}
            }
        } else if let Some((volume, command)) = job.decode::<VolumeCommand>() {
            match command {
                VolumeCommand::Resize { size_mib, .. } => self.grow(volume, size_mib),
                VolumeCommand::Attach { vm, .. } | VolumeCommand::Create { attach_to: Some(vm) } => {
                    _ = self.attached.insert(volume, vm)
                }
                VolumeCommand::Detach if is_done => _ = self.attached.remove(&volume),
                VolumeCommand::Extract { .. } => {
                    self.downloads.extend(world.volume(volume).map(|it| (it.account, volume)))
                }
                VolumeCommand::Revert(snapshot) => self.grow(volume, snapshot_mib(snapshot)),
                VolumeCommand::RevertVm(id) => {
                    let parts = world.vm_snapshots.status(id).into_iter().flat_map(|it| &it.parts);
                    parts.for_each(|(&volume, &part)| self.grow(volume, snapshot_mib(part)));
                }
                VolumeCommand::MakeTemplate(id) => {
                    _ = self.templates.insert(id, self.size_mib(world, volume))
                }
                _ => {}
            }
        } else if let Some((snapshot, SnapshotCommand::MakeTemplate(id))) = job.decode() {
            self.templates.insert(id, snapshot_mib(snapshot));
        } else if !is_done {
            self.networks.extend(job.target.id::<NetworkId>());
        }
    }

    /// Iterates over the volumes that a VM has or is about to get.
    fn volumes_of(&self, world: &World, vm: VmId) -> impl Iterator<Item = VolumeId> + use<> {
        let disks = world.vms.status(vm).into_iter().flat_map(|allocation| &allocation.disks);
        let coming = self.attached.iter().filter(|(_, target)| **target == vm).map(|(&volume, _)| volume);
        let all = disks.map(|disk| disk.volume).chain(coming).chain([VolumeId::root_of(vm)]);
        all.collect::<BTreeSet<_>>().into_iter()
    }

    fn grow(&mut self, volume: VolumeId, size_mib: u64) {
        self.sizes.insert(volume, self.grown(volume, size_mib));
    }

    fn grown(&self, volume: VolumeId, size_mib: u64) -> u64 {
        self.sizes.get(&volume).map_or(size_mib, |&least| least.max(size_mib))
    }

    fn size_mib(&self, world: &World, volume: VolumeId) -> u64 {
        self.grown(volume, world.volume(volume).map_or(0, |volume| volume.size_mib))
    }
}

/// Returns the accounts whose usage may grow through the records in `written`, each with the types that may grow. The
/// time needed does not depend on the size of the cloud.
pub fn affected(world: &World, written: &World) -> BTreeMap<AccountId, Vec<ResourceType>> {
    let mut affected: BTreeMap<AccountId, Vec<ResourceType>> = BTreeMap::new();
    let mut add = |account, kinds: &[ResourceType]| affected.entry(account).or_default().extend(kinds);
    for (account, _) in changed(&world.vms, &written.vms, |it| (it.account, it.size)) {
        add(account, &[Vm, Cpu, Memory, Volume, PrimaryStorage]);
    }
    for (account, _) in changed(&world.data_volumes, &written.data_volumes, |it| (it.account, it.size_mib)) {
        add(account, &[Volume, PrimaryStorage]);
    }
    let snapshots = changed(&world.snapshots, &written.snapshots, |it| it.account);
    for account in snapshots.chain(changed(&world.vm_snapshots, &written.vm_snapshots, |it| it.account)) {
        add(account, &[Snapshot, SecondaryStorage]);
    }
    for account in changed(&world.backups, &written.backups, |it| it.account) {
        add(account, &[Backup, BackupStorage]);
    }
    for account in changed(&world.templates, &written.templates, |it| it.account) {
        add(account, &[Template, SecondaryStorage]);
    }
    for (account, is_vpc) in changed(&world.nets, &written.nets, |it| (it.account, it.as_vpc().is_some())) {
        let kind = if is_vpc { Vpc } else { Network };
        account.into_iter().for_each(|account| add(account, &[kind]));
    }
    for account in changed(&world.public_addresses, &written.public_addresses, |it| it.account) {
        add(account, &[PublicIp]);
    }
    for account in changed(&world.accounts, &written.accounts, charged).flatten() {
        add(account, &[Project]);
    }
    changed(&world.key_pairs, &written.key_pairs, |it| it.account)
        .for_each(|account| add(account, &[KeyPair]));
    changed(&world.groups, &written.groups, |it| it.account)
        .for_each(|account| add(account, &[AffinityGroup]));
    changed(&world.certificates, &written.certificates, |it| it.account)
        .for_each(|account| add(account, &[Certificate]));
    changed(&world.users, &written.users, |it| it.account).for_each(|account| add(account, &[User]));
    for job in written.jobs.values() {
        let (volume, kinds): (_, &[_]) = match (job.decode::<VmCommand>(), job.decode::<VolumeCommand>()) {
            (Some((vm, VmCommand::Recover)), _) => (VolumeId::root_of(vm), &[Vm, Cpu, Memory]),
            (Some((vm, VmCommand::Restart)), _)
                if job.restart.as_ref().is_some_and(|it| it.size.is_some()) =>
            {
                (VolumeId::root_of(vm), &[Cpu, Memory])
            }
            (Some((vm, VmCommand::Restore(_))), _) => (VolumeId::root_of(vm), &[PrimaryStorage]),
            (
                _,
                Some((
                    id,
                    VolumeCommand::Resize { .. } | VolumeCommand::Revert(_) | VolumeCommand::RevertVm(_),
                )),
            ) => (id, &[PrimaryStorage]),
            (_, Some((id, VolumeCommand::Extract { .. }))) => (id, &[Download]),
            _ => continue,
        };
        world.volume(volume).into_iter().for_each(|volume| add(volume.account, kinds));
    }
    affected
}

/// Iterates over the accounts and domains that `written` adds, as their parent domain and their type.
pub fn new_tenants<'a>(
    world: &'a World,
    written: &'a World,
) -> impl Iterator<Item = (DomainId, ResourceType)> {
    let accounts =
        changed(&world.accounts, &written.accounts, |it| it.project.is_none().then_some(it.domain));
    let domains = changed(&world.domains, &written.domains, |it| it.parent);
    accounts.flatten().map(|home| (home, Account)).chain(domains.flatten().map(|home| (home, Subdomain)))
}

/// Iterates over the keys of the specs in `written` that are new or whose key has changed.
fn changed<'a, R: Resource, K: PartialEq + 'a>(
    known: &'a Table<R>,
    written: &'a Table<R>,
    key: fn(&R::Spec) -> K,
) -> impl Iterator<Item = K> {
    written.specs().filter_map(move |(id, spec)| {
        let new = key(&spec.record);
        known.spec(id).is_none_or(|old| key(&old.record) != new).then_some(new)
    })
}
