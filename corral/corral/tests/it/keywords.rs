//! The fields that the `keyword` of a list searches.
//!
//! Test tags: slow

use crate::cloud::Cloud;
use crate::networks::id;
use crate::user::{User, text};

#[test]
fn keyword_searches_the_fields_that_cloudstack_searches() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let network = admin.create_network("name=app");
    let [web, _] = ["web", "other"].map(|name| admin.deploy(&[("name", name), ("networkids", &network)]));
    let (vm, address) = (id(&web), admin.acquire(&network));
    admin.send(&format!("enableStaticNat ipaddressid={address} virtualmachineid={vm}"));
    let public = admin.send(&format!("listVirtualMachines id={vm}"))["virtualmachine"][0]["publicip"].clone();
    admin.send(&format!("createVMSnapshot virtualmachineid={vm} name=a description=before-upgrade"));
    let balanced = admin.acquire(&network);
    admin.send(&format!(
        "createLoadBalancerRule publicipid={balanced} name=a description=shop algorithm=source publicport=1 privateport=1"
    ));
    admin.ok("createAffinityGroup", &[("name", "a"), ("type", "host affinity")]);
    let key = admin.send("createSSHKeyPair name=a")["keypair"]["fingerprint"].clone();
    let (_, offering) = admin.add_backup_offering(data.path());
    admin.send(&format!(
        "assignVirtualMachineToBackupOffering virtualmachineid={vm} backupofferingid={offering}"
    ));
    admin.send(&format!("createBackup virtualmachineid={vm} name=nightly"));
    admin.create_account("ada");
    for (command, keyword, count) in [
        ("listVirtualMachines", text(&web["ipaddress"]), 1),
        ("listVirtualMachines", text(&public), 1),
        ("listVirtualMachines", text(&web["instancename"]), 1),
        // A short word is not searched in instance names, which all begin with this one.
        ("listVirtualMachines", "corral", 0),
        ("listVMSnapshot", "UPGRADE", 1),
        ("listBackups", "web", 1),
        ("listLoadBalancerRules", "shop", 1),
        ("listAffinityGroups", "affinity", 1),
        ("listSSHKeyPairs", text(&key), 1),
        ("listUsers", "normal", 1),
        ("listHosts", "routing", 1),
        ("listClusters", "kvm", 1),
    ] {
        assert_eq!(admin.count(&format!("{command} keyword={keyword}")), count, "{command} {keyword}");
    }
}
