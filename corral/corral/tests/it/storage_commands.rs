//! The `volume`, `snapshot` and `pool` commands. The tutorials cover their most common uses.
//!
//! Test tags: slow

use std::fs;

use serde_json::Value;
use zabra_testkit::eventually;

use crate::cloud::Cloud;

const CEPH_KEY: &str = "AQAAAAAAAAAAABAA+/+/AAAAAAAAAAAAAAAAAA==";

fn rows(cloud: &Cloud, command: &str) -> Vec<Value> {
    serde_json::from_str(&cloud.line_ok(&format!("{command} --json"))).unwrap()
}

#[test]
fn volume_moves_to_a_ceph_pool_that_can_be_removed_only_when_empty() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.line_ok("run hello --name db --disk 3G --uefi");
    cloud.line_ok("volume create data --offering small --attach db");
    assert_eq!(cloud.line_ok("volume grow data 7G"), "data  7 GiB  attached to db\n");
    assert!(cloud.line_ok("volume ls").contains("3 GiB"));

    let keyring = data.path().join("keyring");
    fs::write(&keyring, format!("[client.corral]\n\tkey = {CEPH_KEY}\n")).unwrap();
    let add = format!("pool add ceph rbd://corral@127.0.0.1:3300/vms --key-file {}", keyring.display());
    assert_eq!(cloud.line_ok(&add), "ceph  Up\n");
    cloud.line_ok("pool set ceph --capacity 10G --tags fast");
    assert_eq!(cloud.line_ok("volume move data ceph"), "data  on ceph\n");
    let table = cloud.line_ok("pool ls");
    assert!(table.contains("7 GiB") && table.contains("10 GiB") && table.contains("fast"), "{table}");

    cloud.line_err("volume create big 4G --pool ceph");
    assert_eq!(rows(&cloud, "volume ls").len(), 2, "a failed creation leaves no volume");
    assert!(cloud.line_err("pool rm ceph").contains("volume data"));
    assert_eq!(rows(&cloud, "pool ls")[0]["state"], "Up", "a refused removal leaves the pool in service");

    let set = cloud.run(&["pool", "set", "ceph", "--capacity", "1G", "--enabled", "false"]);
    assert!(String::from_utf8_lossy(&set.stderr).contains("more allocated than its capacity"));
    assert!(!cloud.line_ok("pool set ceph --capacity auto").contains("capacity 1 GiB"));
    assert!(cloud.line_err("volume create more 1G --pool ceph").contains("storage pool ceph is disabled"));
    assert!(cloud.line_ok("pool ls --hosts").contains("Filesystem"));

    cloud.line_ok("volume detach data");
    cloud.line_ok("volume rm data");
    assert!(cloud.line_err("volume create data 1G").contains("--expunge"));
    cloud.line_ok("volume rm data --expunge");
    cloud.line_ok("pool rm ceph");
}

#[test]
fn volume_is_uploaded_and_downloaded_without_overwriting_a_file() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let files = tempfile::tempdir().unwrap();
    let (source, target) = (files.path().join("i n.raw"), files.path().join("out.qcow2"));
    fs::write(&source, "anything").unwrap();
    cloud.line_ok(&format!("volume upload data FILE://{}/i%20n.raw", files.path().display()));
    assert!(cloud.line_err("volume upload other 127.0.0.1:1/x.raw").contains("http://"));
    assert!(
        cloud.line_err(&format!("volume download data {}/x.raw", files.path().display())).contains("qcow2")
    );
    let download = format!("volume download data {}", target.display());
    cloud.line_ok(&download);
    assert!(target.is_file());
    assert!(cloud.line_err(&download).contains("already exists"));

    cloud.line_ok("run hello --name web");
    cloud.line_err(&format!("volume download web {}", files.path().join("root.qcow2").display()));
    assert_eq!(fs::read_dir(&files).unwrap().count(), 2, "a failed download leaves no file");
}

#[test]
fn schedules_are_listed_and_removed_by_interval() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.line_ok("volume create db 1G");
    cloud.line_ok("run hello --name db");
    assert!(cloud.line_err("snapshot schedule db daily").contains("the root volume of the VM db"));
    cloud.line_ok("run hello --name web");
    assert!(cloud.line_err("volume create web 1G").contains("a VM is named web"));
    assert!(cloud.line_err("snapshot restore x").contains("snapshot revert"));
    cloud.line_ok("snapshot schedule web HOURLY --at 15 --keep 30");
    assert_eq!(
        cloud.line_ok("snapshot schedule web hourly --at 45"),
        "web  hourly at :45 UTC, keeping 30\n  was hourly at :15 UTC, keeping 30\n"
    );
    cloud.line_ok("snapshot schedule web weekly --on fri --at 22:30");
    cloud.line_ok("snapshot schedule web weekly --keep 2");
    cloud.line_ok("snapshot unschedule web hourly");
    let table = cloud.line_ok("snapshot schedules");
    assert!(table.contains("ROOT-web  weekly on Friday at 22:30") && !table.contains("hourly"), "{table}");
    assert!(cloud.line_err("snapshot unschedule web daily").contains("no such schedule"));
    assert!(cloud.line_err("snapshot schedule web daily --timezone Mars/Olympus").contains("Mars/Olympus"));
}

#[test]
fn ceph_pool_with_only_a_replaced_disk_keeps_its_url() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let keyring = data.path().join("keyring");
    fs::write(&keyring, format!("[client.corral]\n\tkey = {CEPH_KEY}\n")).unwrap();
    for name in ["one", "two"] {
        let url = format!("rbd://corral@127.0.0.1:3300/{name}");
        cloud.line_ok(&format!("pool add {name} {url} --key-file {}", keyring.display()));
    }
    cloud.line_ok("volume create data 1G --pool one");
    for line in
        ["snapshot create data early", "snapshot revert early", "snapshot rm early", "volume move data two"]
    {
        cloud.line_ok(line);
    }
    let id = eventually("only the replaced disk is left", || {
        let pool = rows(&cloud, "pool ls").into_iter().find(|it| it["name"] == "one")?;
        (pool["disksizeallocated"] == pool["corralreplacedsize"])
            .then(|| pool["id"].as_str().unwrap().to_owned())
    });
    let key = CEPH_KEY.replace('+', "-").replace('/', "_");
    let update = format!("api updateStoragePool id={id} url=rbd://corral:{key}@127.0.0.1:3300/three");
    let error = cloud.line_err(&update);
    assert!(error.contains("that pool holds disks"), "{error}");
}
