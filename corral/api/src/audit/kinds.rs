//! The event type of each command that changes something.

use std::borrow::Cow;

/// Each command with its event type and the type of its resource, which may be empty. The event types are those of
/// CloudStack wherever it has one.
pub(crate) const KINDS: &[(&str, &str, &str)] = &[
    ("deployVirtualMachine", "VM.CREATE", "VirtualMachine"),
    ("startVirtualMachine", "VM.START", "VirtualMachine"),
    ("stopVirtualMachine", "VM.STOP", "VirtualMachine"),
    ("rebootVirtualMachine", "VM.REBOOT", "VirtualMachine"),
    ("restoreVirtualMachine", "VM.RESTORE", "VirtualMachine"),
    ("destroyVirtualMachine", "VM.DESTROY", "VirtualMachine"),
    ("recoverVirtualMachine", "VM.RECOVER", "VirtualMachine"),
    ("expungeVirtualMachine", "VM.EXPUNGE", "VirtualMachine"),
    ("migrateVirtualMachine", "VM.MIGRATE", "VirtualMachine"),
    ("migrateVirtualMachineWithVolume", "VM.MIGRATE", "VirtualMachine"),
    ("updateVirtualMachine", "VM.UPDATE", "VirtualMachine"),
    ("updateVMAffinityGroup", "VM.AG.UPDATE", "VirtualMachine"),
    ("changeServiceForVirtualMachine", "VM.UPGRADE", "VirtualMachine"),
    ("scaleVirtualMachine", "VM.UPGRADE", "VirtualMachine"),
    ("resetSSHKeyForVirtualMachine", "VM.RESETSSHKEY", "VirtualMachine"),
    ("createConsoleEndpoint", "VM.CONSOLE.OPEN", "VirtualMachine"),
    ("addNicToVirtualMachine", "NIC.CREATE", "VirtualMachine"),
    ("removeNicFromVirtualMachine", "NIC.DELETE", "VirtualMachine"),
    ("createSSHKeyPair", "REGISTER.SSH.KEYPAIR", "SSHKeyPair"),
    ("registerSSHKeyPair", "REGISTER.SSH.KEYPAIR", "SSHKeyPair"),
    ("deleteSSHKeyPair", "SSH.KEYPAIR.DELETE", "SSHKeyPair"),
    ("createAffinityGroup", "AG.CREATE", "AffinityGroup"),
    ("deleteAffinityGroup", "AG.DELETE", "AffinityGroup"),
    ("createTags", "CREATE_TAGS", ""),
    ("deleteTags", "DELETE_TAGS", ""),
    ("registerTemplate", "TEMPLATE.CREATE", "Template"),
    ("createTemplate", "TEMPLATE.CREATE", "Template"),
    ("updateTemplate", "TEMPLATE.UPDATE", "Template"),
    ("updateTemplatePermissions", "TEMPLATE.UPDATE", "Template"),
    ("deleteTemplate", "TEMPLATE.DELETE", "Template"),
    ("createServiceOffering", "SERVICE.OFFERING.CREATE", "ServiceOffering"),
    ("updateServiceOffering", "SERVICE.OFFERING.EDIT", "ServiceOffering"),
    ("deleteServiceOffering", "SERVICE.OFFERING.DELETE", "ServiceOffering"),
    ("createDiskOffering", "DISK.OFFERING.CREATE", "DiskOffering"),
    ("updateDiskOffering", "DISK.OFFERING.EDIT", "DiskOffering"),
    ("deleteDiskOffering", "DISK.OFFERING.DELETE", "DiskOffering"),
    ("updateHost", "HOST.UPDATE", "Host"),
    ("deleteHost", "HOST.DELETE", "Host"),
    ("prepareHostForMaintenance", "MAINT.PREPARE", "Host"),
    ("cancelHostMaintenance", "MAINT.CANCEL", "Host"),
    ("addHost", "HOST.ADD", "Host"),
    ("reconnectHost", "HOST.RECONNECT", "Host"),
    ("declareHostAsDegraded", "HOST.DECLARE.DEGRADED", "Host"),
    ("cancelHostAsDegraded", "HOST.CANCEL.DEGRADED", "Host"),
    ("configureOutOfBandManagement", "HOST.OOBM.CONFIGURE", "Host"),
    ("enableOutOfBandManagementForHost", "HOST.OOBM.ENABLE", "Host"),
    ("disableOutOfBandManagementForHost", "HOST.OOBM.DISABLE", "Host"),
    ("issueOutOfBandManagementPowerAction", "HOST.OOBM.ACTION", "Host"),
    ("configureHAForHost", "HA.RESOURCE.CONFIGURE", "Host"),
    ("enableHAForHost", "HA.RESOURCE.ENABLE", "Host"),
    ("disableHAForHost", "HA.RESOURCE.DISABLE", "Host"),
    ("createZone", "ZONE.CREATE", "Zone"),
    ("updateZone", "ZONE.EDIT", "Zone"),
    ("deleteZone", "ZONE.DELETE", "Zone"),
    ("createPod", "POD.CREATE", "Pod"),
    ("updatePod", "POD.EDIT", "Pod"),
    ("deletePod", "POD.DELETE", "Pod"),
    ("addCluster", "CLUSTER.ADD", "Cluster"),
    ("updateCluster", "CLUSTER.UPDATE", "Cluster"),
    ("deleteCluster", "CLUSTER.DELETE", "Cluster"),
    ("executeClusterDrsPlan", "CLUSTER.DRS", "Cluster"),
    ("generateAlert", "ALERT.GENERATE", ""),
    ("archiveAlerts", "ALERT.ARCHIVE", ""),
    ("deleteAlerts", "ALERT.DELETE", ""),
    ("createAlertWebhook", "ALERT.WEBHOOK.CREATE", "AlertWebhook"),
    ("testAlertWebhook", "ALERT.WEBHOOK.TEST", "AlertWebhook"),
    ("deleteAlertWebhook", "ALERT.WEBHOOK.DELETE", "AlertWebhook"),
    ("updateConfiguration", "CONFIGURATION.VALUE.EDIT", ""),
    ("resetConfiguration", "CONFIGURATION.VALUE.EDIT", ""),
    ("createDomain", "DOMAIN.CREATE", "Domain"),
    ("updateDomain", "DOMAIN.UPDATE", "Domain"),
    ("deleteDomain", "DOMAIN.DELETE", "Domain"),
    ("createAccount", "ACCOUNT.CREATE", "Account"),
    ("enableAccount", "ACCOUNT.ENABLE", "Account"),
    ("lockAccount", "ACCOUNT.DISABLE", "Account"),
    ("disableAccount", "ACCOUNT.DISABLE", "Account"),
    ("deleteAccount", "ACCOUNT.DELETE", "Account"),
    ("updateResourceLimit", "RESOURCE.LIMIT.UPDATE", "Account"),
    ("createUser", "USER.CREATE", "User"),
    ("updateUser", "USER.UPDATE", "User"),
    ("enableUser", "USER.ENABLE", "User"),
    ("lockUser", "USER.LOCK", "User"),
    ("disableUser", "USER.DISABLE", "User"),
    ("deleteUser", "USER.DELETE", "User"),
    ("registerUserKeys", "REGISTER.USER.KEY", "User"),
    ("archiveEvents", "EVENT.ARCHIVE", ""),
    ("deleteEvents", "EVENT.DELETE", ""),
    ("createNetwork", "NETWORK.CREATE", "Network"),
    ("updateNetwork", "NETWORK.UPDATE", "Network"),
    ("restartNetwork", "NETWORK.RESTART", "Network"),
    ("deleteNetwork", "NETWORK.DELETE", "Network"),
    ("createVlanIpRange", "VLAN.IP.RANGE.CREATE", "VlanIpRange"),
    ("updateVlanIpRange", "VLAN.IP.RANGE.UPDATE", "VlanIpRange"),
    ("deleteVlanIpRange", "VLAN.IP.RANGE.DELETE", "VlanIpRange"),
    ("associateIpAddress", "NET.IPASSIGN", "IpAddress"),
    ("disassociateIpAddress", "NET.IPRELEASE", "IpAddress"),
    ("enableStaticNat", "STATICNAT.ENABLE", "IpAddress"),
    ("disableStaticNat", "STATICNAT.DISABLE", "IpAddress"),
    ("createFirewallRule", "FIREWALL.OPEN", "FirewallRule"),
    ("deleteFirewallRule", "FIREWALL.CLOSE", "FirewallRule"),
    ("createEgressFirewallRule", "FIREWALL.EGRESS.OPEN", "FirewallRule"),
    ("deleteEgressFirewallRule", "FIREWALL.EGRESS.CLOSE", "FirewallRule"),
    ("createPortForwardingRule", "NET.RULEADD", "FirewallRule"),
    ("updatePortForwardingRule", "NET.RULEMODIFY", "FirewallRule"),
    ("deletePortForwardingRule", "NET.RULEDELETE", "FirewallRule"),
    ("createLoadBalancerRule", "LB.CREATE", "LoadBalancerRule"),
    ("updateLoadBalancerRule", "LB.UPDATE", "LoadBalancerRule"),
    ("deleteLoadBalancerRule", "LB.DELETE", "LoadBalancerRule"),
    ("assignToLoadBalancerRule", "LB.ASSIGN.TO.RULE", "LoadBalancerRule"),
    ("removeFromLoadBalancerRule", "LB.REMOVE.FROM.RULE", "LoadBalancerRule"),
    ("createLBHealthCheckPolicy", "LB.HEALTHCHECKPOLICY.CREATE", "LoadBalancerRule"),
    ("deleteLBHealthCheckPolicy", "LB.HEALTHCHECKPOLICY.DELETE", "LoadBalancerRule"),
    ("createSecurityGroup", "SG.CREATE", "SecurityGroup"),
    ("deleteSecurityGroup", "SG.DELETE", "SecurityGroup"),
    ("authorizeSecurityGroupIngress", "SG.AUTH.INGRESS", "SecurityGroup"),
    ("authorizeSecurityGroupEgress", "SG.AUTH.EGRESS", "SecurityGroup"),
    ("revokeSecurityGroupIngress", "SG.REVOKE.INGRESS", "SecurityGroup"),
    ("revokeSecurityGroupEgress", "SG.REVOKE.EGRESS", "SecurityGroup"),
    ("createStoragePool", "CREATE.PS", "StoragePool"),
    ("updateStoragePool", "UPDATE.PS", "StoragePool"),
    ("enableStorageMaintenance", "MAINT.PREPARE.PS", "StoragePool"),
    ("cancelStorageMaintenance", "MAINT.CANCEL.PS", "StoragePool"),
    ("deleteStoragePool", "DELETE.PS", "StoragePool"),
    ("createVolume", "VOLUME.CREATE", "Volume"),
    ("uploadVolume", "VOLUME.UPLOAD", "Volume"),
    ("attachVolume", "VOLUME.ATTACH", "Volume"),
    ("detachVolume", "VOLUME.DETACH", "Volume"),
    ("resizeVolume", "VOLUME.RESIZE", "Volume"),
    ("changeOfferingForVolume", "VOLUME.CHANGE.DISK.OFFERING", "Volume"),
    ("updateVolume", "VOLUME.UPDATE", "Volume"),
    ("migrateVolume", "VOLUME.MIGRATE", "Volume"),
    ("adoptVolumeDisk", "VOLUME.ADOPT", "Volume"),
    ("extractVolume", "VOLUME.EXTRACT", "Volume"),
    ("destroyVolume", "VOLUME.DESTROY", "Volume"),
    ("recoverVolume", "VOLUME.RECOVER", "Volume"),
    ("deleteVolume", "VOLUME.DELETE", "Volume"),
    ("createSnapshot", "SNAPSHOT.CREATE", "Snapshot"),
    ("revertSnapshot", "SNAPSHOT.REVERT", "Snapshot"),
    ("deleteSnapshot", "SNAPSHOT.DELETE", "Snapshot"),
    ("createSnapshotPolicy", "SNAPSHOTPOLICY.CREATE", "SnapshotPolicy"),
    ("updateSnapshotPolicy", "SNAPSHOTPOLICY.UPDATE", "SnapshotPolicy"),
    ("deleteSnapshotPolicies", "SNAPSHOTPOLICY.DELETE", "SnapshotPolicy"),
    ("createVMSnapshot", "VMSNAPSHOT.CREATE", "VmSnapshot"),
    ("revertToVMSnapshot", "VMSNAPSHOT.REVERTTO", "VmSnapshot"),
    ("deleteVMSnapshot", "VMSNAPSHOT.DELETE", "VmSnapshot"),
];

