//! Tests of the API for volumes, snapshots and storage pools, with simulated VMs and storage.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use serde_json::{Value, json};
use zabra_testkit::eventually;

use crate::cloud::{Cloud, corral};
use crate::networks::{id, split};
use crate::user::{User, text};

/// A cephx key that belongs to no Ceph cluster, in the URL-safe alphabet.
const CEPH_KEY: &str = "AQAAAAAAAAAAABAA-_-_NoRealCephKeyAAAAA==";

/// The part of [`CEPH_KEY`] that is the same in every encoding.
const KEY_MARKER: &str = "NoRealCephKey";

const GIB: u64 = 1 << 30;

impl User {
    /// Runs `COMMAND NAME=VALUE...`, and asserts that the command or its job fails with `reason`.
    #[track_caller]
    fn fails(&self, line: &str, reason: &str) {
        let (command, parameters) = line.split_once(' ').unwrap();
        let error = match self.call(command, &split(parameters)) {
            Ok(answer) => self.finished_job(&answer)["jobresult"]["errortext"].to_string(),
            Err((_, text)) => text,
        };
        assert!(error.contains(reason), "{line}: {error}");
    }

    fn finished_job(&self, answer: &Value) -> Value {
        let query = || self.call("queryAsyncJobResult", &[("jobid", text(&answer["jobid"]))]).unwrap();
        eventually("the job ends", || Some(query()).filter(|job| job["jobstatus"] != 0))
    }

    fn disk_offering(&self, name: &str) -> String {
        id(&self.send(&format!("listDiskOfferings name={name}"))["diskoffering"][0])
    }

    /// Creates a data volume of 1 GiB, and returns its ID.
    fn create_volume(&self, more: &str) -> String {
        let custom = self.disk_offering("custom");
        id(&self.send(&format!("createVolume diskofferingid={custom} size=1 {more}"))["volume"])
    }

    fn volume(&self, id: &str) -> Value {
        self.send(&format!("listVolumes id={id}"))["volume"][0].clone()
    }

    fn root_volume(&self, vm: &str) -> String {
        id(&self.send(&format!("listVolumes type=ROOT listall=true virtualmachineid={vm}"))["volume"][0])
    }

    /// Adds a simulated Ceph pool, and returns its ID.
    fn create_pool(&self, name: &str, more: &str) -> String {
        let url = format!("rbd://corral:{CEPH_KEY}@127.0.0.1:3300/{name}");
        id(
            &self.send(&format!("createStoragePool name={name} url={url} zoneid={} {more}", self.zone()))["storagepool"],
        )
    }
}

fn fields(object: &Value, names: &[&str]) -> Value {
    names.iter().map(|name| object[name].clone()).collect()
}

#[test]
fn data_volume_can_be_attached_grown_detached_destroyed_and_recovered() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let (vm, volume) = (id(&admin.deploy(&[("name", "web")])), admin.create_volume("name=logs"));
    let shown = |names: &[&str]| fields(&admin.volume(&volume), names);
    assert_eq!(shown(&["type", "state", "size", "attached"]), json!(["DATADISK", "Allocated", GIB, null]));

    let attach = format!("attachVolume id={volume} virtualmachineid={vm}");
    admin.refused(&format!("{attach} deviceid=0"), 431, "deviceid must be from 1");
    let attached = &admin.send(&format!("{attach} deviceid=5"))["volume"];
    assert_eq!(fields(attached, &["state", "vmname", "deviceid"]), json!(["Ready", "web", 5]));
    assert!(attached["attached"].is_string() && attached["path"].is_string(), "{attached}");
    admin.refused(&format!("deleteVolume id={volume}"), 431, "attached");

    assert_eq!(admin.send(&format!("resizeVolume id={volume} size=2"))["volume"]["size"], 2 * GIB);
    admin.refused(&format!("resizeVolume id={volume} size=1 shrinkok=true"), 431, "cannot shrink");
    admin.refused(&format!("resizeVolume id={volume} size=99999"), 431, "at most 16000");
    admin.send(&format!(
        "changeOfferingForVolume id={volume} diskofferingid={}",
        admin.disk_offering("small")
    ));
    assert_eq!(shown(&["size", "diskofferingname"]), json!([5 * GIB, "small"]));
    admin.refused(&format!("resizeVolume id={volume} size=6"), 431, "fixed size 5 GiB");
    let root = admin.root_volume(&vm);
    assert_eq!(admin.send(&format!("resizeVolume id={root} size=2"))["volume"]["size"], 2 * GIB);
    admin.fails(&format!("detachVolume id={root}"), "root volume");

    let detached = &admin.send(&format!("detachVolume virtualmachineid={vm} deviceid=5"))["volume"];
    assert_eq!(fields(detached, &["attached", "virtualmachineid"]), json!([null, null]));
    admin.send(&format!("updateVolume id={volume} name=kept deleteprotection=true"));
    admin.refused(&format!("destroyVolume id={volume}"), 431, "kept has delete protection");
    admin.send(&format!("updateVolume id={volume} deleteprotection=false"));
    assert_eq!(admin.send(&format!("destroyVolume id={volume}"))["volume"]["state"], "Destroy");
    admin.fails(&attach, "destroyed");
    assert_eq!(admin.send(&format!("recoverVolume id={volume}"))["volume"]["state"], "Ready");
    assert_eq!(admin.send(&format!("deleteVolume id={volume}")), json!({ "success": true }));
    assert_eq!(admin.count("listVolumes type=DATADISK"), 0);
    for kind in ["CREATE", "ATTACH", "RESIZE", "DETACH", "DESTROY", "RECOVER", "DELETE"] {
        assert_eq!(
            admin.count(&format!("listEvents resourceid={volume} type=VOLUME.{kind} level=INFO")),
            1,
            "{kind}"
        );
    }
}

