//! Tests of deleting accounts, projects and domains with `cleanup=true`.
//!
//! Test tags: slow

use serde_json::Value;
use zabra_testkit::eventually;

use crate::KEY;
use crate::cloud::Cloud;
use crate::networks::{id, split};
use crate::user::{User, text};

const LISTS: [&str; 13] = [
    "listVirtualMachines",
    "listVolumes",
    "listSnapshots",
    "listVMSnapshot",
    "listTemplates templatefilter=all",
    "listNetworks",
    "listPublicIpAddresses",
    "listPortForwardingRules",
    "listSecurityGroups",
    "listAffinityGroups",
    "listSSHKeyPairs",
    "listUsers",
    "listProjects",
];

/// Counts the resources of all accounts.
fn inventory(admin: &User) -> [u64; 13] {
    LISTS.map(|list| admin.count(&format!("{list} listall=true")))
}

/// Creates a resource of each kind. `owner` is empty or holds `projectid`. Returns a running VM and its data volume.
fn populate(user: &User, owner: &str) -> (String, String) {
    let send = |line: String| user.send(&format!("{line} {owner}"));
    let deploy = |more: &str| id(&send(format!("{} {more}", user.deploy_line()))["virtualmachine"]);
    user.ok("registerSSHKeyPair", &[&[("name", "key"), ("publickey", KEY)], &split(owner)[..]].concat());
    user.ok(
        "createAffinityGroup",
        &[&[("name", "near"), ("type", "host affinity")], &split(owner)[..]].concat(),
    );
    send("createSecurityGroup name=Web".into());
    let vm = deploy("securitygroupnames=Web affinitygroupnames=near keypair=key");
    let shared = id(&user.send("listNetworks type=shared")["network"][0]);
    let address = id(&send(format!("associateIpAddress networkid={shared}"))["ipaddress"]);
    user.send(&format!(
        "createPortForwardingRule ipaddressid={address} virtualmachineid={vm} protocol=tcp privateport=1 publicport=1"
    ));
    let other = deploy(&format!("networkids={}", user.create_network(&format!("name=app {owner}"))));
    user.send(&format!("createVMSnapshot virtualmachineid={other}"));
    user.send(&format!("destroyVirtualMachine id={other}"));
    let offering = id(&user.send("listDiskOfferings name=custom")["diskoffering"][0]);
    let volume = id(&send(format!("createVolume name=data size=1 diskofferingid={offering}"))["volume"]);
    user.send(&format!("attachVolume id={volume} virtualmachineid={vm}"));
    let snapshot = id(&user.send(&format!("createSnapshot volumeid={volume}"))["snapshot"]);
    user.send(&format!("createTemplate name=copy snapshotid={snapshot}"));
    (vm, volume)
}

fn account_id(user: &User) -> String {
    id(&user.send("listAccounts")["account"][0])
}

fn finished(admin: &User, answer: &Value) -> Value {
    let query = || admin.call("queryAsyncJobResult", &[("jobid", text(&answer["jobid"]))]).unwrap();
    eventually("the job ends", || Some(query()).filter(|job| job["jobstatus"] != 0))
}

#[test]
fn account_is_deleted_with_its_resources_unless_one_is_protected_or_shared() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let bob = admin.create_account("bob");
    populate(&bob, "");
    let before = inventory(&admin);
    let ada = admin.create_account("ada");
    let (vm, volume) = populate(&ada, "");
    let root = id(&ada.send(&format!("listVolumes type=ROOT virtualmachineid={vm}"))["volume"][0]);
    let (full, plain) = (inventory(&admin), format!("deleteAccount id={}", account_id(&ada)));
    let delete = format!("{plain} cleanup=true");
    admin.refused(&plain, 536, "cleanup=true");
    for (command, id) in [("updateVirtualMachine", &vm), ("updateVolume", &volume), ("updateVolume", &root)] {
        ada.send(&format!("{command} id={id} deleteprotection=true"));
        admin.refused(&delete, 431, "has delete protection enabled");
        ada.send(&format!("{command} id={id} deleteprotection=false"));
    }
    let template = id(&ada.send("listTemplates templatefilter=self")["template"][0]);
    admin.send(&format!("updateTemplatePermissions id={template} ispublic=true"));
    let dependent = id(&bob.deploy(&[("templateid", &template), ("startvm", "false")]));
    admin.refused(&delete, 431, "another account uses the template copy");
    bob.send(&format!("destroyVirtualMachine id={dependent} expunge=true"));
    assert_eq!(inventory(&admin), full);

    admin.send(&delete);
    assert_eq!(inventory(&admin), before);
    assert_eq!(bob.count("listVirtualMachines state=Running"), 1);
    populate(&admin.create_account("ada"), "");
}

