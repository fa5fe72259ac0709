//! The API commands and responses for the network interfaces (NICs) of VMs.

use std::net::Ipv4Addr;

use corral_model::{
    AccountId, Cidr, Lease, NetworkId, NicId, NicRequest, RuleAction, Transaction, Versioned, Vm, VmCommand,
    VmId, VmState, World, path,
};
use corral_responses as responses;
use uuid::Uuid;

use super::lan;
use crate::change::Change;
use crate::change::operation::UserOperation;
use crate::command::{Command, PAGE, Unsupported, flag, id, text};
use crate::context::networks::NetworkView;
use crate::context::request::Request;
use crate::context::{ipv6_rules, kept_macs};
use crate::describe;
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;
use crate::parameters::addressing;

/// The maximum number of NICs of one VM.
const NICS_MAX: usize = 8;

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listNics", "Lists the NICs of a VM", nics)
        .takes(&[
            id("virtualmachineid").required(),
            id("networkid"),
            id("nicid"),
            flag("fordisplay").always("true"),
        ])
        .shares(&[PAGE])
        .returns::<responses::Nic>(),
    Command::change("addNicToVirtualMachine", "Attaches a VM to another network", add)
        .takes(&[
            id("virtualmachineid").required(),
            id("networkid").required(),
            text("ipaddress").empty_is_omitted("Ansible sends options that are blank"),
            text("macaddress")
                .empty_is_omitted("Ansible sends options that are blank")
                .narrows()
                .about("The NIC's MAC address in a LAN network; only for root administrators"),
        ])
        .serialized()
        .asynchronous()
        .restricts(&[Unsupported(&["dhcpoptions"])])
        .event("NIC.CREATE", "VirtualMachine")
        .returns::<responses::VirtualMachine>(),
    Command::change("removeNicFromVirtualMachine", "Removes a NIC other than the default NIC", remove)
        .takes(&[id("virtualmachineid").required(), id("nicid").required()])
        .serialized()
        .asynchronous()
        .event("NIC.DELETE", "VirtualMachine")
        .returns::<responses::VirtualMachine>(),
];

fn nics(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (id, vm) = request.vm("virtualmachineid")?;
    let nics = request.world.vms.status(id).map(|allocation| describe::nics(request.world, id, allocation));
    List::accessible(request, nics.unwrap_or_default(), |_| vm.account)
        .field("nicid", "id")
        .fields(&["networkid"])
        .keyword_in(&["ipaddress", "macaddress"])
        .answer("nic", Clone::clone)
}

/// A network, with the IP address and the MAC address that were requested in it.
type Requested<'a> = (NetworkView<'a>, Option<Ipv4Addr>, Option<&'a str>);

/// Reads the networks that a new VM should join from the `networkids` or `iptonetworklist` parameter.
fn requested_networks<'a>(request: &Request<'a>) -> Result<Vec<Requested<'a>>, ApiError> {
    let parameters = request.parameters;
    let (ids, rows) = (parameters.ids("networkids", NICS_MAX)?, parameters.rows("iptonetworklist")?);
    let default_address = addressing::address(parameters, "ipaddress")?;
    let default_mac = parameters.text("macaddress")?;
    if !rows.is_empty() && (!ids.is_empty() || default_address.is_some() || default_mac.is_some()) {
        return Err(invalid!(
            "iptonetworklist",
            "cannot be combined with networkids, ipaddress or macaddress"
        ));
    }
    let mut networks = Vec::new();
    for id in ids {
        networks.push((request.network_by_id("networkids", id)?, None, None));
    }
    for row in rows {
        // Ansible also sends the name of the network.
        if let Some(field) =
            row.keys().find(|field| !["networkid", "ip", "mac", "network"].contains(&field.as_str()))
        {
            return Err(ApiError::parameter(format_args!(
                "Corral does not support {field} in iptonetworklist; omit it"
            )));
        }
        let id = row.get("networkid").ok_or_else(|| {
            ApiError::parameter("each row of the iptonetworklist parameter needs a networkid")
        })?;
        let id = id.parse().map_err(|_| ApiError::no_such("networkid", id))?;
        let address = row.get("ip").map(|ip| addressing::parse_address("ip", ip)).transpose()?;
        networks.push((request.network_by_id("networkid", id)?, address, row.get("mac").copied()));
    }
    if networks.is_empty() {
        networks.push((request.shared_network()?, None, None));
    }
    networks[0].1 = networks[0].1.or(default_address);
    networks[0].2 = networks[0].2.or(default_mac);
    Ok(networks)
}

