//! API commands with constant responses: capabilities, hypervisors, OS types, and empty lists for resource
//! kinds that Corral does not have.

use corral_model::World;
use serde::Serialize;

use crate::command::{Command, PAGE, flag, id, list, text};
use crate::context::networks::has_overlay;
use crate::context::request::Request;
use crate::context::volumes::{SIZE_MAX_GIB, has_volumes};
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::output::rows::{filtered, keep, to_rows};

/// The id of the only OS type. Corral treats all guest systems alike.
pub(super) const OS_TYPE: &str = "00000000-0000-4000-8000-000000000002";
pub(super) const OS_NAME: &str = "Other Linux (64-bit)";

/// The id of the only physical network, which connects the hosts.
pub(super) const PHYSICAL_NETWORK: &str = "00000000-0000-4000-8000-000000000004";

/// The CloudStack release that this API is compatible with.
pub(super) const RELEASE: &str = "4.22.0.0";

pub(super) const CAPABILITIES: &[Command] =
    &[Command::read("listCapabilities", "Lists the capabilities of this cloud", capabilities)];

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listHypervisors", "Lists hypervisors", hypervisors).takes(&[id("zoneid")]),
    Command::read("listOsTypes", "Lists guest OS types", os_types)
        .takes(&[
            id("id"),
            list("ids"),
            text("description"),
            flag("fordisplay").always("true"),
            id("oscategoryid").never(),
        ])
        .shares(&[PAGE]),
    Command::empty_list("listAutoScaleVmGroups"),
    Command::empty_list("listIpForwardingRules"),
    Command::empty_list("listIsos"),
    Command::empty_list("listLBStickinessPolicies"),
    Command::empty_list("listLdapConfigurations"),
    Command::empty_list("listNetworkACLLists"),
    // CloudStack's Kubernetes provider calls this in every network when a service loses a port.
    Command::empty_list("listNetworkACLs"),
    Command::empty_list("listProjects"),
    Command::empty_list("listUserData"),
    Command::empty_list("listVPCOfferings"),
    Command::empty_list("listVPCs"),
];

fn capabilities(request: &Request<'_>) -> Result<Answer, ApiError> {
    Ok(Answer::named("capability", &CapabilitiesAnswer::new(request.world)))
}

fn hypervisors(request: &Request<'_>) -> Result<Answer, ApiError> {
    // -1 stands for all zones.
    if !request.parameters.allows("zoneid", "-1") {
        request.check_zone()?;
    }
    Ok(Answer::list("hypervisor", 1, &[HypervisorAnswer { name: "KVM" }]))
}

fn os_types(request: &Request<'_>) -> Result<Answer, ApiError> {
    let only = OsTypeAnswer { id: OS_TYPE, name: OS_NAME, description: OS_NAME, isuserdefined: false };
    let mut rows = to_rows([only]);
    keep(&mut rows, request.parameters, &["description"])?;
    filtered("ostype", rows, request.parameters)
}

#[derive(Serialize)]
struct CapabilitiesAnswer {
    cloudstackversion: &'static str,
    securitygroupsenabled: bool,
    dynamicrolesenabled: bool,
    allowuserviewdestroyedvm: bool,
    allowuserexpungerecovervm: bool,
    defaultuipagesize: u8,
    kvmsnapshotenabled: bool,
    userpublictemplateenabled: bool,
    projectinviterequired: bool,
    customdiskofferingminsize: u64,
    customdiskofferingmaxsize: u64,
    allowuserexpungerecovervolume: bool,
}

impl CapabilitiesAnswer {
    fn new(world: &World) -> Self {
        Self {
            cloudstackversion: RELEASE,
            securitygroupsenabled: has_overlay(world),
            dynamicrolesenabled: false,
            allowuserviewdestroyedvm: true,
            allowuserexpungerecovervm: true,
            defaultuipagesize: 20,
            kvmsnapshotenabled: has_volumes(world),
            userpublictemplateenabled: true,
            projectinviterequired: false,
            customdiskofferingminsize: 1,
            customdiskofferingmaxsize: SIZE_MAX_GIB,
            allowuserexpungerecovervolume: true,
        }
    }
}

#[derive(Serialize)]
struct HypervisorAnswer {
    name: &'static str,
}

#[derive(Serialize)]
struct OsTypeAnswer {
    id: &'static str,
    name: &'static str,
    description: &'static str,
    isuserdefined: bool,
}
