//! The paths of znodes, relative to the root of the cloud.
//!
//! The path functions for resources are shorthands for [`Resource::path`]. A new resource kind does not need
//! its own function.
//!
//! ```text
//! /cloud                                     Cloud
//! /catalog/KIND/ID                           Zone, Offering, Template, KeyPair, Group, Domain, Account, User
//! /catalog/quorums/ZONE                      Quorum
//! /catalog/protected/ZONE                    ProtectedSet
//! /catalog/networkofferings/ID               NetworkOffering
//! /catalog/KIND/ID.removed                   Tombstone of an offering or template
//! /catalog/names/KIND:OWNER:NAME             reserves a name; holds the id
//! /catalog/domains/ID/project:NAME           reserves a project's name; holds the id
//! /catalog/accounts|users/ID/project.ID      marks a member of a project
//! /settings/…                                a copy of the settings as plain text, for other programs
//! /rotation/…                                the hosts that have the cloud's next key
//! /ZONE/leader/…                             the controllers' election
//! /ZONE/controllers/ZONE                     ControllerStatus
//! /ZONE/alerter/…                            the election of the process that raises and sends alerts
//! /ZONE/names/ACCOUNT/NAME                   reserves a name; holds the VM's id
//! /ZONE/leases/ADDRESS                       reserves an address; holds the VM's id
//! /ZONE/vms/HH/ID                            Vm; HH: the first two digits of the id, so that lists stay short
//! /ZONE/vms/HH/ID/place                      VmAllocation
//! /ZONE/uefi/HH/ID                           UefiStore of the VM ID
//! /ZONE/uefi/HH/ID/image                     the VM's UEFI variables, compressed
//! /ZONE/keptuefi/ID                          KeptUefi of the disk ID
//! /ZONE/keptuefi/ID/image                    a copy of a VM's UEFI variables
//! /ZONE/hosts/ID                             Host
//! /ZONE/hosts/ID/alive                       ephemeral: the agent is connected
//! /ZONE/hosts/ID/facts|plan|report           Facts, HostPlan, HostReport
//! /ZONE/pods/ID                              Pod
//! /ZONE/clusters/ID                          Cluster
//! /ZONE/power/ID                             PowerSpec
//! /ZONE/power/ID/place                       PowerStatus
//! /ZONE/members/ID                           Member
//! /ZONE/members/ID/alive                     ephemeral: the process is connected
//! /ZONE/tunnels/ID                           TunnelPeer
//! /ZONE/pools/ID                             Pool
//! /ZONE/pools/ID/alive                       ephemeral: the pool's agent is connected
//! /ZONE/pools/ID/plan|report                 PoolPlan, PoolReport
//! /ZONE/marks/ID                             the latest mark of the Ceph pool ID, as plain text
//! /ZONE/volumes/HH/ID                        VolumeSpec
//! /ZONE/volumes/HH/ID/place                  VolumeAllocation
//! /ZONE/garbage/ID                           Garbage
//! /ZONE/timelines/ZONE                       Timeline
//! /ZONE/surveys/ID                           Survey
//! /ZONE/snapshots/HH/ID                      Snapshot
//! /ZONE/snapshots/HH/ID/place                SnapshotAllocation
//! /ZONE/vmsnapshots/ID                       VmSnapshot
//! /ZONE/vmsnapshots/ID/place                 VmSnapshotAllocation
//! /ZONE/snapshotpolicies/ID                  SnapshotPolicy
//! /ZONE/extracts/ID                          Extract
//! /ZONE/alerts/ID                            Alert
//! /ZONE/webhooks/ID                          Webhook
//! /ZONE/deliveries/ID                        Delivery
//! /ZONE/rebalances/ID                        Rebalance
//! /ZONE/nets/ID                              NetworkSpec
//! /ZONE/nets/ID/place|page.N                 NetworkAllocation, Page
//! /ZONE/nets/ID/changes.N                    PageChanges
//! /ZONE/nets/ID/rule.ID|group.ID             Rule, SecurityGroup
//! /ZONE/public/ID                            PublicAddress
//! /ZONE/public/ID/place                      PublicAllocation
//! /ZONE/certificates/ID                      Certificate
//! /ZONE/ipv6prefixes/ID                      Ipv6Prefix
//! /ZONE/ipv6prefixes/ID/subnet.N             reserves a /64; holds the network's id
//! /ZONE/ipv6uplinks/ZONE                     Ipv6Uplink
//! /ZONE/peers/ID                             PeerPage
//! /ZONE/counters/ZONE                        NetworkCounters
//! /ZONE/settings/ID                          SettingValues of a scope
//! /ZONE/settinghistory/ID                    SettingHistory of a scope
//! /ZONE/excerpts/HOST/POOL                   the part of a PoolReport that concerns one host
//! /ZONE/stamps/POOL                          a number that grows while the volumes of a storage host change
//! /ZONE/mail/VM.EPOCH.HOST.STEP              ephemeral: a message between agents during a live migration
//! /ZONE/mail/HOST/ID                         ephemeral: a usage query, then the Usage of each VM on the host
//! /ZONE/jobs/HH/ID                           Job that targets a VM
//! /ZONE/jobs/HH/ID.any                       Job that targets another kind of resource
//! /ZONE/receipts/HH/ID                       Receipt
//! /ZONE/events/HH/ID                         LogEntry; HH: the last two digits of the id, which begins with the time
//! /ZONE/quotas/ID                            Quota of the account or domain ID
//! /ZONE/quotas/ID.project                    Quota of the project ID
//! /ZONE/quotaturns/ID                        QuotaTurn
//! ```

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Display;
use core::str::FromStr;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::catalog::{Cloud, Group, KeyPair, Offering, Removed, Template, Zone};
use crate::encryption::Member;
use crate::host::Host;
use crate::id::{
    AccountId, ClusterId, DomainId, GroupId, HostId, JobId, KeyPairId, OfferingId, PoolId, TemplateId,
    UserId, VmId, ZoneId,
};
use crate::identity::{Account, Domain, User};
use crate::job::Receipt;
use crate::migration::Destination;
use crate::network::Lease;
use crate::pool::Pool;
use crate::project::ProjectMember;
use crate::public_address::PublicRange;
use crate::resource::Resource;
use crate::scope::Scope;
use crate::setting_records::SettingValues;
use crate::topology::Cluster;
use crate::vm::Vm;
use crate::world::World;

