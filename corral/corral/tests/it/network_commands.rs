//! The `net`, `ip`, `rule`, `lb`, `sg`, `vpc` and `acl` commands. The tutorials cover their most common uses.
//!
//! Test tags: slow

use serde_json::{Value, json};
use zabra_testkit::eventually;

use crate::cloud::Cloud;

fn rows(cloud: &Cloud, noun: &str) -> Vec<Value> {
    serde_json::from_str(&cloud.line_ok(&format!("{noun} ls --json"))).unwrap()
}

fn first_word(text: &str) -> &str {
    text.split_whitespace().next().unwrap()
}

#[test]
fn gateway_rules_are_listed_and_deleted_by_id() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.line_ok("net create app --closed");
    cloud.line_ok("run hello --name web --net app");
    let added = cloud.line_ok("ip add app");
    let address = first_word(&added);
    cloud.line_ok(&format!("rule forward {address} 8000-8010/udp web --to-port 9000 --closed"));
    cloud.line_ok(&format!("rule open {address} icmp --from 10.0.0.0/8,192.168.0.0/16"));
    cloud.line_ok("rule egress app 443");

    let rules = rows(&cloud, "rule");
    let shown = rules.iter().map(|rule| json!([rule["kind"], rule["on"], rule["ports"], rule["peer"]]));
    assert_eq!(
        shown.collect::<Value>(),
        json!([
            ["open", address, "icmp", "from 10.0.0.0/8,192.168.0.0/16"],
            ["forward", address, "8000-8010/udp", "to web:9000"],
            ["egress", "app", "443/tcp", "to 0.0.0.0/0"],
        ])
    );
    for rule in &rules {
        cloud.line_ok(&format!("rule rm {}", rule["id"].as_str().unwrap()));
    }
    assert!(rows(&cloud, "rule").is_empty());

    cloud.line_ok(&format!("ip nat {address} web"));
    assert!(cloud.line_ok("ip ls").contains("web"));
    cloud.line_ok(&format!("ip nat {address} --off"));
    cloud.line_ok(&format!("ip rm {address}"));
    assert!(cloud.line_err(&format!("rule open {address} 80")).contains("not one of your public addresses"));
    cloud.line_ok("net restart app");
    cloud.line_ok("rm web");
    cloud.line_ok("net rm app");
    assert_eq!(rows(&cloud, "net").len(), 1);
}

#[test]
fn failed_load_balancer_creation_leaves_nothing_behind() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.line_ok("run hello --name web");
    cloud.line_err("lb create front 80 web --check no-leading-slash");
    assert!(rows(&cloud, "lb").is_empty() && rows(&cloud, "ip").is_empty());

    cloud.line_ok("lb create front 80 web");
    assert!(cloud.line_ok("lb ls").contains("web (up)"));
    assert!(cloud.line_err("lb create front 81 web").contains("already exists"));
    assert!(cloud.line_err("lb create range 80-90 web").contains("needs one port"));
}

#[test]
fn security_group_rules_are_listed_and_revoked_by_id() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.line_ok("sg create db");
    cloud.line_ok("sg allow db 5432 --group db");
    cloud.line_ok("sg allow db 53/udp --out --to 10.0.0.0/8");
    cloud.line_ok("sg allow db proto/112 --group db");
    let table = cloud.line_ok("sg ls");
    let lines: Vec<Vec<_>> = table.lines().skip(1).map(|line| line.split_whitespace().collect()).collect();
    for ports in ["5432/tcp", "proto/112"] {
        assert!(lines[..2].iter().any(|line| line[..4] == ["db", "in", ports, "db"]), "{table}");
    }
    assert_eq!(lines[2][..4], ["db", "out", "53/udp", "10.0.0.0/8"]);
    for line in &lines {
        cloud.line_ok(&format!("sg revoke {}", line[4]));
    }
    assert!(!cloud.line_ok("sg ls").contains("/"));
    cloud.line_ok("sg rm db");
    assert!(cloud.line_err("run hello --sg db").contains("is named db"));
}

#[test]
fn why_explains_the_network_restrictions_of_a_vm() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.line_ok("run hello --name web");
    assert!(!cloud.line_ok("why web").contains("cannot reach"));
    assert!(cloud.line_err("set network.guest.allow nas:445").contains("10.0.0.5:443/tcp"));
    assert!(
        cloud
            .line_err("set network.guest.allow 192.0.2.6,192.0.2.5:8091")
            .contains("5:8091 would open nothing")
    );
    assert!(cloud.line_err("set network.guest.allow ::ffff:169.254.7.7").contains("169.254.7.7"));
    cloud.line_ok("set network.guest.allow 192.0.2.5:8090-8091");
    cloud.line_ok("set network.guest.allow 192.0.2.5:443/tcp");
    cloud.line_ok("set security.trusted false");
    let parts =
        ["cannot reach the hosts", "for 192.0.2.5:443/tcp", "only from its own account", "web or web.admin"];
    eventually("the restrictions are explained", || {
        let why = cloud.line_ok("why web");
        parts.iter().all(|part| why.contains(part)).then_some(())
    });
}

