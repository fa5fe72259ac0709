//! Checks and builds changes to a zone's network settings.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use corral_model::{Facts, Transaction, World, Zone, ZoneId, ZoneNetworking, path};

use crate::encryption::summary;

/// A new value for one network setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NetworkSetting {
    /// `network.overlay`: whether networks span hosts.
    Overlay(bool),
    /// `network.uplink`: the hosts' interface for public addresses.
    Uplink(Option<String>),
}

/// Returns the transaction that changes a network setting. Committing fails if a host's record was modified
/// after the host was checked for this change.
///
/// # Errors
/// The change is not allowed. The message says why, and what to do.
pub fn change(world: &World, setting: NetworkSetting) -> Result<Transaction, String> {
    let loaded = world.cloud.as_ref().and_then(|cloud| Some((cloud, world.zones.get(&cloud.zone)?)));
    let (cloud, zone) = loaded.ok_or("the cluster state has not been loaded yet; try again")?;
    let (before, mut after) = (&zone.networking, zone.networking.clone());
    match setting {
        NetworkSetting::Overlay(is_on) => after.overlay = is_on,
        NetworkSetting::Uplink(name) => after.uplink = name.filter(|name| !name.is_empty()),
    }
    let mut transaction = Transaction::default();
    if after == *before {
        return Ok(transaction.check(path::zone(cloud.zone), zone));
    }
    check_transition(world, before, &after)?;
    if !before.overlay {
        transaction = check_hosts(world, cloud.zone)?;
    }
    Ok(transaction.set(path::zone(cloud.zone), zone, &Zone { networking: after, ..zone.record.clone() }))
}

/// If a host cannot provide overlay networks (networks that span hosts), returns a message with the reason
/// and the fix.
pub fn overlay_problem(facts: &Facts) -> Option<&str> {
    match &facts.network {
        Some(network) => network.overlay_problem.as_deref(),
        None => Some("it has not reported its network features; start this release of Corral on it"),
    }
}

fn check_transition(world: &World, before: &ZoneNetworking, after: &ZoneNetworking) -> Result<(), String> {
    if before.overlay && !after.overlay {
        return Err(
            "network.overlay cannot be turned off, because VMs depend on networks that span hosts".into()
        );
    }
    if after.uplink == before.uplink {
        return Ok(());
    }
    match &after.uplink {
        Some(name) if !is_interface_name(name) => Err(format!(
            "{name:?} is not the name of a network interface; use up to 15 letters, digits, '.', '-' and '_'"
        )),
        Some(_) if !after.overlay => {
            Err("network.uplink needs network.overlay; set network.overlay to true first".into())
        }
        None if world.public_addresses.statuses().any(|(_, address)| address.range.is_some()) => {
            Err("public addresses on the uplink are in use; release them first".into())
        }
        _ => Ok(()),
    }
}

fn is_interface_name(name: &str) -> bool {
    name.len() <= 15
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

/// Checks that every host, including those that are down, supports networks that span hosts.
fn check_hosts(world: &World, zone: ZoneId) -> Result<Transaction, String> {
    let (mut transaction, mut problems) = (Transaction::default(), Vec::new());
    for (id, host) in world.hosts.specs() {
        let facts = world.hosts.get(&id).and_then(|entry| entry.facts.as_ref());
        match facts.map(|facts| (facts, overlay_problem(facts))) {
            Some((facts, None)) => transaction = transaction.check(path::facts(zone, id), facts),
            Some((_, Some(problem))) => problems.push(format!("host {}: {problem}", host.name)),
            None => problems.push(format!("host {}: it has not finished joining", host.name)),
        }
    }
    match summary(problems, "; ") {
        Some(problems) => Err(format!(
            "not all hosts are ready for networks that span hosts; fix or remove these hosts first: {problems}"
        )),
        None => Ok(transaction),
    }
}
