//! Tests of projects: their life cycle, members, quotas and events. `sharing.rs` tests the isolation of their resources.
//!
//! Test tags: slow

use serde_json::{Value, json};
use zabra_testkit::eventually;

use crate::KEY;
use crate::cloud::{Cloud, corral};
use crate::networks::{id, split};
use crate::user::{User, text};

const ROOT: &str = "00000000-0000-4000-8000-000000000001";

impl User {
    pub(crate) fn create_project(&self, parameters: &str) -> String {
        id(&self.send(&format!("createProject {parameters}"))["project"])
    }

    /// Returns each member of a project as `NAME:ROLE`.
    fn members(&self, project: &str) -> Vec<String> {
        let listed = self.send(&format!("listProjectAccounts projectid={project}"));
        let member = |it: &Value| {
            format!("{}:{}", text(it.get("username").unwrap_or(&it["account"])), text(&it["role"]))
        };
        listed["projectaccount"].as_array().unwrap().iter().map(member).collect()
    }
}

fn start() -> (Cloud, User, tempfile::TempDir) {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    (cloud, admin, data)
}

#[test]
fn suspended_project_stops_its_vms_and_stays_suspended_after_a_restart() {
    let (cloud, admin, data) = start();
    let project = admin.create_project("name=shop");
    let [vm, _] = [(); 2].map(|()| id(&admin.deploy(&[("projectid", &project)])));
    let own = id(&admin.deploy(&[]));
    let network = admin.create_network(&format!("name=app projectid={project}"));
    let root =
        id(&admin.send(&format!("listVolumes projectid={project} virtualmachineid={vm}"))["volume"][0]);
    assert_eq!(admin.send(&format!("suspendProject id={project}"))["project"]["state"], "Suspended");
    eventually("the project's VMs have stopped", || {
        (admin.count(&format!("listVirtualMachines projectid={project} state=Stopped")) == 2).then_some(())
    });
    assert_eq!(admin.count(&format!("listVirtualMachines id={own} state=Running")), 1);

    assert!(cloud.end("TERM"));
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let nic = id(&admin.send(&format!("listNics virtualmachineid={vm}"))["nic"][0]);
    for line in [
        format!("{} projectid={project} startvm=false", admin.deploy_line()),
        format!("addIpToNic nicid={nic}"),
        format!("startVirtualMachine id={vm}"),
        format!("rebootVirtualMachine id={vm}"),
        format!("restoreVirtualMachine virtualmachineid={vm}"),
        format!("createSnapshot volumeid={root}"),
        format!("resizeVolume id={root} size=99"),
        format!(
            "createSnapshotPolicy volumeid={root} intervaltype=hourly schedule=0 maxsnaps=1 timezone=UTC"
        ),
        format!("associateIpAddress networkid={network}"),
        format!("createEgressFirewallRule networkid={network} protocol=all"),
        format!("createSSHKeyPair name=a projectid={project}"),
        format!("createSecurityGroup name=a projectid={project}"),
    ] {
        admin.refused(&line, 531, "the project shop is suspended");
    }
    admin.refused(&format!("addAccountToProject projectid={project} account=admin"), 431, "is suspended");
    admin.refused(&format!("enableAccount id={project}"), 431, "does not exist");
    admin.send(&format!("deleteNetwork id={network}"));

    assert_eq!(admin.send(&format!("activateProject id={project}"))["project"]["state"], "Active");
    admin.send(&format!("startVirtualMachine id={vm}"));
    let listed = &admin.send("listProjects")["project"][0];
    assert_eq!(json!([listed["vmtotal"], listed["vmrunning"], listed["vmstopped"]]), json!([2, 1, 1]));
}

