//! Network offerings, which are the CloudStack presets from which networks are created. An administrator's own offerings
//! give the same networks as the built-in ones.

use std::sync::LazyLock;

use corral_model::{
    NetworkId, NetworkOffering, NetworkOfferingId, NetworkSpec, Notes, Resource as _, Role, Transaction,
    Versioned, World,
};
use corral_planner::integrity::NETWORK_OFFERING;
use corral_responses as responses;
use uuid::Uuid;

use super::{network_rate, recorded};
use crate::change::Change;
use crate::command::{
    Command, Fixed, Ignored, PAGE, Parameter, Unsupported, flag, id, list, map, number, text,
};
use crate::context::networks::{NetworkView, has_overlay};
use crate::context::request::Request;
use crate::describe;
use crate::error::ApiError;
use crate::list::{Audience, List};
use crate::output::answer::Answer;
use crate::parameters::Parameters;
use crate::time::{now_ms, time};

pub(super) const COMMANDS: &[Command] = &[
    Command::read("listNetworkOfferings", "Lists network offerings", offerings)
        .takes(&[
            id("id"),
            text("name"),
            text("displaytext"),
            id("domainid"),
            id("networkid"),
            id("zoneid"),
            text("availability").about("Required or Optional"),
            text("guestiptype").about("Shared, Isolated or L2"),
            flag("isdefault").about("Whether the offering is a default one"),
            flag("sourcenatsupported").about("Whether the offering has source NAT"),
            list("supportedservices"),
            flag("forvpc"),
            flag("istagged").about("Whether the offering has tags").always("false"),
            flag("specifyipranges").always("false"),
            flag("specifyvlan").about("Whether networks are created with a VLAN"),
            text("state"),
            text("traffictype").always("Guest"),
            text("routingmode").never(),
            text("tags").never(),
        ])
        .shares(&[PAGE])
        .returns::<responses::NetworkOffering>(),
    Command::change("createNetworkOffering", "Creates an offering for isolated networks or for the tiers of VPCs", create)
        .takes(&[
            text("name").required(),
            text("guestiptype").about("Isolated").required(),
            text("displaytext"),
            list("supportedservices").empty_is_omitted("Terraform sends unset attributes"),
            map("serviceproviderlist").about(
                "The providers, as serviceproviderlist[0].service and serviceproviderlist[0].provider=VirtualRouter",
            ),
            map("servicecapabilitylist")
                .about("The capabilities of services, each with the fields service, capabilitytype and capabilityvalue"),
            flag("egressdefaultpolicy")
                .about("Whether outgoing connections are allowed unless a rule blocks them; the default is true")
                .narrows(),
            number("networkrate")
                .about("The rate between a network and its gateway in Mbit/s; without it, network.throttling.rate applies"),
            flag("enable").about("Whether the offering can be used at once; the default is false"),
            flag("forvpc").about("Whether the offering is for tiers, and so has the service NetworkACL"),
            text("internetprotocol").about("IPv4, or DualStack for networks that also have IPv6"),
            list("zoneid"),
        ])
        .shares(&[RECORDED])
        .only_for(Role::Admin)
        .restricts(&[
            Unsupported(&[
                "details",
                "domainid",
                "maxconnections",
                "provider",
                "serviceofferingid",
                "tags",
            ]),
            Fixed(&["availability"], "Optional"),
            Fixed(&["networkmode"], "NATTED"),
            Fixed(&["routingmode"], "Static"),
            Fixed(&["traffictype"], "Guest"),
            Fixed(
                &[
                    "fornsx",
                    "fortungsten",
                    "keepaliveenabled",
                    "nsxsupportlb",
                    "nsxsupportsinternallb",
                    "specifyasnumber",
                    "specifyipranges",
                    "specifyvlan",
                ],
                "false",
            ),
            // Ansible sends the state of its task, which CloudStack ignores, and then updates the offering.
            Ignored(&["state"]),
        ])
        .event("NETWORK.OFFERING.CREATE", "NetworkOffering")
        .returns::<responses::NetworkOffering>(),
    Command::change("updateNetworkOffering", "Renames, enables or disables a network offering", update)
        .takes(&[
            id("id").required(),
            text("name"),
            text("displaytext"),
            text("state").about("Enabled or Disabled"),
            text("zoneid"),
        ])
        .shares(&[SORT_KEY])
        .only_for(Role::Admin)
        .restricts(&[
            Unsupported(&["maxconnections", "tags"]),
            Fixed(&["availability"], "Optional"),
            Fixed(&["domainid"], "public"),
            Fixed(&["keepaliveenabled"], "false"),
        ])
        .event("NETWORK.OFFERING.EDIT", "NetworkOffering")
        .returns::<responses::NetworkOffering>(),
    Command::change("deleteNetworkOffering", "Deletes a network offering that no network uses", delete)
        .takes(&[id("id").required()])
        .only_for(Role::Admin)
        .event("NETWORK.OFFERING.DELETE", "NetworkOffering")
        .returns::<responses::Success>(),
];

