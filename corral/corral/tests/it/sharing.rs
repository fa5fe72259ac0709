//! Tests of quotas, the read-only roles, the event log and the isolation of projects.
//!
//! Test tags: slow

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};
use zabra_testkit::eventually;

use crate::cloud::Cloud;
use crate::networks::{id, split};
use crate::user::{User, text};

impl User {
    /// Creates an account with further parameters, such as its role, and returns a client for its user.
    pub(crate) fn create_account_with(&self, name: &str, more: &str) -> Self {
        let person = format!("username={name} password=s3cret-{name} firstname=a lastname=b email=c");
        let account = self.send(&format!("createAccount {person} {more}"));
        let keys = self.send(&format!("registerUserKeys id={}", id(&account["account"]["user"][0])));
        let [key, secret] = ["apikey", "secretkey"].map(|field| text(&keys["userkeys"][field]).to_owned());
        self.with_keys(key, secret)
    }

    fn custom_disk_offering(&self) -> String {
        let offerings = self.send("listDiskOfferings")["diskoffering"].as_array().unwrap().clone();
        id(offerings.iter().find(|offering| offering["iscustomized"] == true).unwrap())
    }

    /// Returns the command line of a deployment of a tiny VM.
    pub(crate) fn deploy_line(&self) -> String {
        let ids = self.tiny_vm().map(|(name, id)| format!("{name}={id}"));
        format!("deployVirtualMachine {}", ids.join(" "))
    }
}

