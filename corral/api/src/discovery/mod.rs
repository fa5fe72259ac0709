//! The descriptions of commands in the response to `listApis`. CloudMonkey builds its help and its completion from
//! them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::Serialize;

use crate::command::{Command, Parameter};

/// The descriptions of parameters, keyed by `NAME` or `COMMAND.NAME`.
static DESCRIPTIONS: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
    let lines = include_str!("parameters.txt").lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split_once(": ")).collect()
});

static OBJECTS: LazyLock<Vec<Object>> = LazyLock::new(|| {
    let blocks = include_str!("responses.txt").split("\n\n").filter(|block| !block.starts_with('#'));
    blocks.map(Object::parse).collect()
});

/// A kind of object that commands return.
struct Object {
    commands: Vec<&'static str>,
    fields: Vec<FieldAnswer>,
}

impl Object {
    fn parse(block: &'static str) -> Self {
        let (commands, fields) = block.split_once("\n  ").unwrap_or((block, ""));
        let field = |word: &'static str| {
            let (name, kind) = word.split_once(':').unwrap_or((word, "string"));
            FieldAnswer { name, kind }
        };
        Self {
            commands: commands.split_whitespace().collect(),
            fields: fields.split_whitespace().map(field).collect(),
        }
    }

    fn of(command: &str) -> Option<&'static Self> {
        OBJECTS.iter().find(|object| object.commands.contains(&command))
    }

    fn is_success(&self) -> bool {
        matches!(self.fields[..], [FieldAnswer { name: "success", .. }])
    }
}

/// The description of one command.
#[derive(Serialize)]
pub(crate) struct CommandAnswer {
    name: &'static str,
    description: &'static str,
    isasync: bool,
    /// The other commands that return the same kind of object.
    related: String,
    params: Vec<ParameterAnswer>,
    response: &'static [FieldAnswer],
}

impl CommandAnswer {
    /// Describes `command`. `available` names the commands that the caller may use.
    pub(crate) fn new(command: &Command, available: &[&str]) -> Self {
        let object = Object::of(command.name);
        let siblings = object.filter(|object| !object.is_success()).into_iter().flat_map(|it| &it.commands);
        let related = siblings.copied().filter(|other| *other != command.name && available.contains(other));
        Self {
            name: command.name,
            description: command.description,
            isasync: command.is_async,
            related: related.collect::<Vec<_>>().join(","),
            params: command
                .all_parameters()
                .map(|parameter| ParameterAnswer::new(command, parameter))
                .collect(),
            response: object.map(|object| object.fields.as_slice()).unwrap_or_default(),
        }
    }
}

#[derive(Serialize)]
struct FieldAnswer {
    name: &'static str,
    #[serde(rename = "type")]
    kind: &'static str,
}

#[derive(Serialize)]
struct ParameterAnswer {
    name: &'static str,
    #[serde(rename = "type")]
    kind: &'static str,
    required: bool,
    description: &'static str,
    length: u8,
    /// The command that lists the parameter's possible values.
    #[serde(skip_serializing_if = "Option::is_none")]
    related: Option<&'static str>,
}

impl ParameterAnswer {
    fn new(command: &Command, parameter: &Parameter) -> Self {
        let description = description(command, parameter).unwrap_or(parameter.name);
        Self {
            name: parameter.name,
            kind: parameter.kind,
            required: parameter.is_required,
            description,
            length: 255,
            related: lister(description),
        }
    }
}

fn description(command: &Command, parameter: &Parameter) -> Option<&'static str> {
    if parameter.matches_nothing() {
        return Some("Corral has nothing of this kind, so any value gives an empty list");
    }
    let own = DESCRIPTIONS.get(format!("{}.{}", command.name, parameter.name).as_str());
    own.or_else(|| DESCRIPTIONS.get(parameter.name)).copied()
}

