//! Detects problems of hosts.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use corral_model::{
    HostEntry, HostId, Hypervisor, PoolId, Scope, TargetState, VmAllocation, World, counted, settings,
};

use super::kinds::{
    HOST_DOWN, MEMORY_RESERVE_LOW, NO_FAILOVER_CAPACITY, RELEASE_OUTDATED, SOFTWARE_EMULATION, STRAY_GUEST,
    UPGRADE_UNFINISHED,
};
use super::scan::{Scan, listed};
use super::storage;
use crate::controller::host;
use crate::format::{awaited_hosts, outdated_hosts};
use crate::ledger::MemoryReserve;
use crate::reserve::Reserve;

/// Iterates over the VMs that should be running on a host.
fn placed_on(world: &World, host: HostId) -> impl Iterator<Item = &VmAllocation> {
    let guests =
        world.hosts.get(&host).into_iter().flat_map(|entry| &entry.plan).flat_map(|plan| plan.guests.keys());
    let allocations = guests.filter_map(|&vm| Some(&world.vms.status(vm)?.record));
    allocations.filter(move |it| it.host == Some(host) && it.wanted == TargetState::Running)
}

/// Returns whether a host is disconnected although it is needed. A drained host may be switched off.
fn is_missing(world: &World, id: HostId, entry: &HostEntry) -> bool {
    let is_needed = entry.host.as_ref().is_some_and(|host| !host.maintenance);
    !entry.alive && (is_needed || placed_on(world, id).next().is_some())
}

pub(super) fn down(scan: &mut Scan<'_>) {
    let world = scan.world;
    for (&id, _) in world.hosts.iter().filter(|&(&id, entry)| is_missing(world, id, entry)) {
        // A storage host has the id of its machine, and its alert covers the whole machine.
        let has_dead_pool = storage::is_missing(scan, PoolId::from_bytes(*id.as_bytes()));
        // `failover.delay` does not delay this alert, because an operator can use that time to bring the host back.
        if has_dead_pool || host::is_away(&scan.round, id) {
            scan.cannot_tell(&HOST_DOWN, id);
            continue;
        }
        let mut advice = String::from("Check that the host is running, and restart Corral on it.");
        match placed_on(world, id).filter(|allocation| allocation.is_tied_to_host()).count() {
            0 => {}
            tied => {
                advice +=
                    &format!(" {} with local storage cannot run until the host is back.", counted(tied, "VM"))
            }
        }
        let name = host::name(world, id);
        advice += &format!(" If the host is gone for good, run `corral host rm {name}`.");
        scan.found(&HOST_DOWN, id, format!("Host {name} is not responding."), advice);
    }
}

pub(super) fn strays(scan: &mut Scan<'_>) {
    let world = scan.world;
    for (id, report) in world.hosts.statuses().filter(|(_, report)| !report.strays.is_empty()) {
        if !host::is_alive(world, id) {
            scan.cannot_tell(&STRAY_GUEST, id);
            continue;
        }
        let ids: Vec<_> = report.strays.keys().map(|vm| vm.to_string()).collect();
        scan.found(
            &STRAY_GUEST,
            id,
            format!(
                "Host {} runs {} that the cluster state does not list there: {}.",
                host::name(world, id),
                counted(ids.len(), "VM"),
                listed(ids.iter().map(String::as_str))
            ),
            "Corral does not manage or stop such VMs. The cluster state may have been restored from a backup. Run `corral findings`, or `virsh list` on the host, to see them.",
        );
    }
}

pub(super) fn emulation(scan: &mut Scan<'_>) {
    let world = scan.world;
    let using = |hypervisor| {
        let uses =
            move |entry: &HostEntry| entry.facts.as_ref().is_some_and(|it| it.hypervisor == hypervisor);
        world.hosts.iter().filter(move |(_, entry)| uses(entry)).map(|(&id, _)| id)
    };
    let has_kvm = using(Hypervisor::Kvm).next().is_some();
    for id in using(Hypervisor::Qemu) {
        let choice = world.setting(&settings::ALERT_KVM_EXPECTED, Scope::Host(id));
        if choice == "always" || choice == "auto" && has_kvm {
            scan.found(
                &SOFTWARE_EMULATION,
                id,
                format!("Host {} runs its VMs in software emulation, although KVM is expected.", host::name(world, id)),
                "Emulated VMs are slow and are not isolated from the host. Run `corral doctor --kvm` on the host, then restart Corral there with --kvm.",
            );
        }
    }
}