/// Runs a command that must succeed, and returns its stderr.
fn notices(cloud: &Cloud, line: &str) -> String {
    let output = cloud.run(&line.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn cli_limits_a_load_balancer_to_given_sources_shows_its_health_and_names_it_when_it_is_deleted() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.line_ok("run hello --name web");
    cloud.line_ok("lb create front 80 web --from 10.0.0.0/8");
    let rule = &rows(&cloud, "rule")[0];
    assert_eq!(rule["peer"], "from 10.0.0.0/8");
    let (address, id) = (rule["on"].as_str().unwrap(), rule["id"].as_str().unwrap());
    let open = |rest| notices(&cloud, &format!("rule open {address} {rest}"));
    for wider in ["80 --from 10.0.0.0/7", "80-81 --from 10.2.0.0/16", "80/udp --from 10.3.0.0/16"] {
        assert_eq!(open(wider), "", "{wider}");
    }
    cloud.line_ok(&format!("rule rm {id}"));

    let why = cloud.line_ok("why front");
    assert!(why.contains("1 of 1 members up.\n  web is up.\nNetwork guests is"), "{why}");
    assert!(notices(&cloud, &format!("ip rm {address}")).contains("deleted the load balancer front"));
}

#[test]
fn cli_shows_whether_an_egress_rule_allows_or_blocks_traffic() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    for (name, option, action) in [("open", "", "block"), ("shut", " --closed", "allow")] {
        cloud.line_ok(&format!("net create {name}{option}"));
        assert!(cloud.line_ok(&format!("rule egress {name} 25")).contains(&format!("{action}s 25/tcp")));
        assert!(rows(&cloud, "rule").iter().any(|rule| rule["on"] == name && rule["action"] == action));
    }
}

#[test]
fn rejected_network_commands_print_the_specific_reason() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    assert!(cloud.line_err("net create big --range 10.0.0.0/8").contains("from /16 to /29"));
    cloud.line_ok("net create app --range 10.9.0.0/24");
    let app = rows(&cloud, "net").pop().unwrap();
    let [zone, offering] =
        ["zoneid", "networkofferingid"].map(|key| format!("{key}={}", app[key].as_str().unwrap()));
    let range = "gateway=10.9.0.1 netmask=255.255.255.0 startip=10.9.0.2 endip=10.9.0.254";
    cloud.line_ok(&format!("api createNetwork name=twin {zone} {offering} {range}"));
    cloud.line_ok("run hello --name web --net app");
    assert!(cloud.line_err("net attach twin web").contains("their ranges overlap"));
    assert!(cloud.line_err("net rm app").contains("its default NIC"));
    assert!(cloud.line_err("lb create front 80 web --net twin").contains("VM web has no NIC"));
}

#[test]
fn acl_rule_that_another_rule_makes_pointless_is_refused() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.line_ok("vpc create shop");
    cloud.line_ok("acl create db --vpc shop");
    for (line, refusal) in [
        ("acl deny db all --out", ""),
        ("acl allow db 80 --out", "with a --number below 10"),
        ("acl allow db 443 --out --number 5", ""),
        ("acl allow db 20-30 --from 10.0.0.0/8", ""),
        ("acl deny db 22 --from 10.1.0.0/16", "with a --number below 20"),
        ("acl allow db 22 --from 10.1.0.0/16", "corral acl revoke db 20"),
        ("acl allow db 22 --from 10.1.0.0/16 --number 12", "corral acl revoke db 20"),
        ("acl deny db 22 --from 192.0.2.0/24", ""),
        ("acl deny db 22/udp --from 10.1.0.0/16", ""),
        ("acl deny db 30-31 --from 10.1.0.0/16", ""),
        ("acl deny db 22 --from 10.1.0.0/16 --number 15", ""),
        ("acl allow db 22 --from 10.1.1.0/24 --number 12", ""),
        ("acl allow db 23 --from 10.1.0.0/16 --force", ""),
    ] {
        let output = cloud.run(&line.split(' ').collect::<Vec<_>>());
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success() == refusal.is_empty() && said.contains(refusal), "{line}: {said}");
    }
}