/// The path of the cloud's root record.
pub const CLOUD: &str = Cloud::PATH;

/// The root of the znodes in which outside ZooKeeper clients read settings.
pub const PUBLISHED_SETTINGS: &str = "/settings";

/// Returns the path of a resource in the catalog, which all zones share.
fn in_catalog<R: Resource>(id: R::Id) -> String {
    R::path(ZoneId::from_bytes([0; 16]), id)
}

/// Returns the path of a zone's record.
pub fn zone(zone: ZoneId) -> String {
    in_catalog::<Zone>(zone)
}

/// Returns the parent path of the ranges of public addresses.
pub fn public_ranges() -> String {
    PublicRange::DIRECTORY.path(ZoneId::from_bytes([0; 16]))
}

/// Returns the path of the ephemeral znode that marks a `corral up` process as connected.
pub fn member_alive(zone: ZoneId, host: HostId) -> String {
    format!("{}/alive", Member::path(zone, host))
}

/// Returns the path of an offering.
pub fn offering(offering: OfferingId) -> String {
    in_catalog::<Offering>(offering)
}

/// Returns the path of a template.
pub fn template(template: TemplateId) -> String {
    in_catalog::<Template>(template)
}

/// Returns the path of a removed offering's tombstone. It is in the same directory as the offerings, and
/// earlier versions ignore it.
pub fn removed_offering(id: OfferingId) -> String {
    in_catalog::<Removed<Offering>>(id)
}

/// Returns the path of a template's tombstone.
pub fn removed_template(id: TemplateId) -> String {
    in_catalog::<Removed<Template>>(id)
}

/// Returns the path of an account.
pub fn account(account: AccountId) -> String {
    in_catalog::<Account>(account)
}

/// Returns the path of a domain.
pub fn domain(domain: DomainId) -> String {
    in_catalog::<Domain>(domain)
}

/// Returns the path of a user.
pub fn user(user: UserId) -> String {
    in_catalog::<User>(user)
}

/// Returns the path of an SSH key pair.
pub fn key_pair(key_pair: KeyPairId) -> String {
    in_catalog::<KeyPair>(key_pair)
}