pub(super) fn spare_capacity(scan: &mut Scan<'_>) {
    let (world, zone) = (scan.world, scan.round.zone);
    // The spare capacity is meant to be used while a host is down, and that host has its own alert.
    if world.hosts.iter().any(|(&id, entry)| is_missing(world, id, entry)) {
        return scan.cannot_tell(&NO_FAILOVER_CAPACITY, zone);
    }
    let reserved = world.setting(&settings::HA_RESERVE_HOSTS, Scope::Cloud) as usize;
    if reserved == 0 && world.hosts.len() < 2 {
        return;
    }
    let Err(hosts) = Reserve::default().check(world, &scan.round.ledger, reserved.max(1), None) else {
        return;
    };
    let names: Vec<_> = hosts.iter().map(|&id| host::name(world, id)).collect();
    let summary = format!(
        "The cloud has too little spare capacity for a failover: some VMs could not restart after the loss of {} {}.",
        if names.len() == 1 { "host" } else { "hosts" },
        listed(names.iter().map(String::as_str))
    );
    let advice = match reserved {
        0 => {
            "Add a host or stop some VMs. To keep capacity free for a failover, run `corral set ha.reserve.hosts 1`."
        }
        _ => "Add a host or stop some VMs. Until then, Corral refuses to start further VMs.",
    };
    scan.found(&NO_FAILOVER_CAPACITY, zone, summary, advice);
}

/// Recommends a larger reserve to a cloud that an earlier release has created. Any stored percentage is the operator's
/// decision, and ends the alert.
pub(super) fn memory_reserve(scan: &mut Scan<'_>) {
    let (world, recommended) = (scan.world, MemoryReserve::RECOMMENDED);
    let is_low = |id: HostId, entry: &HostEntry| {
        let scope = Scope::Host(id);
        entry.facts.as_deref().is_some_and(|facts| {
            facts.hypervisor == Hypervisor::Kvm
                && world.setting_text(&settings::HOST_RESERVED_MEM_PERCENT.definition, scope).1.is_none()
                && MemoryReserve::of(world, scope).total_mib(facts) < recommended.total_mib(facts)
        })
    };
    let low = world.hosts.iter().filter(|&(&id, entry)| is_low(id, entry));
    let names: Vec<_> = low.map(|(&id, _)| host::name(world, id)).collect();
    if names.is_empty() {
        return;
    }
    let summary = format!(
        "Too little memory is reserved for the system on {} ({}). On a full host, the kernel may kill a VM.",
        counted(names.len(), "host"),
        listed(names.iter().map(String::as_str))
    );
    let advice = format!(
        "Run `corral set host.reserved.mem.mb {}` and `corral set host.reserved.mem.percent {}`. Running VMs stay, but fewer VMs fit on each host. To keep the current reserve, set the percentage to 0.",
        recommended.mib, recommended.percent
    );
    scan.found(&MEMORY_RESERVE_LOW, scan.round.zone, summary, advice);
}

/// Detects an old process that was cut off during the migration and has reconnected. It checked the format only at its start.
pub(super) fn outdated_releases(scan: &mut Scan<'_>) {
    let names = outdated_hosts(scan.world);
    if !names.is_empty() {
        let summary = format!(
            "A release of Corral that is too old for this cloud runs on {} ({}), and can damage VMs and their records.",
            counted(names.len(), "host"),
            listed(names.iter().copied())
        );
        let advice = "Stop Corral on those hosts now, which leaves their VMs running. Then upgrade it and start it again.";
        scan.found(&RELEASE_OUTDATED, scan.round.zone, summary, advice);
    }
}

/// Names the hosts that keep the cloud at the format of release 0.1.5.
pub(super) fn unfinished_upgrade(scan: &mut Scan<'_>) {
    if scan.world.is_upgrade_complete() {
        return;
    }
    let names = awaited_hosts(scan.world);
    let (summary, advice) = if names.is_empty() {
        (
            "All hosts are upgraded, but the cloud still has the format of 0.1.5.".into(),
            "Read the logs of the upgraded controllers.",
        )
    } else {
        let names = listed(names.iter().map(|name| name.as_str()));
        (
            format!("New features are refused until these hosts are upgraded from 0.1.5: {names}."),
            "Upgrade and start Corral on each of them, or remove those that are gone with `corral host rm`.",
        )
    };
    scan.found(&UPGRADE_UNFINISHED, scan.round.zone, summary, advice);
}