#[test]
fn project_administrators_manage_the_members_and_one_always_remains() {
    let (_cloud, admin, _data) = start();
    let acme = id(&admin.send("createDomain name=acme")["domain"]);
    let [ada, bob, eve] =
        ["ada", "bob", "eve"].map(|name| admin.create_account_with(name, &format!("domainid={acme}")));
    ada.refused("createProject name=shop", 531, "allow.user.create.projects");
    admin.send(&format!("updateConfiguration name=allow.user.create.projects value=true domainid={acme}"));
    assert_eq!(ada.send("listCapabilities")["capability"]["allowusercreateprojects"], true);
    ada.refused(&format!("createProject name=shop account=bob domainid={acme}"), 531, "another account");
    let project = ada.create_project("name=shop");
    bob.refused("createProject name=SHOP", 431, "already exists");
    admin.create_project("name=shop");

    let add = format!("addAccountToProject projectid={project}");
    bob.refused(&format!("{add} account=bob"), 531, "not a member");
    ada.refused(&format!("{add} account=admin"), 431, "no account admin");
    ada.refused(&format!("{add} account=shop"), 431, "no account shop");
    ada.refused(&format!("{add} account=bob roletype=owner"), 431, "Admin or Regular");
    ada.send(&format!("{add} account=bob"));
    ada.send(&format!("{add} account=bob"));
    ada.refused(&format!("{add} account=bob roletype=Admin"), 431, "already has the role Regular");
    ada.refused(&format!("addUserToProject projectid={project} username=bob"), 431, "cannot both be members");
    for command in ["updateProject", "suspendProject", "activateProject", "deleteProject"] {
        bob.refused(&format!("{command} id={project}"), 531, "only an administrator");
    }
    bob.refused(&format!("{add} account=eve"), 531, "only an administrator");

    // A user's membership does not extend to the other users of the account.
    let person = "password=s3cret firstname=a lastname=b email=c";
    let zoe =
        id(&admin.send(&format!("createUser account=eve domainid={acme} username=zoe {person}"))["user"]);
    let keys = &admin.send(&format!("registerUserKeys id={zoe}"))["userkeys"];
    let as_zoe = admin.with_keys(text(&keys["apikey"]).into(), text(&keys["secretkey"]).into());
    ada.send(&format!("addUserToProject projectid={project} username=zoe"));
    assert_eq!(as_zoe.members(&project), ["ada:Admin", "bob:Regular", "zoe:Regular"]);
    assert_eq!([&as_zoe, &eve].map(|user| user.count("listProjects listall=true")), [1, 0]);
    ada.send(&format!("deleteUserFromProject projectid={project} userid={zoe}"));
    assert_eq!(as_zoe.count("listProjects"), 0);
    ada.send(&format!("addUserToProject projectid={project} username=zoe roletype=admin"));
    admin.send(&format!("deleteUser id={zoe}"));

    let account =
        |name: &str| id(&admin.send(&format!("listAccounts listall=true name={name}"))["account"][0]);
    for line in [
        format!("deleteAccountFromProject projectid={project} account=ada"),
        format!("updateProject id={project} account=ada roletype=Regular"),
        format!("deleteAccount id={}", account("ada")),
    ] {
        admin.refused(&line, 431, "would have no administrator");
    }
    ada.send(&format!("updateProject id={project} account=bob"));
    assert_eq!(ada.members(&project), ["ada:Regular", "bob:Admin"]);
    bob.send(&format!("updateProject id={project} account=ada roletype=Admin"));
    assert_eq!(ada.members(&project), ["ada:Admin", "bob:Admin"]);
    admin.send(&format!("deleteAccount id={}", account("ada")));
    assert_eq!(bob.members(&project), ["bob:Admin"]);

    let events = bob.send(&format!("listEvents projectid={project} resourcetype=Project"));
    let kinds: Vec<_> =
        events["event"].as_array().unwrap().iter().rev().map(|it| &text(&it["type"])[8..]).collect();
    assert_eq!(kinds.join(" "), "CREATE ACCOUNT.ADD ACCOUNT.ADD USER.ADD USER.REMOVE USER.ADD UPDATE UPDATE");
    let latest = &events["event"][0];
    assert_eq!(
        json!([latest["project"], latest["account"], latest["username"]]),
        json!(["shop", null, "bob"])
    );

    bob.send(&format!("deleteProject id={project}"));
    assert_eq!(bob.count("listEvents type=PROJECT.DELETE"), 1);
    for name in ["bob", "eve"] {
        admin.send(&format!("deleteAccount id={}", account(name)));
    }
    admin.send(&format!("deleteDomain id={acme}"));
}

