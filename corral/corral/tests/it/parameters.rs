//! Tests that Corral does not silently ignore any CloudStack API parameter.
//!
//! Test tags: slow

use std::collections::BTreeMap;

use serde_json::{Value, json};
use zabra_testkit::eventually;

use crate::KEY;
use crate::cloud::Cloud;
use crate::user::{User, text};

/// An ID that matches no resource.
const UNKNOWN: &str = "11111111-1111-4111-8111-111111111111";

/// The parameters of list commands that are not filters. They only select fields or add results, and never
/// remove rows.
const NOT_FILTERS: &[&str] = &[
    "accumulate",
    "allocatedonly",
    "details",
    "fetchlatest",
    "isrecursive",
    "lbvmips",
    "listall",
    "listsystemvms",
    "listvmdetails",
    "peers",
    "showcapacities",
    "showicon",
    "showunique",
    "storagecustomstats",
    "system",
    "tag",
    "userdata",
];

/// Parameters of non-list commands that Corral can safely ignore, whatever their value.
const WITHOUT_EFFECT: &[&str] = &[
    // Scaling leaves the disk as it is, and never happens while the VM runs. A resize that would have to move
    // or shrink a volume is refused.
    "automigrate",
    "dynamicscalingenabled",
    "shrinkok",
    // Corral stores no external details to clean up, keeps the OS type of existing VMs, and has no system templates.
    "cleanupexternaldetails",
    "deleteTemplate.issystem",
    "forceupdateostype",
    // Performance hints, and the keyboard layout for VNC, whose viewers send the keys' positions.
    "considerlasthost",
    "iodriverpolicy",
    "iothreadsenabled",
    "keyboard",
    "nicmultiqueuenumber",
    "nicpackedvirtqueuesenabled",
    // Corral never logs in to a host.
    "addHost.password",
    "addHost.username",
    // A gateway is always rebuilt from the records, and no failure has to be overridden.
    "deleteNetwork.forced",
    "restartNetwork.cleanup",
    "restartVPC.cleanup",
    "updateNetwork.forced",
];

/// The parameters that Corral adds to CloudStack's commands, apart from those whose names begin with `corral`.
const EXTENSIONS: &[(&str, &str)] = &[
    ("createConsoleEndpoint", "follow"),
    ("createConsoleEndpoint", "forced"),
    ("createConsoleEndpoint", "type"),
    ("deleteAccount", "cleanup"),
    ("listConfigurations", "hostid"),
    ("listSslCerts", "account"),
    ("listSslCerts", "domainid"),
    ("listSslCerts", "isrecursive"),
    ("listSslCerts", "keyword"),
    ("listSslCerts", "listall"),
    ("listSslCerts", "page"),
    ("listSslCerts", "pagesize"),
    ("lockAccount", "id"),
    ("registerIso", "details"),
    ("resetConfiguration", "hostid"),
    ("updateConfiguration", "hostid"),
];

/// Returns the names and types of the parameters that CloudStack defines for each API command.
fn reference() -> BTreeMap<&'static str, BTreeMap<&'static str, &'static str>> {
    let lines = include_str!("cloudstack-parameters.txt").lines().filter(|line| !line.starts_with('#'));
    let command = |line: &'static str| {
        let mut words = line.split(' ');
        (words.next().unwrap(), words.map(|word| word.split_once(':').unwrap()).collect())
    };
    lines.map(command).collect()
}

/// Returns the parameters that Corral declares for a command, as reported by `listApis`.
fn declared(admin: &User, command: &str) -> Vec<Value> {
    admin.ok("listApis", &[("name", command)])["api"][0]["params"].as_array().unwrap().clone()
}

/// Returns test values for checking that an API parameter is not ignored. The values are chosen to match no
/// resource. For a boolean parameter, returns both `true` and `false`, because one of them should match
/// nothing.
fn probes(name: &str, kind: &str) -> Vec<Vec<(String, &'static str)>> {
    let values = match kind {
        "map" => {
            return vec![vec![
                (format!("{name}[0].key"), "nothing"),
                (format!("{name}[0].value"), "nothing"),
            ]];
        }
        "boolean" => vec!["true", "false"],
        "integer" | "long" => vec!["99999"],
        "date" | "tzdate" if name == "enddate" => vec!["2001-01-01"],
        "date" | "tzdate" => vec!["2999-01-01"],
        _ => vec![UNKNOWN],
    };
    values.into_iter().map(|value| vec![(name.to_owned(), value)]).collect()
}