#[test]
fn vm_is_deployed_and_destroyed_with_a_data_volume() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let custom = admin.disk_offering("custom");
    for (start, expunge) in [("true", "true"), ("false", "false")] {
        let vm = id(&admin.deploy(&[("diskofferingid", &custom), ("size", "2"), ("startvm", start)]));
        let volume = &admin.send(&format!("listVolumes type=DATADISK virtualmachineid={vm}"))["volume"][0];
        assert_eq!(fields(volume, &["size", "deviceid"]), json!([2 * GIB, 1]));
        let (volume, root) = (id(volume), admin.root_volume(&vm));
        let destroy = format!("destroyVirtualMachine id={vm} expunge={expunge}");
        admin.refused(&format!("{destroy} volumeids={root}"), 431, "not a data volume of this VM");
        admin.send(&format!("updateVolume id={root} deleteprotection=true"));
        admin.refused(&destroy, 431, "has delete protection enabled");
        admin.send(&format!("updateVolume id={root} deleteprotection=false"));
        admin.send(&format!("{destroy} volumeids={volume}"));
        let state = if expunge == "true" { Value::Null } else { json!("Destroy") };
        assert_eq!(admin.volume(&volume)["state"], state);
    }
}

#[test]
fn boot_type_comes_from_the_request_or_the_template() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let template = admin.register(data.path(), "uefi", &[("details[0].UEFI", "LEGACY")]);
    assert_eq!(template["details"], json!({ "UEFI": "LEGACY" }));
    let template = id(&template);
    let deploy =
        |more: &[_]| admin.deploy(&[&[("templateid", &*template), ("startvm", "false")], more].concat());
    assert_eq!(deploy(&[])["boottype"], "Uefi");
    assert_eq!(deploy(&[("boottype", "BIOS")])["boottype"], "Bios");
    admin.refused(
        &format!("updateTemplate id={template} details[0].UEFI=SECURE"),
        431,
        "without Secure Boot",
    );
    admin.send(&format!("updateTemplate id={template} cleanupdetails=true"));
    assert_eq!(deploy(&[])["boottype"], "Bios");
    assert_eq!(deploy(&[("boottype", "UEFI"), ("bootmode", "Legacy")])["boottype"], "Uefi");
}

