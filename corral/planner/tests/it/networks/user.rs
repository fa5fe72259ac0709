//! Simulates users' changes to networks by writing the same records as the API does.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use corral_model::{
    AccountId, Algorithm, Balancer, BalancerProtocol, Cidr, Ipv6Prefix, Ipv6PrefixId, Ipv6Subnet, Ipv6Uplink,
    JobId, Lease, NetworkCommand, NetworkId, NetworkRole, NetworkSpec, NicId, NicRequest, Notes,
    PublicAddress, PublicAddressId, PublicRange, PublicRangeId, Resource as _, Rule, RuleAction, RuleId,
    SecondaryAddressId, SecondaryRequest, Transaction, Vm, VmCommand, VmId, path,
};
use corral_planner::settings::{self, NetworkSetting};

use crate::cloud::Cloud;
use crate::simulation::{ACCOUNT, ZONE};

pub(crate) const SHARED: NetworkId = NetworkId::default_of(ZONE);
pub(crate) const STRANGER: AccountId = AccountId::from_bytes([9; 16]);

impl Cloud {
    pub(crate) fn set(&mut self, setting: NetworkSetting) {
        self.commit(&settings::change(self.world(), setting).unwrap());
    }

    /// Makes `count` addresses on the uplink available.
    pub(crate) fn add_uplink(&mut self, count: u8) {
        self.set(NetworkSetting::Uplink(Some("eth1".into())));
        let [router, first, last] = [1, 1, 1 + count].map(|number| Ipv4Addr::new(198, 51, 100, number));
        let range = PublicRange { subnet: Cidr::new(router, 24), router, first, last };
        let id = PublicRangeId::from_bytes(self.new_id());
        self.commit(&Transaction::default().create(PublicRange::path(ZONE, id), &range));
    }

    /// Creates an isolated network. Every network created this way has the same address range, with room for
    /// five NICs. It also gets an IPv6 subnet.
    pub(crate) fn create_network(&mut self, account: AccountId) -> NetworkId {
        self.create_network_as(account, NetworkRole::Plain)
    }

    pub(super) fn create_network_as(&mut self, account: AccountId, role: NetworkRole) -> NetworkId {
        let (id, router) = (NetworkId::from_bytes(self.new_id()), Ipv4Addr::new(10, 1, 0, 1));
        let ipv6 = self.free_subnet().filter(|_| !matches!(role, NetworkRole::Vpc(_)));
        let spec = NetworkSpec {
            name: "back".into(),
            display_text: String::new(),
            account: Some(account),
            role,
            range: Cidr::new(router, 29),
            router,
            ipv6,
            domain: "back.internal".into(),
            mtu: NetworkSpec::MTU,
            network_rate: None,
            egress_allowed: false,
            deleted: false,
            created_ms: self.now_ms,
            notes: Notes::default(),
        };
        let mut transaction = Transaction::default().create(NetworkSpec::path(ZONE, id), &spec);
        if let Some(subnet) = spec.ipv6 {
            transaction = transaction.create(subnet.reservation_path(ZONE), &id);
        }
        self.commit(&transaction);
        id
    }

    /// Returns the lowest IPv6 subnet that no network's record has.
    pub(crate) fn free_subnet(&self) -> Option<Ipv6Subnet> {
        let world = self.world();
        let id = PublicRangeId::from_bytes([6; 16]);
        let uplink =
            Ipv6Uplink { id, subnet: "2001:db8::/64".parse().unwrap(), router: "fe80::1".parse().unwrap() };
        let prefix = Ipv6Prefix { range: "2001:db8:100::/56".parse().unwrap(), created_ms: 0 };
        let is_taken =
            |range| world.nets.specs().any(|(_, spec)| spec.ipv6.is_some_and(|it| it.range == range));
        let range = prefix.subnets().find(|&range| !is_taken(range))?;
        Some(Ipv6Subnet { prefix: Ipv6PrefixId::from_bytes([6; 16]), range, uplink })
    }

    pub(crate) fn delete_network(&mut self, id: NetworkId) -> JobId {
        let before = self.world().nets.spec(id).unwrap();
        let spec = NetworkSpec { deleted: true, ..before.record.clone() };
        self.commit(&Transaction::default().set(NetworkSpec::path(ZONE, id), before, &spec));
        self.submit(id, &NetworkCommand::Delete)
    }

    pub(crate) fn associate(&mut self, network: NetworkId) -> (PublicAddressId, JobId) {
        let id = PublicAddressId::from_bytes(self.new_id());
        let request = PublicAddress {
            tier: None,
            account: self.world().nets.spec(network).and_then(|spec| spec.account).unwrap_or(ACCOUNT),
            network,
            requested: None,
            source_nat: false,
            static_nat: None,
            static_nat_address: None,
            released: false,
            created_ms: self.now_ms,
            notes: Notes::default(),
            rules: BTreeSet::new(),
        };
        self.commit(&Transaction::default().create(PublicAddress::path(ZONE, id), &request));
        (id, self.submit(network, &NetworkCommand::Associate(id)))
    }

    pub(crate) fn change_address(&mut self, id: PublicAddressId, change: impl FnOnce(&mut PublicAddress)) {
        let before = self.world().public_addresses.spec(id).unwrap();
        let mut request = before.record.clone();
        change(&mut request);
        self.commit(&Transaction::default().set(PublicAddress::path(ZONE, id), before, &request));
    }

