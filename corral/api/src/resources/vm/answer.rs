//! The representation of a VM in API responses.

use std::net::Ipv4Addr;

use corral_model::{HostId, OfferingId, Role, TemplateId, Vm, VmAllocation, VmId, VmState, World, ZoneId};
use corral_planner::controller::impairment;
use serde::Serialize;
use uuid::Uuid;

use crate::auth::caller::Caller;
use crate::context::request::Request;
use crate::derived_id::derived_id;
use crate::output::fields::{Owner, Settings};
use crate::output::host_names::hide_host_names;
use crate::resources::catalog::{OS_NAME, OS_TYPE};
use crate::resources::group::GroupAnswer;
use crate::resources::nic::NicAnswer;
use crate::resources::security_group::GroupSummary;
use crate::resources::tag::TagAnswer;
use crate::time::time;

/// Returns the ID of the VM's `group`, which is the same for the account's VMs with that group name.
pub(super) fn group_id(vm: &Vm) -> Option<Uuid> {
    Some(derived_id(&format!("group {} of {}", vm.notes.group.as_ref()?, vm.account)))
}

/// The API representation of a VM. Only administrators see its host and its libvirt name.
#[derive(Serialize)]
pub(crate) struct VmAnswer {
    pub(super) id: VmId,
    name: String,
    displayname: String,
    state: String,
    /// The way in which a VM in the state `Running` or `Migrating` does not work.
    #[serde(skip_serializing_if = "Option::is_none")]
    corralhealth: Option<&'static str>,
    /// The reason for `corralhealth`.
    #[serde(skip_serializing_if = "Option::is_none")]
    corralreason: Option<String>,
    created: String,
    haenable: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    zoneid: Option<ZoneId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zonename: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hostid: Option<HostId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hostname: Option<String>,
    templateid: TemplateId,
    #[serde(skip_serializing_if = "Option::is_none")]
    templatename: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    templatedisplaytext: Option<String>,
    serviceofferingid: OfferingId,
    #[serde(skip_serializing_if = "Option::is_none")]
    serviceofferingname: Option<String>,
    pub(super) cpunumber: u32,
    pub(super) cpuspeed: u32,
    pub(super) memory: u32,
    guestosid: &'static str,
    ostypeid: &'static str,
    osdisplayname: &'static str,
    hypervisor: &'static str,
    arch: &'static str,
    rootdeviceid: u8,
    rootdevicetype: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    ipaddress: Option<Ipv4Addr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    instancename: Option<String>,
    passwordenabled: bool,
    isdynamicallyscalable: bool,
    displayvm: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    groupid: Option<Uuid>,
    #[serde(skip_serializing_if = "Option::is_none")]
    keypair: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    keypairs: Option<String>,
    nic: Vec<NicAnswer>,
    securitygroup: Vec<GroupSummary>,
    affinitygroup: Vec<GroupAnswer>,
    tags: Vec<TagAnswer>,
    #[serde(skip_serializing_if = "Option::is_none")]
    details: Option<Details>,
    boottype: &'static str,
    /// Omitted for UEFI, which has only one mode. Terraform would otherwise replace a VM whose configuration
    /// does not spell `boot_mode` exactly as the response does.
    #[serde(skip_serializing_if = "Option::is_none")]
    bootmode: Option<&'static str>,
    deleteprotection: bool,
    #[serde(flatten)]
    owner: Option<Owner>,
    #[serde(flatten)]
    settings: Settings,
    #[serde(flatten)]
    extras: Extras,
}

impl VmAnswer {
    /// Builds the API representation of the stored VM `id`. Returns `None` if there is no such VM.
    pub(crate) fn find(world: &World, caller: Caller, id: VmId) -> Option<Self> {
        Some(Self::new(world, caller, id, world.vms.spec(id)?))
    }

    /// Builds the API representation of a VM from the spec `vm`, which does not have to be in the cluster
    /// state yet.
    pub(super) fn new(world: &World, caller: Caller, id: VmId, vm: &Vm) -> Self {
        let allocation = world.vms.status(id).map(|allocation| &allocation.record);
        Self::in_state(world, caller, id, vm, allocation, VmState::of(world, id))
    }

