//! Derives the limits of disks, NICs and gateways from offerings and settings.

use crate::disk_rates::{DiskRate, DiskRates};
use crate::id::{AccountId, PublicAddressId, VmId, VolumeId};
use crate::network_limits::{DaemonLimits, GatewayLimits, TrafficLimits};
use crate::network_records::NetworkSpec;
use crate::public_address::PublicAddress;
use crate::scope::Scope;
use crate::settings::{
    DISK_BYTES_READ_RATE, DISK_BYTES_WRITE_RATE, DISK_IOPS_READ_RATE, DISK_IOPS_WRITE_RATE,
    NETWORK_ADDRESS_CONNECTIONS, NETWORK_GATEWAY_CPU, NETWORK_GATEWAY_MEMORY, NETWORK_THROTTLING_RATE,
    Setting, VM_NETWORK_CONNECTIONS, VM_NETWORK_THROTTLING_RATE,
};
use crate::vm::Vm;
use crate::world::World;

impl TrafficLimits {
    /// Turns the [defaults](World::default_nic_limits) of a VM's account into the limits of each of the VM's NICs.
    #[must_use]
    pub fn with_offering_of(self, vm: &Vm) -> Self {
        Self { rate: vm.network_rate.or(self.rate), ..self }
    }
}

impl DiskRates {
    /// Replaces each missing limit with the default that applies to `scope`.
    pub fn or_defaults(self, world: &World, scope: Scope) -> Self {
        let or = |own: DiskRate, setting| match own.rate {
            0 => DiskRate { rate: world.setting(setting, scope), ..DiskRate::default() },
            _ => own,
        };
        Self {
            bytes_read: or(self.bytes_read, &DISK_BYTES_READ_RATE),
            bytes_write: or(self.bytes_write, &DISK_BYTES_WRITE_RATE),
            iops_read: or(self.iops_read, &DISK_IOPS_READ_RATE),
            iops_write: or(self.iops_write, &DISK_IOPS_WRITE_RATE),
        }
    }
}

impl World {
    /// Returns the limits that a volume gets when `vm` next opens it.
    pub fn disk_rates(&self, vm: VmId, volume: VolumeId) -> DiskRates {
        let Some(spec) = self.vms.spec(vm) else { return DiskRates::default() };
        let own = if volume == VolumeId::root_of(vm) {
            spec.disk_rates
        } else {
            let offering = self.data_volumes.spec(volume).and_then(|volume| volume.offering);
            offering.and_then(|id| self.disk_offerings.get(&id)).map_or_default(|it| it.rates)
        };
        own.or_defaults(self, Scope::Account(spec.account))
    }

    /// Returns the limits of an account's NICs, unless a service offering has a rate.
    pub fn default_nic_limits(&self, account: AccountId) -> TrafficLimits {
        TrafficLimits {
            rate: self.limit(&VM_NETWORK_THROTTLING_RATE, account),
            connections: self.limit(&VM_NETWORK_CONNECTIONS, account),
        }
    }

    /// Returns the rate between a network and its gateway, in Mbit/s. The shared network has a rate for each
    /// [public address](Self::address_limits) instead.
    pub fn gateway_rate(&self, network: &NetworkSpec) -> Option<u32> {
        network.network_rate.or_else(|| self.limit(&NETWORK_THROTTLING_RATE, network.account?))
    }

    /// Returns the limits of a public address.
    pub fn address_limits(&self, address: &PublicAddress) -> TrafficLimits {
        let is_shared = self.nets.spec(address.network).is_some_and(|network| network.account.is_none());
        TrafficLimits {
            rate: self.limit(&NETWORK_THROTTLING_RATE, address.account).filter(|_| is_shared),
            connections: self.limit(&NETWORK_ADDRESS_CONNECTIONS, address.account),
        }
    }

    /// Returns the limits of the gateway of `network`, which holds the public addresses `held`.
    pub fn gateway_limits(
        &self,
        network: &NetworkSpec,
        held: impl Iterator<Item = PublicAddressId>,
    ) -> GatewayLimits {
        let nic_connections = network.account.and_then(|owner| self.limit(&VM_NETWORK_CONNECTIONS, owner));
        let mut limits = GatewayLimits { nic_connections, ..GatewayLimits::default() };
        limits.daemons.extend(network.account.and_then(|owner| self.daemon_limits(owner)));
        for (id, address) in held.filter_map(|id| Some((id, self.public_addresses.spec(id)?))) {
            limits
                .addresses
                .extend(Some((id, self.address_limits(address))).filter(|(_, it)| !it.is_empty()));
            limits.daemons.extend(self.daemon_limits(address.account));
        }
        limits
    }

    fn daemon_limits(&self, account: AccountId) -> Option<(AccountId, DaemonLimits)> {
        let limits = DaemonLimits {
            cpu_percent: self.limit(&NETWORK_GATEWAY_CPU, account),
            memory_mib: self.limit(&NETWORK_GATEWAY_MEMORY, account),
        };
        (limits != DaemonLimits::default()).then_some((account, limits))
    }

    /// Reads a limit. As in CloudStack, both 0 and -1 mean that there is none.
    fn limit(&self, setting: &Setting<i64>, account: AccountId) -> Option<u32> {
        u32::try_from(self.setting(setting, Scope::Account(account))).ok().filter(|&limit| limit > 0)
    }
}
