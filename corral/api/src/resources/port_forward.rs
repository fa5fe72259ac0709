//! Port forwarding rules, which forward connections from ports of a public IP address to one VM.

use corral_model::{
    ForwardRule, NetworkId, Ports, Rule, RuleAction, RuleId, Traffic, Transaction, Transport, World,
};
use corral_responses as responses;
use uuid::Uuid;

use super::rule::{ACTIVE, Address, Found, public_ip, rule_states};
use crate::change::Change;
use crate::change::operation::UserOperation;
use crate::command::{Command, Fixed, Ignored, OWNERS, PAGE, Unsupported, flag, id, map, number, text};
use crate::context::networks::{address_in, as_secondary, has_overlay};
use crate::context::request::Request;
use crate::describe;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::parameters::Parameters;
use crate::parameters::addressing::{self, describe_traffic};

/// The maximum number of ports, per account and network, that port range rules may forward to different port
/// numbers. The limit exists because the gateway needs a table entry for each such port, and all accounts use
/// the same gateway in the shared network.
const SHIFTED_PORTS_MAX: usize = 4096;

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listPortForwardingRules", "Lists port forwarding rules", list)
        .takes(&[
            id("id"),
            id("ipaddressid"),
            id("networkid"),
            map("tags"),
            flag("fordisplay").always("true"),
        ])
        .shares(&[OWNERS, PAGE])
        .returns::<responses::PortForwardingRule>(),
    Command::change("createPortForwardingRule", "Forwards ports of a public address to a VM", create)
        .takes(&[
            id("ipaddressid").required(),
            text("protocol").required(),
            number("publicport").required(),
            number("privateport").required(),
            id("virtualmachineid").required(),
            number("publicendport").about("The last port on the public address"),
            number("privateendport"),
            text("vmguestip").empty_is_omitted("Ansible sends options that are blank"),
            id("networkid"),
            flag("openfirewall").narrows(),
        ])
        .serialized()
        .asynchronous()
        .restricts(&[
            Fixed(&["fordisplay"], "true"),
            Fixed(&["cidrlist"], "0.0.0.0/0"),
            // Ansible sends the owner, which the address determines.
            Ignored(&["account", "domainid"]),
        ])
        .event("NET.RULEADD", "FirewallRule")
        .returns::<responses::PortForwardingRule>(),
    Command::change(
        "updatePortForwardingRule",
        "Changes the target VM or the private ports of a port forwarding rule",
        update,
    )
    .takes(&[
        id("id").required(),
        number("privateport"),
        number("privateendport"),
        id("virtualmachineid"),
        text("vmguestip").empty_is_omitted("Ansible sends options that are blank"),
    ])
    .serialized()
    .asynchronous()
    .restricts(&[
        Unsupported(&["customid"]),
        Fixed(&["fordisplay"], "true"),
        Fixed(&["cidrlist"], "0.0.0.0/0"),
    ])
    .event("NET.RULEMODIFY", "FirewallRule")
    .returns::<responses::PortForwardingRule>(),
    Command::change("deletePortForwardingRule", "Deletes a port forwarding rule", delete)
        .takes(&[id("id").required()])
        .serialized()
        .asynchronous()
        .event("NET.RULEDELETE", "FirewallRule")
        .returns::<responses::Success>(),
];

const fn forward(action: &RuleAction) -> Option<&ForwardRule> {
    if let RuleAction::Forward(rule) = action { Some(rule) } else { None }
}

fn list(request: &Request<'_>) -> Result<Answer, ApiError> {
    if !has_overlay(request.world) {
        return Ok(Answer::default());
    }
    let state = rule_states(request.world);
    Found::listed(request, "ipaddressid", forward)?
        .keyword_in(&["protocol", "ipaddress", "virtualmachinename"])
        .answer("portforwardingrule", |found| responses::PortForwardingRule {
            state: state(found.id).into(),
            ..describe_rule(request.world, found.network.id, found.id, found.rule, found.action)
        })
}

/// Reads the private port range, which must have the same length as the `public` range.
fn private_ports(parameters: &Parameters, public: Ports) -> Result<Option<Ports>, ApiError> {
    match addressing::ports(parameters, ["privateport", "privateendport"], 1)? {
        Some(private) if private.last - private.first != public.last - public.first => {
            Err(ApiError::parameter(
                "the public and private port ranges must have the same length; set the private range",
            )
            .with_hint("privateport,privateendport"))
        }
        private => Ok(private),
    }
}

/// Checks the account's limit on ports that are forwarded to different port numbers, assuming that rule `id`
/// is set to `action`.
fn check_shifted_ports(address: &Address<'_>, id: RuleId, action: &ForwardRule) -> Result<(), ApiError> {
    let shifted = |rule: &ForwardRule| {
        let Ports { first, last } = rule.public;
        if first == last || rule.public == rule.private { 0 } else { usize::from(last - first) + 1 }
    };
    let others =
        address.network.rules().filter(|(other, rule)| *other != id && rule.account == address.spec.account);
    let used: usize = others.filter_map(|(_, rule)| forward(&rule.action)).map(shifted).sum();
    if shifted(action) > SHIFTED_PORTS_MAX.saturating_sub(used) {
        return Err(ApiError::limit(format_args!(
            "port ranges that are forwarded to different private ports can cover at most {SHIFTED_PORTS_MAX} ports per \
             account and network; use the same public and private ports"
        )));
    }
    Ok(())
}

