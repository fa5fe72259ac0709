//! The descriptions of commands in the response to `listApis`. CloudMonkey builds its help and its completion from
//! them.

use std::sync::LazyLock;

use serde::Serialize;

use super::declaration::Command;
use super::parameter::Parameter;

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
            params: command.all_parameters().map(ParameterAnswer::new).collect(),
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
    fn new(parameter: &Parameter) -> Self {
        let description = parameter.description().unwrap_or(parameter.name);
        Self {
            name: parameter.name,
            kind: parameter.kind.name(),
            required: parameter.is_required,
            description,
            length: 255,
            related: lister(description),
        }
    }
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
            for parameter in command.all_parameters().filter(|it| it.description().is_none()) {
                missing.push(format!("{}.{}", command.name, parameter.name));
            }
            if Object::of(command.name).is_none_or(|object| object.fields.is_empty()) {
                missing.push(format!("responses.txt: {}", command.name));
            }
        }
        assert!(missing.is_empty(), "add these to the files in src/discovery: {missing:#?}");
    }

    #[test]
    fn descriptions_and_response_fields_name_only_commands_that_exist() {
        let named = commands().flat_map(Command::all_parameters).map(|it| lister(it.description()?));
        let named = named.flatten().chain(OBJECTS.iter().flat_map(|object| object.commands.iter().copied()));
        let unknown: Vec<_> =
            named.filter(|&name| name != "listApis" && commands().all(|it| it.name != name)).collect();
        assert!(unknown.is_empty(), "{unknown:?}");
    }
}