#[test]
fn deleted_disk_offering_stays_visible_on_its_volumes() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    for (parameters, reason) in [
        ("name=a", "either disksize or customized"),
        ("name=a disksize=1 customized=true", "either disksize or customized"),
        ("name=a disksize=1 storagetype=remote", "one of local, shared"),
    ] {
        admin.refused(&format!("createDiskOffering {parameters}"), 431, reason);
    }
    let create = "createDiskOffering name=fixed customized=true disksizestrictness=true";
    let offering = id(&admin.send(create)["diskoffering"]);
    let create_volume = format!("createVolume diskofferingid={offering}");
    admin.refused(&create_volume, 431, "pass a size");
    let volume = id(&admin.send(&format!("{create_volume} size=1"))["volume"]);
    admin.refused(&format!("resizeVolume id={volume} size=2"), 431, "does not allow");

    admin.send(&format!("deleteDiskOffering id={offering}"));
    assert_eq!(admin.volume(&volume)["diskofferingname"], "fixed");
    assert_eq!((admin.count("listDiskOfferings"), admin.count("listDiskOfferings state=all")), (4, 5));
    admin.refused(&format!("{create_volume} size=1"), 431, "inactive");
    let second = id(&admin.send(create)["diskoffering"]);
    admin.send(&format!("updateDiskOffering id={offering} state=Active"));
    admin.send(&format!("deleteDiskOffering id={second}"));
    assert_eq!(admin.disk_offering("fixed"), offering);
}

#[test]
fn snapshot_can_be_reverted_and_copied_and_outlives_its_volume() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let vm = id(&admin.deploy(&[("boottype", "UEFI")]));
    let root = admin.root_volume(&vm);
    let snapshot = &admin.send(&format!("createSnapshot volumeid={root} tags[0].a=b"))["snapshot"];
    let names = ["state", "volumeid", "volumetype", "snapshottype", "revertable"];
    assert_eq!(fields(snapshot, &names), json!(["BackedUp", root, "ROOT", "MANUAL", true]));
    let snapshot = id(snapshot);
    admin.send(&format!("createTags resourcetype=Volume resourceids={root} tags[0].a=b"));
    let counts = ["listVolumes tags[0].a=b", "listSnapshots tags[0].a=b", "listTags key=a"];
    assert_eq!(counts.map(|line| admin.count(line)), [1, 1, 2]);

    admin.refused(&format!("revertSnapshot id={snapshot}"), 431, "stop");
    admin.refused(&format!("createTemplate name=copy volumeid={root}"), 431, "stop");
    admin.send(&format!("stopVirtualMachine id={vm}"));
    let before = admin.volume(&root)["path"].clone();
    assert_eq!(id(&admin.send(&format!("revertSnapshot id={snapshot}"))["snapshot"]), snapshot);
    assert_ne!(admin.volume(&root)["path"], before, "a revert makes a new disk");
    let template = &admin.send(&format!("createTemplate name=copy snapshotid={snapshot}"))["template"];
    assert_eq!(
        fields(template, &["isready", "ispublic", "details"]),
        json!([true, false, { "UEFI": "LEGACY" }])
    );

    admin.send(&format!("destroyVirtualMachine id={vm} expunge=true"));
    admin.refused(&format!("revertSnapshot id={snapshot}"), 431, "has been deleted");
    assert_eq!(admin.count(&format!("listSnapshots volumeid={root}")), 1);
    let copy = &admin.send(&format!("createVolume snapshotid={snapshot} size=3"))["volume"];
    assert_eq!(fields(copy, &["state", "size", "snapshotid"]), json!(["Ready", 3 * GIB, snapshot]));
    assert_eq!(admin.send(&format!("deleteSnapshot id={snapshot}")), json!({ "success": true }));
    assert_eq!(admin.count("listSnapshots"), 0);
}

