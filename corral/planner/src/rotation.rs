//! The conditions for replacing the cloud's key, and the secrets that a new key does not protect.
//!
//! `without` has the names or IDs of the hosts that the operator leaves out of the rotation.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use corral_model::settings::ALL;
use corral_model::{EncryptionStage, HostId, Role, Scope, User, World};

use crate::encryption::{connected, participants, stage, summary};

/// The refusal in a cloud whose storage hosts and networks are open to any machine, whatever the key is.
pub const UNENCRYPTED: &str = "this cloud is not encrypted, so a new key would keep no host out. Run `corral set network.encryption true` first";

/// Returns why the cloud's key cannot be replaced, even if all hosts have the new one.
pub fn refusal(world: &World, without: &[String]) -> Option<String> {
    if stage(world) < EncryptionStage::Enforcing {
        return Some(UNENCRYPTED.into());
    }
    let plain = included(world, without)
        .filter(|(id, _)| world.members.spec(*id).is_some_and(|member| member.plaintext_ensemble));
    summary(plain.map(|(_, name)| name.into()).collect(), ", ").map(|names| {
        format!(
            "these hosts would send the new key to the external ensemble in plaintext: {names}. Restart them with \
             --ensemble-ca"
        )
    })
}

/// Returns a refusal if an entry of `without` does not name exactly one host.
pub fn unclear_name(world: &World, without: &[String]) -> Option<String> {
    let participants = participants(world);
    without.iter().find_map(|given| {
        let named = participants.iter().filter(|(_, name)| **name == given.as_str());
        let ids: Vec<_> = named.map(|(id, _)| id.to_string()).collect();
        if ids.len() > 1 {
            return Some(format!(
                "several hosts are named {given}; pass one of these IDs: {}",
                ids.join(", ")
            ));
        }
        let members = world.members.specs().map(|(id, member)| (id, member.name.as_str()));
        let mut all = participants.iter().map(|(id, name)| (*id, *name)).chain(members);
        let is_known = all.any(|(id, name)| name == given.as_str() || id.to_string() == *given);
        (!is_known).then(|| format!("there is no host {given}; correct --without"))
    })
}

/// Describes the hosts for which the switch to the new key must wait. `ready` has the hosts that hold that key.
pub fn obstacles(world: &World, ready: &BTreeSet<HostId>, without: &[String]) -> Vec<String> {
    let names: Vec<_> = participants(world).into_values().collect();
    let describe = |(id, name): (HostId, &str)| {
        let is_shared = names.iter().filter(|other| **other == name).count() > 1;
        let name = if is_shared { format!("{name} ({id})") } else { name.to_string() };
        match is_connected(world, id) {
            true => format!("{name} does not have the new key yet, or was given another one"),
            false => format!("{name} is offline"),
        }
    };
    let mut found: Vec<_> =
        included(world, without).filter(|(id, _)| !ready.contains(id)).map(describe).collect();
    // Hosts with different keys cannot form a quorum together.
    let addresses: BTreeSet<_> = connected(world)
        .filter(|(id, _)| ready.contains(id))
        .filter_map(|(_, member)| member.address)
        .collect();
    let voters: BTreeSet<_> = match world.quorum() {
        Some(quorum) => quorum.voters.iter().map(|voter| voter.address).collect(),
        None => connected(world).flat_map(|(_, member)| member.ensemble.iter().copied()).collect(),
    };
    let count = voters.intersection(&addresses).count();
    if !voters.is_empty() && count * 2 <= voters.len() {
        found.push(format!(
            "only {count} of {} voters have the new key, and more than half must",
            voters.len()
        ));
    }
    found
}

/// Returns the names of the hosts that have not connected since the switch to the new key.
pub fn stragglers(world: &World, without: &[String]) -> Vec<String> {
    included(world, without)
        .filter(|(id, _)| !is_connected(world, *id))
        .map(|(_, name)| name.into())
        .collect()
}

/// Returns whether a user may change anything in the cloud, and so can read the files of its hosts.
pub fn is_root_administrator(world: &World, user: &User) -> bool {
    world
        .accounts
        .get(&user.account)
        .is_some_and(|account| account.role == Role::Admin && !account.is_read_only)
}

/// Describes the secrets that every holder of the earlier key could read, and that only their owners can replace.
pub fn exposed_secrets(world: &World) -> Vec<String> {
    let users = |is_root: bool| {
        world.users.values().filter(move |user| is_root_administrator(world, user) == is_root)
    };
    let ceph = world.pools.specs().filter(|(_, pool)| pool.ceph.is_some());
    let bmcs = world.power.specs().filter(|(_, power)| power.bmc.is_some());
    let settings = ALL.iter().filter(|it| it.is_secret && world.own_setting(it, Scope::Cloud).is_some());
    let vms = || world.vms.specs().map(|(_, vm)| vm);
    let images =
        world.templates.values().filter(|it| it.url.is_sealed() && it.download.catalog_name.is_none());
    let kinds: [(&str, Vec<String>); 12] = [
        (
            "API keys of users",
            users(false).filter(|it| it.keys.is_some()).map(|it| it.name.clone()).collect(),
        ),
        (
            "password hashes of users",
            world.users.values().filter(|it| it.password.is_some()).map(|it| it.name.clone()).collect(),
        ),
        ("keys of Ceph pools", ceph.map(|(_, pool)| pool.name.clone()).collect()),
        (
            "S3 keys and, even after a change of the password, all contents of backup repositories",
            world.backup_repositories.specs().map(|(_, it)| it.name.clone()).collect(),
        ),
        (
            "BMC passwords of hosts",
            bmcs.filter_map(|(id, _)| Some(world.hosts.spec(id)?.name.clone())).collect(),
        ),
        ("URLs and keys of webhooks", world.webhooks.specs().map(|(_, it)| it.name.clone()).collect()),
        ("private keys of certificates", world.certificates.specs().map(|(_, it)| it.name.clone()).collect()),
        ("settings", settings.map(|it| it.name.into()).collect()),
        ("URLs of images", images.map(|it| it.name.clone()).collect()),
        (
            "user data of VMs",
            vms().filter(|it| it.seed.user_data.is_some()).map(|it| it.name.clone()).collect(),
        ),
        (
            "hashes of the login passwords of VMs",
            vms().filter(|it| it.seed.password.is_some()).map(|it| it.name.clone()).collect(),
        ),
        (
            "SSH host keys of VMs",
            vms().filter(|it| it.seed.host_key.is_some()).map(|it| it.name.clone()).collect(),
        ),
    ];
    let describe = |(kind, mut names): (&str, Vec<String>)| {
        names.sort();
        Some(format!("{kind}: {}", summary(names, ", ")?))
    };
    kinds.into_iter().filter_map(describe).collect()
}

