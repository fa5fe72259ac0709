//! CloudStack parameters that Corral supports with only one value, or not at all. Silently ignoring them
//! would mislead clients: a list would contain too many rows, or a change would appear to have been applied.

use crate::error::ApiError;
use crate::parameters::Parameters;

/// A rule that restricts CloudStack parameters of some API commands. Each listed parameter is either
/// rejected, or accepted with only one value.
struct Limit {
    commands: &'static [&'static str],
    /// `NAME` for an unsupported parameter, or `NAME=VALUE` for one that supports only this value.
    parameters: &'static [&'static str],
}

/// The API commands that accept parameters which specify a resource's owner.
const WITH_OWNER: &[&str] = &[
    "associateIpAddress",
    "authorizeSecurityGroupEgress",
    "authorizeSecurityGroupIngress",
    "createAffinityGroup",
    "createNetwork",
    "createSSHKeyPair",
    "createSecurityGroup",
    "createTemplate",
    "createVlanIpRange",
    "createVolume",
    "deleteAffinityGroup",
    "deleteSSHKeyPair",
    "deleteSecurityGroup",
    "deployVirtualMachine",
    "registerSSHKeyPair",
    "registerTemplate",
    "resetSSHKeyForVirtualMachine",
    "uploadVolume",
];

const LIMITS: &[Limit] = &[
    Limit { commands: WITH_OWNER, parameters: &["projectid"] },
    Limit { commands: &["updateResourceCount", "updateResourceLimit"], parameters: &["projectid", "tag"] },
    Limit {
        commands: &["deployVirtualMachine"],
        parameters: &[
            "bootmode=Legacy",
            "datadiskofferinglist",
            "datadisksdetails",
            "externaldetails",
            "hypervisor=KVM",
            "ip6address",
            "macaddress",
            "nicnetworklist",
            "overridediskofferingid",
            "password",
            "properties",
            "snapshotid",
            "vgpuprofileid",
            "volumeid",
        ],
    },
    Limit {
        commands: &["deployVirtualMachine", "updateVirtualMachine"],
        parameters: &[
            "customid",
            "dhcpoptionsnetworklist",
            "displayvm=true",
            "extraconfig",
            "leaseduration=-1",
            "leaseexpiryaction",
            "userdatadetails",
            "userdataid",
        ],
    },
    Limit {
        commands: &["deployVirtualMachine", "startVirtualMachine"],
        parameters: &["deploymentplanner=FirstFitPlanner"],
    },
    Limit {
        commands: &["deployVirtualMachine", "startVirtualMachine", "rebootVirtualMachine"],
        parameters: &["bootintosetup=false"],
    },
    Limit { commands: &["createConsoleEndpoint"], parameters: &["token"] },
    Limit { commands: &["migrateVirtualMachine"], parameters: &["storageid"] },
    Limit { commands: &["restoreVirtualMachine"], parameters: &["diskofferingid", "expunge=true"] },
    Limit {
        commands: &["updateVirtualMachine"],
        parameters: &["details", "instancename", "isdynamicallyscalable=false"],
    },
    Limit {
        commands: &["scaleVirtualMachine", "changeServiceForVirtualMachine"],
        parameters: &["details", "miniops", "maxiops"],
    },
    Limit { commands: &["addNicToVirtualMachine"], parameters: &["dhcpoptions", "macaddress"] },
    Limit {
        commands: &["createNetwork", "updateNetwork"],
        parameters: &[
            "displaynetwork=true",
            "dns1",
            "dns2",
            "hideipaddressusage=false",
            "ip6dns1",
            "ip6dns2",
            "privatemtu=1370",
            "publicmtu",
        ],
    },
    Limit {
        commands: &["createNetwork"],
        parameters: &[
            "aclid",
            "acltype=Account",
            "asnumber",
            "associatednetworkid",
            "bgppeerids",
            "bypassvlanoverlapcheck=false",
            "cidrsize",
            "endipv6",
            "externalid",
            "ip6cidr",
            "ip6gateway",
            "isolatedpvlan",
            "isolatedpvlantype",
            "physicalnetworkid",
            "routerip",
            "routeripv6",
            "startipv6",
            "subdomainaccess=false",
            "tungstenvirtualrouteruuid",
            "vlan",
            "vpcid",
        ],
    },
    Limit {
        commands: &["updateNetwork"],
        parameters: &[
            "changecidr=false",
            "customid",
            "guestvmcidr",
            "sourcenatipaddress",
            "updateinsequence=false",
        ],
    },
    Limit { commands: &["restartNetwork"], parameters: &["livepatch=false", "makeredundant=false"] },
    Limit {
        commands: &["createVlanIpRange"],
        parameters: &[
            "account",
            "domainid",
            "endipv6",
            "forsystemvms=false",
            "forvirtualnetwork=true",
            "ip6cidr",
            "ip6gateway",
            "networkid",
            "physicalnetworkid",
            "podid",
            "provider",
            "startipv6",
            "vlan=untagged",
        ],
    },
    Limit { commands: &["associateIpAddress"], parameters: &["isportable=false", "regionid", "vpcid"] },
    Limit {
        commands: &[
            "associateIpAddress",
            "createEgressFirewallRule",
            "createFirewallRule",
            "createLBHealthCheckPolicy",
            "createLoadBalancerRule",
            "createPortForwardingRule",
            "updateLoadBalancerRule",
            "updatePortForwardingRule",
        ],
        parameters: &["fordisplay=true"],
    },
    Limit { commands: &["createEgressFirewallRule", "createFirewallRule"], parameters: &["type=User"] },
    Limit {
        commands: &["createPortForwardingRule", "updatePortForwardingRule"],
        parameters: &["cidrlist=0.0.0.0/0"],
    },
    Limit { commands: &["updateLoadBalancerRule", "updatePortForwardingRule"], parameters: &["customid"] },
    Limit {
        commands: &["updateZone"],
        parameters: &[
            "details",
            "dns2",
            "dnssearchorder",
            "domain",
            "internaldns2",
            "ip6dns1",
            "ip6dns2",
            "ispublic=true",
            "sortkey=0",
        ],
    },
    Limit { commands: &["addCluster", "addHost", "createPod"], parameters: &["storageaccessgroups"] },
    Limit {
        commands: &["addCluster", "addHost", "updateCluster"],
        parameters: &["externaldetails", "hypervisor=KVM"],
    },
    Limit {
        commands: &["addCluster", "updateCluster"],
        parameters: &["arch=x86_64", "clustertype=CloudManaged"],
    },
    Limit { commands: &["updateCluster"], parameters: &["managedstate=Managed"] },
    Limit {
        commands: &["addCluster"],
        // These describe clusters that another product manages.
        parameters: &[
            "extensionid",
            "guestvswitchname",
            "guestvswitchtype",
            "ovm3cluster",
            "ovm3pool",
            "ovm3vip",
            "password",
            "publicvswitchname",
            "publicvswitchtype",
            "url",
            "username",
            "vsmipaddress",
            "vsmpassword",
            "vsmusername",
        ],
    },
    Limit { commands: &["updateServiceOffering"], parameters: &["domainid=public", "externaldetails"] },
    Limit {
        commands: &["updateVlanIpRange"],
        parameters: &["endipv6", "forsystemvms=false", "ip6cidr", "ip6gateway", "startipv6"],
    },
    Limit { commands: &["deleteHost"], parameters: &["forcedestroylocalstorage=true"] },
    Limit {
        commands: &["updateHost"],
        parameters: &["annotation", "externaldetails", "istagarule=false", "name", "oscategoryid", "url"],
    },
    Limit { commands: &["listConfigurations", "updateConfiguration"], parameters: &["imagestoreuuid"] },
    Limit { commands: &["resetConfiguration"], parameters: &["imagestoreid"] },
    Limit {
        commands: &["listConfigurations", "resetConfiguration", "updateConfiguration"],
        parameters: &["managementserverid"],
    },
    Limit { commands: &["listTemplates"], parameters: &["storageid", "showremoved=false"] },
    Limit {
        commands: &["registerTemplate", "updateTemplate"],
        parameters: &[
            "arch=x86_64",
            "bootable=true",
            "deployasis=false",
            "extensionid",
            "externaldetails",
            "isdynamicallyscalable=false",
            "isrouting=false",
            "passwordenabled=false",
            "templatetype=USER",
        ],
    },
    Limit { commands: &["updateTemplatePermissions"], parameters: &["accounts", "op", "projectids"] },
    Limit {
        commands: &["createDiskOffering", "createServiceOffering", "updateDiskOffering"],
        // Corral does not throttle disks.
        parameters: &[
            "bytesreadrate=0",
            "bytesreadratemax=0",
            "bytesreadratemaxlength=0",
            "byteswriterate=0",
            "byteswriteratemax=0",
            "byteswriteratemaxlength=0",
            "customizediops=false",
            "iopsreadrate=0",
            "iopsreadratemax=0",
            "iopsreadratemaxlength=0",
            "iopswriterate=0",
            "iopswriteratemax=0",
            "iopswriteratemaxlength=0",
        ],
    },
    Limit {
        commands: &["changeOfferingForVolume", "createDiskOffering", "createVolume", "resizeVolume"],
        parameters: &["maxiops=0", "miniops=0"],
    },
    Limit {
        commands: &["createDiskOffering"],
        parameters: &["details", "displayoffering=true", "domainid", "encrypt=false", "storagepolicy"],
    },
    Limit { commands: &["updateDiskOffering"], parameters: &["displayoffering=true", "domainid=public"] },
    Limit { commands: &["createVolume", "updateVolume"], parameters: &["customid", "displayvolume=true"] },
    Limit { commands: &["updateVolume"], parameters: &["chaininfo", "path", "state", "storageid"] },
    Limit { commands: &["uploadVolume"], parameters: &["imagestoreuuid"] },
    Limit { commands: &["extractVolume"], parameters: &["url", "mode=HTTP_DOWNLOAD"] },
    Limit {
        commands: &["createSnapshot", "createSnapshotPolicy"],
        parameters: &["storageids", "usestoragereplication=false"],
    },
    Limit { commands: &["createSnapshot"], parameters: &["locationtype=primary", "policyid"] },
    Limit { commands: &["createSnapshot", "createVMSnapshot"], parameters: &["quiescevm=false"] },
    Limit { commands: &["createSnapshotPolicy", "updateSnapshotPolicy"], parameters: &["fordisplay=true"] },
    Limit { commands: &["updateSnapshotPolicy"], parameters: &["customid"] },
    Limit {
        commands: &["createTemplate"],
        parameters: &[
            "arch=x86_64",
            "isdynamicallyscalable=false",
            "passwordenabled=false",
            "url",
            "virtualmachineid",
        ],
    },
    Limit {
        commands: &["createStoragePool"],
        parameters: &[
            "clusterid",
            "hypervisor=KVM",
            "managed=false",
            "podid",
            "provider=DefaultPrimary",
            "scope=zone",
            "storageaccessgroups",
        ],
    },
    Limit {
        commands: &["createStoragePool", "updateStoragePool"],
        parameters: &["capacityiops=0", "details", "istagarule=false"],
    },
    Limit {
        commands: &["createServiceOffering"],
        parameters: &[
            // Corral does not throttle VMs.
            "limitcpuuse=false",
            "maxiops=0",
            "miniops=0",
            "networkrate=0",
            // An offering has one size, and is available to all accounts.
            "customized=false",
            "domainid",
            "maxcpunumber",
            "maxmemory",
            "mincpunumber",
            "minmemory",
            // Features that Corral does not have.
            "deploymentplanner=FirstFitPlanner",
            "diskofferingid",
            "encryptroot=false",
            "externaldetails",
            "gpucount=0",
            "gpudisplay=false",
            "issystem=false",
            "isvolatile=false",
            "leaseduration=-1",
            "leaseexpiryaction",
            "serviceofferingdetails",
            "storagepolicy",
            "systemvmtype",
            "vgpuprofileid",
        ],
    },
    Limit {
        commands: &["createAccount"],
        parameters: &["accountdetails", "accountid", "networkdomain", "userid"],
    },
    Limit { commands: &["createDomain"], parameters: &["domainid", "networkdomain"] },
    Limit { commands: &["updateDomain"], parameters: &["networkdomain"] },
    Limit { commands: &["createUser"], parameters: &["userid"] },
    Limit {
        commands: &["updateUser"],
        parameters: &["apikeyaccess=Inherit", "mandate2fa=false", "userapikey", "usersecretkey"],
    },
];

/// Rejects a request that uses an unsupported parameter or value.
pub(crate) fn check(command: &str, parameters: &Parameters) -> Result<(), ApiError> {
    parameters.reject_unsupported(&["customjobid"])?;
    for limit in
        LIMITS.iter().filter(|limit| limit.commands.contains(&command)).flat_map(|limit| limit.parameters)
    {
        match limit.split_once('=') {
            None => parameters.reject_unsupported(&[limit])?,
            Some((name, only)) => {
                if let Some(other) = parameters.text(name)?.filter(|_| !parameters.allows(name, only)) {
                    return Err(ApiError::parameter(format_args!(
                        "Corral does not support {name}={other}; omit it or pass {limit}"
                    )));
                }
            }
        }
    }
    Ok(())
}
