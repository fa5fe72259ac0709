//! Describes what keeps a cloud from being safe for its accounts, and what a switch of its security profile would change.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{DomainId, HostId, Hypervisor, Vm, VmId, VmState, World};

use crate::encryption::{self, summary};
use crate::profile;
use crate::quota::{Holder, ResourceType, Usage};

/// How much a notice matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The switch would be refused.
    Error,
    /// Something is unsafe, or would stop working.
    Warning,
    /// Nothing needs to change.
    Notice,
}

impl Severity {
    /// Returns the name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Notice => "notice",
        }
    }

    /// Creates a notice with this severity.
    pub fn notice(
        self,
        check: &'static str,
        summary: impl Into<String>,
        advice: impl Into<String>,
    ) -> Notice {
        Notice { check, severity: self, summary: summary.into(), advice: advice.into() }
    }
}

/// One fact about a cloud's security, for root administrators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The name of the check. Scripts depend on it.
    pub check: &'static str,
    /// How much the fact matters.
    pub severity: Severity,
    /// The fact, in full sentences.
    pub summary: String,
    /// The steps that fix the problem, in full sentences.
    pub advice: String,
}

/// Returns the notices about the cloud as it is.
pub fn current(world: &World) -> Vec<Notice> {
    if !world.is_strict() {
        return Vec::from_iter(ordinary_accounts(world));
    }
    [emulation(world), plaintext(world), host_ha(world), shared_user(world), unprotected(world)]
        .into_iter()
        .flatten()
        .collect()
}

/// Returns a copy of the cluster state with the strict profile.
pub fn as_strict(world: &World) -> World {
    let mut strict = world.clone();
    strict.zones.values_mut().for_each(|zone| zone.record.networking.strict = true);
    strict
}

/// Returns what a switch to the strict profile would change. `strict` is the result of [`as_strict`].
pub fn before_strict(world: &World, strict: &World, now_ms: i64) -> Vec<Notice> {
    if let Err(reason) = profile::set(world, true) {
        return [Severity::Error.notice("switch", "The cloud cannot become strict yet.", reason)].into();
    }
    let mut notices = Vec::from([
        Severity::Notice.notice(
            "network",
            "Guests lose access to the hosts, the hosts' networks and link-local addresses at once, and accounts on the \
             shared network are separated.",
            "Add the servers that guests still need to the setting network.guest.allow.",
        ),
        Severity::Notice.notice(
            "downloads",
            "Downloads of images and volumes, and webhooks, lose access to the same addresses.",
            "Add an internal mirror to the setting network.guest.allow.",
        ),
        Severity::Notice.notice(
            "limits",
            "Accounts other than root administrators get default quotas, and limits on bandwidth, connections and disk I/O.",
            "Disk limits apply from each VM's next start.",
        ),
    ]);
    notices.extend(over_quota(world, strict, now_ms));
    notices.extend(current(strict));
    notices
}

/// Returns what a switch to the trusted profile would change.
pub fn before_trusted() -> Vec<Notice> {
    Vec::from([
        Severity::Warning.notice(
            "network",
            "Guests can reach the hosts and each other again, and the default quotas and limits are lifted.",
            "Switch only if all accounts trust each other.",
        ),
        Severity::Warning.notice(
            "start",
            "A host that starts with --strict refuses to start in a trusted cloud.",
            "Remove the line strict=true from /etc/corral/corral.conf on each host.",
        ),
    ])
}

fn ordinary_accounts(world: &World) -> Option<Notice> {
    world.accounts.specs().find(|(id, account)| account.project.is_none() && !world.is_root_admin(*id))?;
    Some(Severity::Notice.notice(
        "profile",
        "This cloud has ordinary accounts and the trusted profile, so their VMs can reach the hosts and each other.",
        "Unless you trust all accounts, run `corral set security.profile strict`.",
    ))
}

/// Iterates over the running VMs and their hosts.
fn running(world: &World) -> impl Iterator<Item = (VmId, &Vm, HostId)> {
    let vms = world.vms.specs().filter(|(id, _)| VmState::of(world, *id) == VmState::Running);
    vms.filter_map(|(id, vm)| Some((id, &vm.record, world.vms.status(id)?.host?)))
}

/// Lists the first few VMs with their accounts and IDs, because commands find another account's VM only by its ID.
fn vm_names<'a>(world: &World, vms: impl Iterator<Item = (VmId, &'a Vm, HostId)>) -> Option<String> {
    let account = |vm: &Vm| world.accounts.get(&vm.account).map_or("", |account| &account.name);
    summary(vms.map(|(id, vm, _)| format!("{}/{} ({id})", account(vm), vm.name)).collect(), ", ")
}

fn host_names(world: &World, is_wanted: impl Fn(HostId) -> bool) -> Option<String> {
    let hosts = world.hosts.specs().filter(|(id, _)| is_wanted(*id));
    summary(hosts.map(|(_, host)| host.name.clone()).collect(), ", ")
}