    pub(crate) fn release(&mut self, id: PublicAddressId) -> JobId {
        self.change_address(id, |request| request.released = true);
        let network = self.world().public_addresses.spec(id).unwrap().network;
        self.submit(network, &NetworkCommand::Release(id))
    }

    pub(crate) fn add_rule(&mut self, network: NetworkId, action: RuleAction) -> RuleId {
        let rule =
            Rule { account: ACCOUNT, action, tier: None, created_ms: self.now_ms, notes: Notes::default() };
        let id = RuleId::from_bytes(self.new_id());
        self.commit(&Transaction::default().create(NetworkSpec::rule_path(ZONE, network, id), &rule));
        self.submit(network, &NetworkCommand::Apply);
        id
    }

    pub(crate) fn add_balancer(&mut self, address: PublicAddressId, members: BTreeSet<VmId>) -> RuleId {
        let balancer = Balancer {
            name: "web".into(),
            description: String::new(),
            address,
            protocol: BalancerProtocol::Tcp,
            public_port: 80,
            private_port: 80,
            algorithm: Algorithm::RoundRobin,
            sources: Vec::new(),
            members,
            member_addresses: Default::default(),
            health_check: None,
            certificate: None,
            is_http: false,
        };
        let network = self.world().public_addresses.spec(address).unwrap().network;
        self.add_rule(network, RuleAction::Balance(balancer))
    }

    pub(crate) fn nic(&mut self, network: NetworkId, address: Option<[u8; 4]>) -> NicRequest {
        NicRequest {
            id: NicId::from_bytes(self.new_id()),
            network,
            address: address.map(|it| Lease(it.into())),
            mac: None,
        }
    }

    /// Deploys a small VM that is restarted after a crash.
    pub(crate) fn deploy_with(&mut self, nics: Vec<NicRequest>) -> (VmId, JobId) {
        let vm = self.create_vm(|vm| (vm.nics, vm.restart, vm.size.memory_mib) = (nics, true, 100));
        (vm, self.submit(vm, &VmCommand::Deploy { start: true, host: None }))
    }

    pub(crate) fn change_vm(&mut self, id: VmId, change: impl FnOnce(&mut Vm)) {
        let before = self.world().vms.spec(id).unwrap();
        let mut vm = before.record.clone();
        change(&mut vm);
        self.commit(&Transaction::default().set(path::vm(ZONE, id), before, &vm));
    }

    pub(crate) fn update_nics(&mut self, id: VmId, change: impl FnOnce(&mut Vec<NicRequest>)) -> JobId {
        self.change_vm(id, |vm| {
            vm.nics = vm.requested_nics(ZONE, id).collect();
            change(&mut vm.nics);
        });
        self.submit(id, &VmCommand::UpdateNics)
    }

    /// Requests a secondary address for the VM's last NIC, if it has any.
    pub(crate) fn add_secondary(&mut self, vm: VmId, address: Option<[u8; 4]>) -> Option<JobId> {
        let nic = self.world().nics_of(vm).last()?.id;
        let (id, address) =
            (SecondaryAddressId::from_bytes(self.new_id()), address.map(|it| Lease(it.into())));
        Some(self.submit(vm, &VmCommand::AddAddress(SecondaryRequest { id, nic, address })))
    }

    /// Releases the VM's first secondary address, if it has any.
    pub(crate) fn remove_secondary(&mut self, vm: VmId) -> Option<JobId> {
        let id = self.world().secondary_addresses_of(vm).next()?.id;
        Some(self.submit(vm, &VmCommand::RemoveAddress(id)))
    }

    /// Makes a random change to networks. It may be one that the API would refuse, as if two requests had raced.
    pub(crate) fn change_networks_randomly(&mut self) {
        let world = self.ensemble.snapshot();
        let networks: Vec<_> = world.nets.specs().map(|(id, _)| id).collect();
        let Some(&network) = self.rng.choice(&networks) else { return };
        let vm = self.rng.choice(world.vms.keys()).copied();
        let address = self.rng.choice(world.public_addresses.keys()).copied();
        let drawn = [10, 1, 0, self.rng.u8(0..9)];
        let wanted = (self.rng.u8(0..4) == 0).then_some(drawn);
        let nic = self.nic(network, wanted);
        match (self.rng.u8(0..19), vm, address) {
            (0..2, ..) => {
                let account = if self.rng.u8(0..4) == 0 { STRANGER } else { ACCOUNT };
                self.create_network(account);
            }
            (2, ..) if network != SHARED => _ = self.delete_network(network),
            (3..6, ..) => _ = self.associate(world.gateway_network(network)),
            (6..9, _, Some(address)) => _ = self.release(address),
            (9, ..) => _ = self.submit(world.gateway_network(network), &NetworkCommand::Restart),
            (10, Some(vm), _) => _ = self.update_nics(vm, |nics| nics.push(nic)),
            (11, Some(vm), _) => _ = self.update_nics(vm, |nics| nics.truncate(1)),
            (12, Some(vm), Some(address)) => self.change_address(address, |it| it.static_nat = Some(vm)),
            (13, _, Some(address))
                if networks.contains(&world.public_addresses.spec(address).unwrap().network) =>
            {
                self.add_balancer(address, world.vms.keys().copied().collect());
            }
            (14, ..) => _ = self.deploy_with(vec![nic]),
            (16 | 17, Some(vm), _) => _ = self.add_secondary(vm, wanted),
            (18, Some(vm), _) => _ = self.remove_secondary(vm),
            _ => {}
        }
    }
}