/// Returns the path of an affinity group.
pub fn group(group: GroupId) -> String {
    in_catalog::<Group>(group)
}

/// Returns the path of the znode that reserves a resource's name, so that one owner cannot have two resources
/// of the same `kind` with that name.
pub fn catalog_name(kind: &str, owner: impl Display, name: &str) -> String {
    with_name(format!("/catalog/names/{kind}:{owner}:"), name)
}

/// Returns the path of the znode that reserves a project's name, ignoring case. It is a child of the domain's znode, so
/// that no version of Corral can delete a domain that has a project.
pub fn project_name(home: DomainId, name: &str) -> String {
    with_name(format!("{}/project:", domain(home)), &name.to_lowercase())
}

/// Returns the path of the znode that marks a member of a project. It is a child of the member's znode, so that no version
/// of Corral can delete the account or user without removing it from the project.
pub fn membership(member: &ProjectMember, project: AccountId) -> String {
    format!("{}/project.{project}", member.user.map_or_else(|| account(member.account), user))
}

fn with_name(mut path: String, name: &str) -> String {
    // Names may contain characters that are not allowed in a path.
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'@').remove(b' ');
    path.extend(utf8_percent_encode(name, ESCAPED));
    path
}

/// Returns the path of the leader election among a zone's controllers.
pub fn leader(zone: ZoneId) -> String {
    format!("/{zone}/leader")
}

/// Returns the path of the election of the process that raises and sends a zone's alerts.
pub fn alerter(zone: ZoneId) -> String {
    format!("/{zone}/alerter")
}

/// Returns the parent path of an account's VM names.
pub fn names(zone: ZoneId, account: AccountId) -> String {
    format!("/{zone}/names/{account}")
}

/// Returns the path of the znode that keeps a VM's name unique within its account.
pub fn name(zone: ZoneId, account: AccountId, name: &str) -> String {
    format!("/{zone}/names/{account}/{name}")
}

/// Returns the path of the znode that keeps a VM's IP address unique.
pub fn lease(zone: ZoneId, lease: Lease) -> String {
    format!("/{zone}/leases/{}", lease.0)
}

/// Returns the path of a VM's spec.
pub fn vm(zone: ZoneId, vm: VmId) -> String {
    Vm::path(zone, vm)
}

/// Returns the path of a VM's allocation, which the controller writes.
pub fn allocation(zone: ZoneId, vm: VmId) -> String {
    Vm::status_path(zone, vm)
}

/// Returns the path of a [`Receipt`].
pub fn receipt(zone: ZoneId, job: JobId) -> String {
    Receipt::path(zone, job)
}

/// Returns the path of the record of the resource that a scope stands for.
pub fn of_scope(zone: ZoneId, scope: Scope) -> String {
    match scope {
        Scope::Cloud => CLOUD.into(),
        // The default cluster always exists, but may have no record.
        Scope::Cluster(id) if id == ClusterId::default_of(zone) => CLOUD.into(),
        Scope::Cluster(id) => Cluster::path(zone, id),
        Scope::Host(id) => host(zone, id),
        Scope::Pool(id) => pool(zone, id),
        Scope::Domain(id) => domain(id),
        Scope::Account(id) => account(id),
    }
}

/// Returns the path of the values that were set for a scope.
pub fn settings(zone: ZoneId, scope: Scope) -> String {
    SettingValues::path(zone, scope.id())
}

/// Returns the parent path of a zone's hosts.
pub fn hosts(zone: ZoneId) -> String {
    format!("/{zone}/hosts")
}

/// Returns the path of a host's spec.
pub fn host(zone: ZoneId, host: HostId) -> String {
    Host::path(zone, host)
}

/// Returns the path of the ephemeral znode of a host's agent.
pub fn alive(zone: ZoneId, host: HostId) -> String {
    format!("/{zone}/hosts/{host}/alive")
}

/// Returns the path of the znode that describes a host's hardware and hypervisor.
pub fn facts(zone: ZoneId, host: HostId) -> String {
    format!("/{zone}/hosts/{host}/facts")
}

/// Returns the path of a host's plan (its desired state).
pub fn plan(zone: ZoneId, host: HostId) -> String {
    format!("/{zone}/hosts/{host}/plan")
}

/// Returns the path of a host's report (its observed state).
pub fn report(zone: ZoneId, host: HostId) -> String {
    Host::status_path(zone, host)
}