fn emulation(world: &World) -> Option<Notice> {
    const USE_KVM: &str =
        "Run `corral doctor --kvm` on each of those hosts, and restart Corral there with --kvm.";
    let emulates = |host: HostId| {
        let facts = world.hosts.get(&host).and_then(|entry| entry.facts.as_ref());
        facts.is_some_and(|facts| facts.hypervisor == Hypervisor::Qemu)
    };
    let hosts = host_names(world, emulates)?;
    let exposed = running(world).filter(|&(_, vm, host)| emulates(host) && !world.is_root_admin(vm.account));
    let mut ordinary = world.accounts.keys().copied().filter(|&id| !world.is_root_admin(id));
    let (severity, effect) = match vm_names(world, exposed) {
        Some(vms) => {
            (Severity::Warning, format!("These VMs of ordinary accounts are not isolated from them: {vms}."))
        }
        None if ordinary.any(|account| profile::may_emulate(world, account)) => (
            Severity::Warning,
            "The setting security.allow.emulation lets them run VMs of ordinary accounts, without isolation."
                .into(),
        ),
        None => (Severity::Notice, "They start only the VMs of root administrators.".into()),
    };
    Some(severity.notice("emulation", format!("These hosts do not use KVM: {hosts}. {effect}"), USE_KVM))
}

fn plaintext(world: &World) -> Option<Notice> {
    (encryption::participants(world).len() > 1 && encryption::status(world) != "on").then(|| {
        Severity::Warning.notice(
            "plaintext",
            "Not all traffic between hosts is encrypted, so other machines in their network can reach disks and guest traffic.",
            "Run `corral set network.encryption true`. The setting network.encryption.status shows what is missing.",
        )
    })
}

fn host_ha(world: &World) -> Option<Notice> {
    let is_fenced =
        |host| world.power.spec(host).is_some_and(|it| it.is_ha_enabled && it.usable_bmc().is_some());
    let hosts = host_names(world, |host| !is_fenced(host)).filter(|_| world.hosts.specs().count() > 1)?;
    Some(Severity::Warning.notice(
        "host-ha",
        format!("These hosts have no host HA, so their VMs keep running with outdated rules if the host is cut off: {hosts}."),
        "Configure each host's BMC and enable host HA; see `corral host power --help`.",
    ))
}

fn shared_user(world: &World) -> Option<Notice> {
    let vms = vm_names(world, running(world).filter(|&(id, _, _)| !world.is_confined(id)))?;
    Some(Severity::Warning.notice(
        "vm-users",
        format!("These VMs share one system user until they restart: {vms}."),
        "Stop and start each VM, or migrate it. A reboot from inside the guest is not enough.",
    ))
}

fn unprotected(world: &World) -> Option<Notice> {
    let hosts = world.hosts_without_addresses().into_iter().cloned();
    let names =
        summary(hosts.chain(world.unprotected_names().into_iter().map(String::from)).collect(), ", ")?;
    Some(Severity::Warning.notice(
        "protected",
        format!("Corral does not know all addresses of these hosts and servers, so guests may reach them: {names}."),
        "Start this release of Corral on a host. Give a server by its IP address, or add its address to network.guest.deny.",
    ))
}

/// Returns a notice for each holder whose usage exceeds a limit that only the strict profile sets.
fn over_quota(world: &World, strict: &World, now_ms: i64) -> Vec<Notice> {
    const NAMED_MAX: usize = 50;
    const ADVICE: &str =
        "It keeps its resources, but cannot add more. Raise its limits with `corral quota set`.";
    let usage = Usage::new(strict, now_ms);
    let domains = world.domains.keys().copied().filter(|&id| id != DomainId::ROOT).map(Holder::Domain);
    let mut over = domains.chain(world.accounts.keys().copied().map(Holder::Account)).filter_map(|holder| {
        let exceeded = ResourceType::ALL.into_iter().filter_map(|kind| {
            let limit = holder.limit(strict, kind).filter(|&it| Some(it) != holder.limit(world, kind))?;
            let (limit, used) = (limit.saturating_mul(kind.scale()), usage.of(holder)[kind]);
            (used > limit).then(|| format!("{} ({} of {})", kind.title(), kind.show(used), kind.show(limit)))
        });
        let exceeded = Some(exceeded.collect::<Vec<_>>().join(", ")).filter(|it| !it.is_empty())?;
        let text = format!("The usage of {} exceeds its new quota of {exceeded}.", holder.describe(world));
        Some(Severity::Warning.notice("quota", text, ADVICE))
    });
    let mut notices: Vec<_> = over.by_ref().take(NAMED_MAX).collect();
    if let more @ 1.. = over.count() {
        notices.push(Severity::Warning.notice(
            "quota",
            format!("{more} more accounts, projects or domains exceed their new quotas."),
            "Raise the defaults in the settings max.account.*, max.project.* and max.domain.*.",
        ));
    }
    notices
}