/// Sends the same command from many threads through `servers`, and returns the answers of the admitted ones.
fn race(servers: &[User], line: &str, count: usize) -> Vec<Value> {
    let (command, parameters) = line.split_once(' ').unwrap();
    let results: Vec<_> = std::thread::scope(|scope| {
        let send = |user| scope.spawn(move || User::call(user, command, &split(parameters)));
        let threads: Vec<_> = servers.iter().cycle().take(count).map(send).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    assert!(results.iter().all(|result| matches!(result, Ok(_) | Err((535, _)))), "{results:?}");
    results.into_iter().flatten().collect()
}

#[test]
fn shared_cloud_enforces_quotas_and_read_only_roles_and_logs_every_change() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let acme = id(&admin.send("createDomain name=acme")["domain"]);
    let web = id(&admin.send(&format!("createDomain name=web parentdomainid={acme}"))["domain"]);
    let boss = admin.create_account_with("boss", &format!("accounttype=2 domainid={acme}"));
    let ada = boss.create_account_with("ada", &format!("domainid={web}"));
    for scope in [&["--account", "", "--domain", "acme"][..], &["--domain", ""]] {
        assert!(
            cloud.run_err(&[&["quota", "set", "vms", "1"], scope].concat()).contains("must not be empty")
        );
    }
    assert!(cloud.line_ok("quota set vms -1 --domain web").contains("of the domain ROOT/acme/web."));
    cloud.line_ok("quota set vms default --domain web");
    cloud.run_ok(&["quota", "set", "vms", "3", "--domain", "acme"]);
    for words in [&["rebalance"][..], &["pod", "rm", "default"], &["cluster", "ls"], &["alerts"]] {
        assert!(
            String::from_utf8(boss.run(words).stderr).unwrap().contains("root administrator"),
            "{words:?}"
        );
    }
    check_who_may_set_quotas(&admin, &boss, &ada, [&acme, &web]);
    let unset = format!("updateResourceLimit resourcetype=0 max=0 domainid={web} account=");
    admin.refused(&unset, 431, "account is empty");
    let vm = check_quotas(&boss, &ada, &web);
    let shown = cloud.run_ok(&["quota", "--account", "ada", "--domain", "acme/web"]);
    assert!(shown.lines().any(|line| line.split_whitespace().eq(["ips", "1", "1"])), "{shown}");
    let refusal = String::from_utf8(ada.run(&["quota", "--domain", "web"]).stderr).unwrap();
    assert!(refusal.contains("only administrators can see"), "{refusal}");
    check_read_only_role(&admin, &ada, &vm);
    check_events(&cloud, &admin, &ada, &vm);
    check_root_administrator_in_subdomain(&admin, &boss, &acme);

    assert_eq!(
        cloud.line_ok("set VM.Restart.Limit 7 --account ada --domain acme/web"),
        "vm.restart.limit  7\n"
    );
    cloud.line_ok("run hello --name brief --size tiny");
    cloud.line_ok("rm brief");
    assert!(cloud.line_ok("events brief").contains("VM.CREATE"));
    assert!(cloud.line_err("events --type VM.STOPP").contains("listEventTypes"));
    let notice = |count| String::from_utf8(admin.run(&["events", "--json", "-n", count]).stderr).unwrap();
    assert!(notice("2").contains("newest 2 events") && notice("10000").is_empty());
    assert!(cloud.line_err("set failover.dealy --history").contains("has no setting"));
    assert!(cloud.line_err("set vm.restart.limt 3").contains("did you mean vm.restart.limit?"));
    assert!(!cloud.line_err("set colour 3").contains("did you mean"));
    let stderr = |words: &[&str]| String::from_utf8(admin.run(words).stderr).unwrap();
    assert!(stderr(&["events", "--user", "nobody"]).contains("--all"));
}

/// The administrator of a domain must neither control a root administrator in that domain, nor learn what it does.
fn check_root_administrator_in_subdomain(admin: &User, boss: &User, acme: &str) {
    let operator = admin.create_account_with("operator", &format!("accounttype=1 domainid={acme}"));
    operator.send("createDomain name=rival");
    let event = id(&operator.send("listEvents type=DOMAIN.CREATE")["event"][0]);
    assert_eq!([admin, boss].map(|user| user.count(&format!("listEvents id={event}"))), [1, 0]);
    boss.refused(&format!("archiveEvents ids={event}"), 431, "does not exist");
    assert_eq!(boss.count("listEvents type=VM.START listall=true"), 1);

    let vm = id(&operator.send(&format!("{} startvm=false", operator.deploy_line()))["virtualmachine"]);
    for list in [format!("listVirtualMachines id={vm}"), format!("listVolumes virtualmachineid={vm}")] {
        assert_eq!([admin, boss].map(|user| user.count(&format!("{list} listall=true"))), [1, 0]);
    }
    for line in [
        format!("startVirtualMachine id={vm}"),
        format!("destroyVirtualMachine id={vm}"),
        format!("createVMSnapshot virtualmachineid={vm}"),
        format!("{} account=operator domainid={acme}", boss.deploy_line()),
    ] {
        boss.refused(&line, 531, "another account");
    }
    check_no_list_names_the_operator(&operator, boss, acme);
}

/// Every response that shows a resource names its owner.
fn check_no_list_names_the_operator(operator: &User, boss: &User, acme: &str) {
    let vm = id(&operator.send(&operator.deploy_line())["virtualmachine"]);
    let root = id(&operator.send(&format!("listVolumes virtualmachineid={vm}"))["volume"][0]);
    for line in [
        format!("createSnapshot volumeid={root}"),
        format!("createVMSnapshot virtualmachineid={vm}"),
        "createSSHKeyPair name=own".into(),
        "createSecurityGroup name=own".into(),
        format!("createTags resourcetype=UserVm resourceids={vm} tags[0].key=k tags[0].value=v"),
    ] {
        operator.send(&line);
    }
    let user = id(&operator.send("listUsers username=operator")["user"][0]);
    for line in [format!("getUserKeys id={user}"), format!("createSnapshot volumeid={root}")] {
        boss.refused(&line, 531, "another account");
    }
    let (commands, mut revealing) = (boss.send("listApis"), 0);
    let names = commands["api"].as_array().unwrap().iter().map(|api| text(&api["name"]));
    for name in names.filter(|name| name.starts_with("list") && *name != "listApis") {
        for filters in [&[][..], &[("listall", "true")], &[("domainid", acme), ("isrecursive", "true")]] {
            let shows = |user: &User| {
                user.call(name, filters).is_ok_and(|it| it.to_string().contains("\"operator\""))
            };
            assert!(!shows(boss), "{name} {filters:?}");
            revealing += usize::from(filters.is_empty() && shows(operator));
        }
    }
    assert!(revealing >= 10, "{revealing}");
}

fn check_who_may_set_quotas(admin: &User, boss: &User, ada: &User, [acme, web]: [&str; 2]) {
    let root = "00000000-0000-4000-8000-000000000001";
    for (user, holder, code, reason) in [
        (ada, format!("account=ada domainid={web}"), 432, "not available"),
        (boss, format!("domainid={acme}"), 531, "your own"),
        (boss, format!("account=boss domainid={acme}"), 531, "your own"),
        (boss, format!("account=admin domainid={root}"), 531, "another account"),
        (boss, format!("domainid={web}"), 431, "has the limit 3"),
        (admin, format!("domainid={root}"), 531, "root domain"),
        (admin, format!("account=admin domainid={root}"), 431, "root administrator"),
    ] {
        user.refused(&format!("updateResourceLimit resourcetype=0 max=9 {holder}"), code, reason);
    }
    ada.refused(&format!("listResourceLimits account=boss domainid={acme}"), 531, "another account");
}

/// Returns the ID of a stopped VM of `ada`.
fn check_quotas(boss: &User, ada: &User, web: &str) -> String {
    let deploy = format!("{} startvm=false userdata=czNjcmV0", ada.deploy_line());
    let admitted = race(std::slice::from_ref(ada), &deploy, 8);
    assert_eq!(admitted.len(), 3);
    let [vm, other] = [0, 1].map(|index| id(&admitted[index]));
    ada.send(&format!("destroyVirtualMachine id={other}"));
    ada.send(&deploy);
    ada.refused(
        &format!("recoverVirtualMachine id={other}"),
        535,
        "the domain web would exceed its quota of VMs",
    );
    let domain = &boss.send("listDomains")["domain"][0];
    assert_eq!(json!([domain["vmlimit"], domain["vmtotal"], domain["vmavailable"]]), json!(["3", 3, "0"]));

    let network = ada.create_network("name=app");
    let root = id(&ada.send(&format!("listVolumes virtualmachineid={vm}"))["volume"][0]);
    let large = id(&ada.send("listServiceOfferings name=large")["serviceoffering"][0]);
    let custom = ada.custom_disk_offering();
    let zone = ada.zone();
    let image = format!("name=a format=RAW url=http://images.invalid/a zoneid={zone}");
    let offering =
        text(&ada.send(&format!("listNetworks id={network}"))["network"][0]["networkofferingid"]).to_owned();
    let second_network = format!("createNetwork name=b zoneid={zone} networkofferingid={offering}");
    ada.send(&format!("startVirtualMachine id={vm}"));
    ada.send(&format!("stopVirtualMachine id={vm}"));
    for (kind, title, lines) in [
        (6, "networks", vec![second_network.clone()]),
        (8, "CPUs", vec![format!("scaleVirtualMachine id={vm} serviceofferingid={large}")]),
        (9, "memory", vec![format!("changeServiceForVirtualMachine id={vm} serviceofferingid={large}")]),
        (2, "volumes", vec![format!("createVolume diskofferingid={custom} size=1")]),
        (
            3,
            "snapshots",
            vec![
                format!("createSnapshot volumeid={root}"),
                format!("createVMSnapshot virtualmachineid={vm}"),
            ],
        ),
        (4, "templates", vec![format!("registerTemplate {image} hypervisor=KVM")]),
        (
            10,
            "primary storage",
            vec![
                format!("resizeVolume id={root} size=99"),
                format!("restoreVirtualMachine virtualmachineid={vm} rootdisksize=99"),
            ],
        ),
        (11, "secondary storage", vec![format!("createSnapshot volumeid={root}")]),
        (1, "public addresses", vec![format!("associateIpAddress networkid={network}"), second_network]),
    ] {
        let set = format!("updateResourceLimit account=ada domainid={web} resourcetype={kind}");
        let before = &ada.send(&format!("listResourceLimits resourcetype={kind}"))["resourcelimit"][0];
        let used = &before["corralused"];
        assert_eq!(boss.send(&format!("{set} max={used}"))["resourcelimit"]["max"], *used);
        lines
            .iter()
            .for_each(|line| ada.refused(line, 535, &format!("ada would exceed its quota of {title}")));
        if kind != 1 {
            assert_eq!(boss.send(&format!("{set} corralreset=true"))["resourcelimit"]["max"], before["max"]);
        }
    }
    vm
}

fn check_read_only_role(admin: &User, ada: &User, vm: &str) {
    let role = admin.ok("listRoles", &[("name", "Read-Only Admin - Default")]);
    let auditor = admin.create_account_with("auditor", &format!("roleid={}", id(&role["role"][0])));
    let root = id(&ada.send(&format!("listVolumes virtualmachineid={vm}"))["volume"][0]);
    let zone = admin.zone();
    let download = admin.send(&format!("extractVolume id={root} zoneid={zone} mode=HTTP_DOWNLOAD"));
    assert_eq!(auditor.count("listVirtualMachines listall=true"), 4);
    for list in
        ["listVirtualMachines userdata=true", "listUsers", "listAccounts", "listAsyncJobs", "listEvents"]
    {
        let answer = auditor.send(&format!("{list} listall=true")).to_string();
        for secret in ["czNjcmV0", "s3cret", &ada.key, &ada.secret, text(&download["volume"]["url"])] {
            assert!(!answer.contains(secret), "{list} shows {secret}");
        }
    }
    auditor.refused(&format!("startVirtualMachine id={vm}"), 432, "not available");
    auditor.refused(&format!("getVirtualMachineUserData virtualmachineid={vm}"), 432, "not available");
    for kind in ["vnc", "serial", "log"] {
        auditor.refused(
            &format!("createConsoleEndpoint virtualmachineid={vm} type={kind}"),
            432,
            "not available",
        );
    }
    let through_console = |command: &str, parameter: &str| {
        let body = serde_json::json!({ "command": command, "parameters": { parameter: vm } });
        crate::http_limits::post(&auditor, "/client/v1/command", &body.to_string())
    };
    let (status, body) = through_console("listVirtualMachines", "id");
    assert!(status == 200 && body.contains(vm), "{status} {body}");
    for (command, parameter) in
        [("destroyVirtualMachine", "id"), ("createConsoleEndpoint", "virtualmachineid")]
    {
        let (status, body) = through_console(command, parameter);
        assert!(status == 432 && body.contains("not available"), "{command}: {status} {body}");
    }
}

fn check_events(cloud: &Cloud, admin: &User, ada: &User, vm: &str) {
    let login =
        |password| ada.call("login", &[("username", "ada"), ("domain", "acme/web"), ("password", password)]);
    assert!(login("wrong").is_err() && login("wrong").is_err() && login("s3cret-ada").is_ok());
    eventually("the failed login is logged", || {
        (ada.count("listEvents type=USER.LOGIN level=WARN") > 0).then_some(())
    });
    admin.send(&format!("createTags resourceids={vm} resourcetype=UserVm tags[0].a=b"));
    let lines = |filter: &[&str]| -> Vec<String> {
        let events = cloud.run_ok(&[&["events", "--all", "--json"], filter].concat());
        let line = |event: &Value| ["type", "username", "account"].map(|field| text(&event[field])).join(" ");
        serde_json::from_str::<Vec<Value>>(&events).unwrap().iter().map(line).collect()
    };
    assert_eq!(
        lines(&[vm]),
        ["VM.CREATE ada ada", "VM.START ada ada", "VM.STOP ada ada", "CREATE_TAGS admin ada"]
    );
    assert_eq!(lines(&["--type", "ACCOUNT.CREATE", "--user", "boss"]), ["ACCOUNT.CREATE boss ada"]);
    assert_eq!(lines(&["--type", "USER.LOGIN", "--level", "info"]), ["USER.LOGIN ada ada"]);

    let event = |user: &User, kind| id(&user.send(&format!("listEvents type={kind}"))["event"][0]);
    ada.refused(&format!("archiveEvents ids={}", event(admin, "DOMAIN.CREATE")), 431, "does not exist");
    admin.refused("deleteEvents ids= type=VM.STOP", 431, "ids is empty");
    ada.refused("archiveEvents startdate=2020-01-01", 431, "requires enddate");
    let stop = event(ada, "VM.STOP");
    ada.send(&format!("archiveEvents ids={stop}"));
    let counts =
        || ["false", "true"].map(|archived| ada.count(&format!("listEvents id={stop} archived={archived}")));
    assert_eq!(counts(), [0, 1]);
    ada.refused(&format!("deleteEvents ids={stop}"), 432, "not available");
    admin.send(&format!("deleteEvents ids={stop}"));
    assert_eq!((counts(), admin.count("listEvents type=EVENT.DELETE")), ([0, 0], 1));
}

#[test]
#[ignore = "starts three hosts"]
fn quota_holds_under_concurrent_requests_to_several_api_servers() {
    let data = tempfile::tempdir().unwrap();
    let key = data.path().join("corral.key");
    std::fs::write(&key, crate::cloud::corral(data.path()).arg("key").output().unwrap().stdout).unwrap();
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", zabra_testkit::free_ports(5).unwrap().start));
    let start = |number: usize| {
        Cloud::spawn(&data.path().join(number.to_string()), |up| {
            up.args(["--pretend", "--hosts", &addresses.join(","), "--address", &addresses[number]]);
            // The burst of requests can starve a small machine for longer than the default timeout.
            up.args(["--session-timeout", "20", "--key"]).arg(&key)
        })
    };
    let hosts = [0, 1, 2].map(start).map(Cloud::ready);
    let admin = User::admin(&hosts[0]);
    let acme = id(&admin.send("createDomain name=acme")["domain"]);
    let users = ["ada", "bob"].map(|name| admin.create_account_with(name, &format!("domainid={acme}")));
    let at = |host| {
        users.each_ref().map(|user| User::admin(host).with_keys(user.key.clone(), user.secret.clone()))
    };
    let servers: Vec<_> = hosts.iter().flat_map(at).collect();
    let deploy = format!("{} startvm=false", admin.deploy_line());
    for limit in [1, 26, 51, 76] {
        let before = admin.count("listVirtualMachines listall=true");
        admin.send(&format!("updateResourceLimit domainid={acme} resourcetype=0 max={limit}"));
        for host in &hosts {
            let shown = || User::admin(host).call("listResourceLimits", &[("domainid", &acme)]).ok();
            eventually("each server has the limit", || {
                (shown()?["resourcelimit"][0]["max"] == limit).then_some(())
            });
        }
        assert_eq!(race(&servers, &deploy, 60).len() as u64, limit - before);
        eventually("the VMs are listed", || {
            (admin.count("listVirtualMachines listall=true") == limit).then_some(())
        });
    }
    eventually("each VM has one event", || {
        (admin.count("listEvents type=VM.CREATE listall=true") == 76).then_some(())
    });
}

#[test]
fn only_members_reach_the_resources_of_a_project() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let [acme, rival] =
        ["acme", "rival"].map(|name| id(&admin.send(&format!("createDomain name={name}"))["domain"]));
    let [ada, bob, eve] =
        ["ada", "bob", "eve"].map(|name| admin.create_account_with(name, &format!("domainid={acme}")));
    let [boss, stranger] = [("boss", &acme), ("stranger", &rival)]
        .map(|(name, domain)| admin.create_account_with(name, &format!("accounttype=2 domainid={domain}")));
    let auditor = admin.create_account_with(
        "auditor",
        &format!("roleid=00000000-0000-4000-8000-000000000020 domainid={acme}"),
    );
    let project = boss.create_project(&format!("name=shop account=ada domainid={acme}"));
    ada.send(&format!("addAccountToProject projectid={project} account=bob"));
    ada.send(&format!("addAccountToProject projectid={project} account=auditor roletype=Admin"));
    let vm = id(&bob.deploy(&[("projectid", &project), ("name", "web")]));
    let own = id(&bob.deploy(&[("name", "web")]));

    for (filter, counts) in [
        ("", [1, 0, 0, 0, 0, 0]),
        ("listall=true", [1, 0, 1, 1, 0, 0]),
        (&format!("domainid={acme}"), [1, 0, 1, 1, 0, 0]),
        ("projectid=-1", [1, 1, 1, 1, 0, 0]),
        ("projectid=-1 listall=true", [2, 1, 2, 2, 0, 0]),
        (&format!("id={vm}"), [1, 1, 1, 1, 0, 0]),
    ] {
        for list in ["listVirtualMachines", "listVirtualMachinesMetrics"] {
            let users = [&bob, &auditor, &boss, &admin, &eve, &stranger];
            assert_eq!(users.map(|user| user.count(&format!("{list} {filter}"))), counts, "{list} {filter}");
        }
    }
    for outsider in [&eve, &stranger] {
        check_has_no_access(outsider, &project, &vm);
    }
    ada.refused(&format!("stopVirtualMachine id={own}"), 531, "another account");
    for line in [format!("stopVirtualMachine id={vm}"), format!("suspendProject id={project}")] {
        auditor.refused(&line, 432, "not available");
    }
    for (query, total) in [("", 2), (&*project, 1), ("none", 1)] {
        for list in ["machines", "jobs"] {
            let (_, body) = crate::http_limits::get(&bob, &format!("/client/v1/{list}?project={query}"));
            assert_eq!(serde_json::from_str::<Value>(&body).unwrap()["total"], total, "{list} {query}");
        }
    }
    let event = id(&bob.send(&format!("listEvents projectid={project} type=VM.CREATE"))["event"][0]);
    bob.refused(&format!("archiveEvents ids={event}"), 431, "does not exist");
    let by_root = admin.call("rebootVirtualMachine", &[("id", &vm)]).unwrap();
    bob.refused(&format!("queryAsyncJobResult jobid={}", text(&by_root["jobid"])), 531, "another account");

    check_project_is_no_account(&admin, &project, &acme);
    check_resources_stay_apart(&bob, &project, &acme, [&vm, &own]);
    check_removed_member(&ada, &bob, &project, &vm);
}