fn create(request: &Request<'_>) -> Result<Change, ApiError> {
    let (address, parameters) = (Address::requested(request, "ipaddressid")?, request.parameters);
    let transport = match parameters.required("protocol")?.trim().to_lowercase().as_str() {
        "tcp" => Transport::Tcp,
        "udp" => Transport::Udp,
        other => return Err(invalid!("protocol" = other, "must be tcp or udp")),
    };
    let missing = || ApiError::parameter("a forwarding rule needs a public port and a private port");
    let public = addressing::ports(parameters, ["publicport", "publicendport"], 1)?.ok_or_else(missing)?;
    let private = private_ports(parameters, public)?.ok_or_else(missing)?;
    let vm = parameters.required_id("virtualmachineid")?;
    let vm_address = as_secondary(request.world, vm, addressing::address(parameters, "vmguestip")?);
    let action = ForwardRule { address: address.id, transport, public, private, vm, vm_address };
    let id: RuleId = Uuid::new_v4().into();
    check_shifted_ports(&address, id, &action)?;
    let rule = address.new_listener(RuleAction::Forward(action.clone()))?;
    let transaction =
        address.check_requested_target(request, vm, address.create_listener(request, id, &rule, &[])?)?;
    let answer = describe_rule(request.world, address.network.id, id, &rule, &action);
    let operation = operation(&address, id, &action, "adding");
    let result = Answer::named("portforwardingrule", &answer);
    Ok(operation.apply(request, address.network.id, transaction, result)?.with_id(id))
}

fn update(request: &Request<'_>) -> Result<Change, ApiError> {
    let (found, parameters) = (Found::requested(request, "id", forward)?, request.parameters);
    let address =
        Address::find(request, "ipaddressid", found.action.address)?.in_tier(request.world, found.rule.tier);
    let vm = parameters.id("virtualmachineid")?.unwrap_or(found.action.vm);
    let vm_address = match addressing::address(parameters, "vmguestip")? {
        None => found.action.vm_address.filter(|_| vm == found.action.vm),
        requested => as_secondary(request.world, vm, requested),
    };
    let action = ForwardRule {
        private: private_ports(parameters, found.action.public)?.unwrap_or(found.action.private),
        vm,
        vm_address,
        ..found.action.clone()
    };
    check_shifted_ports(&address, found.id, &action)?;
    let rule = found.with_action(RuleAction::Forward(action.clone()));
    let changed = Transaction::default().set(found.path(), found.rule, &rule);
    let transaction = address.check_requested_target(request, action.vm, changed)?;
    let answer = describe_rule(request.world, found.network.id, found.id, &rule, &action);
    operation(&address, found.id, &action, "updating").apply(
        request,
        found.network.id,
        transaction,
        Answer::named("portforwardingrule", &answer),
    )
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let found = Found::requested(request, "id", forward)?;
    let address = Address::find(request, "ipaddressid", found.action.address)?;
    operation(&address, found.id, found.action, "deleting").apply(
        request,
        found.network.id,
        address.delete_rule(found.id),
        Answer::success(),
    )
}

fn operation(address: &Address<'_>, id: RuleId, action: &ForwardRule, doing: &str) -> UserOperation {
    let ports = describe_traffic(Traffic::Ports { transport: action.transport, ports: Some(action.public) });
    let description = format!("{doing} the port forwarding of {ports} on {}", address.ip);
    UserOperation { resource: ("FirewallRule", id.into()), owner: address.spec.account, description }
}

fn describe_rule(
    world: &World,
    network: NetworkId,
    id: RuleId,
    rule: &Rule,
    action: &ForwardRule,
) -> responses::PortForwardingRule {
    let (vm, network) = (world.vms.spec(action.vm), rule.tier.unwrap_or(network));
    responses::PortForwardingRule {
        id: id.to_string(),
        protocol: action.transport.name().into(),
        publicport: action.public.first.to_string(),
        publicendport: action.public.last.to_string(),
        privateport: action.private.first.to_string(),
        privateendport: action.private.last.to_string(),
        ipaddressid: action.address.to_string(),
        ipaddress: public_ip(world, action.address).map(|it| it.to_string()),
        virtualmachineid: action.vm.to_string(),
        virtualmachinename: vm.map(|vm| vm.name.clone()),
        virtualmachinedisplayname: vm.map(|vm| vm.display_name.clone()),
        vmguestip: action
            .vm_address
            .map(|it| it.0)
            .or_else(|| address_in(world, action.vm, network))
            .map(|it| it.to_string()),
        networkid: network.to_string(),
        cidrlist: String::new(),
        state: ACTIVE.into(),
        tags: describe::rule_tags(world, id, rule),
    }
}