#[test]
fn vm_snapshots_and_policies_can_be_created_listed_and_deleted() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let vm = id(&admin.deploy(&[]));
    let create = format!("createVMSnapshot virtualmachineid={vm} name=before");
    admin.refused(&format!("{create} snapshotmemory=true"), 431, "disks only");
    let snapshot = id(&admin.send(&create)["vmsnapshot"]);
    admin.refused(&create, 431, "already has a snapshot named before");
    assert_eq!(admin.send("listVMSnapshot name=before")["vmSnapshot"][0]["state"], "Ready");
    assert_eq!(admin.count("listSnapshots"), 0, "the parts of a VM snapshot are hidden");
    admin.send(&format!("stopVirtualMachine id={vm}"));
    assert_eq!(id(&admin.send(&format!("revertToVMSnapshot vmsnapshotid={snapshot}"))["virtualmachine"]), vm);
    admin.send(&format!("deleteVMSnapshot vmsnapshotid={snapshot}"));
    assert_eq!(admin.count("listVMSnapshot"), 0);

    let create = format!("createSnapshotPolicy volumeid={} intervaltype=weekly", admin.root_volume(&vm));
    admin.refused(&format!("{create} schedule=0:2 maxsnaps=1 timezone=UTC"), 431, "MM:HH:DD");
    admin.refused(&format!("{create} schedule=0:2:1 maxsnaps=0 timezone=UTC"), 431, "maxsnaps");
    admin.refused(&format!("{create} schedule=0:2:1 maxsnaps=1 timezone=Nowhere/Else"), 431, "is unknown");
    admin.send(&format!("{create} schedule=0:2:1 maxsnaps=1 timezone=UTC"));
    let policy =
        id(&admin.send(&format!("{create} schedule=05:03:1 maxsnaps=2 timezone=UTC"))["snapshotpolicy"]);
    let listed = eventually("the next time is known", || {
        Some(admin.send("listSnapshotPolicies"))
            .filter(|it| it["snapshotpolicy"][0]["corralnext"].is_string())
    });
    let shown = &listed["snapshotpolicy"][0];
    assert_eq!(fields(shown, &["intervaltype", "schedule", "maxsnaps"]), json!([2, "05:03:1", 2]));
    assert!(listed["count"] == 1 && text(&shown["corralnext"]).ends_with("T03:05:00+0000"), "{listed}");
    assert_eq!(shown["zone"], Value::Null);
    assert_eq!(id(&admin.send(&format!("updateSnapshotPolicy id={policy}"))["snapshotpolicy"]), policy);

    let (create, zone) = (create.replace("weekly", "daily"), admin.zone());
    let daily = admin.send(&format!("{create} schedule=0:2 maxsnaps=1 timezone=UTC zoneids={zone}"));
    let (daily, last) =
        (id(&daily["snapshotpolicy"]), &admin.send("listSnapshotPolicies")["snapshotpolicy"][1]);
    assert_eq!([id(last), id(&last["zone"][0])], [&*daily, &*zone]);
    admin.send(&format!("deleteSnapshotPolicies ids={policy},{daily}"));
    assert_eq!(admin.count("listSnapshotPolicies"), 0);
}

#[test]
fn uploaded_volume_can_be_extracted_and_only_the_job_shows_the_url() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let (zone, server) = (admin.zone(), TcpListener::bind("127.0.0.1:0").unwrap());
    let upload = format!("uploadVolume name=a/b format=RAW zoneid={zone}");
    let ada = admin.create_account("ada");
    ada.refused(&format!("{upload} url=file://{}", data.path().display()), 531, "only root administrators");
    let upload = format!("{upload} url=http://{}/image", server.local_addr().unwrap());
    ada.fails(&upload, "no public address");
    assert_eq!(ada.send("listVolumes")["volume"][0]["state"], "UploadError");
    std::thread::spawn(move || {
        let (mut client, _) = server.accept().unwrap();
        BufReader::new(&client).lines().find(|line| line.as_ref().unwrap().is_empty());
        client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\nanything").unwrap();
    });
    let volume = &admin.send(&upload)["volume"];
    assert_eq!(volume["state"], "Ready");

    let extract = format!("extractVolume id={} zoneid={zone}", id(volume));
    admin.refused(&format!("{extract} mode=FTP_UPLOAD"), 431, "mode=HTTP_DOWNLOAD");
    let extracted = admin.send(&format!("{extract} mode=HTTP_DOWNLOAD"));
    let url = text(&extracted["volume"]["url"]);
    assert!(
        url.starts_with(&admin.endpoint.replace("/client/api", "/download/")) && url.ends_with("/a-b.qcow2"),
        "{url}"
    );
    let token = url.rsplit('/').nth(1).unwrap();
    for list in ["listEvents", "listVolumes"] {
        assert!(!admin.send(list).to_string().contains(token), "{list}");
    }
}

