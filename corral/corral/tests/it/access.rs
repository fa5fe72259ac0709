//! Sends the commands that have an async handler as each kind of caller. The tests of `corral-api` run all other commands,
//! and check that this file lacks none.
//!
//! Test tags: slow

use serde_json::Value;

use crate::cloud::Cloud;
use crate::networks::{id, split};
use crate::user::{User, text};

const PERSON: &str = "username=new password=s3cret-new firstname=a lastname=b email=c";

/// Returns the answer, or the code of the refusal.
fn call(user: &User, line: &str) -> Result<Value, u64> {
    let (command, parameters) = line.split_once(' ').unwrap();
    user.call(command, &split(parameters)).map_err(|(code, _)| code)
}

#[test]
fn async_commands_reach_only_the_owners_that_their_caller_manages() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let [home, abroad] =
        ["home", "abroad"].map(|name| id(&admin.send(&format!("createDomain name={name}"))["domain"]));
    let [ada, neighbour, foreigner, foreign_manager, home_manager, root_manager] = [
        ("ada", format!("domainid={home}")),
        ("neighbour", format!("domainid={home}")),
        ("foreigner", format!("domainid={abroad}")),
        ("foreignmanager", format!("domainid={abroad} accounttype=2")),
        ("homemanager", format!("domainid={home} accounttype=2")),
        ("rootmanager", "accounttype=2".to_owned()),
    ]
    .map(|(name, more)| admin.create_account_with(name, &more));
    let role = id(&admin.ok("listRoles", &[("name", "Read-Only Admin - Default")])["role"][0]);
    let auditor = admin.create_account_with("auditor", &format!("roleid={role}"));
    let project = admin.create_project(&format!("name=shop account=ada domainid={home}"));

    let (strangers, managers) = ([&neighbour, &foreigner, &foreign_manager], [&home_manager, &root_manager]);
    for (name, owner, scope) in
        [("ada", &ada, ""), ("shop", &ada, &*format!("projectid={project}")), ("admin", &admin, "")]
    {
        let queued =
            call(owner, format!("{} startvm=false {scope}", owner.deploy_line()).trim_end()).unwrap();
        let (job, vm) = (text(&queued["jobid"]), id(&queued));
        let volume = zabra_testkit::eventually("the root volume", || {
            owner.send(&format!("listVolumes virtualmachineid={vm} listall=true projectid=-1"))["volume"]
                .get(0)
                .map(id)
        });
        let user = owner.send("listUsers listall=false")["user"][0].clone();
        let (account, domain, user) = (text(&user["account"]), text(&user["domainid"]), id(&user));
        let lists = [
            format!("listVirtualMachinesMetrics id={vm}"),
            format!("listVirtualMachinesUsageHistory id={vm}"),
            format!("listVolumesMetrics id={volume}"),
            format!("queryAsyncJobResult jobid={job}"),
        ];
        let changes = [
            format!("createConsoleEndpoint virtualmachineid={vm}"),
            format!("recoverVirtualMachine id={vm}"),
            format!("recoverVolume id={volume}"),
            format!("deleteVolume id={volume}"),
            format!("updateUser id={user} firstname=x"),
            format!("createUser {PERSON} account={account} domainid={domain}"),
        ];
        let sees = |caller, line| call(caller, line).is_ok_and(|it| it["count"] == 1 || it["jobid"] == job);
        let (mut outsiders, mut insiders) = (strangers.to_vec(), vec![&admin]);
        if name == "admin" { &mut outsiders } else { &mut insiders }.extend(managers);
        for line in &lists {
            assert!(!outsiders.iter().any(|caller| sees(caller, line)), "{name}: {line}");
            assert!(insiders.iter().chain([&&auditor]).all(|caller| sees(caller, line)), "{name}: {line}");
        }
        for line in &changes {
            for caller in outsiders.iter().chain([&&auditor]) {
                assert!(matches!(call(caller, line), Err(432 | 531)), "{name}: {line}");
            }
        }
        // The others would create the same user again.
        for line in &changes[..5] {
            for caller in &insiders {
                assert!(!matches!(call(caller, line), Err(432 | 531)), "{name}: {line}");
            }
        }
    }
    for caller in strangers.into_iter().chain([&auditor]) {
        assert!(matches!(call(caller, &format!("createAccount {PERSON} domainid={home}")), Err(432 | 531)));
    }
    for caller in strangers.into_iter().chain(managers) {
        assert!(matches!(call(caller, &format!("createAccount {PERSON} accounttype=1")), Err(432 | 531)));
        assert_eq!(caller.count("listClustersMetrics listall=true"), 0);
        let server = caller.send("listManagementServersMetrics listall=true")["managementserver"][0].clone();
        assert_eq!(server, caller.send("listManagementServers")["managementserver"][0]);
    }
}