const RECORDED: &[Parameter] = &[
    flag("conservemode").about("Stored without effect"),
    flag("ispersistent").about("Stored without effect"),
];
const SORT_KEY: &[Parameter] = &[number("sortkey")];

const PROVIDER: &str = "VirtualRouter";
const TIER_PROVIDER: &str = "VpcVirtualRouter";

/// The service that tiers have instead of `Firewall`. It marks an offering as one for tiers.
const ACL_SERVICE: &str = "NetworkACL";

/// The services of all networks.
const COMMON_SERVICES: [&str; 6] = ["Dhcp", "Dns", "Firewall", "Lb", "PortForwarding", "StaticNat"];

/// The capabilities that isolated networks have, as pairs of type and value.
const CAPABILITIES: [(&str, &str); 7] = [
    ("ElasticIp", "false"),
    ("ElasticLb", "false"),
    ("InlineMode", "false"),
    ("LbSchemes", "public"),
    ("RedundantRouter", "false"),
    ("SupportedLbIsolation", "dedicated"),
    ("SupportedSourceNatTypes", "peraccount"),
];

const SHARED: NetworkOfferingId = built_in_id(0x003);
const CLOSED_EGRESS: NetworkOfferingId = built_in_id(0x101);
const OPEN_EGRESS: NetworkOfferingId = built_in_id(0x102);
const TIER: NetworkOfferingId = built_in_id(0x103);
const TIER_WITHOUT_BALANCER: NetworkOfferingId = built_in_id(0x104);
const LAN: NetworkOfferingId = built_in_id(0x105);
const LAN_WITH_VLAN: NetworkOfferingId = built_in_id(0x106);
const DUAL_STACK_CLOSED_EGRESS: NetworkOfferingId = built_in_id(0x161);
const DUAL_STACK_OPEN_EGRESS: NetworkOfferingId = built_in_id(0x162);
const DUAL_STACK_TIER: NetworkOfferingId = built_in_id(0x163);

const fn built_in_id(number: u128) -> NetworkOfferingId {
    NetworkOfferingId::from_bytes((0x4000_8000_0000_0000_0000 + number).to_be_bytes())
}

static BUILT_IN: LazyLock<[(NetworkOfferingId, NetworkOffering); 10]> = LazyLock::new(|| {
    let offering = |name: &str, display_text: &str, egress_allowed, service| NetworkOffering {
        name: name.into(),
        display_text: display_text.into(),
        egress_allowed,
        is_dual_stack: false,
        network_rate: None,
        is_enabled: true,
        services: COMMON_SERVICES.into_iter().chain([service]).map(Into::into).collect(),
        created_ms: 0,
        notes: Notes::default(),
    };
    let tier = |name, omitted| {
        let mut tier = offering(name, "A tier of a VPC", true, "SourceNat");
        tier.services.retain(|service| !["Firewall", omitted].contains(&service.as_str()));
        tier.services.push(ACL_SERVICE.into());
        tier
    };
    let closed = "An isolated network that blocks outgoing connections unless an egress rule allows them";
    let open =
        "An isolated network whose outgoing connections are allowed unless an egress rule forbids them";
    let dual_stack = |name, text: &str, egress_allowed| NetworkOffering {
        is_dual_stack: true,
        ..offering(name, &text.replace("An isolated", "A dual-stack"), egress_allowed, "SourceNat")
    };
    let lan = |name, text| NetworkOffering { services: Vec::new(), ..offering(name, text, true, "") };
    [
        (SHARED, offering("guests", "The network of all guests", true, "SecurityGroup")),
        // The Kubernetes Cluster API provider for CloudStack looks this one up by name.
        (
            CLOSED_EGRESS,
            offering("DefaultIsolatedNetworkOfferingWithSourceNatService", closed, false, "SourceNat"),
        ),
        (OPEN_EGRESS, offering("IsolatedNetworkOfferingWithOpenEgress", open, true, "SourceNat")),
        (TIER, tier("DefaultIsolatedNetworkOfferingForVpcNetworks", "")),
        // CloudStack allows only one tier with load balancers, so configurations name this offering for the others.
        (TIER_WITHOUT_BALANCER, tier("DefaultIsolatedNetworkOfferingForVpcNetworksNoLB", "Lb")),
        (DUAL_STACK_CLOSED_EGRESS, dual_stack("DualStackNetworkOffering", closed, false)),
        (DUAL_STACK_OPEN_EGRESS, dual_stack("DualStackNetworkOfferingWithOpenEgress", open, true)),
        (
            DUAL_STACK_TIER,
            NetworkOffering { is_dual_stack: true, ..tier("DualStackNetworkOfferingForVpcNetworks", "") },
        ),
        (LAN, lan("DefaultL2NetworkOffering", "A network on the hosts' LAN")),
        (LAN_WITH_VLAN, lan("DefaultL2NetworkOfferingVlan", "A network on a VLAN of the hosts' LAN")),
    ]
});