fn included<'a>(world: &'a World, without: &'a [String]) -> impl Iterator<Item = (HostId, &'a str)> {
    let is_left_out =
        move |id: HostId, name: &str| without.iter().any(|it| it == name || *it == id.to_string());
    participants(world).into_iter().filter(move |(id, name)| !is_left_out(*id, name))
}

fn is_connected(world: &World, host: HostId) -> bool {
    world.members.get(&host).is_some_and(|entry| entry.alive)
}

#[cfg(test)]
mod tests {
    use corral_model::{Host, Member, Resource as _, ZoneId, path};
    use serde_json::json;

    use super::*;

    const ZONE: ZoneId = ZoneId::from_bytes([9; 16]);

    fn id(number: u8) -> HostId {
        HostId::from_bytes([number; 16])
    }

    fn put(world: &mut World, path: &str, record: &serde_json::Value) {
        world.apply_znode(path, Some((record.to_string().as_bytes(), 0))).unwrap();
    }

    fn report(world: &mut World, number: u8, change: impl FnOnce(&mut Member)) {
        let address = |number| ([10, 0, 0, number], 8091).into();
        let mut member = Member {
            name: format!("h{number}"),
            address: Some(address(number)),
            ensemble: [1, 2, 3].map(address).into(),
            ..Member::default()
        };
        change(&mut member);
        put(world, &Member::path(ZONE, id(number)), &json!(member));
        world.apply_znode(&path::member_alive(ZONE, id(number)), Some((b"1", 0))).unwrap();
    }

    /// Returns a cloud with three connected voters.
    fn cloud(is_encrypted: bool) -> World {
        let mut world = World::default();
        put(&mut world, path::CLOUD, &json!({ "layout": 5, "zone": ZONE }));
        put(&mut world, &path::zone(ZONE), &json!({ "name": "here", "network": "10.77.0.0", "prefix": 24 }));
        let mut zone = world.zone().unwrap().1.clone();
        zone.networking.encrypted = is_encrypted;
        put(&mut world, &path::zone(ZONE), &json!(zone));
        for number in [1, 2, 3] {
            let host = Host { name: format!("h{number}"), ..Host::default() };
            put(&mut world, &path::host(ZONE, id(number)), &json!(host));
            report(&mut world, number, |_| {});
        }
        world
    }

    #[test]
    fn rotation_needs_encryption_between_hosts_and_to_the_ensemble() {
        assert_eq!(refusal(&cloud(false), &[]).as_deref(), Some(UNENCRYPTED));
        assert_eq!(refusal(&cloud(true), &[]), None);
        let mut world = cloud(true);
        report(&mut world, 2, |it| it.plaintext_ensemble = true);
        assert!(refusal(&world, &[]).unwrap().contains("in plaintext: h2"));
        assert_eq!(refusal(&world, &["h2".into()]), None);
    }

    #[test]
    fn switch_waits_for_every_host_that_is_not_left_out() {
        let mut world = cloud(true);
        assert!(obstacles(&world, &[1, 2, 3].map(id).into(), &[]).is_empty());
        let ready = [1, 2].map(id).into();
        assert_eq!(
            obstacles(&world, &ready, &[]),
            ["h3 does not have the new key yet, or was given another one"]
        );
        world.apply_znode(&path::member_alive(ZONE, id(3)), None).unwrap();
        assert_eq!(obstacles(&world, &ready, &[]), ["h3 is offline"]);
        assert_eq!(stragglers(&world, &[]), ["h3"]);
        for without in [["h3".into()], [id(3).to_string()]] {
            assert!(
                obstacles(&world, &ready, &without).is_empty() && stragglers(&world, &without).is_empty()
            );
        }
    }

    #[test]
    fn host_to_leave_out_must_be_named_unambiguously() {
        let mut world = cloud(true);
        report(&mut world, 3, |it| it.name = "h2".into());
        assert_eq!(unclear_name(&world, &["h1".into(), id(3).to_string()]), None);
        assert!(unclear_name(&world, &["h2".into()]).unwrap().contains(&id(3).to_string()));
        assert!(unclear_name(&world, &["h9".into()]).unwrap().contains("no host h9"));
    }

    #[test]
    fn majority_of_the_voters_cannot_be_left_out() {
        let found = obstacles(&cloud(true), &[id(1)].into(), &["h2".into(), "h3".into()]);
        assert_eq!(found, ["only 1 of 3 voters have the new key, and more than half must"]);
    }
}