    pub(crate) fn in_state(
        world: &World,
        caller: Caller,
        id: VmId,
        vm: &Vm,
        allocation: Option<&VmAllocation>,
        state: VmState,
    ) -> Self {
        let zone = world.zone();
        let is_on_host =
            matches!(state, VmState::Running | VmState::Migrating | VmState::Starting | VmState::Stopping);
        let is_admin = caller.role == Role::Admin;
        let host = allocation.and_then(|allocation| allocation.host).filter(|_| is_on_host && is_admin);
        let groups =
            vm.groups.iter().filter_map(|id| Some(GroupAnswer::new(world, *id, world.groups.get(id)?)));
        let keys: Vec<_> = vm.seed.keys.iter().map(|key| key.name.as_str()).collect();
        let remark = allocation.and_then(|allocation| allocation.remark.as_ref());
        let remark = remark.map(|remark| hide_host_names(world, caller.role, remark));
        // The allocation of an expunged VM comes from its job, so the NIC cannot be looked up in `world`.
        let nics = allocation.map(|allocation| NicAnswer::all(world, id, allocation));
        let impaired =
            impairment(world, id).filter(|_| matches!(state, VmState::Running | VmState::Migrating));
        Self {
            id,
            name: vm.name.clone(),
            displayname: vm.display_name.clone(),
            state: state.to_string(),
            corralhealth: impaired.map(|(impairment, _)| impairment.name()),
            corralreason: impaired.map(|(_, reason)| reason.into()),
            created: time(vm.created_ms),
            haenable: vm.restart,
            zoneid: zone.map(|(id, _)| id),
            zonename: zone.map(|(_, zone)| zone.name.clone()),
            hostid: host,
            hostname: host.and_then(|host| Some(world.hosts.get(&host)?.host.as_ref()?.name.clone())),
            templateid: vm.template,
            templatename: world.template_name(vm.template).map(Into::into),
            templatedisplaytext: world.template_display_text(vm.template).map(Into::into),
            serviceofferingid: vm.offering,
            serviceofferingname: world.offering_name(vm.offering).map(Into::into),
            cpunumber: vm.size.cpus,
            cpuspeed: vm.size.mhz,
            memory: vm.size.memory_mib,
            guestosid: OS_TYPE,
            ostypeid: OS_TYPE,
            osdisplayname: OS_NAME,
            hypervisor: "KVM",
            arch: "x86_64",
            rootdeviceid: 0,
            rootdevicetype: "ROOT",
            ipaddress: allocation.map(|allocation| allocation.lease.0),
            instancename: is_admin.then(|| format!("corral-{id}")),
            passwordenabled: false,
            isdynamicallyscalable: false,
            displayvm: true,
            group: vm.notes.group.clone(),
            groupid: group_id(vm),
            keypair: keys.first().map(|&name| name.into()),
            keypairs: (!keys.is_empty()).then(|| keys.join(",")),
            nic: nics.unwrap_or_default(),
            securitygroup: GroupSummary::of_vm(world, vm),
            affinitygroup: groups.collect(),
            tags: TagAnswer::all(world, vm.account, "UserVm", &id.to_string(), &vm.notes),
            details: remark.map(|why| Details { why: Some(why), waits: None }),
            boottype: if vm.uefi { "Uefi" } else { "Bios" },
            bootmode: (!vm.uefi).then_some("legacy"),
            deleteprotection: false,
            owner: Owner::new(world, vm.account),
            settings: vm.notes.settings.clone(),
            extras: Extras::default(),
        }
    }

    /// Adds the VM's cloud-init user data to the response. VM lists omit it by default because it can be
    /// long. Damaged user data is omitted, so that it does not make a whole list fail.
    pub(super) fn with_user_data(mut self, request: &Request<'_>, vm: &Vm) -> Self {
        self.extras.userdata = request.user_data(vm).unwrap_or_default();
        self
    }

    /// Adds to the response an explanation of what the VM's current job is waiting for.
    pub(super) fn waiting_for(mut self, obstacle: String) -> Self {
        let why = self.details.as_ref().and_then(|details| details.why.clone());
        self.extras.details = Some(Details { why, waits: Some(obstacle) });
        self
    }
}

#[derive(Serialize)]
struct Details {
    /// The reason why the VM is in its current state.
    #[serde(skip_serializing_if = "Option::is_none")]
    why: Option<String>,
    /// The reason why the current job cannot proceed.
    #[serde(skip_serializing_if = "Option::is_none")]
    waits: Option<String>,
}

/// VM response fields that only some commands add. If `details` is set here, it overrides
/// `VmAnswer::details`.
#[derive(Default, Serialize)]
struct Extras {
    #[serde(skip_serializing_if = "Option::is_none")]
    details: Option<Details>,
    #[serde(skip_serializing_if = "Option::is_none")]
    userdata: Option<String>,
}
