//! The stages of a deletion. Each one begins when the earlier ones have nothing left.

use alloc::format;
use alloc::string::String;

use corral_model::{
    AccountId, Certificate, Extract, Job, JobCommand, JobId, NetworkCommand, NetworkSpec, PublicAddress,
    Receipt, ReceiptEvent, Resource as _, SnapshotCommand, Tombstone, Transaction, VmCommand, VolumeCommand,
    derive_id, path,
};
use uuid::Uuid;

use super::scope::DeletionScope;
use crate::controller::job::CurrentJob;
use crate::controller::round::Round;

/// The state of a stage, or of one resource in it. A stage has the greatest state of its resources, so it fails only after
/// its other jobs have ended.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Done,
    Failed(String),
    Busy,
}

/// The names under which the API lists the job and the event of one resource's deletion.
struct Kind {
    noun: &'static str,
    command: &'static str,
    /// The event's type and resource type. It is `None` for a VM, whose event is derived from the job.
    event: Option<(&'static str, &'static str)>,
}

const VM: Kind = Kind { noun: "VM", command: "destroyVirtualMachine", event: None };
const VOLUME: Kind =
    Kind { noun: "volume", command: "deleteVolume", event: Some(("VOLUME.DELETE", "Volume")) };
const SNAPSHOT: Kind =
    Kind { noun: "snapshot", command: "deleteSnapshot", event: Some(("SNAPSHOT.DELETE", "Snapshot")) };
const NETWORK: Kind =
    Kind { noun: "network", command: "deleteNetwork", event: Some(("NETWORK.DELETE", "Network")) };
const VPC: Kind = Kind { noun: "VPC", command: "deleteVPC", event: Some(("VPC.DELETE", "Vpc")) };
const ADDRESS: Kind = Kind {
    noun: "public address",
    command: "disassociateIpAddress",
    event: Some(("NET.IPRELEASE", "IpAddress")),
};

/// A resource that needs a job of its own.
struct Item<'a> {
    kind: &'a Kind,
    id: Uuid,
    name: &'a str,
    owner: AccountId,
}

pub(super) struct Stages<'r, 'w, 's, C: JobCommand> {
    pub(super) round: &'r mut Round<'w>,
    pub(super) job: &'s CurrentJob<'s, C>,
    pub(super) scope: &'s DeletionScope<'s>,
}