/// A built-in or stored offering.
#[derive(Clone, Copy)]
pub(super) struct OfferingView<'a> {
    pub(super) id: NetworkOfferingId,
    pub(super) record: &'a NetworkOffering,
}

impl<'a> OfferingView<'a> {
    /// Iterates over all offerings. The built-in dual-stack ones exist only while the zone has an IPv6 prefix.
    fn all(world: &'a World) -> impl Iterator<Item = Self> {
        let has_ipv6 = world.ipv6_prefixes.specs().next().is_some();
        let built_in = BUILT_IN
            .iter()
            .filter(move |(_, record)| has_ipv6 || !record.is_dual_stack)
            .map(|(id, record)| Self { id: *id, record });
        built_in.chain(world.network_offerings.specs().map(|(id, record)| Self { id, record }))
    }

    /// Returns the built-in offering for tiers.
    pub(super) fn of_tiers() -> Self {
        Self { id: TIER, record: &BUILT_IN[3].1 }
    }

    fn is_for_tiers(&self) -> bool {
        self.record.services.iter().any(|service| service == ACL_SERVICE)
    }

    /// Returns the built-in offering whose services a network has.
    pub(super) fn built_in(network: &NetworkView<'_>, spec: Option<&NetworkSpec>) -> Self {
        if let Some(tier) = spec.filter(|spec| spec.parent().is_some()) {
            return tier
                .ipv6
                .map_or_else(Self::of_tiers, |_| Self { id: DUAL_STACK_TIER, record: &BUILT_IN[7].1 });
        }
        if let Some(lan) = spec.and_then(NetworkSpec::as_lan) {
            let (id, record) = &BUILT_IN[8 + usize::from(lan.vlan.is_some())];
            return Self { id: *id, record };
        }
        let isolated = spec.filter(|_| network.account.is_some());
        let index =
            |spec: &NetworkSpec| 1 + usize::from(spec.egress_allowed) + 4 * usize::from(spec.ipv6.is_some());
        let (id, record) = &BUILT_IN[isolated.map_or(0, index)];
        Self { id: *id, record }
    }

    /// Returns the offering that was chosen for a network. An earlier release changes a network's egress policy without
    /// changing the stored ID, so an offering with the other policy does not count.
    pub(super) fn of(world: &'a World, network: &NetworkView<'_>, spec: Option<&NetworkSpec>) -> Self {
        let chosen = spec.and_then(|spec| {
            let id = describe::recorded(&spec.notes, NETWORK_OFFERING)?;
            Self::all(world).find(|it| it.id == id && it.record.egress_allowed == spec.egress_allowed)
        });
        chosen.unwrap_or_else(|| Self::built_in(network, spec))
    }

    /// Looks up the offering in the `networkofferingid` parameter.
    pub(super) fn requested(request: &Request<'a>) -> Result<Self, ApiError> {
        let id = request.parameters.required_id("networkofferingid")?;
        let offering = Self::all(request.world).find(|offering| offering.id == id);
        offering.ok_or_else(|| ApiError::no_such("networkofferingid", id))
    }