#[test]
fn quotas_limit_a_projects_resources_and_the_number_of_projects() {
    let (_cloud, admin, _data) = start();
    let acme = id(&admin.send("createDomain name=acme")["domain"]);
    let [ada, bob] = ["ada", "bob"].map(|name| admin.create_account_with(name, &format!("domainid={acme}")));
    for setting in
        ["max.project.user.vms value=1", "max.account.user.vms value=0", "max.account.projects value=1"]
    {
        admin.send(&format!("updateConfiguration name={setting}"));
    }
    let create =
        |name: &str, owner: &str| format!("createProject name={name} account={owner} domainid={acme}");
    let created = admin.send(&create("shop", "ada"))["project"].clone();
    assert_eq!(created["vmlimit"], "1");
    let project = id(&created);
    let deploy = format!("{} projectid={project} startvm=false", ada.deploy_line());
    ada.send(&deploy);
    ada.refused(&deploy, 535, "the project shop would exceed its quota of VMs");

    let set = format!("updateResourceLimit resourcetype=0 projectid={project} max=5");
    ada.refused(&set, 432, "not available");
    admin.refused(
        &format!("updateResourceLimit resourcetype=0 max=0 domainid={acme} projectid="),
        431,
        "is empty",
    );
    admin.send(&set);
    assert_eq!(ada.count(&format!("listEvents projectid={project} type=RESOURCE.LIMIT.UPDATE")), 1);
    admin.send(&format!("updateResourceLimit resourcetype=0 domainid={acme} max=2"));
    ada.send(&deploy);
    ada.refused(&deploy, 535, "the domain acme would exceed its quota of VMs");
    let limit =
        &ada.send(&format!("listResourceLimits resourcetype=0 projectid={project}"))["resourcelimit"][0];
    assert_eq!(
        json!([limit["max"], limit["corralused"], limit["project"], limit["account"]]),
        json!([5, 2, "shop", null])
    );
    let count =
        admin.send(&format!("updateResourceCount resourcetype=0 domainid={acme} projectid={project}"));
    assert_eq!(count["resourcecount"][0]["resourcecount"], 2);
    let account = &ada.send("listAccounts")["account"][0];
    assert_eq!(json!([account["vmtotal"], account["projecttotal"]]), json!([0, 1]));

    admin.refused(&create("lab", "ada"), 535, "the account ada would exceed its quota of projects");
    admin.send(&create("lab", "bob"));
    ada.send(&format!("addAccountToProject projectid={project} account=bob"));
    let totals =
        || [&ada, &bob].map(|it| it.send("listAccounts")["account"][0]["projecttotal"].as_u64().unwrap());
    let name = |account: &str| format!("updateProject id={project} account={account} swapowner=true");
    ada.send(&name("bob"));
    assert_eq!(totals(), [1, 1], "Bob has not accepted the project");
    bob.refused(&name("bob"), 535, "bob would exceed its quota of projects");
    let expel = format!("deleteAccountFromProject projectid={project} account=ada");
    bob.refused(&expel, 535, "bob would exceed its quota of projects");
    admin.send("updateConfiguration name=max.account.projects value=-1");
    bob.send(&name("bob"));
    assert_eq!(totals(), [0, 2]);
    bob.send(&format!("updateProject id={project} account=ada roletype=Admin"));
    assert_eq!(totals(), [0, 2]);
    admin.send(&format!("updateProject id={project} account=ada roletype=Admin"));
    assert_eq!(totals(), [1, 2]);
    admin.send(&format!("updateResourceLimit resourcetype=5 domainid={acme} max=2"));
    ada.send(&format!("updateProject id={project} account=bob roletype=Admin"));
    admin.refused(&create("third", "ada"), 535, "the domain acme would exceed its quota of projects");
}

#[test]
fn event_about_a_projects_snapshot_policy_belongs_to_the_project() {
    let (_cloud, admin, _data) = start();
    let (project, ada) = (admin.create_project("name=shop"), admin.create_account("ada"));
    admin.send(&format!("addAccountToProject projectid={project} account=ada"));
    ada.deploy(&[("projectid", &project), ("startvm", "false")]);
    let root = id(&ada.send(&format!("listVolumes projectid={project}"))["volume"][0]);
    let schedule = "intervaltype=monthly schedule=0:0:1 maxsnaps=1 timezone=UTC";
    let policy = id(&ada.send(&format!("createSnapshotPolicy volumeid={root} {schedule}"))["snapshotpolicy"]);
    ada.send(&format!("createTags resourcetype=SnapshotPolicy resourceids={policy} tags[0].a=1"));
    let counts = [format!("projectid={project}"), String::new()]
        .map(|it| ada.count(&format!("listEvents type=CREATE_TAGS {it}")));
    assert_eq!(counts, [1, 0]);
}