/// Returns the command in a description that ends with `(see COMMAND)`.
fn lister(description: &str) -> Option<&str> {
    Some(description.strip_suffix(')')?.rsplit_once("(see ")?.1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Action;
    use crate::resources::TABLES;

    /// The commands of CloudStack that Corral must have, apart from `listApis`, `login` and `logout`, which are in no table.
    const REQUIRED_COMMANDS: &str = "
        addCluster addHost archiveAlerts assignToLoadBalancerRule associateIpAddress attachVolume
        cancelHostAsDegraded cancelHostMaintenance cancelStorageMaintenance changeServiceForVirtualMachine
        configureHAForHost configureOutOfBandManagement createAffinityGroup createDiskOffering
        createLoadBalancerRule createNetwork createPod createSSHKeyPair createServiceOffering createSnapshot
        createStoragePool createTags createTemplate createVolume createZone declareHostAsDegraded
        deleteAffinityGroup deleteAlerts deleteCluster deleteDiskOffering deleteHost deleteLoadBalancerRule
        deleteNetwork deletePod deleteSSHKeyPair deleteServiceOffering deleteSnapshot deleteStoragePool
        deleteTags deleteTemplate deleteVolume deleteZone deployVirtualMachine destroyVirtualMachine
        detachVolume disableHAForHost disassociateIpAddress enableHAForHost enableOutOfBandManagementForHost
        enableStorageMaintenance executeClusterDrsPlan expungeVirtualMachine findHostsForMigration generateAlert
        generateClusterDrsPlan getUserKeys getVirtualMachineUserData issueOutOfBandManagementPowerAction
        listAccounts listAffinityGroupTypes listAffinityGroups listAlerts listAsyncJobs
        listCapabilities listCapacity listClusterDrsPlan listClusters listConfigurations listDiskOfferings
        listDomains listEvents listHostHAResources listHosts listHostsMetrics listHypervisors
        listLoadBalancerRuleInstances listLoadBalancerRules listManagementServers listManagementServersMetrics
        listNetworkOfferings listNetworks listNics listOsTypes listPods listPublicIpAddresses listSSHKeyPairs
        listServiceOfferings listSnapshots listStoragePools listTags listTemplates listUsers listVirtualMachines
        listVirtualMachinesMetrics listVolumes listZones migrateVirtualMachine migrateVolume
        prepareHostForMaintenance queryAsyncJobResult rebootVirtualMachine reconnectHost recoverVirtualMachine
        registerSSHKeyPair registerTemplate registerUserKeys removeFromLoadBalancerRule resetConfiguration
        resizeVolume restoreVirtualMachine scaleVirtualMachine startVirtualMachine stopVirtualMachine
        updateCluster updateConfiguration updateDiskOffering updateHost updateLoadBalancerRule updateNetwork
        updatePod updateServiceOffering updateStoragePool updateTemplate updateVMAffinityGroup
        updateVirtualMachine updateZone";

    fn commands() -> impl Iterator<Item = &'static Command> {
        TABLES.iter().copied().flatten()
    }

    #[test]
    fn all_required_commands_exist() {
        let exists =
            |name: &str| commands().any(|it| it.name == name && !matches!(it.action, Action::EmptyList));
        let missing: Vec<_> = REQUIRED_COMMANDS.split_whitespace().filter(|name| !exists(name)).collect();
        assert_eq!((REQUIRED_COMMANDS.split_whitespace().count() + 3, missing), (129, vec![]));
    }

    #[test]
    fn every_parameter_has_a_description_and_every_command_has_response_fields() {
        let mut missing = Vec::new();
        for command in commands().filter(|command| !matches!(command.action, Action::EmptyList)) {
            for parameter in command.all_parameters().filter(|it| description(command, it).is_none()) {
                missing.push(format!("parameters.txt: {}.{}", command.name, parameter.name));
            }
            if Object::of(command.name).is_none_or(|object| object.fields.is_empty()) {
                missing.push(format!("responses.txt: {}", command.name));
            }
        }
        assert!(missing.is_empty(), "add these to the files in src/discovery: {missing:#?}");
    }

    #[test]
    fn descriptions_and_response_fields_name_only_commands_that_exist() {
        let named =
            DESCRIPTIONS.iter().flat_map(|(key, text)| [key.split_once('.').map(|it| it.0), lister(text)]);
        let named = named.flatten().chain(OBJECTS.iter().flat_map(|object| object.commands.iter().copied()));
        let unknown: Vec<_> =
            named.filter(|&name| name != "listApis" && commands().all(|it| it.name != name)).collect();
        assert!(unknown.is_empty(), "{unknown:?}");
    }
}