    /// Gives `spec` the offering in the `networkofferingid` parameter. A network may keep a disabled offering.
    pub(super) fn apply_requested(request: &Request<'a>, spec: &mut NetworkSpec) -> Result<(), ApiError> {
        let Self { id, record } = Self::requested(request)?;
        if id == SHARED {
            return Err(ApiError::parameter(format_args!(
                "a zone has only one shared network; use the offering {} or {}",
                BUILT_IN[1].1.name, BUILT_IN[2].1.name
            )));
        }
        let offering = Self { id, record };
        if offering.is_lan().then(|| offering.has_vlan()) != spec.as_lan().map(|lan| lan.vlan.is_some()) {
            return Err(ApiError::parameter(format_args!(
                "the network {} cannot change to the offering {}, because a network cannot join or leave a LAN or \
                 VLAN; create another network",
                spec.name, record.name
            )));
        }
        if offering.is_for_tiers() != spec.parent().is_some() {
            let advice = match spec.parent() {
                Some(_) => format!("is not for tiers; use {}", BUILT_IN[3].1.name),
                None => "is only for the tiers of a VPC; choose another offering, or create the network with vpcid".into(),
            };
            return Err(ApiError::parameter(format_args!("the network offering {} {advice}", record.name)));
        }
        if !record.is_enabled && describe::recorded(&spec.notes, NETWORK_OFFERING) != Some(id) {
            return Err(ApiError::parameter(format_args!(
                "the network offering {} is disabled; ask an administrator to run `corral api updateNetworkOffering id=ID state=Enabled`",
                record.name
            )));
        }
        spec.egress_allowed = record.egress_allowed;
        spec.network_rate = record.network_rate;
        spec.notes.settings.remove(NETWORK_OFFERING);
        if id == TIER_WITHOUT_BALANCER || request.world.network_offerings.contains_key(&id) {
            spec.notes.settings.insert(NETWORK_OFFERING.into(), id.to_string().into());
        }
        Ok(())
    }

    /// Returns whether the offering's networks belong to one account.
    pub(super) fn is_owned(&self) -> bool {
        self.id != SHARED
    }

    pub(super) fn is_lan(&self) -> bool {
        [LAN, LAN_WITH_VLAN].contains(&self.id)
    }

    pub(super) fn has_vlan(&self) -> bool {
        self.id == LAN_WITH_VLAN
    }

    fn is_default(&self) -> bool {
        [SHARED, CLOSED_EGRESS].contains(&self.id)
    }

    pub(super) fn guest_type(&self) -> &'static str {
        match (self.is_lan(), self.is_owned()) {
            (true, _) => "L2",
            (false, true) => "Isolated",
            (false, false) => "Shared",
        }
    }

    pub(super) fn availability(&self) -> &'static str {
        if self.is_default() { "Required" } else { "Optional" }
    }

    /// Returns the offering's services, of which there are none without overlay networking.
    pub(super) fn services(&self, overlay: bool) -> Vec<responses::NetworkService> {
        let provider = if self.is_for_tiers() { TIER_PROVIDER } else { PROVIDER };
        let service = |name: &String| responses::NetworkService {
            name: name.clone(),
            provider: vec![responses::NetworkServiceProvider { name: provider.into() }],
            capability: Vec::new(),
        };
        self.record.services.iter().filter(|_| overlay).map(service).collect()
    }

    /// Returns whether the offering has every service in the `supportedservices` parameter.
    pub(super) fn has_requested_services(&self, parameters: &Parameters, overlay: bool) -> bool {
        let has =
            |name: &&str| overlay && self.record.services.iter().any(|it| it.eq_ignore_ascii_case(name));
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
    let audience =
        |it: &OfferingView<'_>| if it.is_lan() { Audience::RootAdmins } else { Audience::Everyone };
    List::accessible(
        request,
        OfferingView::all(request.world).filter(|it| overlay || !it.is_owned()),
        audience,
    )
    .ids(|offering| offering.id)
    .filter(network, |offering, network| {
        network.lan().map(|lan| lan.vlan.is_some()) == offering.is_lan().then(|| offering.has_vlan())
            && network.account.is_some() == offering.is_owned()
            && offering.record.is_enabled
            && network.parent(request.world).is_some() == offering.is_for_tiers()
            && (offering.record.is_dual_stack || network.spec().and_then(|it| it.ipv6).is_none())
    })
    .flag("sourcenatsupported", |offering| offering.is_owned() && !offering.is_lan())
    .only(|offering| offering.has_requested_services(parameters, overlay))
    .fields(&["displaytext", "availability", "forvpc", "guestiptype", "isdefault", "specifyvlan", "state"])
    .name_and_keyword(&[])
    .sorted_by(|it| (describe::recorded(&it.record.notes, "sortkey").unwrap_or(0), it.record.created_ms))
    .answer("networkoffering", |&offering| describe_offering(offering, overlay))
}

