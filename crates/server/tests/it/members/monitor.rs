//! Compares ensemble members' `mntr` output with ZooKeeper's.

use std::collections::BTreeMap;

use zabra_config::FourLetterWords;
use zabra_testkit::eventually;

use super::*;

/// The metrics that ZooKeeper 3.9.5 reports on a leader and on a follower after running [`run_workload`] on an
/// ensemble of three. `+` means that the value is greater than 0, and `-` that the metric is absent. For
/// summaries, only the count is listed.
const ZOOKEEPER_METRICS: &str = include_str!("monitor.txt");

/// The text of the metrics reference page, which lists the ZooKeeper metrics that Zabra does not report.
const DOCS: &str = include_str!("../../../../../docs/reference/metrics.md");

/// Writes and reads through a client on each member: 522 transactions in total, including session creation
/// and close.
fn run_workload(members: &Members) {
    for at in 0..3 {
        let (mut client, _) = members.client(at);
        let node = format!("/n{at}");
        assert_eq!(call(&mut client, &RawRequest::create(&node, b"x", 0)).err, 0);
        for write in 0..170 {
            assert_eq!(call(&mut client, &RawRequest::set_data(&node, Some(b"y"), -1)).err, 0);
            if write % 10 == 0 {
                call(&mut client, &RawRequest::read(OpCode::GetData, &node, false));
            }
        }
        assert_eq!(call(&mut client, &RawRequest::create(&format!("{node}/e"), b"", 1)).err, 0);
        call(&mut client, &RawRequest::bare(OpCode::CloseSession));
    }
}

fn monitor(members: &Members, at: usize) -> BTreeMap<String, String> {
    let output = zabra_testkit::four_letter(members.addr(at), "mntr", TIMEOUT).expect("an answer");
    let pairs = output.lines().map(|line| line.split_once('\t').expect("a name and a value"));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

#[test]
fn metrics_that_are_nonzero_in_zookeeper_are_also_nonzero_in_zabra_unless_documented_otherwise() {
    let members = Members::start(|config| config.four_letter_words = FourLetterWords::All);
    let leader = members.leader();
    run_workload(&members);
    let follower = (leader + 1) % 3;
    // The `sync` in `exists` makes sure that the follower has applied every transaction.
    assert!(exists(&mut members.client(follower).0, "/n2"));
    for (column, at) in [(1, leader), (2, follower)] {
        let ours = monitor(&members, at);
        let role = &ours["zk_server_state"];
        let mut wrong = Vec::new();
        for line in ZOOKEEPER_METRICS.lines() {
            let columns: Vec<_> = line.split(' ').collect();
            let name = columns[0];
            let bare = name.trim_start_matches("zk_").trim_start_matches("cnt_");
            match (columns[column], ours.get(name)) {
                ("+", Some(value)) if matches!(&**value, "0" | "0.0") => {
                    wrong.push(format!("{name} stays 0"))
                }
                ("+" | "0", None) if !DOCS.contains(&format!("`{bare}`")) => {
                    wrong.push(format!("{name} is left out, and docs/reference/metrics.md does not say so"));
                }
                _ => {}
            }
        }
        assert!(wrong.is_empty(), "{role}: {wrong:#?}");
        // A member counts an acknowledgement after its own fsync, but the other two can commit without it.
        for name in ["zk_cnt_proposal_ack_creation_latency", "zk_request_commit_queued"] {
            let count = || monitor(&members, at)[name].parse::<u64>().expect("a number");
            eventually("the count reaches 522", || (count() >= 522).then_some(()));
        }
    }
}

#[test]
fn leader_reports_every_metric_that_replaces_a_jmx_attribute() {
    let page = include_str!("../../../../../docs/reference/migration.md");
    let (_, tables) = page.split_once("\n## JMX attributes\n").expect("the section");
    let names: Vec<_> = tables.split('`').filter(|name| name.starts_with("zk_") && *name != "zk_").collect();
    assert!(names.len() > 30, "{names:?}");
    let members = Members::start(|config| config.four_letter_words = FourLetterWords::All);
    let reported = monitor(&members, members.leader());
    let missing: Vec<_> = names.into_iter().filter(|name| !reported.contains_key(*name)).collect();
    assert!(missing.is_empty(), "docs/reference/migration.md names {missing:?}");
}
