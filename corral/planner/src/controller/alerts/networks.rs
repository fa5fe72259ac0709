//! Detects problems of networks, addresses and load balancers.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

use corral_model::{RuleAction, VmId, VmState, counted};

use super::kinds::{
    ADDRESS_CONFLICT, ADDRESSES_LOW, BALANCER_DOWN, GATEWAY_CUT_OFF, HOST_NETWORK, NO_GATEWAY,
    PUBLIC_ADDRESSES_LOW,
};
use super::scan::{Scan, clause, listed};
use crate::controller::{host, network};
use crate::machines::machines;

/// The share of used addresses that raises an alert, in percent.
const ADDRESS_THRESHOLD: u32 = 90;

/// Detects networks whose gateway no host can run. They share one alert, because they share the cause.
pub(super) fn gateways(scan: &mut Scan<'_>) {
    let world = scan.world;
    let orphans = world.nets.specs().filter(|&(id, spec)| {
        let lacks_gateway = world.nets.status(id).is_some_and(|allocation| match allocation.gateway {
            Some(gateway) => !host::is_alive(world, gateway.host),
            None => allocation.remark.is_some(),
        });
        lacks_gateway && !spec.deleted
    });
    let orphans: Vec<_> = orphans.collect();
    let Some(&(first, _)) = orphans.first() else { return };
    if !world.hosts.values().any(|entry| entry.alive) {
        return scan.cannot_tell(&NO_GATEWAY, scan.round.zone);
    }
    let names = listed(orphans.iter().map(|(_, spec)| spec.name.as_str()));
    scan.found(
        &NO_GATEWAY,
        scan.round.zone,
        format!("No gateway is running for {} ({names}).", counted(orphans.len(), "network")),
        network::network_obstacle(world, first).unwrap_or_default(),
    );
}

/// Detects running gateways that cannot reach the outside. They share one alert, because they share the uplink.
pub(super) fn cut_off_gateways(scan: &mut Scan<'_>) {
    let world = scan.world;
    let cut_off =
        world.nets.specs().filter_map(|(id, spec)| Some((spec, network::uplink_obstacle(world, id)?)));
    let cut_off: Vec<_> = cut_off.collect();
    let Some((_, reason)) = cut_off.first() else { return };
    let names = listed(cut_off.iter().map(|(spec, _)| spec.name.as_str()));
    scan.found(
        &GATEWAY_CUT_OFF,
        scan.round.zone,
        format!(
            "The public addresses of {} ({names}) are unreachable. {reason}",
            counted(cut_off.len(), "network")
        ),
        "Check the hosts' uplinks, the switch and the router of the public range.",
    );
}

/// Detects allocated public addresses that one of the cloud's machines has too.
pub(super) fn address_conflicts(scan: &mut Scan<'_>) {
    let world = scan.world;
    if world.public_ranges.is_empty() {
        return;
    }
    let machines = machines(world);
    let on_uplink = world.public_addresses.statuses().filter(|(_, it)| it.range.is_some());
    let mut conflicts = on_uplink.filter_map(|(_, it)| Some((it.address, machines.get(&it.address)?)));
    if let Some((address, machine)) = conflicts.next() {
        scan.found(
            &ADDRESS_CONFLICT,
            scan.round.zone,
            format!("The public address {address} belongs to {machine}, so its gateway does not use it."),
            "Give that machine another address, or release the public address.",
        );
    }
}

pub(super) fn host_troubles(scan: &mut Scan<'_>) {
    let world = scan.world;
    for (id, report) in world.hosts.statuses() {
        let troubles = &report.network.troubles;
        let Some(reason) = troubles.values().next() else { continue };
        if !host::is_alive(world, id) {
            scan.cannot_tell(&HOST_NETWORK, id);
            continue;
        }
        let (name, networks) = (host::name(world, id), counted(troubles.len(), "network"));
        scan.found(
            &HOST_NETWORK,
            id,
            format!("Host {name} cannot set up {networks}: {}.", clause(reason)),
            "Run `corral doctor` on the host, and read Corral's log there.",
        );
    }
}

pub(super) fn addresses(scan: &mut Scan<'_>) {
    let (world, shared) = (scan.world, scan.round.shared_network());
    if let Some(network) = world.network(shared) {
        // Only the pages list the addresses of gateways and hosts, but not every cloud has pages.
        let in_pages = world.nets.get(&shared).map_or(0, |entry| entry.endpoints().count());
        let used = world.nics().filter(|nic| nic.network == shared).count().max(in_pages);
        // The first address, the router's and the last one are never allocated.
        let total = (1_u64 << 32_u8.saturating_sub(network.prefix)).saturating_sub(3);
        if scan.excessive_percent(&ADDRESSES_LOW, shared, (used as u64, total), ADDRESS_THRESHOLD).is_some() {
            scan.found(
                &ADDRESSES_LOW,
                shared,
                format!("The shared network is running out of addresses: {used} of {total} are in use."),
                "Remove VMs that are not needed, or deploy new VMs in isolated networks.",
            );
        }
    }
    let sizes = world
        .public_ranges
        .values()
        .map(|it| u64::from(it.last.to_bits().saturating_sub(it.first.to_bits())) + 1);
    let (total, zone) = (sizes.sum(), scan.round.zone);
    let used = world.public_addresses.statuses().filter(|(_, it)| it.range.is_some()).count() as u64;
    if scan.excessive_percent(&PUBLIC_ADDRESSES_LOW, zone, (used, total), ADDRESS_THRESHOLD).is_some() {
        scan.found(
            &PUBLIC_ADDRESSES_LOW,
            zone,
            format!("The cloud is running out of public addresses: {used} of {total} are in use."),
            "Release addresses that are not needed, or add a range of public addresses.",
        );
    }
}

/// Detects load balancers whose running members all fail their health checks.
pub(super) fn balancers(scan: &mut Scan<'_>) {
    let world = scan.world;
    let is_running = |vm: &&VmId| {
        let host = world.vms.status(**vm).and_then(|allocation| allocation.host);
        VmState::of(world, **vm) == VmState::Running && host.is_some_and(|host| host::is_alive(world, host))
    };
    let none = BTreeMap::new();
    for (&id, entry) in &world.nets {
        let unhealthy = network::gateway_report(world, id).map_or(&none, |report| &report.unhealthy);
        for (rule, failing) in unhealthy {
            let Some(RuleAction::Balance(balancer)) = entry.rules.get(rule).map(|it| &it.action) else {
                continue;
            };
            let mut running = balancer.members.iter().filter(is_running).peekable();
            if running.peek().is_some() && running.all(|vm| failing.contains(vm)) {
                scan.found(
                    &BALANCER_DOWN,
                    *rule,
                    format!("No running member of load balancer {} passes its health check.", balancer.name),
                    format!("Check the service on port {} of the members.", balancer.private_port),
                );
            }
        }
    }
}
