//! The records of a host's power management.
//!
//! ```text
//! /ZONE/power/HOST           PowerSpec
//! /ZONE/power/HOST/place     PowerStatus
//! /ZONE/power-leader/…       the election of the process that talks to the BMCs
//! ```
//!
//! They are apart from the host's own records, so that its agent neither reads the password nor wakes when they change.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::id::HostId;
use crate::resource::{Directory, managed_resource};
use crate::secret::{Purpose, Secret};
use crate::target::JobCommand;

/// A host's power management as an operator has configured it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PowerSpec {
    /// The host's BMC, if one is configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bmc: Option<Bmc>,
    /// Whether Corral may use the BMC.
    pub is_enabled: bool,
    /// Whether an HA provider is configured, which CloudStack requires before HA is enabled.
    pub has_ha_provider: bool,
    /// Whether the host is powered off when it falls silent.
    pub is_ha_enabled: bool,
    /// The absence for which an operator has declared that the host is off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub declared_off: Option<Absence>,
}

impl PowerSpec {
    /// Returns the BMC if Corral may use it.
    pub fn usable_bmc(&self) -> Option<&Bmc> {
        self.bmc.as_ref().filter(|_| self.is_enabled)
    }
}

managed_resource!(PowerSpec, HostId, PowerStatus, Directory::Zone("power"));

/// The address and credentials of a baseboard management controller (BMC), which switches a host's power by IPMI.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bmc {
    /// A host name or IP address.
    pub address: String,
    /// The UDP port.
    pub port: u16,
    /// The IPMI user.
    pub user: String,
    /// The user's password, sealed for [`Bmc::PASSWORD`].
    pub password: Secret,
}

impl Bmc {
    /// The purpose of a BMC's password.
    pub const PASSWORD: Purpose = Purpose::new("BMC password");
}

/// The findings about a host's power. The process that talks to the BMCs writes this record, and only when it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PowerStatus {
    /// The state that was last read, or `None` if the last read failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<PowerState>,
    /// The reason why the last read failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// Whether the BMC has reported the power as off while the host was connected, and not as on since. Such a BMC
    /// probably belongs to another machine.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub is_contradicted: bool,
    /// The absence during which the power was read as off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seen_off: Option<Absence>,
    /// The absence during which Corral failed to power the host off, and the reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence_failure: Option<(Absence, String)>,
    /// The last time that an operator powered the host on or restarted it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub boot: Option<Boot>,
}

/// A start of a host that an operator requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Boot {
    /// The time of the request, in milliseconds since 1970.
    pub at_ms: i64,
    /// The version that the host's facts had. The boot has ended when the agent has written them again.
    pub facts: Option<i32>,
}

/// The power state of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PowerState {
    /// The host has power.
    On,
    /// The host has no power.
    Off,
}

/// Identifies a period in which a host's agent is not connected, by the versions of the records that the agent writes.
///
/// An agent writes its facts when it starts, and a report in each new session before it starts a VM. A host whose records
/// still have these versions has therefore started no VM in the meantime.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Absence {
    /// The version of the host's facts.
    pub facts: i32,
    /// The version of the host's report.
    pub report: i32,
}

/// An operation of a BMC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PowerAction {
    /// Turns the power on.
    On,
    /// Cuts the power.
    Off,
    /// Cuts the power and turns it on again.
    Cycle,
    /// Resets the machine without cutting the power.
    Reset,
    /// Asks the operating system to shut down.
    Soft,
    /// Only reads the power state.
    Status,
}

impl PowerAction {
    /// All actions.
    pub const ALL: [Self; 6] = [Self::On, Self::Off, Self::Cycle, Self::Reset, Self::Soft, Self::Status];

    /// Returns the action's name in lower case. CloudStack and `ipmitool` use the same names.
    pub const fn name(self) -> &'static str {
        match self {
            Self::On => "on",
            Self::Off => "off",
            Self::Cycle => "cycle",
            Self::Reset => "reset",
            Self::Soft => "soft",
            Self::Status => "status",
        }
    }

    /// Returns the state that must be read back before the action counts as done. A soft shutdown has none, because
    /// its duration is up to the operating system.
    pub const fn expected(self) -> Option<PowerState> {
        match self {
            Self::On | Self::Cycle | Self::Reset => Some(PowerState::On),
            Self::Off => Some(PowerState::Off),
            Self::Soft | Self::Status => None,
        }
    }

    /// Returns whether the action interrupts a running host.
    pub const fn interrupts(self) -> bool {
        !matches!(self, Self::On | Self::Status)
    }
}

/// The command of a job that targets a host's BMC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PowerCommand {
    /// The operation.
    pub power_action: PowerAction,
    /// The time limit for the operation and for reading the state back, in seconds.
    pub timeout_s: u64,
    /// The state that was read back, once the job has succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<PowerState>,
}

impl JobCommand for PowerCommand {
    type Target = HostId;
}