fn create(request: &Request<'_>) -> Result<Change, ApiError> {
    request.require_overlay("network offerings")?;
    request.check_zone()?;
    let (parameters, name) = (request.parameters, request.parameters.required("name")?);
    let kind = parameters.required("guestiptype")?;
    if !kind.eq_ignore_ascii_case("Isolated") {
        return Err(ApiError::parameter(format_args!(
            "Corral does not support guestiptype={kind}, because a zone has one shared network, and the offerings for L2 \
             networks are built in; pass guestiptype=Isolated"
        )));
    }
    let network_rate = network_rate::requested(request)?;
    let mut offering = NetworkOffering {
        name: check_name(name)?.into(),
        display_text: parameters.text("displaytext")?.unwrap_or(name).into(),
        egress_allowed: parameters.flag("egressdefaultpolicy", true),
        is_dual_stack: is_dual_stack(parameters)?,
        network_rate,
        is_enabled: parameters.flag("enable", false),
        services: chosen_services(parameters)?,
        created_ms: now_ms(),
        notes: Notes::default(),
    };
    recorded::store(&mut offering.notes, RECORDED, parameters)?;
    let id = Uuid::new_v4().into();
    let transaction = Transaction::default().create(NetworkOffering::path(request.zone()?.0, id), &offering);
    Ok(Change { transaction, answer: answer(id, &offering) })
}

fn is_dual_stack(parameters: &Parameters) -> Result<bool, ApiError> {
    match parameters.text("internetprotocol")?.unwrap_or("IPv4") {
        text if text.eq_ignore_ascii_case("IPv4") => Ok(false),
        text if text.eq_ignore_ascii_case("DualStack") => Ok(true),
        text => Err(invalid!("internetprotocol" = text, "must be IPv4 or DualStack")),
    }
}

/// Rejects the name of a built-in offering, because clients look those up by name.
fn check_name(name: &str) -> Result<&str, ApiError> {
    if BUILT_IN.iter().any(|(_, offering)| offering.name.eq_ignore_ascii_case(name)) {
        return Err(ApiError::parameter(format_args!(
            "{name} is the name of a built-in network offering; choose another name"
        )));
    }
    Ok(name)
}

/// Reads the services of a new offering. Fails unless isolated networks provide them in the requested way.
fn chosen_services(parameters: &Parameters) -> Result<Vec<String>, ApiError> {
    let has_acls =
        parameters.list("supportedservices").iter().any(|it| it.trim().eq_ignore_ascii_case(ACL_SERVICE));
    if parameters.flag("forvpc", has_acls) != has_acls {
        return Err(invalid!(
            "supportedservices",
            "must include {ACL_SERVICE} with forvpc=true, and only then, because all tiers have ACLs"
        ));
    }
    let mut available = [&COMMON_SERVICES[..], &["SourceNat", "UserData", ACL_SERVICE]].concat();
    available.retain(|&service| service != if has_acls { "Firewall" } else { ACL_SERVICE });
    let expected = if has_acls { TIER_PROVIDER } else { PROVIDER };
    let mut services = Vec::new();
    for name in parameters.list("supportedservices") {
        let known =
            available.iter().find(|known| known.eq_ignore_ascii_case(name.trim())).ok_or_else(|| {
                ApiError::parameter(format_args!(
                    "Corral does not support the service {name}; choose from {}",
                    available.join(", ")
                ))
            })?;
        services.push((*known).to_owned());
    }
    services.sort_unstable();
    services.dedup();
    if !services.iter().any(|name| name == "SourceNat") {
        return Err(invalid!(
            "supportedservices",
            "must include SourceNat, because every isolated network has a gateway with source NAT"
        ));
    }
    for row in parameters.rows("serviceproviderlist")? {
        let [service, provider] =
            ["service", "provider"].map(|field| row.get(field).copied().unwrap_or_default());
        if !services.iter().any(|name| name.eq_ignore_ascii_case(service)) {
            return Err(invalid!(
                "serviceproviderlist",
                "has the service '{service}', which is not in supportedservices"
            ));
        }
        if !provider.eq_ignore_ascii_case(expected) {
            return Err(ApiError::parameter(format_args!(
                "Corral does not support the provider '{provider}' for {service}; pass {expected}"
            )));
        }
    }
    for row in parameters.rows("servicecapabilitylist")? {
        let [kind, value] =
            ["capabilitytype", "capabilityvalue"].map(|field| row.get(field).copied().unwrap_or_default());
        if !CAPABILITIES.iter().any(|it| it.0.eq_ignore_ascii_case(kind) && it.1.eq_ignore_ascii_case(value))
        {
            return Err(ApiError::parameter(format_args!(
                "Corral does not support the capability {kind}={value}; omit it from servicecapabilitylist"
            )));
        }
    }
    Ok(services)
}