#[test]
fn project_administrator_deletes_the_project_with_its_resources() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    admin.send("updateConfiguration name=allow.user.create.projects value=true");
    let ada = admin.create_account("ada");
    ada.deploy(&[]);
    let before = inventory(&admin);
    let project = ada.create_project("name=shop");
    let (vm, volume) = populate(&ada, &format!("projectid={project}"));
    admin.refused(&format!("deleteAccount id={} cleanup=true", account_id(&ada)), 431, "no administrator");
    ada.refused(&format!("deleteProject id={project}"), 536, "cleanup=true");
    ada.send(&format!("deleteProject id={project} cleanup=true"));
    assert_eq!(inventory(&admin), before);
    assert_eq!(
        admin.count(&format!("listVirtualMachines id={vm}"))
            + admin.count(&format!("listVolumes id={volume}")),
        0
    );
    ada.create_project("name=shop");
}

#[test]
fn deletion_of_a_domain_ends_access_first_and_outlasts_the_api_process() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    admin.tiny_vm();
    let before = inventory(&admin);
    let acme = id(&admin.send("createDomain name=acme")["domain"]);
    let lab = id(&admin.send(&format!("createDomain name=lab parentdomainid={acme}"))["domain"]);
    let boss = admin.create_account_with("boss", &format!("domainid={acme} accounttype=2"));
    let ada = admin.create_account_with("ada", &format!("domainid={lab}"));
    let eve = account_id(&admin.create_account_with("eve", &format!("domainid={lab} accounttype=1")));
    let project = admin.create_project(&format!("name=shop account=ada domainid={lab}"));
    populate(&ada, &format!("projectid={project}"));
    // The default quotas allow fewer VMs.
    admin.send(&format!("updateConfiguration name=security.trusted value=true domainid={acme}"));
    let deploy = ada.deploy_line();
    let parameters = format!("{} startvm=false", deploy.split_once(' ').unwrap().1);
    for _ in 0..200 {
        ada.call("deployVirtualMachine", &split(&parameters)).unwrap();
    }
    admin.refused(&format!("deleteDomain id={acme} cleanup=false"), 536, "cleanup=true");
    boss.refused(&format!("deleteDomain id={acme} cleanup=true"), 431, "your own account");
    boss.refused(&format!("deleteDomain id={lab} cleanup=true"), 531, "higher role");
    assert!(cloud.end("TERM"));

    // Without a controller, the deletion stays at its beginning.
    let cloud = Cloud::start_with(data.path(), |up| up.args(["--pretend", "--only", "agent,api"]));
    let admin = User::admin(&cloud);
    let delete = || admin.call("deleteDomain", &[("id", &acme), ("cleanup", "true")]).unwrap();
    let jobs = [delete(), delete()];
    admin.with_keys(ada.key, ada.secret).refused("listVirtualMachines listall=true", 401, "unable to verify");
    for line in [
        format!("{deploy} account=ada domainid={lab}"),
        format!("createSecurityGroup name=a account=ada domainid={lab}"),
        format!("createDomain name=new parentdomainid={lab}"),
        format!("lockAccount id={eve}"),
    ] {
        admin.refused(&line, 531, "is being deleted");
    }
    // This cancels the first job, which leaves the other accounts disabled. The second job therefore stops too.
    admin.send(&format!("enableAccount id={eve}"));
    cloud.end("KILL");

    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    for job in &jobs {
        assert!(text(&finished(&admin, job)["jobresult"]["errortext"]).contains("the deletion stopped"));
    }
    assert_eq!(admin.count("listVirtualMachines listall=true"), 200);
    let job = admin.call("deleteDomain", &[("id", &acme), ("cleanup", "true")]).unwrap();
    cloud.end("KILL");

    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    assert_eq!(finished(&admin, &job)["jobresult"]["success"], true);
    assert_eq!((inventory(&admin), admin.count("listDomains")), (before, 1));
    admin.send("createDomain name=acme");
}

#[test]
fn built_in_admin_account_is_not_deleted_with_its_resources() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    admin.deploy(&[("startvm", "false")]);
    let built_in = id(&admin.send("listAccounts name=admin")["account"][0]);
    let created =
        admin.send("createAccount accounttype=1 username=ada password=ada firstname=a lastname=b email=c");
    let keys = admin.send(&format!("registerUserKeys id={}", id(&created["account"]["user"][0])));
    let [key, secret] = ["apikey", "secretkey"].map(|field| text(&keys["userkeys"][field]).to_owned());
    let ada = admin.with_keys(key, secret);
    ada.refused(&format!("deleteAccount id={built_in} cleanup=true"), 431, "built-in account admin");
    assert_eq!(admin.count("listVirtualMachines"), 1);
}
