//! The result of a finished job outlives the resource in it.

use serde_json::Value;
use zabra_testkit::eventually;

use crate::cloud::Cloud;
use crate::networks::id;
use crate::user::{User, text};

#[test]
fn deleting_a_resource_does_not_change_the_results_of_its_jobs() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let ada = admin.create_account("ada");
    let jobs = || ada.send("listAsyncJobs")["asyncjobs"].as_array().unwrap().clone();
    let results = |jobs: &[Value]| {
        Vec::from_iter(
            jobs.iter().map(|job| ada.response("queryAsyncJobResult", &[("jobid", text(&job["jobid"]))])),
        )
    };
    let assert_keeps = |line: String, shown: &str, deleter: &User| {
        let mut jobs = jobs();
        jobs.retain(|job| job["jobresult"][shown].is_object());
        let before = results(&jobs);
        deleter.send(&line);
        assert!(!before.is_empty(), "no job shows a {shown}");
        assert_eq!(results(&jobs), before, "{line}");
        before
    };
    ada.send("createSSHKeyPair name=laptop");
    let vm = ada.deploy(&[("name", "web"), ("keypair", "laptop"), ("startvm", "false")]);
    let (zone, nic, vm) = (text(&vm["zoneid"]), id(&vm["nic"][0]), id(&vm));
    let password =
        ada.send(&format!("resetPasswordForVirtualMachine id={vm}"))["virtualmachine"]["password"].take();
    ada.send(&format!("startVirtualMachine id={vm}"));
    let offering = id(&ada.send("listDiskOfferings name=small")["diskoffering"][0]);
    let volume =
        id(&ada.send(&format!("createVolume name=data zoneid={zone} diskofferingid={offering}"))["volume"]);
    ada.send(&format!("attachVolume id={volume} virtualmachineid={vm}"));
    let snapshot = id(&ada.send(&format!("createSnapshot volumeid={volume}"))["snapshot"]);
    assert_keeps(format!("deleteSnapshot id={snapshot}"), "snapshot", &ada);
    let snapshot = id(&ada.send(&format!("createVMSnapshot virtualmachineid={vm}"))["vmsnapshot"]);
    assert_keeps(format!("deleteVMSnapshot vmsnapshotid={snapshot}"), "vmsnapshot", &ada);
    let address = id(&ada.send(&format!("addIpToNic nicid={nic}"))["nicsecondaryip"]);
    ada.send(&format!("detachVolume id={volume}"));
    assert_keeps(format!("deleteVolume id={volume}"), "volume", &ada);
    assert_keeps(format!("removeIpFromNic id={address}"), "nicsecondaryip", &ada);

    // The results are stored as their owner sees them, although an administrator deletes the VM.
    let kept = assert_keeps(format!("destroyVirtualMachine id={vm} expunge=true"), "virtualmachine", &admin);
    assert!(kept.iter().all(|job| job["jobresult"]["virtualmachine"]["hostid"].is_null()));
    assert!(kept.iter().any(|job| job["jobresult"]["virtualmachine"]["password"] == text(&password)));
    assert!(!Value::from(jobs()).to_string().contains(text(&password)), "a kept result has the password");
}

#[test]
fn job_that_ends_during_the_expunge_still_shows_its_vm() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let vm = id(&admin.deploy(&[("name", "web")]));
    let stops: Vec<_> = (0..5).map(|_| admin.response("stopVirtualMachine", &[("id", &vm)])).collect();
    admin.send(&format!("destroyVirtualMachine id={vm} expunge=true"));
    for stop in &stops {
        let job = admin.response("queryAsyncJobResult", &[("jobid", text(&stop["jobid"]))]);
        assert_eq!(job["jobresult"]["virtualmachine"]["name"], "web", "{job}");
    }
}

#[test]
fn snapshot_that_ends_during_the_expunge_is_not_shown_as_unfinished() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let vm = id(&admin.deploy(&[("name", "web")]));
    let snapshot = admin.response("createVMSnapshot", &[("virtualmachineid", &vm)]);
    admin.send(&format!("destroyVirtualMachine id={vm} expunge=true"));
    eventually("the snapshot is deleted", || {
        admin.send("listVMSnapshot")["vmSnapshot"][0].is_null().then_some(())
    });
    let job = admin.response("queryAsyncJobResult", &[("jobid", text(&snapshot["jobid"]))]);
    // The expunge may also overtake the snapshot, and make it fail.
    assert!(job["jobstatus"] == 2 || job["jobresult"]["vmsnapshot"]["state"] == "Ready", "{job}");
}