#[test]
fn rule_that_would_restrict_nothing_is_refused_and_names_the_wider_rule() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    for line in
        ["net create app --closed", "run hello --name web --net app", "sg create front", "sg allow front 22"]
    {
        cloud.line_ok(line);
    }
    let address = first_word(&cloud.line_ok("ip add app")).to_owned();
    cloud.line_ok(&format!("rule forward {address} 2222 web"));
    cloud.line_ok("rule egress app all");
    let id = |kind| rows(&cloud, "rule").iter().find(|it| it["kind"] == kind).unwrap()["id"].clone();
    let group = rows(&cloud, "sg").into_iter().find(|it| it["name"] == "front").unwrap();
    for (line, delete, wider) in [
        (&*format!("rule open {address} 2222 --from 198.51.100.0/24"), "rule rm", id("open")),
        ("rule egress app 443 --to 198.51.100.0/24", "rule rm", id("egress")),
        ("sg allow front 22 --group front", "sg revoke", group["ingressrule"][0]["ruleid"].clone()),
    ] {
        let remedy = format!("{delete} {}", wider.as_str().unwrap());
        assert!(cloud.line_err(line).contains(&format!("`corral {remedy}`")), "{line}");
        cloud.line_ok(&remedy);
        cloud.line_ok(line);
    }
    cloud.line_err(&format!("rule open {address} 2222 --from 198.51.100.7"));
    cloud.line_ok(&format!("rule open {address} 2222 --from 198.51.100.7 --force"));
}

#[test]
fn rule_without_sources_does_not_open_a_restricted_port() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let address = first_word(&cloud.line_ok("ip add guests")).to_owned();
    cloud.line_ok("sg create db");
    for (line, restriction) in [
        (&*format!("rule open {address} 22"), "--from 198.51.100.0/24"),
        ("sg allow db 22", "--from 198.51.100.0/24"),
        ("sg allow db 5432", "--group db"),
    ] {
        cloud.line_ok(&format!("{line} {restriction}"));
        assert!(cloud.line_err(line).contains("to all clients, but rule"), "{line}");
        cloud.line_ok(&format!("{line} --force"));
    }
}

#[test]
fn forwarding_and_balancing_do_not_open_a_restricted_port() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.line_ok("run hello --name web");
    let address = first_word(&cloud.line_ok("ip add guests")).to_owned();
    cloud.line_ok(&format!("rule open {address} 20-29 --from 198.51.100.0/24"));
    let open_to_all = || rows(&cloud, "rule").iter().filter(|it| it["peer"] == "from 0.0.0.0/0").count();
    for (line, keep) in [
        (format!("rule forward {address} 22 web"), "--closed"),
        (format!("lb create mail 25 web --ip {address}"), "--from 198.51.100.0/25"),
    ] {
        assert!(cloud.line_err(&line).contains("only for 198.51.100.0/24"), "{line}");
        cloud.line_ok(&format!("{line} {keep}"));
    }
    assert_eq!(open_to_all(), 0);
    cloud.line_ok(&format!("rule forward {address} 23 web --force"));
    cloud.line_ok(&format!("rule forward {address} 80 web"));
    assert_eq!(open_to_all(), 2);
}

#[test]
fn vpc_is_built_explained_and_deleted() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    assert_eq!(cloud.line_ok("vpc create shop").trim(), "shop  10.20.0.0/16");
    cloud.line_ok("acl create inner --vpc shop");
    cloud.line_ok("net create front --vpc shop --acl default_allow");
    assert_eq!(cloud.line_ok("net create back --vpc shop").trim(), "back  10.20.1.0/24");
    cloud.line_ok("acl use inner back");
    cloud.line_ok("acl allow inner 5432 --from 10.20.0.0/24");
    cloud.line_ok("acl deny inner all --out");
    cloud.line_ok("acl allow inner 443 --out --to 192.0.2.0/24 --number 15");
    let rules = "  Rule 10 allows 5432/tcp from 10.20.0.0/24.\n  Rule 15 allows 443/tcp to 192.0.2.0/24.\n  Rule 20 denies all to";
    assert!(cloud.line_ok("why inner").starts_with(&format!("ACL inner is used by back.\n{rules}")));
    assert!(cloud.line_ok("why back").contains("tier of the VPC shop, with the ACL inner"));
    assert!(cloud.line_ok("why shop").contains("Tier front is 10.20.0.0/24, with the ACL default_allow"));

    cloud.line_ok("run hello --name web --net front");
    let added = cloud.line_ok("ip add shop");
    let address = first_word(&added);
    cloud.line_ok(&format!("rule forward {address} 22 web"));
    assert!(cloud.line_err(&format!("lb create site 80 --ip {address}")).contains("with --net"));
    cloud.line_ok(&format!("lb create site 80 web --ip {address}"));
    assert!(cloud.line_ok("why site").contains("1 of 1 members up"));

    cloud.line_ok("acl revoke inner 15");
    assert!(!cloud.line_ok("acl ls inner").contains("443"));
    assert!(cloud.line_err("vpc rm shop").contains("still has the tier"));
    for line in ["rm web", "net rm front", "net rm back", "acl rm inner", "vpc restart shop", "vpc rm shop"] {
        cloud.line_ok(line);
    }
    assert!(rows(&cloud, "vpc").is_empty() && rows(&cloud, "ip").is_empty());
}