#[test]
fn terraform_manages_a_project_and_its_resources() {
    let (_cloud, admin, _data) = start();
    let ada = admin.create_account("ada");
    let user = &ada.send("listUsers")["user"][0];
    let owner =
        format!("domainid={ROOT} account=ada accountid={} userid={}", text(&user["accountid"]), id(user));
    let project = admin.create_project(&format!("name=shop displaytext=Shop {owner}"));
    let read = || {
        admin.send(&format!("listProjects id={project} listall=true domainid={ROOT}"))["project"][0].clone()
    };
    let expected =
        json!([{ "account": "ada", "accountid": user["accountid"], "user": "ada", "userid": user["id"] }]);
    assert_eq!(
        json!([read()["displaytext"], read()["domain"], read()["owner"]]),
        json!(["Shop", "ROOT", expected])
    );
    admin.send(&format!("updateProject id={project} name=store displaytext=Store"));
    admin.send(&format!("addAccountToProject projectid={project} account=admin"));
    admin.send(&format!("updateProject id={project} swapowner=true account=admin"));
    assert_eq!(read()["owner"][0]["account"], "admin");
    admin.create_project("name=shop");

    // The Go library resolves the project's name before each request, and searches all projects for an unknown ID.
    assert_eq!(id(&ada.send("listProjects name=store")["project"][0]), project);
    let vm = id(&ada.deploy(&[("projectid", &project)]));
    for scope in [&*project, "-1"] {
        let found = &ada.send(&format!("listVirtualMachines id={vm} projectid={scope}"))["virtualmachine"][0];
        assert_eq!(
            json!([found["project"], found["projectid"], found["account"]]),
            json!(["store", project, null])
        );
    }
    ada.ok("registerSSHKeyPair", &[("name", "laptop"), ("publickey", KEY), ("projectid", &project)]);
    ada.send(&format!("stopVirtualMachine id={vm}"));
    ada.send(&format!("resetSSHKeyForVirtualMachine id={vm} keypair=laptop projectid={project}"));

    let delete = format!("deleteProject id={project}");
    admin.refused(&delete, 536, "the project store still has VMs");
    ada.send(&format!("destroyVirtualMachine id={vm} expunge=true"));
    ada.send(&format!("deleteSSHKeyPair name=laptop projectid={project}"));
    admin.send(&format!("{delete} cleanup=false"));
    assert_eq!(read(), Value::Null);
    let gone = format!(
        "Invalid parameter id value={project} due to incorrect long value format, or entity does not exist"
    );
    admin.refused(&delete, 431, &gone);
    admin.create_project("name=store");
}

#[test]
fn ansible_finds_a_project_by_its_member_and_tags_it() {
    let (_cloud, admin, _data) = start();
    admin.create_account("ada");
    let owner = format!("account=ada domainid={ROOT}");
    admin.create_project("name=other");
    let project = admin.create_project(&format!("name=shop displaytext=shop {owner}"));
    let listed = admin.send(&format!("listProjects {owner} page=1 pagesize=500"));
    assert_eq!(json!([listed["count"], listed["project"][0]["id"]]), json!([1, project]));
    assert_eq!(["listProjects", "listProjects listall=true"].map(|line| admin.count(line)), [1, 2]);

    let tags = format!("resourceids={project} resourcetype=project tags[0].key=team tags[0].value=web");
    admin.send(&format!("createTags {tags}"));
    assert_eq!(admin.count(&format!("listTags resourceid={project} resourcetype=project")), 1);
    let tagged = admin.send("listProjects listall=true tags[0].key=team tags[0].value=web");
    assert_eq!(json!([tagged["count"], tagged["project"][0]["tags"][0]["value"]]), json!([1, "web"]));
    admin.send(&format!("deleteTags {tags}"));
    assert_eq!(admin.count(&format!("listTags projectid={project}")), 0);
    for list in ["listProjectInvitations", "listProjectRoles"] {
        assert_eq!(admin.send(&format!("{list} projectid={project}")), json!({}));
    }
}