fn check_has_no_access(user: &User, project: &str, vm: &str) {
    for line in [
        format!("listVirtualMachines projectid={project}"),
        format!("listEvents projectid={project}"),
        format!("listResourceLimits projectid={project}"),
        format!("listProjectAccounts projectid={project}"),
        format!("createSSHKeyPair name=a projectid={project}"),
        format!("createTags resourceids={project} resourcetype=Project tags[0].a=b"),
        format!("deleteProject id={project}"),
        format!("stopVirtualMachine id={vm}"),
        format!("getVirtualMachineUserData virtualmachineid={vm}"),
        format!("createConsoleEndpoint virtualmachineid={vm} type=log"),
    ] {
        user.refused(&line, 531, "not a member");
    }
    assert_eq!(user.count(&format!("listProjects id={project}")), 0);
    for list in ["listVirtualMachines", "listVolumes", "listEvents", "listAsyncJobs", "listTags"] {
        assert!(
            !user.send(&format!("{list} projectid=-1 listall=true")).to_string().contains(project),
            "{list}"
        );
    }
    assert_eq!(crate::http_limits::get(user, &format!("/client/v1/machine?id={vm}")).0, 404);
}

fn check_project_is_no_account(admin: &User, project: &str, domain: &str) {
    for filter in [format!("id={project}"), format!("projectid={project}"), "name=shop listall=true".into()] {
        assert_eq!(admin.count(&format!("listAccounts {filter}")), 0, "{filter}");
    }
    let user = format!("username=mole password=s3cret firstname=a lastname=b email=c domainid={domain}");
    for name in ["shop", "PrjAcct-shop"] {
        admin.refused(&format!("createUser account={name} {user}"), 431, "there is no account");
    }
    for line in [
        format!("deleteAccount id={project}"),
        format!("lockAccount id={project}"),
        format!("createProject name=inner accountid={project}"),
        format!("updateConfiguration name=vm.restart.limit value=1 accountid={project}"),
    ] {
        admin.refused(&line, 431, "does not exist");
    }
    // An account with the project's name is another owner.
    let namesake = admin.create_account_with("shop", &format!("domainid={domain}"));
    assert_eq!(namesake.count("listVirtualMachines projectid=-1 listall=true"), 0);
}