#[test]
fn offerings_choose_pools_and_a_pool_is_removed_only_when_empty() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let storage_type =
        || admin.send("listServiceOfferings name=tiny")["serviceoffering"][0]["storagetype"].clone();
    assert_eq!(storage_type(), "local");
    let slow = admin.create_pool("slow", "");
    assert_eq!(storage_type(), "shared");
    let fast = admin.create_pool("fast", &format!("tags=ssd capacitybytes={}", 3 * GIB));
    let pool = || admin.send(&format!("listStoragePools id={fast}"))["storagepool"][0].clone();
    assert_eq!(
        fields(&pool(), &["type", "state", "path", "disksizetotal"]),
        json!(["RBD", "Up", "fast", 3 * GIB])
    );

    let size = "createServiceOffering cpunumber=1 cpuspeed=500 memory=64";
    let [_, local] = [("tags=ssd", "fast"), ("storagetype=local", "")].map(|(needs, pool)| {
        let offering = id(&admin.send(&format!("{size} name={needs} {needs}"))["serviceoffering"]);
        let vm = id(&admin.deploy(&[("serviceofferingid", &offering)]));
        let root = admin.volume(&admin.root_volume(&vm));
        assert_eq!(root["storagetype"], if pool.is_empty() { "local" } else { "shared" });
        assert_eq!(root["storage"] == "fast", pool == "fast", "{root}");
        if pool == "fast" {
            admin.send(&format!("destroyVirtualMachine id={vm} expunge=true"));
        }
        (vm, root)
    });
    let of_host = &admin.send("listStoragePools scope=HOST")["storagepool"][0];
    assert_eq!(fields(of_host, &["id", "path"]), json!([local.1["storageid"], ""]));
    for (enabled, event) in [(false, "DISABLE.PS"), (true, "ENABLE.PS")] {
        admin.send(&format!("updateStoragePool id={slow} enabled={enabled}"));
        assert_eq!(admin.count(&format!("listEvents type={event}")), 1);
    }

    let volume = admin.create_volume(&format!("storageid={fast} virtualmachineid={}", local.0));
    admin.fails(&format!("resizeVolume id={volume} size=4"), "fast");
    eventually("only the volume is left", || (pool()["disksizeallocated"] == GIB).then_some(()));
    assert_eq!(admin.count("listCapacity type=3"), 1);
    let delete = format!("deleteStoragePool id={fast}");
    admin.refused(&delete, 431, "not in maintenance");
    assert_eq!(
        admin.send(&format!("enableStorageMaintenance id={fast}"))["storagepool"]["state"],
        "Maintenance"
    );
    admin.refused(&format!("{delete} forced=true"), 530, "still holds volumes");

    let found = admin.send(&format!("findStoragePoolsForMigration id={volume} keyword=slow"));
    assert_eq!(fields(&found["storagepool"][0], &["id", "suitableformigration"]), json!([slow, true]));
    let migrate = format!("migrateVolume volumeid={volume} storageid={slow}");
    admin.refused(&migrate, 431, "livemigrate=true");
    assert_eq!(admin.send(&format!("{migrate} livemigrate=true"))["volume"]["storage"], "slow");
    let event = &admin.send("listEvents type=VOLUME.MIGRATE")["event"][0];
    assert!(!text(&event["description"]).contains("slow"), "the volume's owner can read {event}");
    eventually("the old disk is deleted", || admin.call("deleteStoragePool", &[("id", &fast)]).ok());
    assert_eq!(admin.count("listStoragePools"), 1);
    admin.create_pool("fast", "");
}

#[test]
fn ceph_key_appears_in_no_response_or_log() {
    let data = tempfile::tempdir().unwrap();
    let log = tempfile::NamedTempFile::new().unwrap();
    let stderr = File::create(log.path()).unwrap();
    let cloud =
        Cloud::start_with(data.path(), |up| up.arg("--pretend").env("CORRAL_LOG", "debug").stderr(stderr));
    let admin = User::admin(&cloud);
    let (pool, zone) = (admin.create_pool("vms", ""), admin.zone());
    let volume = admin.create_volume(&format!("virtualmachineid={}", id(&admin.deploy(&[]))));
    let url = format!("rbd://corral:{CEPH_KEY}@127.0.0.1/vms");
    let mut seen = vec![cloud.greeting.clone()];
    for line in [
        format!("updateStoragePool id={pool} url={url}"),
        format!("updateStoragePool id={pool} url={url}2"),
        format!("createStoragePool zoneid={zone} name=again url={url}"),
        format!("createStoragePool zoneid={zone} name=bad url={url}/"),
        format!("createStoragePool zoneid={zone} name={url} url={url}2"),
        format!("createStoragePool zoneid={zone} name=long url={url}{}", "a".repeat(3000)),
        format!("uploadVolume zoneid={zone} name=a format=RAW url={url}"),
        format!("uploadVolume zoneid={zone} name=a format=RAW url={}", url.replace("rbd", "RBD")),
        format!("findStoragePoolsForMigration id={volume}"),
        format!("enableStorageMaintenance id={pool}"),
    ] {
        let (command, parameters) = line.split_once(' ').unwrap();
        seen.push(format!("{:?}", admin.call(command, &split(parameters))));
    }
    for api in admin.send("listApis")["api"].as_array().unwrap() {
        if text(&api["name"]).starts_with("list") {
            seen.push(format!("{:?}", admin.call(text(&api["name"]), &[("listall", "true")])));
        }
    }
    assert!(cloud.end("TERM"));
    seen.push(fs::read_to_string(log.path()).unwrap());
    assert!(seen.iter().any(|text| text.contains("RBD")));
    seen.retain(|text| text.contains(KEY_MARKER));
    assert_eq!(seen, Vec::<String>::new());
}