/// Sends two commands at the same time, and returns whether each was accepted.
fn race(requests: [(&User, &str); 2]) -> [bool; 2] {
    let send = |(user, line): (&User, &str)| {
        let (command, parameters) = line.split_once(' ').unwrap();
        let result = user.call(command, &split(parameters));
        assert!(matches!(result, Ok(_) | Err((431 | 531 | 536, _))), "{line}: {result:?}");
        result.is_ok()
    };
    std::thread::scope(|scope| requests.map(|it| scope.spawn(move || send(it))).map(|it| it.join().unwrap()))
}

#[test]
fn conflicting_requests_to_two_api_servers_have_one_winner() {
    let data = tempfile::tempdir().unwrap();
    let key = data.path().join("corral.key");
    std::fs::write(&key, corral(data.path()).arg("key").output().unwrap().stdout).unwrap();
    let address = format!("127.0.0.1:{}", zabra_testkit::free_ports(5).unwrap().start);
    let host = |name: &str, options: &[&str]| {
        Cloud::start_with(&data.path().join(name), |up| {
            up.args(options).args(["--pretend", "--key"]).arg(&key)
        })
    };
    let hosts = [
        host("a", &["--hosts", &address, "--address", &address]),
        host("b", &["--join", &address, "--only", "api"]),
    ];
    let [first, second] = hosts.each_ref().map(User::admin);
    let created = |name: &str| {
        let find = |user: &User| Some(id(user.send(&format!("listProjects name={name}"))["project"].get(0)?));
        eventually("both servers have the project", || find(&first).and(find(&second)))
    };
    let deploy = first.deploy_line();
    for round in 0..10 {
        let create = format!("createProject name=p{round}");
        let [a, b] = race([(&first, &create), (&second, &create)]);
        assert!(a != b, "the name was given {} times", if a { 2 } else { 0 });
        let project = created(&format!("p{round}"));
        let add = format!("createSSHKeyPair name=a projectid={project}");
        let [is_deleted, is_added] =
            race([(&first, &format!("deleteProject id={project}")), (&second, &add)]);
        assert_ne!(is_deleted, is_added);

        first.create_project(&format!("name=q{round}"));
        let project = created(&format!("q{round}"));
        let deploy = format!("{deploy} projectid={project}");
        let [is_suspended, is_deployed] =
            race([(&first, &format!("suspendProject id={project}")), (&second, &deploy)]);
        assert!(is_suspended);
        let stops = first.count(&format!("listEvents projectid={project} type=VM.STOP"));
        assert_eq!(stops, u64::from(is_deployed));
    }
}

#[test]
fn template_lists_of_a_project_include_public_templates_and_find_an_id() {
    let (_cloud, admin, data) = start();
    let project = admin.create_project("name=shop");
    let public = id(&admin.register(data.path(), "debian", &[("ispublic", "true")]));
    let own = id(&admin.register(data.path(), "app", &[("projectid", &project)]));
    assert_eq!(
        admin.count("listTemplates templatefilter=community name=app"),
        0,
        "a project's template is private"
    );
    admin.register(data.path(), "private", &[("ispublic", "false")]);
    for (filter, count) in [
        ("all name=debian".to_owned(), 1),
        ("all name=app".to_owned(), 1),
        ("all name=private".to_owned(), 0),
        (format!("self id={public}"), 1),
        (format!("featured id={own}"), 1),
    ] {
        assert_eq!(
            admin.count(&format!("listTemplates projectid={project} templatefilter={filter}")),
            count,
            "{filter}"
        );
    }
}

#[test]
fn rule_of_a_project_refers_to_its_other_group_with_an_empty_account() {
    let (_cloud, admin, _data) = start();
    let project = admin.create_project("name=shop");
    let [web, _] = ["web", "proxy"].map(|name| {
        id(&admin.send(&format!("createSecurityGroup name={name} projectid={project}"))["securitygroup"])
    });
    for (port, account) in [(80, ""), (81, "PrjAcct-shop")] {
        let added = admin.send(&format!(
            "authorizeSecurityGroupIngress securitygroupid={web} protocol=tcp startport={port} endport={port} \
             usersecuritygrouplist[0].group=proxy usersecuritygrouplist[0].account={account}"
        ));
        assert_eq!(added["securitygroup"]["ingressrule"][0]["securitygroupname"], "proxy");
    }
}
