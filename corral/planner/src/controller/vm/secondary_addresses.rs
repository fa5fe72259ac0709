//! The jobs that add and remove the secondary addresses of a VM's NICs.
//!
//! Each job is one transaction, and waits for no host. An address can therefore leave a VM whose host is lost.

use alloc::format;
use alloc::string::String;

use corral_model::{
    Failure, FailureKind, NetworkId, NicId, NicRequest, SecondaryAddress, SecondaryAddressId,
    SecondaryRequest, TargetState,
};

use super::planner::{DeployedVm, VmJob, VmPlanner};
use crate::controller::nic::{self, Refusal};

/// The maximum number of secondary addresses of one NIC.
const NIC_ADDRESSES_MAX: usize = 10;

/// The maximum number of secondary addresses that an account has in the shared network, whose range all accounts
/// need. It does not apply to root administrators.
const SHARED_ADDRESSES_MAX: usize = 20;

impl VmPlanner<'_, '_> {
    pub(super) fn add_address(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>, request: SecondaryRequest) {
        let world = self.world;
        let is_alive = matches!(vm.allocation.wanted, TargetState::Running | TargetState::Stopped);
        let Some(nic) = world.nics_of(vm.id).find(|nic| nic.id == request.nic && is_alive) else {
            return self.fail(
                job,
                vm,
                FailureKind::Refused,
                "the NIC was removed, or its VM was destroyed".into(),
            );
        };
        let is_sibling = |other| world.vms.spec(other).is_some_and(|spec| spec.account == vm.spec.account);
        // The account's addresses are counted in the stored records, which lack this round's decisions.
        if self.is_capped(vm, nic.network) && self.round.followed.iter().copied().any(is_sibling) {
            return self.supervise(vm);
        }
        if let Some(text) = self.exceeded_limit(vm, nic.id, nic.network) {
            return self.fail(job, vm, FailureKind::Refused, text);
        }
        let wanted = NicRequest { id: nic.id, network: nic.network, address: request.address, mac: None };
        match nic::allocate_secondary(self.round, vm.id, vm.spec, wanted) {
            Ok((lease, reserved)) => {
                let mut allocation = vm.copy_allocation();
                let address = SecondaryAddress { id: request.id, nic: nic.id, network: nic.network, lease };
                allocation.secondary_addresses.push(address);
                self.round.push(reserved);
                let transaction = self.set_allocation(vm, &allocation);
                job.finish(self.round, transaction, None);
            }
            Err(Refusal { failure: Failure { kind, text, .. }, guard, .. }) => {
                self.round.push(guard);
                self.fail(job, vm, kind, text);
            }
        }
    }

    pub(super) fn remove_address(&mut self, job: &VmJob<'_>, vm: DeployedVm<'_>, id: SecondaryAddressId) {
        let mut allocation = vm.copy_allocation();
        allocation.secondary_addresses.retain(|address| address.id != id);
        let transaction = self.set_allocation(vm, &allocation);
        job.finish(self.round, transaction, None);
    }

    fn is_capped(&self, vm: DeployedVm<'_>, network: NetworkId) -> bool {
        network == self.round.shared_network() && !self.world.is_root_admin(vm.spec.account)
    }

    fn exceeded_limit(&self, vm: DeployedVm<'_>, nic: NicId, network: NetworkId) -> Option<String> {
        let world = self.world;
        if world.secondary_addresses_of(vm.id).filter(|it| it.nic == nic).count() >= NIC_ADDRESSES_MAX {
            return Some(format!(
                "a NIC can have at most {NIC_ADDRESSES_MAX} secondary addresses; remove one first"
            ));
        }
        let own = world.vms.specs().filter(|(_, spec)| spec.account == vm.spec.account);
        let used =
            own.flat_map(|(id, _)| world.secondary_addresses_of(id)).filter(|it| it.network == network);
        (self.is_capped(vm, network) && used.count() >= SHARED_ADDRESSES_MAX).then(|| {
            format!(
                "an account can have at most {SHARED_ADDRESSES_MAX} secondary addresses in the shared network; \
                 remove one, or use an isolated network"
            )
        })
    }
}