#[test]
fn account_cannot_see_or_use_the_storage_of_another_account() {
    let data = tempfile::tempdir().unwrap();
    let cloud = Cloud::start(data.path());
    let admin = User::admin(&cloud);
    let [ada, eve] = ["ada", "eve"].map(|name| admin.create_account(name));
    let (zone, pool) = (admin.zone(), admin.create_pool("vms", ""));
    let ([vm, eves_vm], eves_volume) =
        ([&ada, &eve].map(|user| id(&user.deploy(&[]))), eve.create_volume(""));
    let vm_snapshot = id(&ada.send(&format!("createVMSnapshot virtualmachineid={vm}"))["vmsnapshot"]);
    let volume = ada.create_volume(&format!("virtualmachineid={vm}"));
    let job = ada.call("createSnapshot", &[("volumeid", &volume)]).unwrap();
    ada.finished_job(&job);
    let schedule = format!(
        "createSnapshotPolicy volumeid={volume} intervaltype=monthly schedule=0:0:1 maxsnaps=1 timezone=UTC"
    );
    let (snapshot, policy, custom) =
        (id(&job), id(&ada.send(&schedule)["snapshotpolicy"]), eve.disk_offering("custom"));

    let by_id = ["detachVolume", "updateVolume", "destroyVolume", "recoverVolume", "deleteVolume"];
    let others = [
        format!("attachVolume id={volume} virtualmachineid={eves_vm}"),
        format!("attachVolume id={eves_volume} virtualmachineid={vm}"),
        format!("detachVolume virtualmachineid={vm} deviceid=1"),
        format!("resizeVolume id={volume} size=2"),
        format!("changeOfferingForVolume id={volume} diskofferingid={custom}"),
        format!("extractVolume id={volume} mode=HTTP_DOWNLOAD zoneid={zone}"),
        format!("destroyVirtualMachine id={eves_vm} volumeids={volume}"),
        format!("createVolume snapshotid={snapshot}"),
        format!("createVolume diskofferingid={custom} size=1 virtualmachineid={vm}"),
        format!("createVolume diskofferingid={custom} size=1 storageid={pool}"),
        format!("createSnapshot volumeid={volume}"),
        format!("revertSnapshot id={snapshot}"),
        format!("deleteSnapshot id={snapshot}"),
        format!("createTemplate name=a snapshotid={snapshot}"),
        format!("createTemplate name=a volumeid={volume}"),
        format!("listSnapshotPolicies volumeid={volume}"),
        format!("deleteSnapshotPolicies id={policy}"),
        format!("updateSnapshotPolicy id={policy}"),
        format!("createVMSnapshot virtualmachineid={vm}"),
        format!("revertToVMSnapshot vmsnapshotid={vm_snapshot}"),
        format!("deleteVMSnapshot vmsnapshotid={vm_snapshot}"),
        format!("createTags resourcetype=Volume resourceids={volume} tags[0].a=b"),
        format!("createTags resourcetype=Snapshot resourceids={snapshot} tags[0].a=b"),
        format!("queryAsyncJobResult jobid={}", text(&job["jobid"])),
        schedule,
    ];
    for line in by_id.map(|command| format!("{command} id={volume}")).into_iter().chain(others) {
        eve.refused(&line, 531, "");
    }
    for command in [
        "createStoragePool",
        "updateStoragePool",
        "deleteStoragePool",
        "enableStorageMaintenance",
        "listStoragePools",
        "migrateVolume",
        "adoptVolumeDisk",
        "createDiskOffering",
        "listCapacity",
    ] {
        eve.refused(&format!("{command} id={pool}"), 432, "not available");
    }
    for list in ["listSnapshots", "listSnapshotPolicies", "listVMSnapshot"] {
        assert_eq!([&ada, &eve].map(|user| user.count(&format!("{list} listall=true"))), [1, 0], "{list}");
    }
    for (line, count) in [
        (format!("listVolumes zoneid={zone} state=ready"), 2),
        (format!("listVolumes ids={volume},{eves_volume}"), 1),
        (format!("listVolumes diskofferingid={custom} type=datadisk keyword=data-"), 1),
        (format!("listVolumes diskofferingid={custom} type=ROOT"), 0),
        ("listVolumes page=2 pagesize=1".into(), 2),
        (format!("listSnapshots id={snapshot} intervaltype=manual keyword=backedup"), 1),
        (format!("listVMSnapshot virtualmachineid={vm} state=Ready"), 1),
    ] {
        assert_eq!(ada.count(&line), count, "{line}");
    }
    assert_eq!(eve.volume(&volume), Value::Null);
    assert_eq!(fields(&ada.volume(&volume), &["path", "storage", "storageid"]), json!([null, null, null]));

    let domain = id(&admin.send("listDomains")["domain"][0]);
    admin.refused(&format!("attachVolume id={eves_volume} virtualmachineid={vm}"), 531, "same account");
    admin.refused(
        &format!("createVolume snapshotid={snapshot} account=eve domainid={domain}"),
        531,
        "same account",
    );
    eve.send(&format!("destroyVirtualMachine id={eves_vm} expunge=true"));
    let delete =
        format!("deleteAccount id={}", id(&admin.send("listAccounts name=eve listall=true")["account"][0]));
    admin.refused(&delete, 536, "still has volumes");
    eve.send(&format!("deleteVolume id={eves_volume}"));
    admin.send(&delete);
}