/// Returns the NICs requested for the new VM `vm` of `account`. Also returns a transaction that fails if one
/// of the NICs' networks is deleted concurrently.
pub(super) fn for_deployment(
    request: &Request<'_>,
    account: AccountId,
    vm: VmId,
) -> Result<(Vec<NicRequest>, Transaction), ApiError> {
    let (networks, mut nics, mut transaction) =
        (requested_networks(request)?, Vec::new(), Transaction::default());
    // An empty list means one NIC in the shared network, and is the only form that earlier versions can read.
    if matches!(networks[..], [(NetworkView { account: None, .. }, None, None)]) {
        return Ok((nics, transaction));
    }
    request.require_overlay("fixed addresses and additional NICs")?;
    let has_chosen_mac = networks.iter().any(|(.., mac)| mac.is_some());
    for (network, address, mac) in networks {
        check_new_nic(request.world, account, &nics, &network, address)?;
        let id = if nics.is_empty() { NicId::primary_of(vm) } else { Uuid::new_v4().into() };
        nics.push(NicRequest {
            id,
            network: network.id,
            address: address.map(Lease),
            mac: lan::new_mac(request, &network, (id, mac))?,
        });
        transaction = network.check_unchanged(transaction);
    }
    if has_chosen_mac {
        kept_macs::check(request, &nics)?;
    }
    Ok((nics, transaction))
}

/// Checks that a VM may get an additional NIC in `network`. The VM belongs to `account` and already has the
/// NICs in `existing`.
fn check_new_nic(
    world: &World,
    account: AccountId,
    existing: &[NicRequest],
    network: &NetworkView<'_>,
    address: Option<Ipv4Addr>,
) -> Result<(), ApiError> {
    network.check_usable_by(account)?;
    if existing.len() >= NICS_MAX {
        return Err(ApiError::limit(format_args!("a VM can have at most {NICS_MAX} NICs")));
    }
    // A MAC address consists of the last three bytes of the IP address, so the ranges must differ in those bytes.
    let last_bytes =
        |range: Cidr| Cidr::new(range.address() & Ipv4Addr::new(0, 255, 255, 255), range.prefix());
    for other in existing.iter().filter_map(|nic| NetworkView::find(world, nic.network)) {
        if other.id == network.id {
            return Err(ApiError::parameter(format_args!(
                "a VM can have only one NIC in the network {}",
                network.name
            )));
        }
        let are_derived = other.lan().is_none() && network.lan().is_none();
        if are_derived && last_bytes(other.range).overlaps(last_bytes(network.range)) {
            let reason = if other.range.overlaps(network.range) {
                "their ranges overlap"
            } else {
                "their ranges overlap in the last three bytes, from which MAC addresses are derived, so two NICs could get the same MAC address"
            };
            return Err(ApiError::parameter(format_args!(
                "a VM cannot be attached to both the network {} ({}) and the network {} ({}), because {reason}",
                other.name, other.range, network.name, network.range
            )));
        }
    }
    check_address(network, address)
}

/// Checks that a VM can get the address that it requests in `network`, if it requests one.
pub(super) fn check_address(network: &NetworkView<'_>, address: Option<Ipv4Addr>) -> Result<(), ApiError> {
    match address {
        Some(_) if network.lan().is_some() => network.refuse_lan("fixed addresses").map_err(|it| {
            it.with_advice("omit the address, and reserve one for the NIC's MAC address on the router")
        }),
        Some(address) if !network.is_assignable(address) => Err(ApiError::parameter(format_args!(
            "{address} is not an address for VMs in the network {}; choose one in {} other than the first, the last and the gateway's",
            network.name, network.range
        ))),
        Some(address) if network.is_in_use(address) => Err(ApiError::no_capacity(format_args!(
            "{address} is already in use in the network {}; choose another address",
            network.name
        ))),
        _ => Ok(()),
    }
}