/// Returns the parent path of a zone's storage pools.
pub fn pools(zone: ZoneId) -> String {
    format!("/{zone}/pools")
}

/// Returns the path of a storage pool's spec.
pub fn pool(zone: ZoneId, pool: PoolId) -> String {
    Pool::path(zone, pool)
}

/// Returns the path of the ephemeral znode of a storage pool's agent.
pub fn pool_alive(zone: ZoneId, pool: PoolId) -> String {
    format!("/{zone}/pools/{pool}/alive")
}

/// Returns the path of a storage pool's plan (its desired state).
pub fn pool_plan(zone: ZoneId, pool: PoolId) -> String {
    format!("/{zone}/pools/{pool}/plan")
}

/// Returns the path of a storage pool's report (its observed state).
pub fn pool_report(zone: ZoneId, pool: PoolId) -> String {
    Pool::status_path(zone, pool)
}

/// Returns the path of the mark that proves that a Ceph pool belongs to this copy of the cloud. It is not a child of the
/// pool's znode, which earlier releases could then not delete.
pub fn pool_mark(zone: ZoneId, pool: PoolId) -> String {
    format!("/{zone}/marks/{pool}")
}

/// Returns the parent path of the per-host storage pool reports. Each of these reports lists only the volumes
/// that one host may use.
pub fn excerpts(zone: ZoneId) -> String {
    format!("/{zone}/excerpts")
}

/// Returns the parent path of the storage pool reports for `host`, which list only the volumes that this host
/// may use.
pub fn excerpts_for(zone: ZoneId, host: HostId) -> String {
    format!("/{zone}/excerpts/{host}")
}

/// Returns the path of the part of a storage pool's report that concerns one host.
pub fn excerpt(zone: ZoneId, host: HostId, pool: PoolId) -> String {
    format!("/{zone}/excerpts/{host}/{pool}")
}

/// Converts the path of a per-host storage pool report (an excerpt) to the path of the pool's full report.
/// Returns `None` for any other path.
pub fn report_of_excerpt(path: &str) -> Option<String> {
    let (zone, rest) = path.strip_prefix('/')?.split_once("/excerpts/")?;
    Some(pool_report(id(zone)?, id(rest.split_once('/')?.1)?))
}

/// Returns the parent path of the stamps of storage hosts.
pub fn stamps(zone: ZoneId) -> String {
    format!("/{zone}/stamps")
}

/// Returns the path of the number by which a storage host notices that its volumes were replaced by older copies.
pub fn stamp(zone: ZoneId, pool: PoolId) -> String {
    format!("/{zone}/stamps/{pool}")
}

/// Returns the parent path of the messages that agents exchange.
pub fn agent_messages(zone: ZoneId) -> String {
    format!("/{zone}/mail")
}

/// Returns the parent path of the usage queries that API servers send to a host.
pub fn usage_queries(zone: ZoneId, host: HostId) -> String {
    format!("/{zone}/mail/{host}")
}

/// Returns the path of the message that one agent sends the other at a step of a live migration.
pub fn migration_message(zone: ZoneId, vm: VmId, to: Destination, step: &str) -> String {
    format!("/{zone}/mail/{vm}.{}.{step}", to.grant())
}

/// Returns the empty znodes that a new cloud needs, parents first.
pub fn parents(zone: ZoneId) -> impl Iterator<Item = String> {
    let of_zone = ["", "/leader", "/names", "/leases"].map(|name| format!("/{zone}{name}"));
    ["/catalog".into(), "/catalog/names".into()].into_iter().chain(of_zone).chain(directories(zone).flatten())
}

/// Returns one list of znode paths per resource directory. Each list contains the empty znodes to create for
/// that directory, parents first.
pub fn directories(zone: ZoneId) -> impl Iterator<Item = Vec<String>> {
    let all = World::DIRECTORIES;
    // Skip duplicates, which occur because tombstones share a directory with the resources they replace.
    let distinct = all.iter().enumerate().filter(|(index, directory)| !all[..*index].contains(directory));
    distinct.map(move |(_, directory)| directory.znodes(zone))
}

