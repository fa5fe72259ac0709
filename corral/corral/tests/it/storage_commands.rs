//! The `volume`, `snapshot` and `pool` commands. The tutorials cover their most common uses.

use std::fs;

use serde_json::Value;

use crate::cloud::Cloud;

const CEPH_KEY: &str = "AQAAAAAAAAAAABAA+/+/AAAAAAAAAAAAAAAAAA==";

fn run(cloud: &Cloud, line: &str) -> String {
    cloud.run_ok(&line.split(' ').collect::<Vec<_>>())
}

fn refusal(cloud: &Cloud, line: &str) -> String {
    cloud.run_err(&line.split(' ').collect::<Vec<_>>())
}

fn rows(cloud: &Cloud, command: &str) -> Vec<Value> {
    serde_json::from_str(&run(cloud, &format!("{command} --json"))).unwrap()
}

#[test]
fn volume_moves_to_a_ceph_pool_that_can_be_removed_only_when_empty() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    run(&cloud, "run hello --name db --disk 3G --uefi");
    run(&cloud, "volume create data --offering small --attach db");
    assert_eq!(run(&cloud, "volume grow data 7G"), "data  7 GiB  attached to db\n");
    assert!(run(&cloud, "volume ls").contains("3 GiB"));

    let keyring = data.path().join("keyring");
    fs::write(&keyring, format!("[client.corral]\n\tkey = {CEPH_KEY}\n")).unwrap();
    let add = format!("pool add ceph rbd://corral@127.0.0.1:3300/vms --key-file {}", keyring.display());
    assert_eq!(run(&cloud, &add), "ceph  Up\n");
    run(&cloud, "pool set ceph --capacity 10G --tags fast");
    assert_eq!(run(&cloud, "volume move data ceph"), "data  on ceph\n");
    let table = run(&cloud, "pool ls");
    assert!(table.contains("7 GiB") && table.contains("10 GiB") && table.contains("fast"), "{table}");

    refusal(&cloud, "volume create big 4G --pool ceph");
    assert_eq!(rows(&cloud, "volume ls").len(), 2, "a failed creation leaves no volume");
    refusal(&cloud, "pool rm ceph");
    assert_eq!(rows(&cloud, "pool ls")[0]["state"], "Up", "a refused removal leaves the pool in service");

    run(&cloud, "volume detach data");
    run(&cloud, "volume rm data");
    assert!(refusal(&cloud, "volume create data 1G").contains("--expunge"));
    run(&cloud, "volume rm data --expunge");
    run(&cloud, "pool rm ceph");
}

#[test]
fn volume_is_uploaded_and_downloaded_without_overwriting_a_file() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let files = tempfile::tempdir().unwrap();
    let (source, target) = (files.path().join("in.raw"), files.path().join("out.qcow2"));
    fs::write(&source, "anything").unwrap();
    run(&cloud, &format!("volume upload data {}", source.display()));
    let download = format!("volume download data {}", target.display());
    run(&cloud, &download);
    assert!(target.is_file());
    assert!(refusal(&cloud, &download).contains("already exists"));

    run(&cloud, "run hello --name web");
    refusal(&cloud, &format!("volume download web {}", files.path().join("root.qcow2").display()));
    assert_eq!(fs::read_dir(&files).unwrap().count(), 2, "a failed download leaves no file");
}

#[test]
fn schedules_are_listed_and_removed_by_interval() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    run(&cloud, "run hello --name web");
    run(&cloud, "snapshot schedule web HOURLY --at 15");
    run(&cloud, "snapshot schedule web weekly --on fri --at 22:30");
    run(&cloud, "snapshot unschedule web hourly");
    let table = run(&cloud, "snapshot schedules");
    assert!(table.contains("ROOT-web  weekly on Friday at 22:30") && !table.contains("hourly"), "{table}");
    assert!(refusal(&cloud, "snapshot unschedule web daily").contains("no such schedule"));
    assert!(refusal(&cloud, "snapshot schedule web daily --timezone Mars/Olympus").contains("Mars/Olympus"));
}