/// Returns the `base` parameters, with those in `probe` added or overriding them.
fn with<'a>(base: &[(&'a str, &'a str)], probe: &'a [(String, &'a str)]) -> Vec<(&'a str, &'a str)> {
    let kept = base.iter().copied().filter(|(name, _)| probe.iter().all(|(other, _)| other != name));
    kept.chain(probe.iter().map(|(name, value)| (name.as_str(), *value))).collect()
}

fn is_list(command: &str) -> bool {
    command.starts_with("list")
}

#[test]
fn list_apis_parameter_names_and_types_match_cloudstack() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let (admin, mut wrong) = (User::admin(&cloud), Vec::new());
    for (command, parameters) in reference() {
        for parameter in declared(&admin, command) {
            let (name, kind) = (text(&parameter["name"]), text(&parameter["type"]));
            let is_extension = EXTENSIONS.contains(&(command, name)) || name.starts_with("corral");
            if parameters.get(name) != Some(&kind) && !is_extension {
                wrong.push(format!("{command} {name}: {kind} instead of {:?}", parameters.get(name)));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Creates one networking resource of each kind for `vm`, which is on the shared network. Returns the load balancer's ID.
fn create_networking(admin: &User, vm: &str) -> String {
    let network = admin.create_network("name=app");
    admin.send(&format!("createEgressFirewallRule networkid={network} protocol=all"));
    let shared = admin.send("listNetworks type=shared");
    let [address, translated] = [(); 2].map(|()| admin.acquire(text(&shared["network"][0]["id"])));
    admin.send(&format!("enableStaticNat ipaddressid={translated} virtualmachineid={vm}"));
    let ports = "protocol=tcp privateport=1";
    admin.send(&format!(
        "createPortForwardingRule ipaddressid={address} virtualmachineid={vm} {ports} publicport=1"
    ));
    let created = admin.send(&format!(
        "createLoadBalancerRule publicipid={address} name=a algorithm=source {ports} publicport=2"
    ));
    let balancer = text(&created["loadbalancer"]["id"]);
    admin.send(&format!("assignToLoadBalancerRule id={balancer} virtualmachineids={vm}"));
    admin.send(&format!("createLBHealthCheckPolicy lbruleid={balancer}"));
    admin.upload_certificate("web", &[]);
    admin.send("createSecurityGroup name=web");
    let vpc = admin.create_vpc("name=shop cidr=10.30.0.0/16");
    let acl = admin.create_acl(&vpc, "web");
    admin.create_tier(&vpc, &format!("name=web aclid={acl}"));
    admin.send(&format!("createNetworkACL aclid={acl} protocol=all"));
    admin.send("createVlanIpRange gateway=203.0.113.1 netmask=255.255.255.0 startip=203.0.113.10");
    admin.send("updateConfiguration name=network.uplink value=up0");
    admin.send("createVlanIpRange ip6cidr=2001:db8:0:1::/64 ip6gateway=fe80::1");
    let zone = crate::networks::id(&admin.send("listZones")["zone"][0]);
    admin.send(&format!("createGuestNetworkIpv6Prefix zoneid={zone} prefix=2001:db8:100::/56"));
    let offerings = admin.send("listNetworkOfferings name=DualStackNetworkOffering");
    let offering = crate::networks::id(&offerings["networkoffering"][0]);
    let created = admin.send(&format!("createNetwork name=six zoneid={zone} networkofferingid={offering}"));
    admin.send(&format!("createIpv6FirewallRule networkid={} protocol=all", text(&created["network"]["id"])));
    balancer.into()
}

#[test]
fn every_cloudstack_list_filter_is_applied_or_rejected() {
    let data = tempfile::tempdir().unwrap();
    // Give the host an address so that it can run a storage pool. Otherwise `listStoragePools` would return
    // no rows.
    let address = format!("127.0.0.1:{}", zabra_testkit::free_ports(5).unwrap().start);
    let options = ["--pretend", "--address", &address, "--only", "agent,api,controller,storage"];
    let cloud = Cloud::start_with(data.path(), |up| up.args(options));
    let admin = User::admin(&cloud);
    let vm = admin.deploy(&[]);
    let vm = text(&vm["id"]);
    admin.ok("registerSSHKeyPair", &[("name", "laptop"), ("publickey", KEY)]);
    admin.ok("createAffinityGroup", &[("name", "web"), ("type", "host affinity")]);
    admin.ok("createTags", &[("resourceids", vm), ("resourcetype", "UserVm"), ("tags[0].a", "b")]);
    // Create an account without VMs, for which `listZones` with `available=false` returns no zone.
    let newcomer = admin.create_account("newcomer");
    let balancer = create_networking(&admin, vm);
    admin.register_iso(data.path(), "name=installer");
    admin.send(&format!("registerIso name=broken url=file://{}/missing", data.path().display()));
    let project = admin.create_project("name=shop");
    let root = crate::networks::id(&admin.send("listVolumes")["volume"][0]);
    admin.send(&format!("createSnapshot volumeid={root}"));
    admin.send(&format!("createVMSnapshot virtualmachineid={vm}"));
    admin.send(&format!(
        "createSnapshotPolicy volumeid={root} intervaltype=monthly schedule=0:0:1 maxsnaps=1 timezone=UTC"
    ));
    let (_, offering) = admin.add_backup_offering(data.path());
    admin.back_up(vm, &offering);
    admin.send(&format!(
        "createBackupSchedule virtualmachineid={vm} intervaltype=monthly schedule=0:0:1 timezone=UTC"
    ));
    let rows =
        |answer: &Value| answer.as_object().unwrap().values().find_map(Value::as_array).map_or(0, Vec::len);
    let has_rows = |answer: &Value| rows(answer) > 0;

    let mut ignored = Vec::new();
    for (command, parameters) in reference().into_iter().filter(|(command, _)| is_list(command)) {
        let (user, base) = match command {
            "listCapabilities" => continue,
            "listTemplates" => (&admin, vec![("templatefilter", "all")]),
            "listIsos" => (&admin, vec![("isofilter", "all")]),
            "listNics" => (&admin, vec![("virtualmachineid", vm)]),
            "listLoadBalancerRuleInstances" => (&admin, vec![("id", &*balancer)]),
            "listProjectAccounts" => (&admin, vec![("projectid", &*project)]),
            "listStorageProviders" => (&admin, vec![("type", "primary")]),
            "listZones" => (&newcomer, vec![]),
            _ => (&admin, vec![]),
        };
        eventually(command, || has_rows(&user.ok(command, &base)).then_some(()));
        for parameter in declared(&admin, command) {
            let name = text(&parameter["name"]);
            let answer = user.call(command, &with(&base, &[(name.to_owned(), "")]));
            if answer.is_ok_and(|it| has_rows(&it)) != ["keyword", "zoneid"].contains(&name) {
                ignored.push(format!("{command} {name}="));
            }
        }
        for (name, kind) in parameters.into_iter().filter(|(name, _)| !NOT_FILTERS.contains(name)) {
            // CloudStack ignores this filter too.
            if name == "forvirtualnetwork" && command.starts_with("listVirtualMachines") {
                continue;
            }
            let has_effect =
                probes(name, kind).iter().any(|probe| match user.call(command, &with(&base, probe)) {
                    // Both values of a flag can match some rows.
                    Ok(answer) if kind == "boolean" => rows(&answer) < rows(&user.ok(command, &base)),
                    Ok(answer) => !has_rows(&answer),
                    Err((code, _)) => code == 431,
                });
            ignored.extend((!has_effect).then(|| format!("{command} {name}")));
        }
    }
    assert!(ignored.is_empty(), "{} filters are ignored: {ignored:#?}", ignored.len());
}

#[test]
fn every_cloudstack_setting_is_supported_or_rejected() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let (admin, mut ignored) = (User::admin(&cloud), Vec::new());
    let vm = admin.deploy(&[("startvm", "false")]);
    for (command, parameters) in reference().into_iter().filter(|(command, _)| !is_list(command)) {
        let declared = declared(&admin, command);
        let required = declared.iter().filter(|parameter| parameter["required"] == true);
        let base: Vec<_> = required.map(|parameter| (text(&parameter["name"]), text(&vm["id"]))).collect();
        for (name, kind) in parameters {
            let is_known = declared.iter().any(|parameter| parameter["name"] == name)
                || WITHOUT_EFFECT.iter().any(|known| *known == name || *known == format!("{command}.{name}"));
            let is_refused = |probe: &Vec<(String, &str)>| {
                let refusal = admin.call(command, &with(&base, probe)).err();
                let reasons =
                    [&format!("Corral does not support {name}"), "a Corral cloud has exactly one zone"];
                refusal.is_some_and(|(_, text)| reasons.iter().any(|reason| text.starts_with(reason)))
            };
            if !is_known && !probes(name, kind).iter().any(is_refused) {
                ignored.push(format!("{command} {name}"));
            }
        }
    }
    assert!(ignored.is_empty(), "{} settings are ignored: {ignored:#?}", ignored.len());
}

#[test]
fn list_commands_return_only_the_rows_that_match_their_filters() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let vm = admin.deploy(&[("name", "web")]);
    let [id, host, zone, offering] =
        ["id", "hostid", "zoneid", "serviceofferingid"].map(|field| text(&vm[field]));
    admin.ok(
        "createTags",
        &[("resourceids", id), ("resourcetype", "UserVm"), ("tags[0].a", "b"), ("customer", "acme")],
    );
    for (command, filters, count) in [
        (
            "listVolumes",
            &[
                ("hostid", host),
                ("serviceofferingid", offering),
                ("state", "Ready"),
                ("isencrypted", "False"),
            ][..],
            1,
        ),
        (
            "listVirtualMachines",
            &[("displayvm", "True"), ("hypervisor", "kvm"), ("leased", "false"), ("zoneid", "")],
            1,
        ),
        (
            "listServiceOfferings",
            &[("memory", "2048"), ("zoneid", zone), ("issystem", "false"), ("state", "all")],
            2,
        ),
        ("listServiceOfferings", &[("virtualmachineid", id), ("storagetype", "local")], 3),
        (
            "listNetworks",
            &[("canusefordeploy", "true"), ("acltype", "domain"), ("networkfilter", "all"), ("type", "All")],
            1,
        ),
        ("listNetworkOfferings", &[("guestiptype", "Shared"), ("state", "Enabled"), ("zoneid", zone)], 1),
        ("listZones", &[("available", "false"), ("networktype", "Advanced")], 1),
        ("listHosts", &[("hypervisor", "KVM"), ("hahost", "false")], 1),
        ("listUsers", &[("accounttype", "1"), ("keyword", "ADM")], 1),
        ("listRoles", &[("type", "Admin")], 2),
        ("listTags", &[("customer", "acme"), ("keyword", "b")], 1),
        (
            "listEvents",
            &[
                ("resourcetype", "VirtualMachine"),
                ("resourceid", id),
                ("keyword", "web"),
                ("archived", "false"),
            ],
            2,
        ),
        ("listAsyncJobs", &[("keyword", "deploy")], 1),
        ("listVirtualMachines", &[("userid", text(&vm["userid"]))], 1),
    ] {
        assert_eq!(admin.ok(command, filters)["count"], count, "{command} {filters:?}");
    }
    assert_eq!(
        admin.ok("listVirtualMachines", &[("retrieveonlyresourcecount", "true")]),
        json!({ "count": 1 })
    );
    let zones = admin.ok("listZones", &[("showcapacities", "true")]);
    assert_eq!(zones["zone"][0]["capacity"][1]["capacityused"], 500);
}

/// Asserts that the JSON `object` has a field with the name and value of each setting.
fn assert_shown(object: &Value, settings: &[(&str, &str)]) {
    for (name, value) in settings {
        let expected = serde_json::from_str(value).unwrap_or_else(|_| json!(value));
        assert_eq!(object[name], expected, "{name} in {object}");
    }
}

#[test]
fn template_and_offering_responses_include_the_requested_settings() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let settings = [
        ("bits", "32"),
        ("directdownload", "true"),
        ("forcks", "true"),
        ("isextractable", "true"),
        ("isrouting", "false"),
        ("requireshvm", "true"),
        ("sshkeyenabled", "false"),
        ("templatetag", "ssd"),
    ];
    let template = admin.register(data.path(), "debian", &[&settings[..], &[("zoneid", "-1")]].concat());
    assert_shown(&template, &[("format", "RAW"), ("crossZones", "true")]);
    assert_shown(&template, &settings);
    let id = ("id", text(&template["id"]));
    let changes =
        [id, ("format", "QCOW2"), ("requireshvm", "false"), ("sshkeyenabled", "true"), ("sortkey", "-1")];
    admin.ok("updateTemplate", &changes);
    admin.ok("updateTemplatePermissions", &[id, ("isextractable", "false")]);
    let first = &admin.ok("listTemplates", &[("templatefilter", "all")])["template"][0];
    assert_shown(first, &[&changes[..], &[("isextractable", "false")]].concat());

    let settings = [
        ("name", "fast"),
        ("cpunumber", "1"),
        ("cpuspeed", "500"),
        ("memory", "32"),
        ("hosttags", "gpu,ssd"),
        ("storagetype", "shared"),
        ("provisioningtype", "fat"),
        ("dynamicscalingenabled", "false"),
        ("limitcpuuse", "false"),
    ];
    admin.ok(
        "createServiceOffering",
        &[&settings[..], &[("customized", "false"), ("cachemode", "none")]].concat(),
    );
    let offering = &admin.ok("listServiceOfferings", &[("name", "fast")])["serviceoffering"][0];
    assert_shown(offering, &[&settings[..], &[("cacheMode", "none")]].concat());

    let domain = admin.ok("createDomain", &[("name", "old")]);
    let renamed = admin.ok("updateDomain", &[("id", text(&domain["domain"]["id"])), ("name", "new")]);
    assert_eq!(renamed["domain"]["path"], "ROOT/new");
}

#[test]
fn offering_with_less_than_32_mib_memory_is_rejected() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let offering = ["api", "createServiceOffering", "name=a", "cpunumber=1", "cpuspeed=500", "memory=31"];
    assert!(cloud.run_err(&offering).contains("at least 32"));
}

