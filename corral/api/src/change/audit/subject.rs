//! Finds the resource that a change is about.

use corral_model::{AccountId, Quota, Transaction, VolumeId, World, Write};
use uuid::Uuid;

use crate::context::acting::Acting;

/// A changed resource.
pub(super) struct Subject<'a> {
    pub(super) kind: &'static str,
    pub(super) id: Uuid,
    pub(super) name: Option<&'a str>,
    pub(super) owner: Option<AccountId>,
}

impl<'a> Subject<'a> {
    /// Returns the resource that the parameters name, or else the first one that `transaction` writes. `worlds` are the
    /// written records and the cached ones.
    pub(super) fn of_change(
        acting: &Acting,
        worlds: [&'a World; 2],
        transaction: &Transaction,
    ) -> Option<Self> {
        let changes = transaction.writes.iter().filter(|write| !matches!(write, Write::Check { .. }));
        let paths = changes.map(|write| write.path().trim_end_matches(Quota::PROJECT_SUFFIX));
        let written = paths.filter_map(|path| path.rsplit(['/', '.']).next()?.parse().ok());
        let is_job = |id: &Uuid| {
            worlds[0].jobs.contains_key(&(*id).into()) || worlds[0].receipts.contains_key(&(*id).into())
        };
        let id = acting.subject.into_iter().chain(written).find(|id| !is_job(id))?;
        let expected = Some(acting.event.resource).filter(|kind| !kind.is_empty());
        let found = worlds.into_iter().find_map(|world| Self::find(world, id, worlds));
        // The cloud's settings are stored under the zone's ID, but a change to them is not about the zone.
        let found = found.filter(|it| it.kind != "Zone" || expected == Some("Zone"));
        found.or_else(|| Some(Self { kind: expected?, id, name: None, owner: None }))
    }

    /// Searches `world` for a resource. Its owner can follow from another record, which a change need not write, so that
    /// record is looked up in all `worlds`.
    pub(super) fn find(world: &'a World, id: Uuid, worlds: [&'a World; 2]) -> Option<Self> {
        let owner_of = |volume| worlds.iter().find_map(|world| Some(world.volume(volume)?.account));
        let found =
            |kind, name: Option<&'a String>, owner| Self { kind, id, name: name.map(String::as_str), owner };
        macro_rules! search {
            ($($table:ident, $kind:literal, |$it:ident| $name:expr, $owner:expr;)+) => {$(
                if let Some($it) = world.$table.spec(id.into()) {
                    return Some(found($kind, $name, $owner));
                }
            )+};
        }
        if let Some(project) = world.accounts.spec(id.into()).filter(|it| it.project.is_some()) {
            return Some(found("Project", Some(&project.name), Some(id.into())));
        }
        if let Some(iso) = world.templates.spec(id.into()).filter(|it| it.is_iso) {
            return Some(found("Iso", Some(&iso.name), Some(iso.account)));
        }
        if let Some(vpc) = world.nets.spec(id.into()).filter(|it| it.as_vpc().is_some()) {
            return Some(found("Vpc", Some(&vpc.name), vpc.account));
        }
        search! {
            vms, "VirtualMachine", |it| Some(&it.name), Some(it.account);
            templates, "Template", |it| Some(&it.name), Some(it.account);
            data_volumes, "Volume", |it| Some(&it.name), Some(it.account);
            snapshots, "Snapshot", |it| Some(&it.name), Some(it.account);
            vm_snapshots, "VmSnapshot", |it| Some(&it.name), Some(it.account);
            snapshot_policies, "SnapshotPolicy", |it| None, owner_of(it.volume);
            backups, "Backup", |it| Some(&it.name), Some(it.account);
            nets, "Network", |it| Some(&it.name), it.account;
            public_addresses, "IpAddress", |it| None, Some(it.account);
            key_pairs, "SSHKeyPair", |it| Some(&it.name), Some(it.account);
            certificates, "SslCert", |it| Some(&it.name), Some(it.account);
            groups, "AffinityGroup", |it| Some(&it.name), Some(it.account);
            accounts, "Account", |it| Some(&it.name), Some(id.into());
            users, "User", |it| Some(&it.name), Some(it.account);
            domains, "Domain", |it| Some(&it.name), None;
            hosts, "Host", |it| Some(&it.name), None;
            pools, "StoragePool", |it| Some(&it.name), None;
            offerings, "ServiceOffering", |it| Some(&it.name), None;
            disk_offerings, "DiskOffering", |it| Some(&it.name), None;
            zones, "Zone", |it| Some(&it.name), None;
        }
        // CloudStack files the events of a backup schedule under its VM.
        if let Some(schedule) = world.backup_schedules.spec(id.into()) {
            return worlds.into_iter().find_map(|world| Self::find(world, schedule.vm.into(), worlds));
        }
        if let Some(vm) = world.vms.spec(VolumeId::from_root_api_id(id).vm_if_root()) {
            return Some(found("Volume", None, Some(vm.account)));
        }
        world.nets.values().find_map(|network| {
            let rule = network.rules.get(&id.into()).map(|it| found("FirewallRule", None, Some(it.account)));
            let group = network.groups.get(&id.into());
            rule.or(group.map(|it| found("SecurityGroup", Some(&it.name), Some(it.account))))
        })
    }
}
