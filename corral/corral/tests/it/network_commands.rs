//! The `net`, `ip`, `rule`, `lb` and `sg` commands. The tutorials cover their most common uses.

use serde_json::{Value, json};

use crate::cloud::Cloud;

fn run(cloud: &Cloud, line: &str) -> String {
    cloud.run_ok(&line.split(' ').collect::<Vec<_>>())
}

fn refusal(cloud: &Cloud, line: &str) -> String {
    cloud.run_err(&line.split(' ').collect::<Vec<_>>())
}

fn rows(cloud: &Cloud, noun: &str) -> Vec<Value> {
    serde_json::from_str(&run(cloud, &format!("{noun} ls --json"))).unwrap()
}

fn first_word(text: &str) -> &str {
    text.split_whitespace().next().unwrap()
}

#[test]
fn gateway_rules_are_listed_and_deleted_by_id() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    run(&cloud, "net create app --closed");
    run(&cloud, "run hello --name web --net app");
    let added = run(&cloud, "ip add app");
    let address = first_word(&added);
    run(&cloud, &format!("rule forward {address} 8000-8010/udp web --to-port 9000 --closed"));
    run(&cloud, &format!("rule open {address} icmp --from 10.0.0.0/8,192.168.0.0/16"));
    run(&cloud, "rule egress app 443");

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
        run(&cloud, &format!("rule rm {}", rule["id"].as_str().unwrap()));
    }
    assert!(rows(&cloud, "rule").is_empty());

    run(&cloud, &format!("ip nat {address} web"));
    assert!(run(&cloud, "ip ls").contains("web"));
    run(&cloud, &format!("ip nat {address} --off"));
    run(&cloud, &format!("ip rm {address}"));
    assert!(refusal(&cloud, &format!("rule open {address} 80")).contains("not one of your public addresses"));
    run(&cloud, "net restart app");
    run(&cloud, "rm web");
    run(&cloud, "net rm app");
    assert_eq!(rows(&cloud, "net").len(), 1);
}

#[test]
fn failed_load_balancer_creation_leaves_nothing_behind() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    run(&cloud, "run hello --name web");
    refusal(&cloud, "lb create front 80 web --check no-leading-slash");
    assert!(rows(&cloud, "lb").is_empty() && rows(&cloud, "ip").is_empty());

    run(&cloud, "lb create front 80 web");
    assert!(run(&cloud, "lb ls").contains("web (up)"));
    assert!(refusal(&cloud, "lb create front 81 web").contains("already exists"));
    assert!(refusal(&cloud, "lb create range 80-90 web").contains("needs one port"));
}

#[test]
fn security_group_rules_are_listed_and_revoked_by_id() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    run(&cloud, "sg create db");
    run(&cloud, "sg allow db 5432 --group db");
    run(&cloud, "sg allow db 53/udp --out --to 10.0.0.0/8");
    let table = run(&cloud, "sg ls");
    let lines: Vec<Vec<_>> = table.lines().skip(1).map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(lines[0][..4], ["db", "in", "5432/tcp", "db"]);
    assert_eq!(lines[1][..4], ["db", "out", "53/udp", "10.0.0.0/8"]);
    for line in &lines {
        run(&cloud, &format!("sg revoke {}", line[4]));
    }
    assert!(!run(&cloud, "sg ls").contains("/"));
    run(&cloud, "sg rm db");
    assert!(refusal(&cloud, "run hello --sg db").contains("is named db"));
}
