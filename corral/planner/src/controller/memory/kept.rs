//! Frees the ports and addresses of VMs that have run without a record, once those VMs have ended.

use corral_model::{EndpointOwner, Transaction, path};

use super::{report, unfollowed};
use crate::controller::nic;
use crate::controller::round::Round;

/// How long after a restore addresses stay reserved for the VMs of a host without a record, in milliseconds. Such a host
/// was removed, or has joined after the backup and may still return.
pub(super) const UNKNOWN_HOST_MS: i64 = 24 * 60 * 60 * 1000;

pub(super) fn release_ended(round: &mut Round<'_>, restored_ms: i64) {
    let (world, zone) = (round.world, round.zone);
    for (&host, entry) in &world.hosts {
        let Some((plan, report)) = entry.plan.as_ref().zip(report(world, host)) else { continue };
        if plan.network.kept.keys().any(|vm| !report.strays.contains_key(vm)) && !round.is_excluded(host) {
            let unchanged = Transaction::default().check(path::report(zone, host), report);
            let transaction = round.change_host(unchanged, host, |plan| {
                plan.network.kept.retain(|vm, _| report.strays.contains_key(vm));
            });
            round.push(transaction);
            round.end_decision_about(host);
        }
    }
    for (&network, entry) in &world.nets {
        for (lease, endpoint) in entry.endpoints().filter(|(_, it)| it.is_kept) {
            let Some(host) = endpoint.host else { continue };
            let vm = if let EndpointOwner::Vm(vm) = endpoint.owner { Some(vm) } else { None };
            let own = (network, endpoint.alias_of.unwrap_or(lease));
            let has_ended = match world.hosts.get(&host) {
                None => !round.is_before(restored_ms + UNKNOWN_HOST_MS),
                Some(entry) => {
                    let mut nics = entry.plan.iter().filter_map(|plan| plan.network.nics.get(&vm?)).flatten();
                    report(world, host).is_some()
                        && unfollowed(world, host).is_none()
                        && nics.all(|nic| (nic.network, nic.lease) != own)
                }
            };
            // An earlier planner of this round may have given the address a record.
            if has_ended
                && !round.is_excluded(host)
                && round.addresses.endpoint(network, lease) == Some(endpoint)
            {
                let unchanged = round.check_host(Transaction::default(), host);
                let transaction = nic::release(round, unchanged, network, lease);
                round.push(transaction);
                round.end_decision_about(host);
            }
        }
    }
}