/// Leaves both VMs stopped.
fn check_resources_stay_apart(member: &User, project: &str, domain: &str, [vm, own]: [&str; 2]) {
    let (inside, deploy) = (format!("projectid={project}"), member.deploy_line());
    let (without_template, custom) =
        (deploy.split_once(" templateid=").unwrap().0, member.custom_disk_offering());
    let account = format!("account=bob domainid={domain}");
    for (vm, owner, other_vm, other) in [(vm, &inside, own, &account), (own, &account, vm, &inside)] {
        member.send(&format!("stopVirtualMachine id={vm}"));
        let root = id(&member.send(&format!("listVolumes virtualmachineid={vm} {owner}"))["volume"][0]);
        let template =
            id(&member.send(&format!("createTemplate name=copy volumeid={root} {owner}"))["template"]);
        let volume =
            id(&member.send(&format!("createVolume diskofferingid={custom} size=1 {owner}"))["volume"]);
        let network = member.create_network(&format!("name=app {owner}"));
        let group = id(&member.send(&format!("createSecurityGroup name=web {owner}"))["securitygroup"]);
        member.send(&format!("createSSHKeyPair name=laptop {owner}"));
        for (line, code, reason) in [
            (format!("{without_template} templateid={template} {other}"), 531, "cannot be combined"),
            (
                format!("restoreVirtualMachine virtualmachineid={other_vm} templateid={template}"),
                531,
                "cannot be combined",
            ),
            (
                format!("resetSSHKeyForVirtualMachine id={other_vm} keypair=laptop {owner}"),
                531,
                "cannot be combined",
            ),
            (format!("{deploy} networkids={network} {other}"), 531, "another account"),
            (format!("associateIpAddress networkid={network} {other}"), 531, "another account"),
            (format!("{deploy} securitygroupids={group} {other}"), 431, "does not exist"),
            (format!("attachVolume id={volume} virtualmachineid={other_vm}"), 531, "same account"),
            (
                format!("createVolume diskofferingid={custom} size=1 virtualmachineid={vm} {other}"),
                531,
                "same account",
            ),
            (format!("createTemplate name=leak volumeid={root} {other}"), 531, "same account"),
        ] {
            member.refused(&line, code, reason);
        }
    }
    let peer = "usersecuritygrouplist[0].group=web usersecuritygrouplist[0].account=bob";
    let rule = format!("authorizeSecurityGroupIngress securitygroupname=web {inside} protocol=all {peer}");
    member.refused(&rule, 531, "cannot be combined");
    member.refused(&format!("{deploy} {inside} {account}"), 431, "mutually exclusive");
}

