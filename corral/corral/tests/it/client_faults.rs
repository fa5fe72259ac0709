//! Behaviour of CloudStack that Marvin, Terraform and the Kubernetes providers rely on.
//!
//! Test tags: slow

use corral_model::path;
use serde_json::{Value, json};
use zabra_testkit::eventually;

use crate::cloud::Cloud;
use crate::hosts::JoinedCloud;
use crate::networks::id;
use crate::user::{User, text};

fn start() -> (Cloud, User, tempfile::TempDir) {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    (cloud, admin, data)
}

/// Returns one field of each row of a list.
fn column(user: &User, line: &str, field: &str) -> Value {
    let listed = user.send(line);
    let rows = listed.as_object().unwrap().values().filter_map(Value::as_array).flatten();
    rows.map(|row| row[field].clone()).collect()
}

#[test]
fn filters_select_no_more_than_in_cloudstack() {
    let (_cloud, admin, _data) = start();
    let vm = id(&admin.deploy(&[("name", "web")]));
    admin.send(&format!("createVMSnapshot virtualmachineid={vm}"));
    for list in ["listVirtualMachines", "listVolumes", "listVMSnapshot", "listNetworks", "listAccounts"] {
        assert_eq!([list, &format!("{list} name=")].map(|line| admin.count(line)), [1, 0], "{list}");
    }
    admin.send(&format!("createTags resourceids={vm} resourcetype=UserVm tags[0].key=a tags[0].value=b"));
    admin.acquire(&admin.create_network("name=app"));
    for (list, filter) in [
        ("listUsers", "username"),
        ("listTags", "key"),
        ("listTags", "value"),
        ("listVirtualMachines", "keypair"),
        ("listPublicIpAddresses", "ipaddress"),
    ] {
        assert!(admin.count(list) > 0, "{list}");
        assert_eq!(admin.count(&format!("{list} {filter}=")), 0, "{list} {filter}");
    }
    for line in [
        "listVirtualMachines networkid=",
        "listVirtualMachines podid=",
        "listVirtualMachines projectid=",
        "listVolumes id=",
        "listSnapshots volumeid=",
    ] {
        admin.refused(line, 431, "is empty");
    }
    assert_eq!(admin.count("listVirtualMachines zoneid= keyword="), 1);
    admin.refused("listVirtualMachines tags=env", 431, "tags[0].key");
    let found = |word| admin.count(&format!("listVirtualMachines keyword={word}"));
    assert_eq!(["run", "running", "we"].map(found), [0, 1, 1]);
    // One client drops a filter whose field is in no row.
    assert_eq!(column(&admin, "listVirtualMachines", "username"), json!(["admin"]));
}

#[test]
fn port_rules_work_as_vagrant_and_docker_machine_expect() {
    let (_cloud, admin, _data) = start();
    let network = admin.create_network("name=app");
    let address = admin.acquire(&network);
    let open = format!("createFirewallRule ipaddressid={address} protocol=tcp startport=22");
    assert_eq!(admin.send(&format!("{open} endeport=23"))["firewallrule"]["endport"], 22);
    admin.refused(&open, 537, "The range specified, 22-22, conflicts with rule");
    let balance =
        format!("createLoadBalancerRule publicipid={address} algorithm=source publicport=1 privateport=1");
    let rule = id(&admin.send(&format!("{balance} name=a"))["loadbalancer"]);
    let text = format!("The range specified, 1-1, conflicts with rule {rule} which has");
    admin.refused(&format!("{balance} name=b"), 537, &text);
}

/// Puppet's module finds a static NAT only through these fields.
#[test]
fn vm_shows_the_address_of_its_static_nat() {
    let (_cloud, admin, _data) = start();
    let network = admin.create_network("name=app");
    let (address, vm) = (admin.acquire(&network), id(&admin.deploy(&[("networkids", &network)])));
    admin.send(&format!("enableStaticNat ipaddressid={address} virtualmachineid={vm}"));
    let ip = column(&admin, &format!("listPublicIpAddresses id={address}"), "ipaddress");
    let shown = || ["publicipid", "publicip"].map(|field| column(&admin, "listVirtualMachines", field));
    assert_eq!(shown(), [json!([address]), ip]);
    admin.send(&format!("disableStaticNat ipaddressid={address}"));
    assert_eq!(shown(), [json!([null]), json!([null])]);
}