fn id<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: uuid::Uuid = uuid::Uuid::from_bytes([0xab; 16]);
    const ZONE: ZoneId = ZoneId::from_bytes([1; 16]);

    #[test]
    fn znode_paths_of_records_are_the_same_as_in_the_released_version_and_are_recognized() {
        for (path, released) in [
            (CLOUD.into(), "/cloud"),
            (zone(ID.into()), "/catalog/zones/ID"),
            (offering(ID.into()), "/catalog/offerings/ID"),
            (removed_offering(ID.into()), "/catalog/offerings/ID.removed"),
            (template(ID.into()), "/catalog/templates/ID"),
            (removed_template(ID.into()), "/catalog/templates/ID.removed"),
            (key_pair(ID.into()), "/catalog/keypairs/ID"),
            (group(ID.into()), "/catalog/groups/ID"),
            (domain(ID.into()), "/catalog/domains/ID"),
            (account(ID.into()), "/catalog/accounts/ID"),
            (user(ID.into()), "/catalog/users/ID"),
            (vm(ZONE, ID.into()), "/ZONE/vms/ab/ID"),
            (allocation(ZONE, ID.into()), "/ZONE/vms/ab/ID/place"),
            (receipt(ZONE, ID.into()), "/ZONE/receipts/ab/ID"),
            (host(ZONE, ID.into()), "/ZONE/hosts/ID"),
            (alive(ZONE, ID.into()), "/ZONE/hosts/ID/alive"),
            (facts(ZONE, ID.into()), "/ZONE/hosts/ID/facts"),
            (plan(ZONE, ID.into()), "/ZONE/hosts/ID/plan"),
            (report(ZONE, ID.into()), "/ZONE/hosts/ID/report"),
            (pool(ZONE, ID.into()), "/ZONE/pools/ID"),
            (pool_alive(ZONE, ID.into()), "/ZONE/pools/ID/alive"),
            (pool_plan(ZONE, ID.into()), "/ZONE/pools/ID/plan"),
            (pool_report(ZONE, ID.into()), "/ZONE/pools/ID/report"),
        ] {
            assert_eq!(path, released.replace("ZONE", &format!("{ZONE}")).replace("ID", &format!("{ID}")));
            assert_eq!(World::default().version(&path), Some(None), "{path} has no table");
        }
    }

    #[test]
    fn directory_and_reservation_znodes_are_not_treated_as_records() {
        let guards = [
            name(ZONE, ID.into(), "web"),
            lease(ZONE, Lease([10, 77, 0, 2].into())),
            catalog_name("users", DomainId::ROOT, "../a"),
            project_name(DomainId::ROOT, "../a"),
            membership(
                &ProjectMember { account: ID.into(), user: None, role: crate::ProjectRole::Admin },
                ID.into(),
            ),
        ];
        for path in parents(ZONE).chain(guards) {
            assert_eq!(World::default().version(&path), None, "{path}");
        }
    }

    #[test]
    fn parent_znodes_are_listed_once_and_before_their_children() {
        let all: Vec<_> = parents(ZONE).collect();
        for (index, path) in all.iter().enumerate() {
            let (parent, _) = path.rsplit_once('/').unwrap();
            assert!(parent.is_empty() || all[..index].iter().any(|earlier| earlier == parent), "{path}");
            assert!(!all[..index].contains(path), "{path}");
        }
    }

    #[test]
    fn special_characters_in_a_catalog_name_are_percent_encoded_in_its_znode_path() {
        assert_eq!(catalog_name("users", 7, "a/ü b"), "/catalog/names/users:7:a%2F%C3%BC b");
        // These names are stored, so the encoding of no character may change.
        let name: String = (0..128_u8).map(char::from).chain("é€😀".chars()).collect();
        assert_eq!(
            with_name(String::new(), &name),
            "%00%01%02%03%04%05%06%07%08%09%0A%0B%0C%0D%0E%0F%10%11%12%13%14%15%16%17%18%19%1A%1B%1C%1D\
             %1E%1F %21%22%23%24%25%26%27%28%29%2A%2B%2C-.%2F0123456789%3A%3B%3C%3D%3E%3F@ABCDEFGHIJKLM\
             NOPQRSTUVWXYZ%5B%5C%5D%5E_%60abcdefghijklmnopqrstuvwxyz%7B%7C%7D%7E%7F%C3%A9%E2%82%AC%F0%9F\
             %98%80"
        );
    }
}
