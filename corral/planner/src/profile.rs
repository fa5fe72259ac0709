//! Switches a cloud between the security profiles `trusted` and `strict`.

use alloc::format;
use alloc::string::String;

use corral_model::settings::{SECURITY_ALLOW_EMULATION, SECURITY_ALLOW_NESTING};
use corral_model::{AccountId, HostId, Hypervisor, Scope, Transaction, World, path};

use crate::encryption::{participants, summary};

/// Returns the transaction that makes the cloud strict or trusted.
///
/// # Errors
/// A host could not enforce the strict profile at once. The message says which, and what to do.
pub fn set(world: &World, is_strict: bool) -> Result<Transaction, String> {
    let loaded = world.cloud.as_ref().and_then(|cloud| Some((cloud.zone, world.zones.get(&cloud.zone)?)));
    let (id, zone) = loaded.ok_or("the cluster state has not been loaded yet; try again")?;
    if zone.networking.strict == is_strict {
        return Ok(Transaction::default().check(path::zone(id), zone));
    }
    if is_strict {
        check_ready(world)?;
    }
    let mut changed = zone.record.clone();
    changed.networking.strict = is_strict;
    Ok(Transaction::default().set(path::zone(id), zone, &changed))
}

/// Returns whether the VMs of `account` may run in QEMU's software emulation.
pub fn may_emulate(world: &World, account: AccountId) -> bool {
    world.setting(&SECURITY_ALLOW_EMULATION, Scope::Account(account)) || world.is_root_admin(account)
}

/// Returns whether the guests of `account` may use nested virtualization.
pub(crate) fn may_nest(world: &World, account: AccountId) -> bool {
    world.setting(&SECURITY_ALLOW_NESTING, Scope::Account(account)) || world.is_root_admin(account)
}

/// Returns whether an existing VM of `account` must start without nested virtualization, given whether it `did_hide` it.
/// Its guest may depend on the feature, so only a value that an administrator has set takes the feature away.
pub(crate) fn hides_nesting(world: &World, account: AccountId, did_hide: bool) -> bool {
    let is_set =
        || world.setting_text(&SECURITY_ALLOW_NESTING.definition, Scope::Account(account)).1.is_some();
    !may_nest(world, account) && (did_hide || is_set())
}

/// Returns whether `host` would emulate a VM of `account`, although that is not allowed.
pub(crate) fn lacks_kvm(world: &World, account: AccountId, host: HostId) -> bool {
    let facts = world.hosts.get(&host).and_then(|entry| entry.facts.as_ref());
    facts.is_some_and(|facts| facts.hypervisor == Hypervisor::Qemu) && !may_emulate(world, account)
}

fn check_ready(world: &World) -> Result<(), String> {
    if !world.zone().is_some_and(|(_, zone)| zone.networking.overlay) {
        return Err(
            "the strict profile needs network.overlay; run `corral set network.overlay true` first".into()
        );
    }
    if let Some(name) = world.any_lan() {
        return Err(format!(
            "the strict profile allows no LAN networks, because their VMs can reach the hosts; delete the network {name} first"
        ));
    }
    // The guests of an offline host may still run, and would keep their access to the hosts.
    let absent = participants(world)
        .into_iter()
        .filter(|(id, _)| world.members.get(id).is_none_or(|entry| !entry.alive));
    if let Some(names) = summary(absent.map(|(_, name)| name.into()).collect(), ", ") {
        return Err(format!(
            "not all hosts are ready for the strict profile; start Corral on these hosts, or remove them \
             with `corral host rm`: {names}"
        ));
    }
    Ok(())
}