/// Looks up the VM that a NIC command applies to, and returns it with the NICs currently listed in its spec.
fn changeable_vm<'a>(request: &Request<'a>) -> Result<(VmId, &'a Versioned<Vm>, Vec<NicRequest>), ApiError> {
    request.require_overlay("additional NICs")?;
    let (id, vm) = request.vm("virtualmachineid")?;
    match VmState::of(request.world, id) {
        state @ (VmState::Destroyed | VmState::Expunging | VmState::Error) => Err(ApiError::parameter(
            format_args!("the NICs of {} cannot change while it is in the state {state}", vm.name),
        )),
        _ => Ok((id, vm, vm.requested_nics(request.zone()?.0, id).collect())),
    }
}

fn add(request: &Request<'_>) -> Result<Change, ApiError> {
    let ((id, vm, mut nics), network) = (changeable_vm(request)?, request.network("networkid")?);
    let address = addressing::address(request.parameters, "ipaddress")?;
    let mac = request.parameters.text("macaddress")?;
    check_new_nic(request.world, vm.account, &nics, &network, address)?;
    lan::check_host(request.world, id, &network)?;
    let nic = Uuid::new_v4().into();
    nics.push(NicRequest {
        id: nic,
        network: network.id,
        address: address.map(Lease),
        mac: lan::new_mac(request, &network, (nic, mac))?,
    });
    if mac.is_some() {
        kept_macs::check(request, &nics)?;
    }
    let changed =
        Transaction::default().set(path::vm(network.zone, id), vm, &Vm { nics, ..vm.record.clone() });
    let operation = UserOperation {
        resource: ("VirtualMachine", id.into()),
        owner: vm.account,
        description: format!("attaching {} to the network {}", vm.name, network.name),
    };
    operation.queue(request, id, &VmCommand::UpdateNics, network.check_unchanged(changed), Answer::success())
}

fn remove(request: &Request<'_>) -> Result<Change, ApiError> {
    let (id, vm, mut nics) = changeable_vm(request)?;
    let nic: NicId = request.parameters.required_id("nicid")?;
    let removed = match nics.iter().position(|known| known.id == nic) {
        None => return Err(ApiError::no_such("nicid", nic)),
        Some(0) => return Err(ApiError::parameter("the default NIC of a VM cannot be removed")),
        Some(index) => nics.remove(index),
    };
    if is_target(request.world, id, removed.network) {
        return Err(ApiError::parameter(
            "port forwarding, static NAT or a load balancer uses this NIC; first delete the port forwarding rules, disable static NAT, or remove the VM from the load balancer",
        ));
    }
    let changed =
        Transaction::default().set(path::vm(request.zone()?.0, id), vm, &Vm { nics, ..vm.record.clone() });
    let allocated = request.world.nics_of(id).filter(|it| it.id == nic);
    let changed = allocated.fold(changed, |all, it| ipv6_rules::revoke(request.world, it, all));
    let operation = UserOperation {
        resource: ("VirtualMachine", id.into()),
        owner: vm.account,
        description: format!("removing a NIC from {}", vm.name),
    };
    operation.queue(request, id, &VmCommand::UpdateNics, changed, Answer::success())
}

/// Returns whether the gateway of `network` forwards connections to `vm`.
fn is_target(world: &World, vm: VmId, network: NetworkId) -> bool {
    let rules = world.nets.get(&world.gateway_network(network)).into_iter().flat_map(|it| it.rules.values());
    let has_rule =
        rules.filter(|rule| rule.tier.is_none_or(|tier| tier == network)).any(|rule| match &rule.action {
            RuleAction::Forward(forward) => forward.vm == vm,
            RuleAction::Balance(balancer) => balancer.members.contains(&vm),
            _ => false,
        });
    has_rule
        || world
            .public_addresses
            .specs()
            .any(|(_, spec)| spec.tier.unwrap_or(spec.network) == network && spec.static_nat == Some(vm))
}