#[test]
fn list_filters_ignore_case() {
    let (_cloud, admin, _data) = start();
    admin.send("createSSHKeyPair name=Laptop");
    let vm = id(&admin.deploy(&[("name", "K8s-Node1"), ("keypair", "Laptop")]));
    admin
        .send(&format!("createTags resourceids={vm} resourcetype=UserVm tags[0].key=Role tags[0].value=Web"));
    for line in [
        "listVirtualMachines tags[0].key=role tags[0].value=web",
        "listVirtualMachines name=k8s-node1",
        "listVirtualMachines state=present",
        "listVirtualMachines keypair=laptop",
        "listVirtualMachines account=ADMIN",
        "listVolumes name=root-k8s-node1",
        &format!(
            "listVolumes id={}",
            id(&admin.send(&format!("listVolumes virtualmachineid={vm}"))["volume"][0]).to_uppercase()
        ),
        "listDiskOfferings name=Small",
        "listServiceOfferings name=TINY",
        "listZones name=HERE",
    ] {
        assert_eq!(admin.count(line), 1, "{line}");
    }
}

#[test]
fn exact_name_selects_one_of_two_names_that_differ_in_case() {
    let (_cloud, admin, _data) = start();
    let offering = id(&admin.send("listDiskOfferings name=small")["diskoffering"][0]);
    for name in ["ada", "Ada"] {
        admin.send(&format!("createSSHKeyPair name={name}"));
        admin.send(&format!("createVolume name={name} diskofferingid={offering}"));
        admin.create_account(name);
    }
    for (list, field) in [("listSSHKeyPairs", "name"), ("listVolumes", "name"), ("listUsers", "username")] {
        assert_eq!(column(&admin, &format!("{list} {field}=Ada"), field), json!(["Ada"]), "{list}");
        assert_eq!(admin.count(&format!("{list} {field}=ADA")), 2, "{list}");
    }
    assert_eq!(column(&admin, "listUsers account=Ada", "username"), json!(["Ada"]));
    admin.refused("listUsers account=ADA", 431, "no account ADA");
    admin.refused("deleteSSHKeyPair name=ADA", 431, "does not exist");
    admin.send("deleteSSHKeyPair name=Ada");
    assert_eq!(column(&admin, "listSSHKeyPairs", "name"), json!(["ada"]));
}

#[test]
fn account_without_a_domain_is_the_implied_owner_or_in_the_callers_domain() {
    let (_cloud, admin, _data) = start();
    let acme = id(&admin.send("createDomain name=acme")["domain"]);
    let (ada, bob) =
        (admin.create_account("ada"), admin.create_account_with("bob", &format!("domainid={acme}")));
    let network = ada.create_network("name=app");
    assert_eq!(admin.deploy(&[("account", "ada"), ("networkids", &network)])["account"], "ada");
    eventually("the network has a gateway", || {
        (admin.count(&format!("listRouters listall=true networkid={network}")) == 1).then_some(())
    });
    for list in ["listVirtualMachines", "listUsers", "listRouters"] {
        assert_eq!(column(&admin, &format!("{list} account=ada"), "account"), json!(["ada"]), "{list}");
    }
    admin.refused("listVirtualMachines account=bob", 431, "no account bob");
    ada.refused("listVirtualMachines account=admin", 531, "another account");

    let network = bob.create_network("name=app");
    let address =
        id(&admin.send(&format!("associateIpAddress networkid={network} account=bob"))["ipaddress"]);
    let balance = format!(
        "createLoadBalancerRule publicipid={address} name=a algorithm=source publicport=1 privateport=1"
    );
    admin.refused(&format!("{balance} account=ada"), 531, "another account");
    assert_eq!(admin.send(&format!("{balance} account=bob"))["loadbalancer"]["account"], "bob");

    let vm = id(&bob.deploy(&[]));
    bob.send(&format!("stopVirtualMachine id={vm}"));
    let copy = format!("createTemplate name=copy volumeid={}", id(&bob.send("listVolumes")["volume"][0]));
    admin.refused(&format!("{copy} account=ada"), 531, "same account");
    assert_eq!(admin.send(&format!("{copy} account=bob"))["template"]["account"], "bob");
}

#[test]
fn signature_of_a_get_request_covers_parameters_whose_names_differ_in_case() {
    let (_cloud, admin, _data) = start();
    let own = [("command", "listZones"), ("response", "json"), ("apiKey", &admin.key)];
    let pairs = own.into_iter().chain([("listAll", "True"), ("listall", "True")]);
    let pairs: Vec<_> = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let agent: ureq::Agent =
        ureq::Agent::config_builder().proxy(None).http_status_as_error(false).build().into();
    let status = |signed: &[(String, String)]| {
        let request = agent.get(&admin.endpoint).query_pairs(pairs.clone());
        request.query("signature", corral_api::sign(signed, &admin.secret)).call().unwrap().status().as_u16()
    };
    assert_eq!([status(&pairs), status(&pairs[..4])], [200, 401]);
}

