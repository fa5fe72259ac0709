//! Tests of `corral snapshot vm` in a simulated cloud.

use serde_json::Value;

use crate::cloud::Cloud;

#[test]
fn vm_snapshot_covers_the_volumes_that_a_root_snapshot_names_as_omitted() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.line_ok("run hello --name db --size tiny");
    cloud.line_ok("run hello --name web --size tiny");
    cloud.line_ok("volume create pgdata 2G --attach db");
    for (line, warns) in [
        ("create db a", true),
        ("schedule db daily", true),
        ("create pgdata b", false),
        ("create web c", false),
    ] {
        let output = cloud.run(&format!("snapshot {line}").split(' ').collect::<Vec<_>>());
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        assert!(output.status.success() && stdout.lines().count() == 1, "{output:?}");
        assert_eq!(stderr.contains("leaves out pgdata; `corral snapshot vm create db`"), warns, "{stderr}");
        assert_eq!(stderr.is_empty(), !warns, "{stderr}");
    }

    assert!(cloud.line_ok("snapshot vm create db before").contains("2 volumes"));
    cloud.line_ok("snapshot vm create web before");
    assert!(cloud.line_err("snapshot vm create db before").contains("already has a snapshot"));
    let listed = |line| serde_json::from_str::<Vec<Value>>(&cloud.line_ok(line)).unwrap();
    assert_eq!(listed("snapshot vm ls --json").len(), 2);
    let table = cloud.line_ok("snapshot vm ls db");
    assert!(table.contains("Ready") && !table.contains("web"), "{table}");

    assert!(cloud.line_err("snapshot vm revert db before").contains("stop"));
    cloud.line_ok("stop db");
    assert!(cloud.line_err("snapshot vm revert db a").contains("no VM snapshot is named a"));
    assert!(cloud.line_ok("snapshot vm revert db before").starts_with("db  reverted to before"));
    assert_eq!(cloud.line_ok("snapshot vm rm db before").trim(), "before  gone");
    let left = listed("snapshot vm ls --json");
    assert!(left.len() == 1 && left[0]["virtualmachinename"] == "web", "{left:?}");
}
