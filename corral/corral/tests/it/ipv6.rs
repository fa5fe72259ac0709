//! Dual-stack networks in a simulated cloud, through the API and the command line.
//!
//! Test tags: slow

use serde_json::{Value, json};
use zabra_testkit::eventually;

use crate::cloud::Cloud;
use crate::user::User;

const ADD_PREFIX: &str =
    "ip prefix add 2001:db8:100::/63 --subnet 2001:db8:0:1::/64 --router 2001:db8:0:1::1";

fn start(data: &std::path::Path) -> Cloud {
    let cloud = Cloud::start(data);
    cloud.line_ok(
        "ip range 203.0.113.10 203.0.113.20 --subnet 203.0.113.0/24 --router 203.0.113.1 --uplink up0",
    );
    cloud
}

fn printed(cloud: &Cloud, line: &str) -> Value {
    serde_json::from_str(&cloud.line_ok(line)).unwrap()
}

#[test]
fn each_network_gets_its_own_subnet_until_it_is_deleted() {
    let data = tempfile::tempdir().unwrap();
    let cloud = start(data.path());
    assert!(cloud.line_err("net create app --ipv6").contains("corral ip prefix add"));
    assert!(cloud.line_err("ip prefix add 2001:db8:100::/63").contains("--subnet"));
    cloud.line_ok(ADD_PREFIX);
    for overlapping in ["2001:db8:100:1::/64", "2001:db8::/48"] {
        assert!(cloud.line_err(&format!("ip prefix add {overlapping}")).contains("overlaps"));
    }
    let route = "2001:db8:100:1::/64 via 2001:db8:0:1:2001:db8:100:1";
    assert_eq!(cloud.line_ok("ip prefix routes").lines().nth(1), Some(route));

    assert!(cloud.line_ok("net create app --ipv6").contains("2001:db8:100::/64"));
    cloud.line_ok("net create old");
    let [app, old] = ["app", "old"].map(|name| printed(&cloud, &format!("net show {name} --json")));
    assert_eq!((&app["ip6gateway"], old.get("ip6cidr")), (&json!("2001:db8:100::1"), None));
    let change = |network: &Value, like: &Value| {
        let [id, offering] = [&network["id"], &like["networkofferingid"]].map(|id| id.as_str().unwrap());
        format!("api updateNetwork id={id} networkofferingid={offering}")
    };
    cloud.line_ok(&change(&old, &app));
    assert!(cloud.line_ok("why old").contains(route));
    assert!(cloud.line_err(&change(&app, &old)).contains("cannot be removed"));
    assert!(cloud.line_err("net create third --ipv6").contains("no IPv6 subnet is free"));
    assert!(cloud.line_err("ip prefix rm 2001:db8:100::/63").contains("delete the network"));
    let moved = "ip prefix add 2001:db8:200::/56 --subnet 2001:db8:0:2::/64 --router fe80::1";
    assert!(cloud.line_err(moved).contains("dual-stack networks"));

    let await_used = |count: u64| {
        eventually("the subnets are freed", || {
            (printed(&cloud, "ip prefix ls --json")[0]["usedsubnets"] == count).then_some(())
        });
    };
    cloud.line_ok("net rm app");
    await_used(1);
    assert!(cloud.line_ok("net create third --ipv6 --closed").contains("2001:db8:100::/64"));
    cloud.line_ok("net rm third");
    cloud.line_ok("net rm old");
    await_used(0);
    cloud.line_ok("ip prefix rm 2001:db8:100::/63");
}

#[test]
fn egress_block_covers_ipv6_and_an_egress_permission_does_not() {
    let data = tempfile::tempdir().unwrap();
    let cloud = start(data.path());
    for line in [ADD_PREFIX, "net create app --ipv6", "net create vault --ipv6 --closed"] {
        cloud.line_ok(line);
    }
    for rule in ["app 25", "app 26 --to 198.51.100.0/24", "vault 443"] {
        cloud.line_ok(&format!("rule egress {rule}"));
    }
    let rules = printed(&cloud, "rule ls --json");
    let ipv6 = rules.as_array().unwrap().iter().filter(|it| it["kind"] == "egress6");
    assert_eq!(ipv6.map(|it| it["ports"].clone()).collect::<Vec<_>>(), ["25/tcp"]);
    assert!(cloud.line_ok("rule egress6 app 25").contains("exists"));
    cloud.line_ok("rule egress6 vault 443");
    assert!(cloud.line_err("rule egress6 vault 443 --to 2001:db8:9::/48").contains("would restrict nothing"));
}