/// The event types that are not the usual one of a command.
pub(crate) const OTHER_TYPES: &[&str] =
    &["DISABLE.PS", "ENABLE.PS", "NIC.UPDATE", "USER.LOGIN", "USER.LOGOUT"];

/// Returns a command's event type. A command without a row gets one from its name, as `FOO.BAR.RESET` from `resetFooBar`.
pub(crate) fn event_type(command: &str) -> Cow<'static, str> {
    if let Some((_, kind, _)) = KINDS.iter().find(|(name, ..)| *name == command) {
        return Cow::Borrowed(kind);
    }
    let (verb, nouns) = command.split_at(command.find(char::is_uppercase).unwrap_or(command.len()));
    let mut kind = String::new();
    for (index, letter) in nouns.char_indices() {
        if letter.is_uppercase() && nouns[..index].ends_with(char::is_lowercase) {
            kind.push('.');
        }
        kind.push(letter);
    }
    format!("{kind}.{verb}").trim_start_matches('.').to_uppercase().into()
}

pub(super) fn resource_type(command: &str) -> Option<&'static str> {
    KINDS.iter().find(|(name, ..)| *name == command).map(|(.., kind)| *kind).filter(|kind| !kind.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_without_a_row_gets_a_type_from_its_name() {
        assert_eq!(
            ["resetFooBar", "createVMSchedule"].map(event_type),
            ["FOO.BAR.RESET", "VMSCHEDULE.CREATE"]
        );
    }
}
