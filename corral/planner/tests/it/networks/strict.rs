//! The records from which agents enforce the strict profile: the protected set, and the accounts and names of VMs.

use corral_model::settings::SECURITY_ALLOW_EMULATION;
use corral_model::{
    Account, AccountId, DomainId, EndpointOwner, HostAddresses, Member, Resource as _, Role, Scope,
    Transaction, VmId, path, settings,
};
use serde_json::json;

use super::user::{SHARED, STRANGER};
use super::{balanced_cloud, overlay_cloud, random_step};
use crate::cloud::Cloud;
use crate::simulation::{ACCOUNT, ZONE};

impl Cloud {
    fn switch_profile(&mut self, is_strict: bool) {
        let world = self.world();
        let mut zone = world.zone().unwrap().1.clone();
        zone.networking.strict = is_strict;
        let emulation = &SECURITY_ALLOW_EMULATION.definition;
        let transaction = settings::store(world, ZONE, emulation, Scope::Cloud, Some("true"))
            .overwrite(path::zone(ZONE), &zone);
        self.commit(&transaction);
        self.settle();
    }

    fn names_in_guests(&self, vm: VmId) -> (Option<AccountId>, &str, &str) {
        let lease = self.world().nics_of(vm).next().unwrap().lease;
        let endpoint = self.world().nets[&SHARED].endpoint(lease).unwrap();
        (endpoint.account, &endpoint.name, &endpoint.qualified_name)
    }
}

fn account(name: &str, role: Role) -> Account {
    let record = json!({ "name": name, "domain": DomainId::ROOT, "role": role, "standing": "enabled", "created_ms": 0 });
    serde_json::from_value(record).unwrap()
}

#[test]
fn strict_profile_leaves_short_names_only_to_administrators() {
    let mut cloud = overlay_cloud(0, 2);
    let [ordinary, admin] =
        [(STRANGER, "alice", Role::User), (ACCOUNT, "admin", Role::Admin)].map(|(id, name, role)| {
            let known = cloud.world().accounts.get(&id);
            cloud.commit(&Transaction::default().put(path::account(id), known, &account(name, role)));
            let vm = cloud.create_vm(|vm| vm.account = id);
            cloud.change_vm(vm, |vm| vm.name = "web".into());
            cloud.submit(vm, &corral_model::VmCommand::Deploy { start: true, host: None });
            cloud.settle();
            vm
        });
    assert_eq!([ordinary, admin].map(|vm| cloud.names_in_guests(vm)), [(None, "web", ""), (None, "", "")]);
    cloud.switch_profile(true);
    assert_eq!(cloud.names_in_guests(ordinary), (Some(STRANGER), "", "web.alice"));
    assert_eq!(cloud.names_in_guests(admin), (Some(ACCOUNT), "web", "web.admin"));
    cloud.switch_profile(false);
    assert_eq!([ordinary, admin].map(|vm| cloud.names_in_guests(vm)), [(None, "", ""), (None, "web", "")]);
}

#[test]
fn account_name_that_could_be_a_top_level_domain_gets_a_suffix() {
    for (name, domain, label) in [
        ("alice", DomainId::ROOT, "alice"),
        ("com", DomainId::ROOT, "com-07070707"),
        ("io", DomainId::ROOT, "io-07070707"),
        ("Alice B.", DomainId::ROOT, "alice-b-07070707"),
        ("é", DomainId::ROOT, "07070707"),
        ("alice", DomainId::from_bytes([5; 16]), "alice-07070707"),
    ] {
        let account = Account { domain, ..account(name, Role::User) };
        assert_eq!(account.dns_label(AccountId::from_bytes([7; 16])), label);
    }
}

#[test]
fn protected_set_follows_a_hosts_subnets_but_not_its_failure() {
    let (mut cloud, ..) = balanced_cloud(0, 3, 3);
    let host = *cloud.hosts.keys().next().unwrap();
    let network = HostAddresses { subnets: "192.0.2.0/24".parse().unwrap(), ..HostAddresses::default() };
    let member = Member { network: Some(network), ..Member::default() };
    cloud.commit(&Transaction::default().create(Member::path(ZONE, host), &member));
    cloud.settle();
    cloud.switch_profile(true);
    let before = cloud.world().protected_sets[&ZONE].clone();
    assert!(before.addresses.contains([192, 0, 2, 9].into()));
    cloud.partition_host(0);
    cloud.run_for(20);
    assert_eq!(cloud.world().protected_sets[&ZONE], before);
}

#[test]
fn strict_cloud_keeps_its_records_current_under_all_faults() {
    for seed in 0..zabra_testkit::rounds(4) as u64 {
        let (mut cloud, ..) = balanced_cloud(seed, 3, 2);
        cloud.switch_profile(true);
        cloud.take_backup();
        crate::simulate(&mut cloud, seed, random_step);
        cloud.assert_networks_converged(seed);
        let world = cloud.world();
        assert_eq!(world.protected(), Some(&world.protected_set()));
        for (_, endpoint) in world.nets[&SHARED].endpoints() {
            if let EndpointOwner::Vm(vm) = endpoint.owner {
                assert_eq!(endpoint.account, Some(world.vms.spec(vm).unwrap().account), "seed {seed}");
            }
        }
    }
}
