//! The built-in network offerings, which are the CloudStack presets from which networks are created.

use corral_model::NetworkId;
use corral_responses as responses;

use crate::command::{Command, PAGE, flag, id, list, text};
use crate::context::networks::{NetworkView, has_overlay};
use crate::context::request::Request;
use crate::error::ApiError;
use crate::output::answer::Answer;
use crate::output::rows::{filtered, keep, to_rows};
use crate::parameters::Parameters;
use crate::time::time;

pub(super) const COMMANDS: &[Command] =
    &[Command::read("listNetworkOfferings", "Lists network offerings", offerings)
        .takes(&[
            id("id"),
            text("name"),
            text("displaytext"),
            id("domainid"),
            id("networkid"),
            id("zoneid"),
            text("availability").about("Required or Optional"),
            text("guestiptype").about("Shared or Isolated"),
            flag("isdefault").about("Whether the offering is a default one"),
            flag("sourcenatsupported").about("Whether the offering has source NAT"),
            list("supportedservices"),
            flag("forvpc").always("false"),
            flag("istagged").about("Whether the offering has tags").always("false"),
            flag("specifyipranges").always("false"),
            flag("specifyvlan").about("Whether networks are created with a VLAN").always("false"),
            text("state").always("Enabled"),
            text("traffictype").always("Guest"),
            text("routingmode").never(),
            text("tags").never(),
        ])
        .shares(&[PAGE])
        .returns::<responses::NetworkOffering>()];

pub(super) struct NetworkOffering {
    pub(super) id: &'static str,
    pub(super) name: &'static str,
    pub(super) display_text: &'static str,
    pub(super) is_isolated: bool,
    pub(super) egress_allowed: bool,
    is_default: bool,
}

static SHARED: NetworkOffering = NetworkOffering {
    id: "00000000-0000-4000-8000-000000000003",
    name: "guests",
    display_text: "The network of all guests",
    is_isolated: false,
    egress_allowed: true,
    is_default: true,
};

/// The offering that blocks outgoing connections by default. The Kubernetes Cluster API provider for
/// CloudStack looks it up by name.
static CLOSED_EGRESS: NetworkOffering = NetworkOffering {
    id: "00000000-0000-4000-8000-000000000101",
    name: "DefaultIsolatedNetworkOfferingWithSourceNatService",
    display_text: "An isolated network that blocks outgoing connections unless an egress rule allows them",
    is_isolated: true,
    egress_allowed: false,
    is_default: true,
};

static OPEN_EGRESS: NetworkOffering = NetworkOffering {
    id: "00000000-0000-4000-8000-000000000102",
    name: "IsolatedNetworkOfferingWithOpenEgress",
    display_text: "An isolated network whose outgoing connections are allowed unless an egress rule forbids them",
    is_isolated: true,
    egress_allowed: true,
    is_default: false,
};

static ALL: [&NetworkOffering; 3] = [&SHARED, &CLOSED_EGRESS, &OPEN_EGRESS];

impl NetworkOffering {
    pub(super) fn of(network: &NetworkView<'_>, egress_allowed: bool) -> &'static Self {
        match (network.account, egress_allowed) {
            (None, _) => &SHARED,
            (Some(_), false) => &CLOSED_EGRESS,
            (Some(_), true) => &OPEN_EGRESS,
        }
    }

    /// Looks up the offering for isolated networks that the `networkofferingid` parameter selects.
    pub(super) fn requested(parameters: &Parameters) -> Result<&'static Self, ApiError> {
        let id = parameters.required("networkofferingid")?;
        match ALL.into_iter().find(|offering| offering.id == id) {
            Some(offering) if offering.is_isolated => Ok(offering),
            Some(_) => Err(ApiError::parameter(format_args!(
                "a zone has only one shared network; use the offering {} or {}",
                CLOSED_EGRESS.name, OPEN_EGRESS.name
            ))),
            None => Err(ApiError::no_such("networkofferingid", id)),
        }
    }

    pub(super) const fn guest_type(&self) -> &'static str {
        if self.is_isolated { "Isolated" } else { "Shared" }
    }

    pub(super) const fn availability(&self) -> &'static str {
        if self.is_default { "Required" } else { "Optional" }
    }

    /// Returns the services that networks created from this offering provide, using CloudStack's service
    /// names.
    pub(super) fn services(&self, overlay: bool) -> Vec<responses::NetworkService> {
        let own = if self.is_isolated { "SourceNat" } else { "SecurityGroup" };
        let names = ["Dhcp", "Dns", "Firewall", "Lb", "PortForwarding", "StaticNat", own];
        let service = |name: &str| responses::NetworkService {
            name: name.into(),
            provider: vec![responses::NetworkServiceProvider { name: "VirtualRouter".into() }],
            capability: Vec::new(),
        };
        names.into_iter().filter(|_| overlay).map(service).collect()
    }

    /// Returns whether the offering has every service in the `supportedservices` parameter.
    pub(super) fn has_requested_services(&self, parameters: &Parameters, overlay: bool) -> bool {
        let services = self.services(overlay);
        let has = |name: &&str| services.iter().any(|service| service.name.eq_ignore_ascii_case(name));
        parameters.list("supportedservices").iter().all(has)
    }
}

fn offerings(request: &Request<'_>) -> Result<Answer, ApiError> {
    let (parameters, overlay) = (request.parameters, has_overlay(request.world));
    request.owners()?;
    request.check_zone()?;
    // `networkid` selects the offerings that the network can be changed to.
    let network =
        parameters.id::<NetworkId>("networkid")?.map(|_| request.network("networkid")).transpose()?;
    let found = ALL.into_iter().filter(|offering| {
        (overlay || !offering.is_isolated)
            && network.is_none_or(|network| network.account.is_some() == offering.is_isolated)
            && parameters.flag("sourcenatsupported", offering.is_isolated) == offering.is_isolated
            && offering.has_requested_services(parameters, overlay)
    });
    let mut rows = to_rows(found.map(|offering| describe_offering(offering, overlay)));
    keep(&mut rows, parameters, &["displaytext", "availability", "guestiptype", "isdefault"])?;
    filtered("networkoffering", rows, parameters)
}

fn describe_offering(offering: &NetworkOffering, overlay: bool) -> responses::NetworkOffering {
    responses::NetworkOffering {
        id: offering.id.into(),
        name: offering.name.into(),
        displaytext: offering.display_text.into(),
        guestiptype: offering.guest_type().into(),
        traffictype: "Guest".into(),
        state: "Enabled".into(),
        availability: offering.availability().into(),
        isdefault: offering.is_default,
        forvpc: false,
        serviceofferingid: String::new(),
        service: offering.services(overlay),
        egressdefaultpolicy: offering.egress_allowed,
        specifyipranges: false,
        specifyvlan: false,
        ispersistent: true,
        conservemode: true,
        created: time(0),
    }
}