#[test]
fn errors_about_protected_and_removed_resources_have_the_texts_that_clients_match() {
    let (_cloud, admin, _data) = start();
    let vm = id(&admin.deploy(&[]));
    let offering = id(&admin.send("listDiskOfferings name=small")["diskoffering"][0]);
    let volume = id(&admin.send(&format!("createVolume name=a diskofferingid={offering}"))["volume"]);
    let destroy = format!("destroyVirtualMachine id={vm} expunge=true");
    for (update, delete) in [
        (format!("updateVolume id={volume}"), &format!("deleteVolume id={volume}")),
        (format!("updateVirtualMachine id={vm}"), &destroy),
    ] {
        admin.send(&format!("{update} deleteprotection=true"));
        admin.refused(delete, 431, "has delete protection enabled and cannot be deleted.");
        admin.send(&format!("{update} deleteprotection=false"));
        admin.send(delete);
    }
    eventually("the VM is gone", || (admin.count("listVirtualMachines") == 0).then_some(()));
    admin.refused(&destroy, 431, "Unable to find UUID for id ");
    admin.refused(
        &destroy,
        431,
        &format!("id value={vm} due to incorrect long value format, or entity does not exist"),
    );
}

#[test]
fn offerings_can_share_a_name() {
    let hosts = JoinedCloud::new();
    let cloud = hosts.start("records", "api,controller,storage,agent");
    let admin = User::admin(&cloud);
    let create = |kind: &str, size: &str| {
        let created = admin.send(&format!("create{kind}Offering name=twin {size}"));
        id(&created[format!("{}offering", kind.to_lowercase())])
    };
    let sizes = [(); 3].map(|()| create("Service", "cpunumber=1 cpuspeed=100 memory=64"));
    let disks = [(); 3].map(|()| create("Disk", "disksize=1"));
    let vm = admin.deploy(&[("serviceofferingid", &sizes[1]), ("diskofferingid", &disks[1])]);
    assert_eq!([&vm["serviceofferingname"], &vm["diskofferingname"]], ["twin", "twin"]);
    assert_eq!(column(&admin, "listVolumes type=DATADISK", "diskofferingname"), json!(["twin"]));

    for (kind, ids, remove) in
        [("Service", &sizes, "size rm twin"), ("Disk", &disks, "disk-offering rm twin")]
    {
        let list = format!("list{kind}Offerings name=twin");
        assert_eq!(column(&admin, &list, "displaytext"), json!(["twin", "twin", "twin"]));
        let error = cloud.line_err(remove);
        assert!(error.contains("ambiguous") && ids.iter().all(|id| error.contains(id)), "{error}");
        admin.send(&format!("update{kind}Offering id={} name=twin", ids[1]));
        admin.send(&format!("update{kind}Offering id={} name=small", ids[2]));
        assert_eq!(admin.count(&format!("list{kind}Offerings name=small")), 2);
        admin.send(&format!("delete{kind}Offering id={}", ids[0]));
        assert_eq!(column(&admin, &list, "id"), json!([ids[1]]));
    }
    // An earlier release deletes the znode of an offering's stored name, and fails if there is none.
    hosts.edit_cluster_state(async |store| {
        for (kind, ids) in [("offerings", &sizes), ("diskofferings", &disks)] {
            let names = [format!("twin ({})", ids[1]), format!("small ({})", ids[2]), "small".into()];
            let freed = ["twin".into(), format!("twin ({})", ids[2])];
            for name in names.iter().chain(&freed) {
                let exists = store.exists(&path::catalog_name(kind, "all", name)).await.unwrap();
                assert_eq!(exists, names.contains(name), "{kind} {name}");
            }
        }
    });
    for line in ["size rm twin", "disk-offering rm twin"] {
        cloud.line_ok(line);
    }
}