/// Sends a GET request, and returns the connection.
fn get(url: &str, headers: &str) -> TcpStream {
    let (host, path) = url.split_once("://").unwrap().1.split_once('/').unwrap();
    let mut stream = TcpStream::connect(host).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    write!(stream, "GET /{path} HTTP/1.1\r\nHost: {host}\r\n{headers}\r\n").unwrap();
    stream
}

#[track_caller]
fn read_until(stream: &TcpStream, expected: &str) {
    let mut received = Vec::new();
    while !received.ends_with(expected.as_bytes()) {
        let count = stream.take(1).read_to_end(&mut received).unwrap_or(0);
        assert_eq!(count, 1, "{expected:?} is not in {:?}", String::from_utf8_lossy(&received));
    }
}

fn check_removed_member(owner: &User, member: &User, project: &str, vm: &str) {
    let custom = member.custom_disk_offering();
    let create = format!("createVolume diskofferingid={custom} size=1 virtualmachineid={vm}");
    let volume = id(&member.send(&create)["volume"]);
    let download =
        member.send(&format!("extractVolume id={volume} zoneid={} mode=HTTP_DOWNLOAD", member.zone()));
    let download = || get(text(&download["volume"]["url"]), "Connection: close\r\n");
    read_until(&download(), "HTTP/1.1 200");
    member.send(&format!("updateVMAffinityGroup id={vm} affinitygroupids="));
    member.send(&format!("startVirtualMachine id={vm}"));
    let ticket = member.send(&format!("createConsoleEndpoint virtualmachineid={vm} type=serial"));
    let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: a2V5\r\n";
    let console = get(text(&ticket["consoleendpoint"]["url"]), upgrade);
    read_until(&console, "simulated");
    let jobs = member.send("listAsyncJobs listall=true")["asyncjobs"].as_array().unwrap().clone();
    let jobs: Vec<_> = jobs.iter().filter(|job| job.to_string().contains(project)).collect();
    assert!(jobs.len() >= 7, "{jobs:?}");

    owner.send(&format!("deleteAccountFromProject projectid={project} account=bob"));
    read_until(&console, "no longer have access");
    read_until(&download(), "HTTP/1.1 404");
    for job in jobs {
        member.refused(&format!("queryAsyncJobResult jobid={}", text(&job["jobid"])), 531, "not a member");
    }
    check_has_no_access(member, project, vm);
}

#[test]
fn quota_shows_the_limit_on_addresses_that_applies_without_a_number() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let ada = User::admin(&cloud).create_account("ada");
    cloud.line_ok("domain add acme");
    for (line, limit) in [
        ("quota --account ada", "20"),
        ("quota set ips 30 --account ada", "30"),
        ("quota set ips unlimited --account ada", "20"),
        ("quota --domain acme", "100"),
        ("quota", "unlimited"),
    ] {
        let shown = cloud.line_ok(line);
        assert!(shown.lines().any(|row| row.split_whitespace().eq(["ips", "0", limit])), "{line}: {shown}");
    }
    // Terraform compares `max` with the value that it has set.
    assert_eq!(ada.send("listResourceLimits resourcetype=1")["resourcelimit"][0]["max"], -1);
}
