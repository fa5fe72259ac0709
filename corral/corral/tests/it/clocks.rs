//! Clouds whose processes see a wrong clock. libfaketime shifts the time of one process, and not that of the machine.
//!
//! Test tags: suite=clocks

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use zabra_testkit::{eventually, free_ports};

use crate::cloud::Cloud;

fn shifted<'a>(up: &'a mut Command, offset: &str) -> &'a mut Command {
    let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
    assert!(Path::new(&library).exists(), "{library} is missing; install faketime");
    up.arg("--pretend")
        .env("LD_PRELOAD", library)
        .env("FAKETIME", offset)
        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
}

fn restart(cloud: Cloud, data: &Path, offset: &str) -> Cloud {
    assert!(cloud.end("INT"));
    Cloud::start_with(data, |up| shifted(up, offset))
}

fn rows(cloud: &Cloud, line: &str) -> Vec<Value> {
    serde_json::from_str(&cloud.line_ok(&format!("{line} --json"))).unwrap()
}

#[test]
#[ignore = "needs faketime"]
fn schedule_keeps_the_snapshot_that_follows_a_misdated_one() {
    let data = tempfile::tempdir().unwrap();
    let mut cloud = Cloud::start(data.path());
    // The controller has computed the first time once it has run a later job.
    for line in ["run hello --name db", "snapshot schedule db hourly --keep 1", "stop db"] {
        cloud.line_ok(line);
    }
    let mut known = Value::Null;
    for offsets in [&["+400d"][..], &["+0", "+2h"]] {
        for offset in offsets {
            cloud = restart(cloud, data.path(), offset);
            cloud.line_ok("start db");
            cloud.line_ok("stop db");
        }
        eventually(
            "only the new snapshot remains",
            || matches!(&rows(&cloud, "snapshot ls")[..], [only] if only["id"] != known && only["state"] == "BackedUp"),
        );
        known = rows(&cloud, "snapshot ls")[0]["id"].clone();
    }
}

#[test]
#[ignore = "needs faketime"]
fn new_schedule_deletes_no_earlier_copies_by_default() {
    let home = tempfile::tempdir().unwrap();
    let (data, home) = (home.path().join("data"), home.path());
    std::fs::write(home.join("password"), "correct horse\n").unwrap();
    let mut cloud = Cloud::start(&data);
    cloud.line_ok(&format!("backup repo add vault {0}/vault --password-file {0}/password", home.display()));
    // The controller has computed the first times once it has run a later job.
    for line in [
        "run hello --name db",
        "snapshot schedule db hourly --keep 20",
        "backup schedule db hourly --keep 20",
        "stop db",
    ] {
        cloud.line_ok(line);
    }
    for hours in 1..=8 {
        cloud = restart(cloud, &data, &format!("+{hours}h"));
        eventually("both schedules have run", || {
            [("snapshot ls", "state"), ("backup ls", "status")].iter().all(|(list, field)| {
                rows(&cloud, list).iter().filter(|it| it[field] == "BackedUp").count() >= hours
            })
        });
    }
    for noun in ["snapshot", "backup"] {
        cloud.line_ok(&format!("{noun} unschedule db"));
        assert!(cloud.line_err(&format!("{noun} schedule db hourly")).contains("with --keep"), "{noun}");
        cloud.line_ok(&format!("{noun} schedule db daily"));
        cloud.line_ok(&format!("{noun} schedule db hourly --keep 3"));
    }
}

#[test]
#[ignore = "needs faketime"]
fn backup_that_follows_a_misdated_one_is_the_latest_also_in_a_new_cloud() {
    let home = tempfile::tempdir().unwrap();
    let (data, home) = (home.path().join("first"), home.path());
    std::fs::write(home.join("password"), "correct horse\n").unwrap();
    let add = format!("backup repo add vault {0}/vault --password-file {0}/password", home.display());
    let cloud = Cloud::start_with(&data, |up| shifted(up, "+400d"));
    for line in [&add, "run hello --name db", "backup create db --name misdated"] {
        cloud.line_ok(line);
    }
    let cloud = restart(cloud, &data, "+0");
    cloud.line_ok("backup create db --name later");
    let shown: Value = serde_json::from_str(&cloud.line_ok("show db --json")).unwrap();
    assert_eq!(shown["lastbackup"]["name"], "later");
    let other = Cloud::start(&home.join("second"));
    other.line_ok(&add);
    for cloud in [cloud, other] {
        let latest: Value = serde_json::from_str(&cloud.line_ok("backup show db --json")).unwrap();
        assert_eq!(latest["name"], "later");
    }
}

#[test]
#[ignore = "needs faketime"]
fn undo_and_events_survive_a_restart_with_the_clock_a_year_ahead() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    for line in ["run hello --name db", "stop db", "snapshot create db one", "snapshot revert one"] {
        cloud.line_ok(line);
    }
    let cloud = restart(cloud, data.path(), "+365d");
    cloud.line_ok("snapshot create db two");
    assert_eq!(rows(&cloud, "undo --list").len(), 1);
    assert_eq!(cloud.api(&["listEvents", "type=VM.STOP"])["count"], 1);
    restart(cloud, data.path(), "+0").line_ok("undo db --yes");
}

#[test]
#[ignore = "needs faketime"]
fn host_with_a_wrong_clock_is_reported_until_it_is_corrected() {
    let home = tempfile::tempdir().unwrap();
    let (key, address) = (home.path().join("key"), format!("127.0.0.1:{}", free_ports(5).unwrap().start));
    std::fs::write(&key, "of this test").unwrap();
    let start = |name: &str, offset: &str| {
        Cloud::start_with(&home.path().join(name), |up| {
            match name {
                "first" => up.args(["--hosts", &address, "--address", &address]),
                _ => up.args(["--join", &address, "--only", "agent"]),
            };
            shifted(up.arg("--key").arg(&key), offset)
        })
    };
    let (cloud, _second, third) = (start("first", "+0"), start("second", "+1m"), start("third", "+3h"));
    let why = format!("why {}", std::fs::read_to_string(home.path().join("third/host.id")).unwrap());
    eventually("the host is reported", || {
        cloud.line_ok(&why).contains("3 hours ahead of the clocks of most hosts")
    });
    eventually("one alert is raised", || cloud.line_ok("alerts").matches("The clock of host").count() == 1);
    assert!(third.end("INT"));
    let _third = start("third", "+0");
    eventually("the report ends", || cloud.line_ok(&why).contains(" is up."));
}
