//! The command that replaces the SSH keys of a VM.

use corral_responses as responses;

use super::deploy;
use super::update::replace_stopped;
use crate::change::Change;
use crate::change::operation::UserOperation;
use crate::command::{Command, OWNER, id, list, text};
use crate::context::request::Request;
use crate::describe;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::time::now_ms;

pub(crate) const COMMANDS: &[Command] =
    &[Command::change("resetSSHKeyForVirtualMachine", "Replaces the SSH keys of a stopped VM", reset)
        .takes(&[id("id").required(), text("keypair"), list("keypairs")])
        .shares(&[OWNER])
        .asynchronous()
        .event("VM.RESETSSHKEY", "VirtualMachine")
        .returns::<responses::VirtualMachine>()];

fn reset(request: &Request<'_>) -> Result<Change, ApiError> {
    let (id, known) = request.vm("id")?;
    // Ansible names no owner, even if the VM and its key pairs belong to another account or to a project.
    let is_implied = !request.names_owner();
    let owner = if is_implied && request.world.is_project(known.account) {
        known.account
    } else {
        request.owner()?
    };
    request.check_same_project(known.account, owner, "the key pair")?;
    let keys = match deploy::keys(request, owner) {
        Err(_) if is_implied => deploy::keys(request, known.account)?,
        keys => keys?,
    };
    if keys.is_empty() {
        return Err(ApiError::parameter("keypair or keypairs must name at least one key pair"));
    }
    let names: Vec<_> = keys.iter().map(|key| key.name.as_str()).collect();
    let operation = UserOperation {
        resource: ("VirtualMachine", id.into()),
        owner: known.account,
        description: format!("reset the SSH keys of the VM {} to {}", known.name, names.join(", ")),
    };
    let mut vm = known.record.clone();
    vm.seed.reset_keys(keys, now_ms());
    let answer = Answer::named("virtualmachine", &describe::vm(request.world, request.caller, id, &vm));
    operation.complete(request, replace_stopped(request, id, known, &vm)?, answer)
}