impl<C: JobCommand> Stages<'_, '_, '_, C> {
    /// Plans the first unfinished stage. Fails if the job of a resource has failed.
    pub(super) fn run(mut self) -> Result<(), String> {
        let stages: [fn(&mut Self) -> State; 9] = [
            Self::downloads,
            Self::vms,
            Self::volumes,
            Self::snapshots,
            Self::networks,
            Self::catalog,
            Self::projects,
            Self::accounts,
            Self::domains,
        ];
        for stage in stages {
            match stage(&mut self) {
                State::Done => {}
                State::Failed(reason) => return Err(reason),
                State::Busy => break,
            }
        }
        Ok(())
    }

    /// Plans `transaction`, on the condition that the deletion of `owner` has not been cancelled.
    fn decide(&mut self, owner: AccountId, transaction: Transaction) -> State {
        self.round.push(Transaction::default().check(path::account(owner), self.scope.accounts[&owner]));
        self.round.push(transaction);
        self.round.end_decision_about(self.job.target);
        State::Busy
    }

    fn job_id(&self, item: &Item<'_>) -> JobId {
        let (high, low) = item.id.as_u64_pair();
        derive_id(derive_id::<Uuid>(self.job.id, high), low)
    }

    /// Returns the state of the job of `item`, or `None` if there is no such job.
    fn job_state(&self, item: &Item<'_>) -> Option<State> {
        let id = self.job_id(item);
        Some(match &self.round.world.jobs.get(&id)?.outcome {
            None => State::Busy,
            // The API filters a job's error for the caller's role, so the error is not repeated here.
            Some(outcome) if outcome.failure.is_some() => State::Failed(format!(
                "the {} {} could not be deleted; `corral api queryAsyncJobResult jobid={id}` shows the reason",
                item.kind.noun, item.name
            )),
            Some(_) => State::Done,
        })
    }

    /// Queues the job of a resource that still exists, together with `change`, unless the job has been queued before.
    fn delete<D: JobCommand>(
        &mut self,
        item: &Item<'_>,
        target: D::Target,
        command: &D,
        change: Transaction,
    ) -> State {
        match self.job_state(item) {
            // The cache has the job's end, but not yet its effect.
            Some(State::Done) => return State::Busy,
            Some(state) => return state,
            None => {}
        }
        let (id, zone, now_ms) = (self.job_id(item), self.round.zone, self.round.now_ms);
        let (account, user) = (self.job.record.account, &self.job.record.user);
        let job = Job::new(target, command, account, user.clone(), now_ms);
        let receipt = item.kind.event.map(|(kind, resource_type)| Receipt {
            command: item.kind.command.into(),
            account,
            at_ms: now_ms,
            result: [("success", true)].into_iter().collect(),
            has_job: true,
            event: Some(ReceiptEvent {
                kind: kind.into(),
                resource_type: resource_type.into(),
                resource: item.id,
                owner: item.owner,
                user: user.clone(),
                description: format!("deleting the {} {}", item.kind.noun, item.name),
            }),
        });
        let change = receipt.iter().fold(change, |all, receipt| all.create(path::receipt(zone, id), receipt));
        self.decide(item.owner, change.create(job.znode(zone, id), &job))
    }

    /// Lets downloads expire. They come first, because a download URL needs no login.
    fn downloads(&mut self) -> State {
        let (world, zone, scope, mut state) = (self.round.world, self.round.zone, self.scope, State::Done);
        for (id, known) in world.extracts.specs().filter(|(_, it)| scope.has(it.account) && it.expires_ms > 0)
        {
            let expired = Extract { expires_ms: 0, ..known.record.clone() };
            state = self
                .decide(known.account, Transaction::default().set(Extract::path(zone, id), known, &expired));
        }
        state
    }

    fn vms(&mut self) -> State {
        let (world, zone, scope, mut state) = (self.round.world, self.round.zone, self.scope, State::Done);
        for (id, vm) in world.vms.specs().filter(|(_, it)| scope.has(it.account)) {
            let item = Item { kind: &VM, id: id.into(), name: &vm.name, owner: vm.account };
            let unprotected = Transaction::default().check(path::vm(zone, id), vm);
            state = state.max(self.delete(&item, id, &VmCommand::Destroy { expunge: true }, unprotected));
        }
        state
    }

    fn volumes(&mut self) -> State {
        let (world, scope, mut state) = (self.round.world, self.scope, State::Done);
        for (id, volume) in world.data_volumes.specs().filter(|(_, it)| scope.has(it.account)) {
            let item = Item { kind: &VOLUME, id: id.into(), name: &volume.name, owner: volume.account };
            let command = VolumeCommand::Destroy { expunge: true };
            state = state.max(match world.volume(id).and_then(|it| it.attached) {
                // The cache has the removal of the VM, but not yet that of the attachment.
                Some(_) => State::Busy,
                None => self.delete(&item, id, &command, Transaction::default()),
            });
        }
        state
    }

    fn snapshots(&mut self) -> State {
        let (world, scope) = (self.round.world, self.scope);
        // The `copies` planner deletes the VM snapshots of expunged VMs, with their parts.
        let has_vm_snapshots = world.vm_snapshots.specs().any(|(_, it)| scope.has(it.account));
        let mut state = if has_vm_snapshots { State::Busy } else { State::Done };
        for (id, snapshot) in world.snapshots.specs().filter(|(_, it)| scope.has(it.account)) {
            let item = Item { kind: &SNAPSHOT, id: id.into(), name: &snapshot.name, owner: snapshot.account };
            state = state.max(match snapshot.vm_snapshot {
                Some(_) => State::Busy,
                None => self.delete(&item, id, &SnapshotCommand::Delete, Transaction::default()),
            });
        }
        state
    }

    /// Deletes isolated networks, which release their own addresses, and releases the addresses of the shared network. A
    /// lost host can delay the removal of the records for ever, so this stage waits only for the jobs.
    fn networks(&mut self) -> State {
        let (world, zone, scope, mut state) = (self.round.world, self.round.zone, self.scope, State::Done);
        let is_deleted = |tier: &_| world.nets.spec(*tier).is_some_and(|spec| spec.deleted);
        let mut awaits_tiers = false;
        for (id, known) in world.nets.specs() {
            let Some(owner) = known.account.filter(|&owner| scope.has(owner)) else { continue };
            let kind = if known.as_vpc().is_some() { &VPC } else { &NETWORK };
            let item = Item { kind, id: id.into(), name: &known.name, owner };
            state = state.max(if known.deleted {
                self.job_state(&item).unwrap_or(State::Done)
            } else if known.as_vpc().is_some_and(|vpc| !vpc.tiers.keys().all(is_deleted)) {
                awaits_tiers = true;
                State::Done
            } else {
                let deleted = NetworkSpec { deleted: true, ..known.record.clone() };
                let change = Transaction::default().set(NetworkSpec::path(zone, id), known, &deleted);
                self.delete(&item, id, &NetworkCommand::Delete, change)
            });
        }
        // A VPC must not wait for a tier whose deletion has failed.
        if awaits_tiers && state == State::Done {
            state = State::Busy;
        }
        let shared = self.round.shared_network();
        for (id, known) in world.public_addresses.specs() {
            if !scope.has(known.account) || known.network != shared {
                continue;
            }
            let name = world
                .public_addresses
                .status(id)
                .map_or_else(|| format!("{id}"), |it| format!("{}", it.address));
            let item = Item { kind: &ADDRESS, id: id.into(), name: &name, owner: known.account };
            state = state.max(if known.released {
                self.job_state(&item).unwrap_or(State::Done)
            } else {
                let released = PublicAddress { released: true, static_nat: None, ..known.record.clone() };
                let change = Transaction::default().set(PublicAddress::path(zone, id), known, &released);
                self.delete(&item, shared, &NetworkCommand::Release(id), change)
            });
        }
        state
    }

    /// Deletes the resources that need no job.
    fn catalog(&mut self) -> State {
        let (world, zone, scope, mut state) = (self.round.world, self.round.zone, self.scope, State::Done);
        for (id, template) in world.templates.specs().filter(|(_, it)| scope.has(it.account)) {
            let tombstone = Tombstone::of_template(template, self.round.now_ms);
            let removal = Transaction::default()
                .put(path::removed_template(id), world.removed_templates.get(&id), &tombstone)
                .delete_unchanged(path::template(id), template);
            state = self.decide(template.account, removal);
        }
        let named = |kind, owner: AccountId, name: &str, znode| {
            Transaction::default().delete(path::catalog_name(kind, owner, name)).delete(znode)
        };
        for (id, pair) in world.key_pairs.specs().filter(|(_, it)| scope.has(it.account)) {
            state =
                self.decide(pair.account, named("keypairs", pair.account, &pair.name, path::key_pair(id)));
        }
        for (id, certificate) in world.certificates.specs().filter(|(_, it)| scope.has(it.account)) {
            let znode = Certificate::path(zone, id);
            state = self.decide(certificate.account, Transaction::default().delete(znode));
        }
        for (id, group) in world.groups.specs().filter(|(_, it)| scope.has(it.account)) {
            state = self.decide(group.account, named("groups", group.account, &group.name, path::group(id)));
        }
        for (id, group) in scope.security_groups().filter(|(_, it)| scope.has(it.account)) {
            let (name, znode) = (group.name.to_ascii_lowercase(), NetworkSpec::group_path(zone, id));
            state = self.decide(group.account, named("securitygroups", group.account, &name, znode));
        }
        state
    }

    /// Projects come before accounts, because a membership prevents the deletion of its account or user.
    fn projects(&mut self) -> State {
        let (zone, scope, mut state) = (self.round.zone, self.scope, State::Done);
        for (&id, account) in &scope.accounts {
            let Some(project) = &account.project else { continue };
            let memberships = project.members.iter().map(|member| path::membership(member, id));
            let own =
                [path::project_name(account.domain, &account.name), path::names(zone, id), path::account(id)];
            state = self.decide(id, memberships.chain(own).fold(Transaction::default(), Transaction::delete));
        }
        state
    }

    fn accounts(&mut self) -> State {
        let (world, zone, scope, mut state) = (self.round.world, self.round.zone, self.scope, State::Done);
        for (id, user) in world.users.specs() {
            if let Some(account) = scope.accounts.get(&user.account) {
                let name = path::catalog_name("users", account.domain, &user.name);
                state = self.decide(user.account, Transaction::default().delete(name).delete(path::user(id)));
            }
        }
        for (&id, account) in &scope.accounts {
            let name = path::catalog_name("accounts", account.domain, &account.name);
            let znodes = [name, path::names(zone, id), path::account(id)];
            state = self.decide(id, znodes.into_iter().fold(Transaction::default(), Transaction::delete));
        }
        state
    }

    /// Deletes the domains that have no subdomains left.
    fn domains(&mut self) -> State {
        let (world, scope) = (self.round.world, self.scope);
        for (id, domain) in world.domains.specs().filter(|(id, _)| scope.domains.contains(id)) {
            if let Some(parent) = domain.parent
                && world.domains.values().all(|other| other.parent != Some(id))
            {
                let name = path::catalog_name("domains", parent, &domain.name);
                self.round
                    .push(Transaction::default().delete_unchanged(path::domain(id), domain).delete(name));
                self.round.end_decision_about(self.job.target);
            }
        }
        State::Busy
    }
}
