//! The command that issues tickets for the consoles of VMs.

use std::sync::atomic::Ordering;

use axum::http::Uri;
use corral_model::{
    ConsoleKind, ConsoleTicket, HostId, Hypervisor, NetworkId, Nic, SSH_NO_ROUTE, Transaction, VmId, VmState,
    World,
};
use corral_responses as responses;
use uuid::Uuid;

use crate::auth::caller::Caller;
use crate::auth::grant::Grant;
use crate::change::Change;
use crate::change::operation::UserOperation;
use crate::command::{Command, HandlerFuture, Unsupported, flag, id, text};
use crate::context::api::Api;
use crate::context::console_access::{CONSOLE_PATH, sign};
use crate::context::request::Request;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::parameters::Parameters;
use crate::time::now_ms;

pub(crate) const COMMANDS: &[Command] = &[Command::wait(
    "createConsoleEndpoint",
    "Returns a single-use WebSocket URL for a VM's screen, serial console, serial log or SSH port",
    create,
)
.takes(&[
    id("virtualmachineid").required(),
    text("type").narrows().about("vnc, serial, log or ssh; the default is vnc"),
    flag("forced").about("Whether to disconnect another user of the serial console"),
    flag("follow").about("With type=log, whether to stream the log in the format of corral log --follow"),
])
.grants_access()
.restricts(&[Unsupported(&["token"])])
.event("VM.CONSOLE.OPEN", "VirtualMachine")
.returns::<responses::ConsoleEndpoint>()];

/// How long a ticket is valid, in milliseconds.
const TICKET_LIFETIME_MS: i64 = 60_000;

fn create<'a>(api: &'a Api, caller: Caller, parameters: &'a Parameters) -> HandlerFuture<'a> {
    Box::pin(async move {
        // A refusal and a ticket for the log open no console, so they must not get the automatic event.
        if let Some(acting) = &api.acting {
            acting.has_planned.store(true, Ordering::Relaxed);
        }
        let sealer = api.store.sealer();
        let (ticket, owner, name) = {
            let world = api.cache.world();
            let request = Request::new(api, &world, caller, parameters);
            let (id, vm) = request.vm("virtualmachineid")?;
            match ticket(&request, id, kind(parameters)?) {
                Ok(ticket) => (ticket, vm.account, vm.name.clone()),
                Err(details) => {
                    let refusal = responses::ConsoleEndpoint {
                        details: Some(details),
                        ..responses::ConsoleEndpoint::default()
                    };
                    return Ok(Answer::named("consoleendpoint", &refusal));
                }
            }
        };
        let console = match (ticket.kind, ticket.is_forced) {
            (ConsoleKind::Vnc, _) => Some("issued a ticket for the VNC console"),
            (ConsoleKind::Serial, false) => Some("issued a ticket for the serial console"),
            (ConsoleKind::Serial, true) => Some("issued a ticket to take over the serial console"),
            (ConsoleKind::Ssh, _) => Some("issued a ticket for the SSH port"),
            // Scripts poll the log, and reading it gives no control over the VM.
            (ConsoleKind::Log, _) => None,
        };
        if let Some(console) = console {
            let record = |world: &World| -> Result<Change, ApiError> {
                let operation = UserOperation {
                    resource: ("VirtualMachine", ticket.vm.into()),
                    owner,
                    description: format!("{console} of the VM {name}"),
                };
                let request = Request::new(api, world, caller, parameters);
                operation.respond(&request, Transaction::default(), Answer::default())
            };
            api.change(record).await?;
        }
        Ok(Answer::named("consoleendpoint", &describe_endpoint(parameters.origin(), sign(sealer, &ticket))))
    })
}

fn kind(parameters: &Parameters) -> Result<ConsoleKind, ApiError> {
    let Some(name) = parameters.text("type")? else { return Ok(ConsoleKind::Vnc) };
    let mut kinds = [ConsoleKind::Vnc, ConsoleKind::Serial, ConsoleKind::Log, ConsoleKind::Ssh].into_iter();
    let found = kinds.find(|kind| name.eq_ignore_ascii_case(kind.name()));
    found.ok_or_else(|| invalid!("type" = name, "must be vnc, serial, log or ssh"))
}

/// Returns a new ticket, or the reason why the console is not available.
fn ticket(request: &Request<'_>, vm: VmId, kind: ConsoleKind) -> Result<ConsoleTicket, String> {
    let (world, state) = (request.world, VmState::of(request.world, vm));
    if kind != ConsoleKind::Log && !matches!(state, VmState::Running | VmState::Migrating | VmState::Stopping)
    {
        return Err(format!("the VM is not running: its state is {state}"));
    }
    let started = world.vms.status(vm).and_then(|allocation| Some((allocation.host?, allocation.epoch)));
    let (host, epoch) = started.ok_or("the VM has no serial log, because it has never run")?;
    let host = if kind == ConsoleKind::Ssh { ssh_host(world, vm, host)? } else { host };
    let entry = world.hosts.get(&host).filter(|entry| entry.alive);
    let entry = entry.ok_or("the VM is on a host where Corral is not running")?;
    let is_simulated = entry.facts.as_ref().is_some_and(|facts| facts.hypervisor == Hypervisor::Pretended);
    Ok(ConsoleTicket {
        id: Uuid::new_v4(),
        user: request.caller.user,
        revoked_ms: Some(Grant::new(world, request.caller.user).revoked_ms),
        vm,
        epoch,
        host,
        session: entry.session,
        is_simulated,
        kind,
        is_forced: request.parameters.flag("forced", false),
        follows: kind == ConsoleKind::Log && request.parameters.flag("follow", false),
        expires_ms: now_ms() + TICKET_LIFETIME_MS,
    })
}

/// Returns the host that can reach the default NIC of a VM on `host`. Only its gateway has an address in an isolated
/// network.
fn ssh_host(world: &World, vm: VmId, host: HostId) -> Result<HostId, &'static str> {
    let ((zone, _), allocation) = world.zone().zip(world.vms.status(vm)).ok_or(SSH_NO_ROUTE)?;
    let network = Nic::primary(zone, vm, allocation).network;
    if world.nets.spec(network).is_some_and(|spec| spec.is_lan()) {
        return Err("the VM is in a LAN network, which has no SSH tunnel; connect to its address");
    }
    if network == NetworkId::default_of(zone) {
        return Ok(host);
    }
    let gateway = world.nets.status(world.gateway_network(network)).and_then(|network| network.gateway);
    let gateway = gateway.filter(|it| world.hosts.get(&it.host).is_some_and(|host| host.alive));
    Ok(gateway.ok_or(SSH_NO_ROUTE)?.host)
}

/// `origin` is the scheme and host at which the client reached the API.
fn describe_endpoint(origin: &str, token: String) -> responses::ConsoleEndpoint {
    let uri: Uri = origin.parse().unwrap_or_default();
    let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 });
    let url = format!("{}{CONSOLE_PATH}?token={token}", origin.replacen("http", "ws", 1));
    let (host, path) = (uri.host().unwrap_or_default().into(), CONSOLE_PATH.trim_start_matches('/'));
    let websocket = responses::ConsoleWebSocket { token, host, port: port.to_string(), path: path.into() };
    responses::ConsoleEndpoint { success: true, details: None, url: Some(url), websocket: Some(websocket) }
}
