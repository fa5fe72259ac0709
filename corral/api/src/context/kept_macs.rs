//! The rules for the MAC addresses that imported VMs keep, or that are chosen in a LAN network.

use corral_model::{Lease, NetworkId, NicRequest, Vm, World};
use corral_planner::integrity::holds_macs;

use super::networks::NetworkView;
use super::request::Request;
use crate::error::ApiError;

/// Iterates over the VMs that hold their MAC addresses.
fn holders(world: &World) -> impl Iterator<Item = &Vm> {
    world.vms.values().filter(|it| holds_macs(it.status.as_deref())).filter_map(|it| it.spec.as_deref())
}

/// Iterates over the NICs with kept MAC addresses in a network, with their VMs.
fn in_network(world: &World, network: NetworkId) -> impl Iterator<Item = (&Vm, &NicRequest)> {
    holders(world).filter_map(move |vm| {
        Some((vm, vm.nics.iter().find(|nic| nic.network == network && nic.mac.is_some())?))
    })
}

/// Returns whether `other` is another NIC with the MAC address of `nic`.
fn is_twin(nic: &NicRequest, other: &NicRequest) -> bool {
    other.id != nic.id && other.mac == nic.mac
}

fn is_on_lan(world: &World, network: NetworkId) -> bool {
    world.nets.spec(network).is_some_and(|spec| spec.is_lan())
}

/// Returns the VM that has a twin of `new` in any LAN network. They all count, because several can be on the same LAN.
fn on_lan<'w>(world: &'w World, new: &NicRequest) -> Option<&'w Vm> {
    let is_lan = |nic: &NicRequest| is_on_lan(world, nic.network);
    holders(world).find(|vm| vm.nics.iter().any(|nic| is_twin(new, nic) && is_lan(nic)))
}

/// Checks that the NICs of one VM can have their kept or chosen MAC addresses.
///
/// Outside LAN networks, a duplicate would harm no other VM, because hosts translate these addresses. It usually means
/// that the VM has been imported before.
pub(crate) fn check(request: &Request<'_>, nics: &[NicRequest]) -> Result<(), ApiError> {
    let world = request.world;
    request.require_overlay("kept MAC addresses")?;
    for (nic, mac) in nics.iter().filter_map(|nic| Some((nic, nic.mac?))) {
        let refusal = |reason: String| {
            Err(ApiError::parameter(format_args!(
                "the VM cannot have the MAC address {mac}, because {reason}"
            )))
        };
        if nics.iter().any(|other| is_twin(nic, other)) {
            return refusal("two of its NICs would have it".into());
        }
        for network in nics.iter().filter_map(|it| NetworkView::find(world, it.network)) {
            let (name, is_own) = (network.name, network.id == nic.network);
            if network.lan().is_some() {
                match on_lan(world, nic).filter(|_| is_own) {
                    Some(vm) if request.check_access(vm.account).is_ok() => {
                        return refusal(format!(
                            "the VM {} has it on the LAN; remove that VM first",
                            vm.name
                        ));
                    }
                    Some(_) => return refusal("a VM of another account has it on the LAN".into()),
                    None if is_own
                        && world.kept_nics().any(|it| it.mac == nic.mac && is_on_lan(world, it.network)) =>
                    {
                        return refusal("a VM that runs without a record has it on the LAN".into());
                    }
                    None => continue,
                }
            }
            if let Some(address) = mac.derived_from(network.range)
                && !(is_own && nic.address == Some(Lease(address)))
            {
                return refusal(format!(
                    "it belongs to {address} in the network {name}; give the NIC that address, or choose another network"
                ));
            }
            if is_own && network.spec().is_some_and(|spec| spec.ipv6.is_some()) {
                return refusal(format!(
                    "the network {name} has IPv6, which needs Corral's own MAC addresses; choose another network"
                ));
            }
            if let Some((vm, _)) =
                in_network(world, network.id).find(|(_, other)| is_own && is_twin(nic, other))
            {
                return refusal(format!(
                    "the VM {} has it in the network {name}; remove that VM, or choose another network",
                    vm.name
                ));
            }
        }
    }
    Ok(())
}

/// Checks that a network can get IPv6. A guest would derive addresses from its kept MAC address that hosts drop.
pub(crate) fn check_ipv6(world: &World, network: NetworkId) -> Result<(), ApiError> {
    in_network(world, network).next().map_or(Ok(()), |(vm, _)| {
        Err(ApiError::parameter(format_args!(
            "the network cannot get IPv6, because the imported VM {} keeps its MAC address in it; create another network",
            vm.name
        )))
    })
}