#[test]
fn host_has_its_allocation_and_job_result_has_the_job() {
    let (_cloud, admin, _data) = start();
    let queued = admin.call("stopVirtualMachine", &[("id", &id(&admin.deploy(&[])))]).unwrap();
    let vm = eventually("the job ends", || {
        let job = admin.call("queryAsyncJobResult", &[("jobid", text(&queued["jobid"]))]).unwrap();
        job["jobresult"].get("virtualmachine").cloned()
    });
    assert_eq!(vm["jobid"], queued["jobid"]);
    admin.deploy(&[]);
    for list in ["listHosts", "listHostsMetrics"] {
        let host = &admin.send(list)["host"][0];
        let [used, cpus, mhz] =
            ["cpuallocatedvalue", "cpunumber", "cpuspeed"].map(|it| host[it].as_f64().unwrap());
        assert!(used > 0.0);
        assert_eq!(host["cpuallocated"], format!("{:.2}%", 100.0 * used / (cpus * mhz)), "{list}");
    }
}

#[test]
fn default_address_limit_holds_under_concurrent_requests_to_two_api_servers() {
    let hosts = JoinedCloud::new();
    // Without an agent the jobs would fail, and each failure would make room for another request.
    let servers = [hosts.start("records", "agent,api,controller,storage"), hosts.start("api", "api")];
    let admin = User::admin(&servers[0]);
    // A trusted account has no default quota, so it meets the fixed limit.
    for (name, is_trusted) in
        ["a", "b", "c", "d", "e", "f"].into_iter().zip([false, true].into_iter().cycle())
    {
        let (user, code) = (admin.create_account(name), if is_trusted { 532 } else { 535 });
        servers[0].line_ok(&format!("set security.trusted {is_trusted} --account {name}"));
        let at = |server| User::admin(server).with_keys(user.key.clone(), user.secret.clone());
        let users = servers.each_ref().map(at);
        eventually("both servers know the keys and the trust", || {
            let limits = users[1].call("listResourceLimits", &[("resourcetype", "1")]);
            limits.is_ok_and(|it| (it["resourcelimit"][0]["max"] == -1) == is_trusted)
        });
        let results: Vec<_> = std::thread::scope(|scope| {
            let send = |user| scope.spawn(move || User::call(user, "associateIpAddress", &[]));
            let threads: Vec<_> = users.iter().cycle().take(30).map(send).collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).collect()
        });
        assert!(results.iter().filter_map(|it| it.as_ref().err()).all(|it| it.0 == code), "{results:?}");
        assert_eq!(results.iter().flatten().count(), 20);
    }
}

#[test]
fn range_with_host_bits_is_returned_as_it_was_sent() {
    let (_cloud, admin, _data) = start();
    let network = admin.create_network("name=app");
    let address = admin.acquire(&network);
    let balance = format!(
        "createLoadBalancerRule publicipid={address} name=a algorithm=source publicport=1 privateport=1"
    );
    let balancer = id(&admin.send(&format!("{balance} cidrlist=192.0.2.7/24,10.0.0.0/8"))["loadbalancer"]);
    assert_eq!(column(&admin, "listLoadBalancerRules", "cidrlist"), json!(["192.0.2.7/24 10.0.0.0/8"]));
    assert_eq!(column(&admin, "listFirewallRules", "cidrlist"), json!(["192.0.2.0/24,10.0.0.0/8"]));
    for (change, shown) in [
        ("name=b", "192.0.2.7/24 10.0.0.0/8"),
        ("cidrlist=192.0.2.0/24,10.0.0.0/8", "192.0.2.0/24 10.0.0.0/8"),
    ] {
        admin.send(&format!("updateLoadBalancerRule id={balancer} {change}"));
        assert_eq!(column(&admin, "listLoadBalancerRules", "cidrlist"), json!([shown]));
    }
    let open = format!("createFirewallRule ipaddressid={address} protocol=tcp startport=22");
    let rule = id(&admin.send(&format!("{open} cidrlist=192.0.2.7/24"))["firewallrule"]);
    assert_eq!(column(&admin, &format!("listFirewallRules id={rule}"), "cidrlist"), json!(["192.0.2.7/24"]));
    admin.send(&format!(
        "createEgressFirewallRule networkid={network} protocol=all destcidrlist=192.0.2.7/24"
    ));
    assert_eq!(column(&admin, "listEgressFirewallRules", "destcidrlist"), json!(["192.0.2.7/24"]));
    admin.send("createSecurityGroup name=web");
    admin.send(
        "authorizeSecurityGroupIngress securitygroupname=web protocol=tcp startport=22 cidrlist=192.0.2.7/24",
    );
    assert_eq!(column(&admin, "listSecurityGroups", "ingressrule")[0][0]["cidr"], "192.0.2.7/24");
    admin.refused(&format!("{open} cidrlist=192.0.2.0/24"), 537, "conflicts with rule");
}