/// Looks up the stored offering in the `id` parameter.
fn stored<'a>(
    request: &Request<'a>,
) -> Result<(NetworkOfferingId, &'a Versioned<NetworkOffering>), ApiError> {
    let id = request.parameters.required_id("id")?;
    if BUILT_IN.iter().any(|(known, _)| *known == id) {
        return Err(ApiError::parameter("a built-in network offering cannot be changed or deleted"));
    }
    Ok((id, request.world.network_offerings.get(&id).ok_or_else(|| ApiError::no_such("id", id))?))
}

fn update(request: &Request<'_>) -> Result<Change, ApiError> {
    let ((id, known), parameters) = (stored(request)?, request.parameters);
    if !parameters.allows("zoneid", "all") {
        request.check_zone()?;
    }
    let mut offering = known.record.clone();
    offering.name = parameters.text("name")?.map(check_name).transpose()?.map_or(offering.name, Into::into);
    offering.display_text = parameters.text("displaytext")?.map_or(offering.display_text, Into::into);
    offering.is_enabled = match parameters.text("state")? {
        None => known.is_enabled,
        Some(state) if state.eq_ignore_ascii_case("Enabled") => true,
        Some(state) if state.eq_ignore_ascii_case("Disabled") => false,
        Some(state) => {
            return Err(invalid!("state" = state, "must be Enabled or Disabled"));
        }
    };
    recorded::store(&mut offering.notes, SORT_KEY, parameters)?;
    let transaction =
        Transaction::default().set(NetworkOffering::path(request.zone()?.0, id), known, &offering);
    Ok(Change { transaction, answer: answer(id, &offering) })
}

fn delete(request: &Request<'_>) -> Result<Change, ApiError> {
    let ((id, known), world) = (stored(request)?, request.world);
    let uses =
        |it: &NetworkView<'_>| OfferingView::of(world, it, it.spec().map(|spec| &spec.record)).id == id;
    if let Some(network) = NetworkView::all_isolated(world).find(uses) {
        return Err(ApiError::parameter(format_args!(
            "the network {} uses the offering {}; delete the network, or disable the offering instead",
            network.name, known.name
        )));
    }
    let transaction =
        Transaction::default().delete_unchanged(NetworkOffering::path(request.zone()?.0, id), known);
    Ok(Change { transaction, answer: Answer::success() })
}

fn answer(id: NetworkOfferingId, record: &NetworkOffering) -> Answer {
    Answer::named("networkoffering", &describe_offering(OfferingView { id, record }, true))
}

fn describe_offering(offering: OfferingView<'_>, overlay: bool) -> responses::NetworkOffering {
    let record = offering.record;
    responses::NetworkOffering {
        id: offering.id.to_string(),
        name: record.name.clone(),
        displaytext: record.display_text.clone(),
        guestiptype: offering.guest_type().into(),
        traffictype: "Guest".into(),
        state: if record.is_enabled { "Enabled" } else { "Disabled" }.into(),
        availability: offering.availability().into(),
        isdefault: offering.is_default(),
        forvpc: offering.is_for_tiers(),
        serviceofferingid: String::new(),
        service: offering.services(overlay),
        egressdefaultpolicy: record.egress_allowed,
        networkrate: record.network_rate,
        specifyipranges: false,
        specifyvlan: offering.has_vlan(),
        ispersistent: describe::recorded(&record.notes, "ispersistent").unwrap_or(true),
        conservemode: describe::recorded(&record.notes, "conservemode").unwrap_or(true),
        internetprotocol: if record.is_dual_stack {
            Some("DualStack".into())
        } else {
            (record.created_ms > 0).then(|| "IPv4".into())
        },
        created: time(record.created_ms),
    }
}