#[test]
fn ipv6_rules_are_listed_changed_and_deleted() {
    let data = tempfile::tempdir().unwrap();
    let cloud = start(data.path());
    cloud.line_ok(ADD_PREFIX);
    cloud.line_ok("net create app --ipv6");
    cloud.line_ok("run hello --name web --net app=10.1.1.9");
    let address = "2001:db8:100:0:5054:ff:fe01:109";
    assert!(cloud.line_ok("show web").contains(address));
    cloud.line_ok("rule open6 app 443 --vm web --from 2001:db8:9::/48");
    assert!(
        cloud.line_err("rule open6 app 443 --vm web --from 2001:db8:9::1").contains("would restrict nothing")
    );
    assert!(cloud.line_err("rule open6 app 443").contains("only for 2001:db8:9::/48"));
    cloud.line_ok("rule egress6 app 25");
    assert!(cloud.line_err("rule egress6 app 25 --force").contains("conflicts with rule"));
    assert!(cloud.line_err("rule open6 guests 22").contains("has no IPv6"));

    let id = |index: usize| printed(&cloud, "rule ls --json")[index]["id"].as_str().unwrap().to_owned();
    cloud.line_ok(&format!("api updateIpv6FirewallRule id={} protocol=udp", id(0)));
    let outside = format!("api updateIpv6FirewallRule id={} cidrlist=2001:db8:9::/48", id(1));
    assert!(cloud.line_err(&outside).contains("outside the network's subnet"));
    let (stranger, network) =
        (User::admin(&cloud).create_account("eve"), printed(&cloud, "net show app --json"));
    let network = ("networkid", network["id"].as_str().unwrap());
    assert_eq!(
        stranger.ok("listIpv6FirewallRules", &[network, ("listall", "true")]).get("firewallrule"),
        None
    );
    for (command, parameters) in [
        ("createIpv6FirewallRule", &[network, ("protocol", "all")][..]),
        ("updateIpv6FirewallRule", &[("id", &*id(0)), ("protocol", "all")]),
        ("deleteIpv6FirewallRule", &[("id", &*id(0))]),
    ] {
        assert_eq!(stranger.call(command, parameters).unwrap_err().0, 531, "{command}");
    }
    let rules = printed(&cloud, "rule ls --json");
    let shown = rules.as_array().unwrap().iter();
    assert_eq!(
        shown
            .map(|rule| json!([rule["kind"], rule["ports"], rule["peer"], rule["action"]]))
            .collect::<Value>(),
        json!([
            ["open6", "443/udp", format!("from 2001:db8:9::/48 to {address}/128"), "allow"],
            ["egress6", "25/tcp", "from ::/0 to ::/0", "block"],
        ])
    );
    cloud.line_ok(&format!("rule rm {}", id(0)));
    cloud.line_ok(&format!("rule rm {}", id(0)));
    assert_eq!(printed(&cloud, "rule ls --json"), json!([]));
}

#[test]
fn port_that_was_opened_for_a_vm_closes_when_the_vm_is_expunged() {
    let data = tempfile::tempdir().unwrap();
    let cloud = start(data.path());
    cloud.line_ok(ADD_PREFIX);
    cloud.line_ok("net create app --ipv6");
    for name in ["a", "b", "c"] {
        cloud.line_ok(&format!("run hello --name {name} --net app"));
    }
    for rule in ["22 --vm a", "23 --vm b", "80 --vm c", "443"] {
        cloud.line_ok(&format!("rule open6 app {rule}"));
    }
    let open = || {
        let rules = printed(&cloud, "rule ls --json");
        ["22/tcp", "23/tcp", "80/tcp", "443/tcp"]
            .map(|ports| rules.as_array().unwrap().iter().any(|rule| rule["ports"] == ports))
    };
    cloud.line_ok("rm a");
    let vms = cloud.api(&["listVirtualMachines", "name=b"]);
    let id = vms["virtualmachine"][0]["id"].as_str().unwrap();
    cloud.line_ok(&format!("api destroyVirtualMachine id={id}"));
    eventually("the VM is destroyed", || {
        let vms = cloud.api(&["listVirtualMachines", &format!("id={id}"), "state=Destroyed"]);
        (vms["virtualmachine"][0]["state"] == "Destroyed").then_some(())
    });
    assert_eq!(open(), [false, true, true, true]);
    cloud.line_ok(&format!("api expungeVirtualMachine id={id}"));
    assert_eq!(open(), [false, false, true, true]);
}

#[test]
fn tier_gets_a_subnet_and_is_filtered_by_its_acl() {
    let data = tempfile::tempdir().unwrap();
    let cloud = start(data.path());
    cloud.line_ok(ADD_PREFIX);
    cloud.line_ok("vpc create shop");
    cloud.line_ok("acl create front --vpc shop");
    assert!(cloud.line_ok("net create web --vpc shop --acl front --ipv6").contains("2001:db8:100::/64"));
    assert!(cloud.line_ok("api listVPCs").contains("2001:db8:0:1:2001:db8:100:0"));
    assert!(
        cloud
            .line_ok("acl allow front 22 --from 2001:db8:9::/48,192.0.2.0/24")
            .contains("192.0.2.0/24,2001:db8:9::/48")
    );
    assert!(cloud.line_ok("acl allow front 443").contains("0.0.0.0/0,::/0"));
    assert!(cloud.line_err("rule open6 web 80").contains("ACL"));
    cloud.line_ok("net rm web");
    eventually("the subnet is freed", || {
        (printed(&cloud, "ip prefix ls --json")[0]["usedsubnets"] == 0).then_some(())
    });
}
