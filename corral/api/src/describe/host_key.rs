//! The public SSH host key that Corral has given to a VM.

use corral_model::{TemplateId, Vm, VmId, World};
use corral_store::HostKey;
use serde_json::Value;
use ssh_key::{HashAlg, PublicKey};

use super::recorded::recorded;
use crate::context::request::Request;

/// The key in a VM's notes. A VM without it may have been initialized without Corral's host key.
const KEY: &str = "corralhostkey";

/// Returns the entry for the notes of a VM that gets a new root volume.
pub(crate) fn host_key_setting(request: &Request<'_>, vm: VmId) -> Option<(String, Value)> {
    let stored = request.world.vms.spec(vm).and_then(|known| known.seed.host_key.as_ref());
    let key = HostKey::stored_or_derived(request.sealer, vm, stored).ok()?;
    Some((KEY.into(), key.public_line().into()))
}

/// Returns whether Corral has given a VM its host key.
pub(crate) fn has_host_key(vm: &Vm) -> bool {
    vm.notes.settings.contains_key(KEY)
}

/// Records that a new VM keeps the host keys that its disk already has.
pub(crate) fn forget_host_key(vm: &mut Vm) {
    vm.notes.settings.remove(KEY);
}

/// Returns a VM's host key and its fingerprint, as OpenSSH prints them.
pub(super) fn host_key(world: &World, vm: &Vm) -> Option<(String, String)> {
    // The image `hello`, which has no SSH server, has the ID of its zone. A system from an ISO rarely has cloud-init.
    if vm.template == TemplateId::BLANK && vm.cd.installer.is_some()
        || world.zone().is_some_and(|(zone, _)| zone.as_bytes() == vm.template.as_bytes())
    {
        return None;
    }
    let line: String = recorded(&vm.notes, KEY)?;
    let fingerprint = PublicKey::from_openssh(&line).ok()?.fingerprint(HashAlg::Sha256);
    Some((line, fingerprint.to_string()))
}
