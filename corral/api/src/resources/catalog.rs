//! API commands with constant responses: capabilities, hypervisors, OS types, and empty lists for resource
//! kinds that Corral does not have.

use corral_model::World;
use corral_responses as responses;

use super::{project, template};
use crate::auth::caller::Caller;
use crate::command::{Command, PAGE, flag, id, list, text};
use crate::context::networks::has_overlay;
use crate::context::request::Request;
use crate::context::volumes::SIZE_MAX_GIB;
use crate::describe::{OsType, RELEASE};
use crate::error::ApiError;
use crate::list::List;
use crate::output::answer::Answer;

pub(super) const CAPABILITIES: &[Command] =
    &[Command::read("listCapabilities", "Lists the capabilities of this cloud", capabilities)
        .returns::<responses::Capabilities>()];

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listHypervisors", "Lists hypervisors", hypervisors)
        .takes(&[id("zoneid")])
        .returns::<responses::Hypervisor>(),
    Command::read("listOsTypes", "Lists guest OS types", os_types)
        .takes(&[
            id("id"),
            list("ids"),
            text("description"),
            flag("fordisplay").always("true"),
            id("oscategoryid").never(),
        ])
        .shares(&[PAGE])
        .returns::<responses::OsType>(),
    Command::empty_list("listAutoScaleVmGroups"),
    Command::empty_list("listIpForwardingRules"),
    Command::empty_list("listLBStickinessPolicies"),
    Command::empty_list("listLdapConfigurations"),
    Command::empty_list("listSystemVms"),
    Command::empty_list("listUserData"),
];

fn capabilities(request: &Request<'_>) -> Result<Answer, ApiError> {
    Ok(Answer::named("capability", &describe_capabilities(request.world, request.caller)))
}

fn hypervisors(request: &Request<'_>) -> Result<Answer, ApiError> {
    // -1 stands for all zones.
    if !request.parameters.allows("zoneid", "-1") {
        request.check_zone()?;
    }
    List::public(request, ["KVM"])
        .unpaged_answer("hypervisor", |&name| responses::Hypervisor { name: name.into() })
}

fn os_types(request: &Request<'_>) -> Result<Answer, ApiError> {
    let wanted = request.parameters.text("description")?.unwrap_or_default().to_lowercase();
    // Terraform and Packer need a single match, so a complete name does not also match the longer ones.
    let is_complete = OsType::all().iter().any(|os| os.name.to_lowercase() == wanted);
    List::public(request, OsType::all())
        .only(|os| {
            let name = os.name.to_lowercase();
            if is_complete { name == wanted } else { name.contains(&wanted) }
        })
        .id_field()
        .name_and_keyword(&[])
        .answer("ostype", |os| responses::OsType {
            id: os.id.clone(),
            name: os.name.clone(),
            description: os.name.clone(),
            isuserdefined: false,
        })
}

fn describe_capabilities(world: &World, caller: Caller) -> responses::Capabilities {
    responses::Capabilities {
        cloudstackversion: RELEASE.into(),
        securitygroupsenabled: has_overlay(world),
        dynamicrolesenabled: false,
        allowuserviewdestroyedvm: true,
        allowuserexpungerecovervm: true,
        defaultuipagesize: 20,
        kvmsnapshotenabled: true,
        userpublictemplateenabled: template::may_publish(world, caller, caller.account),
        projectinviterequired: false,
        allowusercreateprojects: project::may_create(world, caller),
        customdiskofferingminsize: 1,
        customdiskofferingmaxsize: SIZE_MAX_GIB,
        allowuserexpungerecovervolume: true,
    }
}
