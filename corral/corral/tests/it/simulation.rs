//! Simulated hosts handle their files as real ones do.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use zabra_testkit::eventually;

use crate::cloud::Cloud;
use crate::user::text;

#[test]
fn image_stays_while_a_disk_is_based_on_it_and_a_vm_does_not_start_without_a_disk() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    cloud.add_image("debian");
    for line in ["run debian --name db", "volume create data 100G", "volume attach data db", "stop db"] {
        cloud.line_ok(line);
    }
    let vm = cloud.api(&["listVirtualMachines"])["virtualmachine"][0].clone();
    let template = text(&vm["templateid"]);
    let image = data.path().join(format!("images/{template}.qcow2"));
    cloud.api(&["deleteTemplate", &format!("id={template}"), "forced=true"]);

    let volume = cloud.api(&["listVolumes", "name=data"])["volume"][0].clone();
    let disk = data.path().join(format!("disks/{}.qcow2", text(&volume["path"])));
    assert!(fs::metadata(&disk).unwrap().blocks() * 512 <= 256 << 10);
    fs::remove_file(&disk).unwrap();
    let refusal = cloud.line_err("start db");
    assert!(refusal.contains("is missing"), "{refusal}");

    assert!(image.exists());
    cloud.api(&["destroyVirtualMachine", &format!("id={}", text(&vm["id"])), "expunge=true"]);
    // Unused images are pruned after a change of the cluster state, and only while every disk is known.
    eventually("the image is removed", || {
        cloud.api(&["updateVolume", &format!("id={}", text(&volume["id"])), "name=data"]);
        (!image.exists()).then_some(())
    });
}
