//! The secondary addresses of NICs.

use corral_model::{
    Lease, RuleAction, SecondaryAddress, SecondaryAddressId, SecondaryRequest, Transaction, VmCommand, VmId,
    World,
};
use corral_responses as responses;
use uuid::Uuid;

use super::nic::check_address;
use crate::change::Change;
use crate::change::operation::UserOperation;
use crate::command::{Command, id, text};
use crate::context::request::Request;
use crate::describe;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::parameters::addressing;

pub(super) const COMMANDS: &[Command] = &[
    Command::change("addIpToNic", "Gives a NIC a secondary address, which the guest must configure", add)
        .takes(&[
            id("nicid").required(),
            text("ipaddress").empty_is_omitted("Ansible sends options that are blank"),
        ])
        .serialized()
        .asynchronous()
        .event("NIC.SECONDARY.IP.ASSIGN", "VirtualMachine")
        .returns::<responses::SecondaryAddress>(),
    Command::change("removeIpFromNic", "Releases a secondary address of a NIC", remove)
        .takes(&[id("id").about("The ID of a secondary address (see listNics)").required()])
        .serialized()
        .asynchronous()
        .event("NIC.SECONDARY.IP.UNASSIGN", "VirtualMachine")
        .returns::<responses::Success>(),
];

const RESULT: &str = "nicsecondaryip";

fn add(request: &Request<'_>) -> Result<Change, ApiError> {
    request.require_overlay("secondary addresses")?;
    let (world, nic_id) = (request.world, request.parameters.required_id("nicid")?);
    let found =
        world.nics().find(|nic| nic.id == nic_id).and_then(|nic| Some((nic, world.vms.spec(nic.vm)?)));
    let (nic, vm) = found.ok_or_else(|| ApiError::no_such("nicid", nic_id))?;
    request.check_access(vm.account)?;
    let address = addressing::address(request.parameters, "ipaddress")?;
    let network = request.network_by_id("nicid", nic.network)?;
    network.refuse_lan("secondary addresses")?;
    check_address(&network, address)?;
    let wanted = SecondaryRequest { id: Uuid::new_v4().into(), nic: nic.id, address: address.map(Lease) };
    // The job's result has the allocated address instead, for as long as the NIC has it.
    let result = responses::SecondaryAddress {
        id: wanted.id.to_string(),
        ipaddress: address.map(|address| address.to_string()),
        nicid: nic.id.to_string(),
        networkid: nic.network.to_string(),
        virtualmachineid: nic.vm.to_string(),
    };
    let operation = UserOperation {
        resource: ("VirtualMachine", nic.vm.into()),
        owner: vm.account,
        description: format!("adding a secondary address to {}", vm.name),
    };
    let command = VmCommand::AddAddress(wanted);
    let change =
        operation.queue(request, nic.vm, &command, Transaction::default(), Answer::named(RESULT, &result))?;
    Ok(change.with_id(wanted.id))
}

fn remove(request: &Request<'_>) -> Result<Change, ApiError> {
    let (world, id) = (request.world, request.parameters.required_id("id")?);
    let found = world.vms.specs().find_map(|(vm, spec)| Some((vm, spec, find(world, vm, id)?)));
    let (vm, spec, address) = found.ok_or_else(|| ApiError::no_such("id", id))?;
    request.check_access(spec.account)?;
    if is_target(world, vm, address.lease) {
        return Err(ApiError::parameter(format_args!(
            "port forwarding, static NAT or a load balancer uses {}; first delete the port forwarding rules, disable \
             static NAT, or remove the VM from the load balancer",
            address.lease.0
        )));
    }
    let operation = UserOperation {
        resource: ("VirtualMachine", vm.into()),
        owner: spec.account,
        description: format!("removing the secondary address {} from {}", address.lease.0, spec.name),
    };
    operation.queue(request, vm, &VmCommand::RemoveAddress(id), Default::default(), Answer::success())
}

fn find(world: &World, vm: VmId, id: SecondaryAddressId) -> Option<SecondaryAddress> {
    world.secondary_addresses_of(vm).find(|address| address.id == id)
}

/// Returns whether a gateway forwards connections to this secondary address of `vm`.
fn is_target(world: &World, vm: VmId, lease: Lease) -> bool {
    let mut rules = world.nets.values().flat_map(|entry| entry.rules.values());
    let mut public = world.public_addresses.specs();
    rules.any(|rule| match &rule.action {
        RuleAction::Forward(forward) => (forward.vm, forward.vm_address) == (vm, Some(lease)),
        RuleAction::Balance(balancer) => balancer.member_addresses.get(&vm) == Some(&lease),
        _ => false,
    }) || public.any(|(_, spec)| (spec.static_nat, spec.static_nat_address) == (Some(vm), Some(lease)))
}

/// Returns the result of an `addIpToNic` job, if the VM still has the address.
pub(super) fn job_result(world: &World, vm: VmId, id: SecondaryAddressId) -> Option<Answer> {
    Some(Answer::named(RESULT, &describe::secondary_address(vm, find(world, vm, id)?)))
}