#[test]
fn vm_migrates_with_its_local_volumes_and_a_host_with_volumes_is_removed_only_by_force() {
    let data = tempfile::tempdir().unwrap();
    let key = data.path().join("corral.key");
    fs::write(&key, corral(data.path()).arg("key").output().unwrap().stdout).unwrap();
    let addresses = [(); 2].map(|()| format!("127.0.0.1:{}", zabra_testkit::free_ports(5).unwrap().start));
    let start = |number: usize, roles| {
        Cloud::start_with(&data.path().join(number.to_string()), |up| {
            up.args([
                "--pretend",
                ["--hosts", "--join"][number],
                &addresses[0],
                "--address",
                &addresses[number],
                "--only",
                roles,
            ]);
            up.arg("--key").arg(&key)
        })
    };
    let first = start(0, "agent,api,controller");
    let admin = User::admin(&first);
    let vm = id(&admin.deploy(&[]));
    let volume = admin.create_volume(&format!("virtualmachineid={vm}"));
    let second = start(1, "agent");
    let host = eventually("the second host is suitable", || {
        let hosts = admin.send(&format!("findHostsForMigration virtualmachineid={vm}"));
        Some(hosts["host"][0].clone()).filter(|host| host["suitableformigration"] == true)
    });
    assert_eq!(host["requiresStorageMotion"], true);
    let host = id(&host);
    let local = id(&admin.send(&format!("listStoragePools scope=HOST hostid={host}"))["storagepool"][0]);
    let migrate =
        format!("migrateVirtualMachineWithVolume virtualmachineid={vm} migrateto[0].volume={volume}");
    admin.refused(&migrate, 431, "needs volume and pool");
    assert_eq!(admin.send(&format!("{migrate} migrateto[0].pool={local}"))["virtualmachine"]["hostid"], host);
    assert_eq!(admin.count(&format!("listVolumes storageid={local}")), 2);

    admin.send(&format!("destroyVirtualMachine id={vm} expunge=true"));
    assert!(second.end("TERM"));
    eventually("the host is disconnected", || {
        (admin.count("listHosts state=Disconnected") == 1).then_some(())
    });
    admin.refused(&format!("deleteHost id={host}"), 530, "still stores volumes");
    admin.send(&format!("deleteHost id={host} forced=true"));
    assert!(text(&admin.volume(&volume)["corralreason"]).contains("was removed"));
    assert_eq!(admin.volume(&volume)["state"], "UploadError");
    admin.send(&format!("deleteVolume id={volume}"));
}
