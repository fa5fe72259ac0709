//! The BMC and the HA state of a host.

use corral_model::{HostId, PowerSpec, PowerState, World};
use corral_planner::power::{HaState, ha_state};
use corral_responses as responses;

pub(crate) const BMC_DRIVER: &str = "ipmitool";

pub(crate) const HA_PROVIDER: &str = "kvmhaprovider";

pub(crate) fn power(world: &World, host: HostId) -> responses::OutOfBandManagement {
    power_with_spec(world, host, world.power.spec(host).map_or(&PowerSpec::default(), |spec| &spec.record))
}

pub(crate) fn power_with_spec(
    world: &World,
    host: HostId,
    spec: &PowerSpec,
) -> responses::OutOfBandManagement {
    let status = world.power.status(host).filter(|_| spec.is_enabled);
    let state = if spec.is_enabled { power_state_name(status.and_then(|it| it.state)) } else { "Disabled" };
    let bmc = spec.bmc.as_ref().map(|bmc| responses::Bmc {
        driver: BMC_DRIVER.into(),
        address: bmc.address.clone(),
        port: bmc.port.to_string(),
        username: bmc.user.clone(),
        password: "*****".into(),
    });
    responses::OutOfBandManagement {
        powerstate: state.into(),
        enabled: spec.is_enabled,
        bmc,
        description: status.and_then(|status| status.failure.clone()),
        ..responses::OutOfBandManagement::default()
    }
}

pub(crate) const fn power_state_name(state: Option<PowerState>) -> &'static str {
    match state {
        Some(PowerState::On) => "On",
        Some(PowerState::Off) => "Off",
        None => "Unknown",
    }
}

pub(crate) fn host_ha(world: &World, host: HostId) -> responses::HostHa {
    let state = ha_state(world, host);
    let name = match state {
        HaState::Disabled => "Disabled",
        HaState::Ineligible => "Ineligible",
        HaState::Available => "Available",
        HaState::Suspect => "Suspect",
        HaState::Fencing => "Fencing",
        HaState::Fenced => "Fenced",
    };
    let has_provider = world.power.spec(host).is_some_and(|spec| spec.has_ha_provider);
    responses::HostHa {
        hostid: host.to_string(),
        haenable: state != HaState::Disabled,
        hastate: Some(name.into()),
        haprovider: has_provider.then(|| HA_PROVIDER.into()),
        status: None,
        corralwhy: None,
    }
}
