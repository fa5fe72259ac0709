//! Commands with several steps, whose command line is interrupted.
//!
//! Test tags: slow

use std::process::Stdio;

use serde_json::{Value, json};
use zabra_testkit::eventually;

use crate::cloud::{Cloud, corral};
use crate::user::User;

#[test]
fn interrupted_command_finishes_without_its_client() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start_with_slow_tasks(data.path());
    let admin = User::admin(&cloud);
    cloud.line_ok("run hello --name web --size tiny");
    // Each command sends its first request, and then waits for a storage task.
    let interrupt = |line: &str, event: &str, signal: &str| {
        let child = corral(data.path()).args(line.split(' ')).stderr(Stdio::piped()).spawn().unwrap();
        eventually("the command has begun", || {
            (admin.count(&format!("listEvents type={event}")) > 0).then_some(())
        });
        zabra_testkit::signal(child.id(), signal).unwrap();
        child.wait_with_output().unwrap()
    };
    let await_vm = |name: &str, cpus: u32| {
        eventually("the VM runs", || {
            let vm: Value =
                admin.send(&format!("listVirtualMachines name={name}"))["virtualmachine"][0].take();
            (json!([vm["state"], vm["cpunumber"]]) == json!(["Running", cpus])).then_some(())
        });
    };

    interrupt("resize web --cpus 2 --disk 3G --restart", "VM.UPGRADE", "KILL");
    await_vm("web", 2);
    assert_eq!(admin.send("listVolumes")["volume"][0]["size"], 3_u64 << 30);

    let output = interrupt("clone web copy", "VMSNAPSHOT.CREATE", "INT");
    // On a busy machine, the command can finish before the signal.
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() || said.contains("interrupted; the job continues"), "{output:?}");
    await_vm("copy", 2);
    eventually("the snapshot is deleted", || (admin.count("listVMSnapshot") == 0).then_some(()));
}

#[test]
fn revert_restarts_a_running_vm_only_on_request_and_never_on_a_draining_host() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    for line in ["run hello --name db", "snapshot create db one", "snapshot vm create db all"] {
        cloud.line_ok(line);
    }
    for line in ["snapshot revert one", "snapshot vm revert db all"] {
        assert!(cloud.line_err(line).contains("stop the VM first"));
        assert!(crate::undo::hint(&cloud, &format!("{line} --restart")).is_some());
        assert!(cloud.line_ok("ls").contains("Running"));
    }
    let admin = User::admin(&cloud);
    let host = admin.send("listHosts")["host"][0]["id"].take();
    admin.call("prepareHostForMaintenance", &[("id", host.as_str().unwrap())]).unwrap();
    for line in ["resize db --memory 256M --restart", "undo db --yes"] {
        assert!(cloud.line_err(line).contains("a host that is in maintenance"));
        assert!(cloud.line_ok("ls").contains("Running"));
    }
}

#[test]
fn concurrent_resizes_lose_no_change() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start_with_slow_tasks(data.path());
    cloud.line_ok("run hello --name web --size tiny");
    let [has_cpus, has_memory] = ["--cpus 2 --disk 3G", "--memory 1G --disk 3G"]
        .map(|size| {
            let line = format!("resize web {size} --restart");
            corral(data.path()).args(line.split(' ')).stderr(Stdio::piped()).spawn().unwrap()
        })
        .map(|child| {
            let output = child.wait_with_output().unwrap();
            let stderr = String::from_utf8_lossy(&output.stderr);
            // The later command finds either the other's job, or the VM stopping or starting.
            let is_refused = ["is being changed", "can change only while it is stopped"]
                .iter()
                .any(|reason| stderr.contains(reason));
            assert_ne!(output.status.success(), is_refused, "{output:?}");
            !is_refused
        });
    let vm = User::admin(&cloud).send("listVirtualMachines")["virtualmachine"][0].take();
    assert!(has_cpus || has_memory);
    assert_eq!((vm["cpunumber"] == 2, vm["memory"] == 1024), (has_cpus, has_memory));
}