#[test]
fn vm_disk_size_host_tags_and_delete_protection_take_effect() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let template = admin.register(data.path(), "debian", &[("templatetag", "ssd")]);
    let template = text(&template["id"]);
    admin.ok(
        "createTags",
        &[("resourceids", template), ("resourcetype", "Template"), ("tags[0].os", "debian")],
    );
    let settings = [
        ("boottype", "BIOS"),
        ("bootmode", "LEGACY"),
        ("copyimagetags", "true"),
        ("details[0].rootdisksize", "3"),
    ];
    let vm = admin.deploy(
        &[&settings[..], &[("templateid", template), ("name", "web"), ("startvm", "false")]].concat(),
    );
    assert_eq!((text(&vm["boottype"]), text(&vm["tags"][0]["value"])), ("Bios", "debian"));
    assert_eq!(admin.ok("listVolumes", &[])["volume"][0]["size"], 3_u64 << 30);

    let untagged = admin.deploy(&[("startvm", "false")]);
    let restore = [("virtualmachineid", text(&untagged["id"])), ("templateid", template)];
    assert!(admin.call("restoreVirtualMachine", &restore).unwrap_err().1.contains("the tag ssd"));
    cloud.run_err(&["start", "web"]);
    let hosts = admin.ok("listHosts", &[]);
    let host = ("id", text(&hosts["host"][0]["id"]));
    admin.ok("updateHost", &[host, ("hosttags", "ssd")]);
    cloud.run_ok(&["start", "web"]);
    admin.ok("updateHost", &[host, ("hosttags", "")]);
    assert_eq!(admin.ok("listHosts", &[])["host"][0]["hosttags"], Value::Null);

    let protect =
        |value| admin.ok("updateVirtualMachine", &[("id", text(&vm["id"])), ("deleteprotection", value)]);
    assert_eq!(protect("true")["virtualmachine"]["deleteprotection"], true);
    assert!(cloud.run_err(&["rm", "web"]).contains("has delete protection enabled"));
    protect("false");
    cloud.run_ok(&["rm", "web"]);
}
